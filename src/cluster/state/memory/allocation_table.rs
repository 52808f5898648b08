//! The table of allocations: a persistent radix tree over their ids.
//!
//! A million rows do not fit into the processor's cache, so a lookup costs what its reads of memory cost. A B-tree reads several parts of
//! each node, one after the other. Here a lookup reads one slot per level. The ids of one plan are consecutive, so they fill their nodes.

use std::collections::VecDeque;
use std::hint::black_box;
use std::ops::Bound;
use std::sync::Arc;

use crate::KeyRange;
use pannier_model::{AllocId, Allocation};

const NARROW_BITS: u8 = 2;
const WIDE_BITS: u8 = 3;

/// The digits of a key are narrow below this bit, and wide from it on. It is a multiple of both widths.
///
/// Consecutive ids differ from bit 64 on, so four of them fill a narrow branch. Wide branches of rows would make changes slower: the copy
/// of a branch increases the reference count of each child, and rows are rarely in the processor's cache.
const FIRST_WIDE_BIT: u8 = 66;

/// How many rows are read together. The processor then waits for their memory once, and not for each row.
pub(crate) const GROUP: usize = 32;

/// The shape of the tree depends only on the ids in it, so tables with equal rows are equal.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct AllocationTable {
    root: Option<Node>,
}

/// A branch has at least two children, by the digit of their keys at `shift`. The higher digits of all these keys are equal.
#[derive(Clone, PartialEq)]
enum Node {
    Row(Arc<Allocation>),
    NarrowBranch { shift: u8, children: Arc<[Option<Node>; 1 << NARROW_BITS]> },
    WideBranch { shift: u8, children: Arc<[Option<Node>; 1 << WIDE_BITS]> },
}

type Children = [Option<Node>];

/// Rows in the order of their ids. It holds the subtrees that are left.
pub(crate) struct Rows<'a>(VecDeque<&'a Node>);

impl AllocationTable {
    pub(crate) fn get(&self, id: &AllocId) -> Option<&Arc<Allocation>> {
        let (key, mut node) = (key_of(*id), self.root.as_ref()?);
        while let Some((shift, children)) = node.branch() {
            node = children[digit(key, shift, children)].as_ref()?;
        }
        node.row_with(*id)
    }

    pub(crate) fn contains_key(&self, id: &AllocId) -> bool {
        self.get(id).is_some()
    }

    /// Like [`Self::get`] for each id, but quicker for many.
    pub(crate) fn get_each(&self, mut ids: impl Iterator<Item = AllocId>) -> impl Iterator<Item = Option<&Arc<Allocation>>> {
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
                if let Some((shift, children)) = node.and_then(Node::branch) {
                    *node = children[digit(key_of(*id), shift, children)].as_ref();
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

    pub(crate) fn values(&self) -> Rows<'_> {
        Rows(self.root.iter().collect())
    }

    pub(crate) fn range(&self, range: KeyRange<AllocId>) -> Rows<'_> {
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
    pub(crate) fn insert(&mut self, row: Arc<Allocation>) -> Option<Arc<Allocation>> {
        let key = key_of(row.id);
        let nearest = self.root.as_ref().map_or(key, |root| root.nearest(key));
        insert(&mut self.root, row, key, nearest)
    }

    pub(crate) fn remove(&mut self, id: &AllocId) {
        if self.contains_key(id) {
            remove(&mut self.root, key_of(*id));
        }
    }
}

impl Node {
    /// A branch with two subtrees, each with one of its keys. `shift` is the highest digit in which these keys differ.
    fn join(shift: u8, subtrees: [(u128, Option<Self>); 2]) -> Self {
        if shift < FIRST_WIDE_BIT {
            Self::NarrowBranch { shift, children: children_of(shift, subtrees) }
        } else {
            Self::WideBranch { shift, children: children_of(shift, subtrees) }
        }
    }

    /// The shift and the children. `None` for a row.
    fn branch(&self) -> Option<(u8, &Children)> {
        match self {
            Self::Row(_) => None,
            Self::NarrowBranch { shift, children } => Some((*shift, children.as_slice())),
            Self::WideBranch { shift, children } => Some((*shift, children.as_slice())),
        }
    }

    /// Like [`Self::branch`], but copies the children if an older state shares them.
    fn branch_mut(&mut self) -> Option<(u8, &mut Children)> {
        match self {
            Self::Row(_) => None,
            Self::NarrowBranch { shift, children } => Some((*shift, writable(children))),
            Self::WideBranch { shift, children } => Some((*shift, writable(children))),
        }
    }

    fn children(&self) -> impl DoubleEndedIterator<Item = &Self> {
        let children: &Children = self.branch().map(|(_, children)| children).unwrap_or_default();
        children.iter().flatten()
    }

    fn row_with(&self, id: AllocId) -> Option<&Arc<Allocation>> {
        match self {
            Self::Row(row) if row.id == id => Some(row),
            _ => None,
        }
    }

    /// A key in this subtree that has the most leading digits in common with `key`.
    fn nearest(&self, key: u128) -> u128 {
        let mut node = self;
        while let Some((shift, children)) = node.branch() {
            let child = children[digit(key, shift, children)].as_ref().or_else(|| children.iter().flatten().next());
            node = child.expect("a branch has children");
        }
        let Self::Row(row) = node else { unreachable!("a node is a branch or a row") };
        key_of(row.id)
    }

    /// Appends the subtrees that together have the keys from `first` to `last`.
    fn collect_range<'a>(&'a self, first: u128, last: u128, subtrees: &mut VecDeque<&'a Self>) {
        let key = self.nearest(first);
        let Some((shift, children)) = self.branch() else {
            subtrees.extend((first..=last).contains(&key).then_some(self));
            return;
        };
        let lower_digits = (1_u128 << shift) - 1;
        let digit_bits = children.len().ilog2();
        let prefix = (key >> shift >> digit_bits) << digit_bits;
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
            let node = self.0.pop_front()?;
            if let Node::Row(row) = node {
                return Some(row);
            }
            node.children().rev().for_each(|child| self.0.push_front(child));
        }
    }
}

impl DoubleEndedIterator for Rows<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            let node = self.0.pop_back()?;
            if let Node::Row(row) = node {
                return Some(row);
            }
            self.0.extend(node.children());
        }
    }
}

/// `nearest` is the result of [`Node::nearest`] for the whole tree.
fn insert(slot: &mut Option<Node>, row: Arc<Allocation>, key: u128, nearest: u128) -> Option<Arc<Allocation>> {
    // The position of the highest digit in which the keys differ. `None` is less than every position.
    let difference = (key ^ nearest).checked_ilog2().map(|bit| shift_of(bit as u8));
    let belongs_below = slot.as_ref().and_then(Node::branch).is_some_and(|(shift, _)| Some(shift) >= difference);
    if belongs_below && let Some((shift, children)) = slot.as_mut().and_then(Node::branch_mut) {
        let position = digit(key, shift, children);
        return insert(&mut children[position], row, key, nearest);
    }
    match (slot.replace(Node::Row(row)), difference) {
        (Some(Node::Row(before)), None) => Some(before),
        (Some(other), Some(shift)) => {
            let branch = Node::join(shift, [(nearest, Some(other)), (key, slot.take())]);
            *slot = Some(branch);
            None
        }
        _ => None,
    }
}

/// The subtree must contain `key`.
fn remove(slot: &mut Option<Node>, key: u128) {
    let Some((shift, children)) = slot.as_mut().and_then(Node::branch_mut) else {
        *slot = None;
        return;
    };
    let position = digit(key, shift, children);
    remove(&mut children[position], key);
    if children.iter().flatten().count() == 1 {
        *slot = children.iter_mut().find_map(Option::take);
    }
}

fn children_of<const FANOUT: usize>(shift: u8, subtrees: [(u128, Option<Node>); 2]) -> Arc<[Option<Node>; FANOUT]> {
    let mut children: [Option<Node>; FANOUT] = std::array::from_fn(|_| None);
    for (key, subtree) in subtrees {
        let position = digit(key, shift, &children);
        children[position] = subtree;
    }
    Arc::new(children)
}

/// Copies the children if an older state shares them.
fn writable<const FANOUT: usize>(children: &mut Arc<[Option<Node>; FANOUT]>) -> &mut Children {
    if Arc::strong_count(children) > 1 {
        // The copy increases each reference count. Atomic writes wait for their memory one by one, reads together.
        for child in children.iter().flatten() {
            black_box(match child {
                Node::Row(row) => Arc::strong_count(row),
                Node::NarrowBranch { children, .. } => Arc::strong_count(children),
                Node::WideBranch { children, .. } => Arc::strong_count(children),
            });
        }
    }
    Arc::make_mut(children).as_mut_slice()
}

/// Reads fields from all over the row, to bring it into the processor's cache.
pub(crate) fn prefetch(row: &Arc<Allocation>) {
    black_box((Arc::strong_count(row), row.id, row.client_description.len(), row.modify_index, row.client_status));
}

/// A number with the order of [`AllocId`].
fn key_of(id: AllocId) -> u128 {
    id.0.rotate_left(64)
}

/// The position of the digit that contains this bit of a key.
fn shift_of(bit: u8) -> u8 {
    if bit < FIRST_WIDE_BIT { bit / NARROW_BITS * NARROW_BITS } else { bit / WIDE_BITS * WIDE_BITS }
}

/// The position of `key` among the children of a branch. Their number is a power of two.
fn digit(key: u128, shift: u8, children: &Children) -> usize {
    ((key >> shift) as usize) & (children.len() - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, NodeId, fixtures};

    /// The bytes of all slots in this subtree, whether they are used or not.
    fn slot_bytes(node: &Node) -> usize {
        let own = node.branch().map_or(0, |(_, children)| size_of_val(children));
        own + node.children().map(slot_bytes).sum::<usize>()
    }

    #[test]
    fn the_ids_of_one_plan_fill_their_branches() {
        const ROWS: usize = 1_024;
        let template = fixtures::allocation(&fixtures::job("web", JobType::Service, 1), 0, NodeId(1));
        let mut table = AllocationTable::default();
        for ordinal in 0..ROWS as u64 {
            table.insert(Arc::new(Allocation { id: AllocId::derive(7, ordinal), ..template.clone() }));
        }
        assert_eq!(table.values().count(), ROWS);
        // A slot has 16 bytes. There is one for each row, and one for each branch.
        let bytes = slot_bytes(table.root.as_ref().unwrap());
        assert!(bytes <= 21 * ROWS, "{bytes} bytes");
    }
}
