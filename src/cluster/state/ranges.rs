//! Parts of tables in the orders that lists have. Finding the start of a part takes logarithmic time, so the cost of a page does not
//! depend on the size of its table.

use std::ops::{Bound, RangeBounds as _};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::State;
use pannier_model::{AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Job, JobKey};

/// The lower and the upper bound of keys.
pub type KeyRange<Key> = (Bound<Key>, Bound<Key>);

/// Indexes by `create_index`. No snapshot contains them.
#[derive(Clone, Default, PartialEq)]
pub(super) struct CreationOrder {
    /// The number of allocations in each block. The ids of one plan are consecutive, so up to 256 allocations share an entry.
    allocations: OrdMap<(u64, Block), u32>,
    pub evaluations: OrdSet<(u64, EvalId)>,
    pub deployments: OrdSet<(u64, DeploymentId)>,
}

/// Neighbouring ids of allocations: those whose second halves differ only in the last byte.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Block(u64);

impl Block {
    fn of(id: AllocId) -> Self {
        Self((id.0 as u64) >> 8)
    }

    fn ids(self) -> KeyRange<AllocId> {
        let first = u128::from(self.0 << 8);
        (Bound::Included(AllocId(first)), Bound::Included(AllocId((u128::MAX << 64) | first | 0xff)))
    }
}

impl CreationOrder {
    /// To be called when allocations were added.
    pub(super) fn index_new_allocations(&mut self, rows: &[Arc<Allocation>]) {
        for of_block in rows.chunk_by(|one, other| block_entry(one) == block_entry(other)) {
            self.add(block_entry(&of_block[0]), of_block.len() as u32);
        }
    }

    /// To be called when an allocation was replaced or removed.
    pub(super) fn index_allocation(&mut self, before: &Allocation, after: Option<&Allocation>) {
        if Some(block_entry(before)) == after.map(block_entry) {
            return;
        }
        self.remove_one(block_entry(before));
        if let Some(after) = after {
            self.add(block_entry(after), 1);
        }
    }

    fn add(&mut self, key: (u64, Block), added: u32) {
        match self.allocations.get_mut(&key) {
            Some(count) => *count += added,
            None => _ = self.allocations.insert(key, added),
        }
    }

    fn remove_one(&mut self, key: (u64, Block)) {
        match self.allocations.get_mut(&key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.allocations.remove(&key),
        }
    }
}

/// The key under which an allocation is counted.
fn block_entry(row: &Allocation) -> (u64, Block) {
    (row.create_index, Block::of(row.id))
}

impl State {
    pub fn jobs_by_key(&self, range: KeyRange<JobKey>) -> impl DoubleEndedIterator<Item = &Arc<Job>> {
        self.jobs.range(range).map(|(_, row)| row)
    }

    /// By `create_index`, then by id.
    pub fn allocations_by_creation(&self, range: KeyRange<(u64, AllocId)>) -> impl DoubleEndedIterator<Item = &Arc<Allocation>> {
        let block_of = |bound: Bound<(u64, AllocId)>| match bound {
            Bound::Included((index, id)) | Bound::Excluded((index, id)) => Bound::Included((index, Block::of(id))),
            Bound::Unbounded => Bound::Unbounded,
        };
        self.creation_order.allocations.range((block_of(range.0), block_of(range.1))).flat_map(move |(&(index, block), _)| {
            self.allocations.range(block.ids()).filter(move |row| row.create_index == index && range.contains(&(index, row.id)))
        })
    }

    /// The allocations in `range` whose ids, as numbers, are in `numbers`. Ids are not ordered as numbers, so this compares all ids that it
    /// passes.
    pub fn allocations_by_id(
        &self,
        range: KeyRange<AllocId>,
        numbers: KeyRange<u128>,
    ) -> impl DoubleEndedIterator<Item = &Arc<Allocation>> {
        self.allocations.range(range).filter(move |row| numbers.contains(&{ row.id.0 }))
    }

    /// By `create_index`, then by id.
    pub fn evaluations_by_creation(&self, range: KeyRange<(u64, EvalId)>) -> impl DoubleEndedIterator<Item = &Arc<Evaluation>> {
        self.creation_order.evaluations.range(range).filter_map(|(_, id)| self.evaluations.get(id))
    }

    pub fn evaluations_by_id(&self, range: KeyRange<EvalId>) -> impl DoubleEndedIterator<Item = &Arc<Evaluation>> {
        self.evaluations.range(range).map(|(_, row)| row)
    }

    /// By `create_index`, then by id.
    pub fn deployments_by_creation(&self, range: KeyRange<(u64, DeploymentId)>) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.creation_order.deployments.range(range).filter_map(|(_, id)| self.deployments.get(id))
    }

    pub fn deployments_by_id(&self, range: KeyRange<DeploymentId>) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.deployments.range(range).map(|(_, row)| row)
    }
}
