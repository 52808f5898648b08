//! Wakes the requests that wait for one job. A change costs the same however many wait for other jobs.

use std::collections::BTreeMap;

use tokio::sync::watch;

use super::{Change, Changes};
use pannier_model::JobKey;

#[derive(Default)]
pub(crate) struct JobWatches {
    senders: BTreeMap<JobKey, watch::Sender<()>>,
    /// At this number of senders, those without a receiver are removed.
    cleanup_at: usize,
}

impl JobWatches {
    pub fn subscribe(&mut self, key: &JobKey) -> watch::Receiver<()> {
        if self.senders.len() >= self.cleanup_at {
            self.senders.retain(|_, sender| !sender.is_closed());
            self.cleanup_at = 2 * self.senders.len() + 1;
        }
        self.senders.entry(key.clone()).or_insert_with(|| watch::Sender::new(())).subscribe()
    }

    pub fn wake(&self, changes: &[Changes], replaced: bool) {
        if self.senders.is_empty() {
            return;
        }
        if replaced {
            for sender in self.senders.values() {
                sender.send_replace(());
            }
        }
        self.wake_each(changes.iter().flat_map(|entry| &entry.changes).filter_map(job_of));
    }

    pub fn wake_each<'a>(&self, jobs: impl Iterator<Item = &'a JobKey>) {
        if self.senders.is_empty() {
            return;
        }
        for sender in jobs.filter_map(|key| self.senders.get(key)) {
            sender.send_replace(());
        }
    }
}

fn job_of(change: &Change) -> Option<&JobKey> {
    match change {
        Change::Job { key, .. } => Some(key),
        Change::Allocation { before, after, .. } => after.as_ref().or(before.as_ref()).map(|row| &row.job.key),
        Change::Evaluation { before, after } => after.as_ref().or(before.as_ref()).map(|row| &row.job),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_wakes_only_the_watchers_of_its_job() {
        let [changed, other] = ["changed", "other"].map(|id| JobKey::new("default", id));
        let mut watches = JobWatches::default();
        let receivers = [watches.subscribe(&changed), watches.subscribe(&other)];
        for number in 0..100 {
            drop(watches.subscribe(&JobKey::new("default", number.to_string())));
        }
        assert!(watches.senders.len() < 10);

        let change = Change::Job { key: changed, before: None, after: None, registered: false };
        watches.wake(&[Changes { index: 1, changes: vec![change] }], false);
        assert_eq!(receivers.each_ref().map(|receiver| receiver.has_changed().unwrap()), [true, false]);
        watches.wake(&[], true);
        assert!(receivers[1].has_changed().unwrap());
    }
}
