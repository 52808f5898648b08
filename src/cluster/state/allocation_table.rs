//! The table of allocations: a persistent radix tree over their ids.
//!
//! A million rows do not fit into the processor's cache, so a lookup costs what its reads of memory cost. A B-tree reads several parts of
//! each node, one after the other. Here a lookup reads one slot per level. The ids of one plan are consecutive, so they fill their nodes.

use std::collections::VecDeque;
use std::hint::black_box;
use std::ops::Bound;
use std::sync::Arc;

use super::KeyRange;
use pannier_model::{AllocId, Allocation};

const DIGIT_BITS: u8 = 3;
const FANOUT: usize = 1 << DIGIT_BITS;

/// How many rows are read together. The processor then waits for their memory once, and not for each row.
pub(super) const GROUP: usize = 32;

/// The shape of the tree depends only on the ids in it, so tables with equal rows are equal.
#[derive(Clone, Default, PartialEq)]
pub(super) struct AllocationTable {
    root: Option<Node>,
}

#[derive(Clone, PartialEq)]
enum Node {
    Row(Arc<Allocation>),
    /// At least two children, by the digit of their keys at `shift`. The higher digits of all these keys are equal.
    Branch {
        shift: u8,
        children: Arc<Children>,
    },
}

type Children = [Option<Node>; FANOUT];

/// Rows in the order of their ids. It holds the subtrees that are left.
pub(super) struct Rows<'a>(VecDeque<&'a Node>);

impl AllocationTable {
    pub(super) fn get(&self, id: &AllocId) -> Option<&Arc<Allocation>> {
        let (key, mut node) = (key_of(*id), self.root.as_ref()?);
        while let Node::Branch { shift, children } = node {
            node = children[digit(key, *shift)].as_ref()?;
        }
        node.row_with(*id)
    }

    pub(super) fn contains_key(&self, id: &AllocId) -> bool {
        self.get(id).is_some()
    }

    /// Like [`Self::get`] for each id, but quicker for many.
    pub(super) fn get_each(&self, mut ids: impl Iterator<Item = AllocId>) -> impl Iterator<Item = Option<&Arc<Allocation>>> {
        let groups = std::iter::from_fn(move || {
            let (mut group, mut count) = ([AllocId(0); GROUP], 0);
            for (slot, id) in group.iter_mut().zip(&mut ids) {
                *slot = id;
                count += 1;
            }
            (count > 0).then(|| self.get_group(&group[..count]).into_iter().take(count))
        });
        groups.flatten()
    }

    /// Descends one level for all ids before the next one, so that no read depends on the one before it.
    fn get_group(&self, ids: &[AllocId]) -> [Option<&Arc<Allocation>>; GROUP] {
        let mut nodes = [self.root.as_ref(); GROUP];
        let mut has_descended = true;
        while std::mem::take(&mut has_descended) {
            for (node, id) in nodes.iter_mut().zip(ids) {
                if let Some(Node::Branch { shift, children }) = *node {
                    *node = children[digit(key_of(*id), *shift)].as_ref();
                    has_descended = true;
                }
            }
        }
        let mut rows = [None; GROUP];
        for ((row, node), id) in rows.iter_mut().zip(nodes).zip(ids) {
            *row = node.and_then(|node| node.row_with(*id)).inspect(|row| prefetch(row));
        }
        rows
    }

    pub(super) fn values(&self) -> Rows<'_> {
        Rows(self.root.iter().collect())
    }

    pub(super) fn range(&self, range: KeyRange<AllocId>) -> Rows<'_> {
        let first = match range.0 {
            Bound::Included(id) => Some(key_of(id)),
            Bound::Excluded(id) => key_of(id).checked_add(1),
            Bound::Unbounded => Some(0),
        };
        let last = match range.1 {
            Bound::Included(id) => Some(key_of(id)),
            Bound::Excluded(id) => key_of(id).checked_sub(1),
            Bound::Unbounded => Some(u128::MAX),
        };
        let mut subtrees = VecDeque::new();
        if let (Some(root), Some(first), Some(last)) = (&self.root, first, last) {
            root.collect_range(first, last, &mut subtrees);
        }
        Rows(subtrees)
    }

    /// Returns the row that had this id before.
    pub(super) fn insert(&mut self, row: Arc<Allocation>) -> Option<Arc<Allocation>> {
        let key = key_of(row.id);
        let nearest = self.root.as_ref().map_or(key, |root| root.nearest(key));
        insert(&mut self.root, row, key, nearest)
    }

    pub(super) fn remove(&mut self, id: &AllocId) {
        if self.contains_key(id) {
            remove(&mut self.root, key_of(*id));
        }
    }
}

impl Node {
    fn row_with(&self, id: AllocId) -> Option<&Arc<Allocation>> {
        match self {
            Self::Row(row) if row.id == id => Some(row),
            _ => None,
        }
    }

    /// A key in this subtree that has the most leading digits in common with `key`.
    fn nearest(&self, key: u128) -> u128 {
        let mut node = self;
        loop {
            match node {
                Self::Row(row) => return key_of(row.id),
                Self::Branch { shift, children } => {
                    let child = children[digit(key, *shift)].as_ref().or_else(|| children.iter().flatten().next());
                    node = child.expect("a branch has children");
                }
            }
        }
    }

    /// Appends the subtrees that together have the keys from `first` to `last`.
    fn collect_range<'a>(&'a self, first: u128, last: u128, subtrees: &mut VecDeque<&'a Self>) {
        let key = self.nearest(first);
        let Self::Branch { shift, children } = self else {
            subtrees.extend((first..=last).contains(&key).then_some(self));
            return;
        };
        let lower_digits = (1_u128 << shift) - 1;
        let prefix = (key >> shift >> DIGIT_BITS) << DIGIT_BITS;
        for (digit, child) in (0_u128..).zip(children.iter()) {
            let Some(child) = child else { continue };
            let lowest = (prefix | digit) << shift;
            let highest = lowest | lower_digits;
            if first <= lowest && highest <= last {
                subtrees.push_back(child);
            } else if first <= highest && lowest <= last {
                child.collect_range(first, last, subtrees);
            }
        }
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = &'a Arc<Allocation>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.0.pop_front()? {
                Node::Row(row) => return Some(row),
                Node::Branch { children, .. } => children.iter().flatten().rev().for_each(|child| self.0.push_front(child)),
            }
        }
    }
}

impl DoubleEndedIterator for Rows<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            match self.0.pop_back()? {
                Node::Row(row) => return Some(row),
                Node::Branch { children, .. } => self.0.extend(children.iter().flatten()),
            }
        }
    }
}

/// `nearest` is the result of [`Node::nearest`] for the whole tree.
fn insert(slot: &mut Option<Node>, row: Arc<Allocation>, key: u128, nearest: u128) -> Option<Arc<Allocation>> {
    // The position of the highest digit in which the keys differ. `None` is less than every position.
    let difference = (key ^ nearest).checked_ilog2().map(|bit| bit as u8 / DIGIT_BITS * DIGIT_BITS);
    if let Some(Node::Branch { shift, children }) = slot
        && Some(*shift) >= difference
    {
        return insert(&mut writable(children)[digit(key, *shift)], row, key, nearest);
    }
    match (slot.replace(Node::Row(row)), difference) {
        (Some(Node::Row(before)), None) => Some(before),
        (Some(other), Some(shift)) => {
            let mut children = Children::default();
            children[digit(nearest, shift)] = Some(other);
            children[digit(key, shift)] = slot.take();
            *slot = Some(Node::Branch { shift, children: Arc::new(children) });
            None
        }
        _ => None,
    }
}

/// The subtree must contain `key`.
fn remove(slot: &mut Option<Node>, key: u128) {
    let Some(Node::Branch { shift, children }) = slot else {
        *slot = None;
        return;
    };
    let children = writable(children);
    remove(&mut children[digit(key, *shift)], key);
    if children.iter().flatten().count() == 1 {
        *slot = children.iter_mut().find_map(Option::take);
    }
}

/// Copies the children if an older state shares them.
fn writable(children: &mut Arc<Children>) -> &mut Children {
    if Arc::strong_count(children) > 1 {
        // The copy increases each reference count. Atomic writes wait for their memory one by one, reads together.
        for child in children.iter().flatten() {
            black_box(match child {
                Node::Row(row) => Arc::strong_count(row),
                Node::Branch { children, .. } => Arc::strong_count(children),
            });
        }
    }
    Arc::make_mut(children)
}

/// Reads fields from all over the row, to bring it into the processor's cache.
pub(super) fn prefetch(row: &Arc<Allocation>) {
    black_box((Arc::strong_count(row), row.id, row.client_description.len(), row.modify_index, row.client_status));
}

/// A number with the order of [`AllocId`].
fn key_of(id: AllocId) -> u128 {
    id.0.rotate_left(64)
}

fn digit(key: u128, shift: u8) -> usize {
    (key >> shift) as usize % FANOUT
}
