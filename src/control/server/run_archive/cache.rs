//! The segments that were decoded last. A script reads the runs of a sweep one by one, and most are in the segment of the one before.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pannier_model::run::RunRecord;
use pannier_util::file_id::FileId;
use pannier_util::sync::lock;
use pannier_util::task::OwnedTask;

/// Runs do not end in the order of their ids, so several segments may have to be searched for one run.
const MAX_SEGMENTS: usize = 8;

/// How long an entry stays. An idle server has neither entries nor timers.
const LIFETIME: Duration = Duration::from_secs(5);

/// Oldest first.
pub(super) type DecodedSegment = Arc<[Arc<RunRecord>]>;

/// The key is the hash of the content, so an entry is never out of date.
#[derive(Default)]
pub(crate) struct SegmentCache(Arc<Mutex<VecDeque<Entry>>>);

struct Entry {
    file: FileId,
    records: DecodedSegment,
    _expiry: OwnedTask,
}

impl SegmentCache {
    pub(super) fn get(&self, file: FileId) -> Option<DecodedSegment> {
        lock(&self.0).iter().find(|entry| entry.file == file).map(|entry| Arc::clone(&entry.records))
    }

    pub(super) fn insert(&self, file: FileId, records: DecodedSegment) {
        let cache = Arc::downgrade(&self.0);
        let expiry = OwnedTask::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            if let Some(cache) = cache.upgrade() {
                lock(&cache).retain(|entry| entry.file != file);
            }
        });
        let mut entries = lock(&self.0);
        entries.retain(|entry| entry.file != file);
        if entries.len() == MAX_SEGMENTS {
            entries.pop_front();
        }
        entries.push_back(Entry { file, records, _expiry: expiry });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_cache_is_small_and_empties_itself() {
        let cache = SegmentCache::default();
        for byte in 0..=MAX_SEGMENTS as u8 {
            cache.insert(FileId([byte; 32]), Vec::new().into());
        }
        assert!(cache.get(FileId([0; 32])).is_none());
        assert!(cache.get(FileId([1; 32])).is_some());
        tokio::time::sleep(2 * LIFETIME).await;
        assert!(lock(&cache.0).is_empty());
    }
}
