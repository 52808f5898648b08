//! Decides which batches expire. Like the records of their runs, they are kept by age and bytes, also by `system gc`.

use std::cmp::Reverse;
use std::time::Duration;

use pannier_model::Text;
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// Limit for the memory of all batches that have ended. The newest are kept.
const MAX_BYTES: u64 = 128 << 20;

const BYTES_PER_BATCH: u64 = 1024;
const BYTES_PER_POSITION: u64 = 32;

/// Limits the size of the log entry. The next round removes the rest.
const MAX_EXPIRED: usize = 100_000;

/// Their namespaces and ids.
pub(crate) fn expired(state: &State, retention: Duration, now: Timestamp) -> Vec<(Text, Text)> {
    let mut ended: Vec<_> = state.batches().filter_map(|batch| Some((batch.finished_at?, batch))).collect();
    ended.sort_by_key(|(finished_at, _)| Reverse(*finished_at));
    let mut bytes = 0;
    let mut keys = Vec::new();
    for (finished_at, batch) in ended {
        let positions = BYTES_PER_POSITION * u64::from(batch.counts.total());
        let tokens = state.batch_token_bytes(&batch.parent.namespace, &batch.id);
        let runs = state.batch_run_bytes(&batch.parent.namespace, &batch.id);
        // The newest batch always fits.
        bytes += (BYTES_PER_BATCH + positions + tokens + runs).min(MAX_BYTES);
        if bytes > MAX_BYTES || now.since(finished_at) >= retention {
            keys.push((batch.parent.namespace.clone(), batch.id.clone()));
        }
    }
    keys.truncate(MAX_EXPIRED);
    keys
}
