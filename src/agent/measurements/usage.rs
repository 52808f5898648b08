//! Measures the resources that this machine and its tasks use. CPU usage is computed from the difference between two samples. Samples are
//! kept, so that a request need not wait for a second one. They are only taken while somebody asks for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use pannier_model::{AllocId, Text};
use pannier_node::stats::HostStats;
use pannier_node::{NodeError, NodeHandle};
use pannier_runtime::driver::TaskStats;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// Time between two rounds of measurements.
const INTERVAL: Duration = Duration::from_secs(10);
/// Rounds take samples for this long after a request.
const SAMPLING_TIME: Duration = Duration::from_secs(300);
/// Limit of allocations in one round, so that a node with thousands of them does not measure all the time.
const ROUND: usize = 200;
/// Minimum time between two samples that are compared. A shorter one gives inaccurate results.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request without an earlier sample waits for a second sample.
const FIRST_SAMPLE_DELAY: Duration = Duration::from_millis(100);

type AllocStats = BTreeMap<Text, TaskStats>;

/// The last two samples with at least [`MIN_SAMPLE_INTERVAL`] between them.
#[derive(Clone)]
struct SamplePair<T> {
    before: T,
    last: T,
    at: Timestamp,
}

#[derive(Default)]
struct Samples {
    host: Option<SamplePair<HostStats>>,
    allocations: BTreeMap<AllocId, SamplePair<AllocStats>>,
    last_request: Option<Instant>,
}

/// Measures the usage of a node, and keeps the samples.
pub struct Usage {
    node: Arc<NodeHandle>,
    samples: Mutex<Samples>,
}

/// A sample, and the earlier one to compare it with.
pub struct Window<T> {
    pub before: T,
    pub now: T,
}

impl Usage {
    pub fn new(node: Arc<NodeHandle>) -> Self {
        Self { node, samples: Mutex::default() }
    }

    pub async fn host(&self) -> Result<Window<HostStats>, NodeError> {
        lock(&self.samples).last_request = Some(Instant::now());
        self.measure_host().await
    }

    async fn measure_host(&self) -> Result<Window<HostStats>, NodeError> {
        let first = self.node.host_stats()?;
        let known = lock(&self.samples).host.clone();
        let (before, now) = match known {
            Some(kept) => (kept.compared_with(first.at), first),
            None => {
                tokio::time::sleep(FIRST_SAMPLE_DELAY).await;
                (first, self.node.host_stats()?)
            }
        };
        keep(&mut lock(&self.samples).host, &before, &now, now.at);
        Ok(Window { before, now })
    }

    pub async fn allocation(&self, id: AllocId) -> Result<Window<AllocStats>, NodeError> {
        lock(&self.samples).last_request = Some(Instant::now());
        let first = self.node.alloc_stats(id).await?;
        let at = Timestamp::now();
        let known = lock(&self.samples).allocations.get(&id).cloned();
        let (before, now) = match known.map(|kept| kept.compared_with(at)) {
            // The earlier sample lacks tasks that were started after it.
            Some(before) if first.keys().all(|task| before.contains_key(task)) => (before, first),
            _ => {
                tokio::time::sleep(FIRST_SAMPLE_DELAY).await;
                (first, self.node.alloc_stats(id).await?)
            }
        };
        let mut samples = lock(&self.samples);
        let mut kept = samples.allocations.remove(&id);
        keep(&mut kept, &before, &now, at);
        samples.allocations.extend(kept.map(|kept| (id, kept)));
        drop(samples);
        Ok(Window { before, now })
    }

    /// Takes samples regularly. Never returns.
    pub async fn keep_measuring(self: Arc<Self>) {
        let mut from = AllocId(0);
        loop {
            let unfinished = self.node.allocations().into_iter().filter(|view| !view.client_status.is_terminal());
            let running: BTreeSet<AllocId> = unfinished.map(|view| view.assignment.allocation.id).collect();
            lock(&self.samples).allocations.retain(|id, _| running.contains(id));
            if lock(&self.samples).keep_if_wanted(Instant::now()) {
                from = self.measure_round(&running, from).await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Measures the machine, and some allocations, beginning at `from`. Returns where the next round begins.
    async fn measure_round(&self, running: &BTreeSet<AllocId>, from: AllocId) -> AllocId {
        // Errors are ignored: the next round tries again.
        let _ = self.measure_host().await;
        let after = running.range(from..).copied();
        let round: Vec<AllocId> = after.chain(running.range(..from).copied()).take(ROUND).collect();
        for id in &round {
            if let Ok(stats) = self.node.alloc_stats(*id).await {
                let mut samples = lock(&self.samples);
                let mut kept = samples.allocations.remove(id);
                keep(&mut kept, &stats, &stats, Timestamp::now());
                samples.allocations.extend(kept.map(|kept| (*id, kept)));
            }
        }
        round.last().map_or(AllocId(0), |id| AllocId(id.0.saturating_add(1)))
    }
}

impl Samples {
    /// Whether there was a request recently. If not, the samples are dropped: a later request must not be compared with an old one.
    fn keep_if_wanted(&mut self, now: Instant) -> bool {
        let is_wanted = self.last_request.is_some_and(|at| now - at < SAMPLING_TIME);
        if !is_wanted {
            *self = Self::default();
        }
        is_wanted
    }
}

impl<T: Clone> SamplePair<T> {
    /// The newest sample that is old enough for a comparison.
    fn compared_with(&self, now: Timestamp) -> T {
        if now.since(self.at) >= MIN_SAMPLE_INTERVAL { self.last.clone() } else { self.before.clone() }
    }
}

fn keep<T: Clone>(kept: &mut Option<SamplePair<T>>, before: &T, now: &T, at: Timestamp) {
    match kept {
        None => *kept = Some(SamplePair { before: before.clone(), last: now.clone(), at }),
        Some(kept) if at.since(kept.at) >= MIN_SAMPLE_INTERVAL => {
            kept.before = std::mem::replace(&mut kept.last, now.clone());
            kept.at = at;
        }
        Some(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_only_kept_for_a_while_after_a_request() {
        let now = Instant::now();
        let mut samples = Samples::default();
        assert!(!samples.keep_if_wanted(now));
        samples.last_request = Some(now);
        samples.allocations.insert(AllocId(1), SamplePair { before: AllocStats::new(), last: AllocStats::new(), at: Timestamp(0) });
        assert_eq!((samples.keep_if_wanted(now + INTERVAL), samples.allocations.len()), (true, 1));
        assert_eq!((samples.keep_if_wanted(now + SAMPLING_TIME), samples.allocations.len()), (false, 0));
    }

    #[test]
    fn samples_are_compared_with_one_that_is_apart() {
        let second = |seconds: f64| Timestamp((seconds * 1e9) as i64);
        let mut kept = None;
        keep(&mut kept, &0, &1, second(1.0));
        let compared = |kept: &Option<SamplePair<i32>>, at: f64| kept.as_ref().unwrap().compared_with(second(at));
        assert_eq!((compared(&kept, 1.5), compared(&kept, 2.0)), (0, 1));
        keep(&mut kept, &0, &2, second(1.5));
        assert_eq!(compared(&kept, 9.0), 1, "too close to the one before to be kept");
        keep(&mut kept, &0, &3, second(4.0));
        assert_eq!((compared(&kept, 4.1), compared(&kept, 5.5)), (1, 3));
    }
}
