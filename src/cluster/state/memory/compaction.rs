//! Moves what outlasts a large garbage collection to new memory. It was allocated between the collected rows, and each of its blocks
//! would keep several of their pages in use. Nothing here changes a value.

use std::collections::BTreeMap;

use crate::State;
use crate::command::Collected;
use pannier_model::{JobKey, Text};
use pannier_util::heap;

/// A smaller collection frees too little.
const MIN_COLLECTED_ROWS: usize = 500;

/// Keeps the time for copying in proportion to the collection. Later log entries wait for it.
const MAX_COPIES_PER_COLLECTED_ROW: usize = 16;

impl State {
    /// To be called before the rows are removed.
    pub(crate) fn compact_survivors_of(&mut self, collected: &Collected) {
        if collected.rows() < MIN_COLLECTED_ROWS {
            return;
        }
        let runs_by_batch = self.count_by_batch(&collected.jobs);
        // The copies would reuse the blocks of originals that are freed meanwhile.
        let original = self.clone();
        let _arena = heap::CompactArena::enter();
        if original.requests.len() <= collected.rows() * MAX_COPIES_PER_COLLECTED_ROW {
            self.requests = original.requests.iter().map(|(id, index)| (*id, *index)).collect();
            self.requests_by_index = original.requests_by_index.iter().copied().collect();
        }
        for (key, runs) in &runs_by_batch {
            if let Some(stored) = self.runs.batches.get_mut(key)
                && stored.positions.len() + stored.additions.len() <= runs * MAX_COPIES_PER_COLLECTED_ROW
            {
                *stored = stored.detached();
            }
        }
    }

    /// By namespace and id.
    fn count_by_batch(&self, jobs: &[JobKey]) -> BTreeMap<(Text, Text), usize> {
        let mut counts = BTreeMap::new();
        for key in jobs {
            if let Some(item) = self.jobs.get(key).and_then(|job| job.batch_item()) {
                *counts.entry((key.namespace.clone(), item.batch.clone())).or_default() += 1;
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::command::Request;
    use pannier_model::EvalId;

    #[test]
    fn only_a_large_collection_moves_the_requests_and_they_stay_equal() {
        let mut before = State::default();
        for index in 1..10_000 {
            before.apply(index, &Request { id: u128::from(index), command: Command::Noop }).0.unwrap();
        }
        for (rows, is_shared) in [(1, true), (MIN_COLLECTED_ROWS, true), (2 * MIN_COLLECTED_ROWS, false)] {
            let mut after = before.clone();
            after.compact_survivors_of(&Collected { evaluations: vec![EvalId(1); rows], ..Collected::default() });
            assert!(after == before);
            assert_eq!(after.requests.ptr_eq(&before.requests), is_shared);
        }
    }
}
