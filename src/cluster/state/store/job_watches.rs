//! Wakes the requests that wait for one job. A change costs the same however many wait for other jobs.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::{Change, Changes};
use pannier_model::JobKey;

/// So many senders stay without a receiver. A client that asks again then finds the index of its job.
const MIN_KEPT: usize = 256;

#[derive(Default)]
pub(crate) struct JobWatches {
    /// Each has an index after which its job has not changed.
    senders: BTreeMap<JobKey, watch::Sender<u64>>,
    /// At this number of senders, those without a receiver are removed.
    cleanup_at: usize,
}

impl JobWatches {
    /// `index` is that of the newest state.
    pub fn subscribe(&mut self, key: &JobKey, index: u64) -> watch::Receiver<u64> {
        if self.senders.len() >= self.cleanup_at.max(MIN_KEPT) {
            self.senders.retain(|_, sender| !sender.is_closed());
            self.cleanup_at = 2 * self.senders.len() + 1;
        }
        self.senders.entry(key.clone()).or_insert_with(|| watch::Sender::new(index)).subscribe()
    }

    pub fn wake(&self, changes: &[Changes], replaced: bool, index: u64) {
        if self.senders.is_empty() {
            return;
        }
        if replaced {
            for sender in self.senders.values() {
                sender.send_replace(index);
            }
        }
        for entry in changes {
            self.wake_each(entry.changes.iter().filter_map(job_of), entry.index);
            for parent in entry.changes.iter().filter_map(parent_of) {
                self.wake_each([&parent].into_iter(), entry.index);
            }
        }
    }

    pub fn wake_each<'a>(&self, jobs: impl Iterator<Item = &'a JobKey>, index: u64) {
        if self.senders.is_empty() {
            return;
        }
        for sender in jobs.filter_map(|key| self.senders.get(key)) {
            sender.send_replace(index);
        }
    }
}

fn job_of(change: &Change) -> Option<&JobKey> {
    match change {
        Change::Job { key, .. } => Some(key),
        Change::Allocation { before, after, .. } => after.as_ref().or(before.as_ref()).map(|row| &row.job.key),
        Change::Evaluation { before, after } => after.as_ref().or(before.as_ref()).map(|row| &row.job),
        Change::Deployment { before, after } => after.as_ref().or(before.as_ref()).map(|row| &row.job.key),
        _ => None,
    }
}

fn parent_of(change: &Change) -> Option<JobKey> {
    let Change::Job { before, after, .. } = change else { return None };
    after.as_ref().or(before.as_ref())?.parent()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_wakes_only_the_watchers_of_its_job() {
        let [changed, other] = ["changed", "other"].map(|id| JobKey::new("default", id));
        let mut watches = JobWatches::default();
        let receivers = [watches.subscribe(&changed, 0), watches.subscribe(&other, 0)];
        for number in 0..10 * MIN_KEPT {
            drop(watches.subscribe(&JobKey::new("default", number.to_string()), 0));
        }
        assert!(watches.senders.len() <= MIN_KEPT);

        let change = Change::Job { key: changed, before: None, after: None, registered: false };
        watches.wake(&[Changes { index: 1, changes: vec![change] }], false, 1);
        assert_eq!(receivers.each_ref().map(|receiver| *receiver.borrow()), [1, 0]);
        assert_eq!(receivers.each_ref().map(|receiver| receiver.has_changed().unwrap()), [true, false]);
        watches.wake(&[], true, 2);
        assert!(receivers[1].has_changed().unwrap());
    }
}
