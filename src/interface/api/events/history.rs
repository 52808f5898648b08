//! The newest batches, for followers that start in the past.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::batch::Batch;
use crate::unread::{Slot, Unread};

/// Without `event_buffer_size`, the history has this many indexes or [`DEFAULT_BYTES`], whichever is less.
const DEFAULT_INDEXES: usize = 10_000;
const DEFAULT_BYTES: usize = 4 << 20;
/// The memory that each index of `event_buffer_size` allows.
const BYTES_PER_INDEX: usize = 4 << 10;

/// Both limits hold for the newest batch, too: that of a garbage collection would keep all collected rows in memory.
pub struct History {
    max_indexes: usize,
    max_bytes: usize,
    batches: VecDeque<Kept>,
    /// It counts the batches that only followers still have.
    unread: Arc<Unread>,
    bytes: usize,
    /// The number of batches that keep each specification, by its address. Its bytes count once. A hash map would stay as large as a
    /// garbage collection has made it.
    specifications: BTreeMap<usize, usize>,
    /// Events up to this index may be missing.
    forgotten: u64,
}

struct Kept {
    batch: Arc<Batch>,
    /// For followers.
    slot: Arc<Slot<Arc<Batch>>>,
}

impl History {
    /// `indexes` is the setting `event_buffer_size`.
    pub fn new(indexes: Option<usize>, unread: Arc<Unread>) -> Self {
        Self {
            max_indexes: indexes.unwrap_or(DEFAULT_INDEXES),
            max_bytes: indexes.unwrap_or(0).saturating_mul(BYTES_PER_INDEX).max(DEFAULT_BYTES),
            batches: VecDeque::new(),
            unread,
            bytes: 0,
            specifications: BTreeMap::new(),
            forgotten: 0,
        }
    }

    pub fn since(&self, index: u64) -> VecDeque<Arc<Slot<Arc<Batch>>>> {
        self.batches.iter().filter(|kept| kept.batch.index >= index).map(|kept| Arc::clone(&kept.slot)).collect()
    }

    /// The newest index whose events may be missing.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    pub fn push(&mut self, batch: Arc<Batch>) {
        self.bytes += batch.own_bytes;
        for job in &batch.specifications {
            let users = self.specifications.entry(job.address).or_default();
            if *users == 0 {
                self.bytes += job.bytes;
            }
            *users += 1;
        }
        self.batches.push_back(Kept { slot: Slot::new(Arc::clone(&batch)), batch });
        while self.batches.len() > self.max_indexes || self.bytes > self.max_bytes {
            let Some(oldest) = self.batches.pop_front() else { break };
            self.release(&oldest);
        }
    }

    /// Removes all batches. Events up to `index` count as missing.
    pub fn restart(&mut self, index: u64) {
        self.batches.clear();
        self.specifications.clear();
        self.bytes = 0;
        self.forgotten = index;
    }

    fn release(&mut self, Kept { batch, slot }: &Kept) {
        if Arc::strong_count(slot) > 1 {
            self.unread.add(slot, batch.bytes());
        }
        self.forgotten = self.forgotten.max(batch.index);
        self.bytes -= batch.own_bytes;
        for job in &batch.specifications {
            let Entry::Occupied(mut users) = self.specifications.entry(job.address) else { continue };
            *users.get_mut() -= 1;
            if *users.get() == 0 {
                users.remove();
                self.bytes -= job.bytes;
            }
        }
    }
}
