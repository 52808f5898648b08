//! Reports the status of allocations to the servers, in batches. A report is repeated until the servers have stored it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use pannier_model::{AllocId, AllocationUpdate, NodeId};
use pannier_rpc::{LinkError, NodeLink};
use pannier_util::backoff::Backoff;
use pannier_util::sync::lock;

/// Changes within this time go in one call: tasks of many allocations start and end together.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// A run that is older than this is not expected to end soon.
const SHORT_RUN: Duration = Duration::from_secs(1);
const RETRY_BASE: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The newest state of each allocation that the servers have not confirmed.
#[derive(Default)]
pub struct Reports {
    pending: Mutex<BTreeMap<AllocId, AllocationUpdate>>,
    changed: Notify,
    hurried: Notify,
    /// Woken after each confirmed batch.
    confirmed: Notify,
    in_flight: Mutex<BTreeSet<AllocId>>,
    /// The allocations of services that are starting or stopping.
    changing: Mutex<BTreeSet<AllocId>>,
    runs: Mutex<ShortRuns>,
    is_frozen: AtomicBool,
}

/// Decides when the ends of batch allocations are worth a report. Callers wait for their results, and queued runs for their resources.
#[derive(Default)]
struct ShortRuns {
    began_at: BTreeMap<AllocId, Instant>,
    unreported_ends: usize,
}

impl ShortRuns {
    /// Returns whether half of the runs have ended. The other half keeps the node busy while the servers place new ones.
    fn end(&mut self, id: AllocId, now: Instant) -> bool {
        self.began_at.retain(|other, began| *other != id && now < *began + SHORT_RUN);
        self.unreported_ends += 1;
        self.unreported_ends >= self.began_at.len()
    }
}

impl Reports {
    /// Later reports are not sent.
    pub fn freeze(&self) {
        self.is_frozen.store(true, Ordering::Relaxed);
    }

    pub fn is_frozen(&self) -> bool {
        self.is_frozen.load(Ordering::Relaxed)
    }

    pub fn push(&self, update: AllocationUpdate) {
        if self.is_frozen() {
            return;
        }
        self.pending().insert(update.id, update);
        self.changed.notify_one();
    }

    /// Sends what was pushed without waiting for further changes.
    pub fn hurry(&self) {
        self.hurried.notify_one();
    }

    /// Hurries when the last allocation has finished its start or stop: no further change is expected, and somebody may wait for this one.
    pub fn set_changing(&self, id: AllocId, is_changing: bool) {
        let mut changing = lock(&self.changing);
        if is_changing {
            changing.insert(id);
        } else if changing.remove(&id) && changing.is_empty() {
            self.hurry();
        }
    }

    pub fn begin_run(&self, id: AllocId) {
        lock(&self.runs).began_at.insert(id, Instant::now());
    }

    /// Call this after the end of a batch allocation was pushed.
    pub fn end_run(&self, id: AllocId) {
        if lock(&self.runs).end(id, Instant::now()) {
            self.hurry();
        }
    }

    /// Resolves when the servers have confirmed all that was pushed.
    pub async fn flushed(&self) {
        loop {
            let confirmed = self.confirmed.notified();
            if self.pending().is_empty() && lock(&self.in_flight).is_empty() {
                return;
            }
            confirmed.await;
        }
    }

    /// Resolves when the servers have confirmed all that was pushed for one allocation. Never resolves after [`Self::freeze`].
    pub async fn confirmed(&self, id: AllocId) {
        loop {
            let confirmed = self.confirmed.notified();
            if self.is_confirmed(id) {
                return;
            }
            confirmed.await;
        }
    }

    /// Whether [`Self::confirmed`] would resolve now.
    pub fn is_confirmed(&self, id: AllocId) -> bool {
        let is_open = {
            // Held for both lookups: a report moves between the two collections only under this lock.
            let pending = self.pending();
            pending.contains_key(&id) || lock(&self.in_flight).contains(&id)
        };
        !is_open && !self.is_frozen()
    }

    /// Sends reports, and never returns. `on_unknown` is notified when the servers do not know the node.
    pub async fn run(&self, node: NodeId, link: Arc<dyn NodeLink>, on_unknown: &Notify) {
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        loop {
            while self.pending().is_empty() {
                self.changed.notified().await;
            }
            let _ = tokio::time::timeout(BATCH_WINDOW, self.hurried.notified()).await;
            lock(&self.runs).unreported_ends = 0;
            let batch = self.take();
            match link.update_allocations(node, batch.values().cloned().collect()).await {
                Ok(()) => {
                    backoff.reset();
                    lock(&self.in_flight).clear();
                    self.confirmed.notify_waiters();
                }
                Err(error) => {
                    let delay = backoff.next_delay();
                    tracing::warn!(%error, ?delay, allocations = batch.len(), "cannot report allocations, will try again");
                    self.put_back(batch);
                    if error == LinkError::UnknownNode {
                        on_unknown.notify_one();
                    }
                    tokio::time::sleep(delay).await;
                }
            }
        }
    }

    fn take(&self) -> BTreeMap<AllocId, AllocationUpdate> {
        let mut pending = self.pending();
        *lock(&self.in_flight) = pending.keys().copied().collect();
        std::mem::take(&mut *pending)
    }

    /// What was pushed meanwhile is newer.
    fn put_back(&self, batch: BTreeMap<AllocId, AllocationUpdate>) {
        let mut pending = self.pending();
        lock(&self.in_flight).clear();
        for (id, update) in batch {
            pending.entry(id).or_insert(update);
        }
    }

    fn pending(&self) -> MutexGuard<'_, BTreeMap<AllocId, AllocationUpdate>> {
        // Every critical section leaves the map whole.
        lock(&self.pending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_are_reported_when_half_of_the_recent_runs_have_ended() {
        let now = Instant::now();
        let runs = |count: u128| ShortRuns { began_at: (0..count).map(|id| (AllocId(id), now)).collect(), unreported_ends: 0 };
        assert!(runs(1).end(AllocId(0), now));
        assert!(runs(40).end(AllocId(0), now + SHORT_RUN), "long runs delay no report");
        let mut many = runs(40);
        assert_eq!((0..40).find(|id| many.end(AllocId(*id), now)), Some(19));
    }
}
