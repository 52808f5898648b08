//! Lets requests wait while a route has no working instance, as between the stop of its only instance and the start of the next.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use pannier_util::sync::lock;
use tokio::time::{Instant, sleep};

/// Requests fail at once when an outage has lasted so long, and none waits longer. A failover takes up to 55 seconds.
pub const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// The pause between two attempts is a tenth of the outage so far, within these bounds.
pub const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
pub const LONGEST_PAUSE: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct Outage {
    expects_instance: AtomicBool,
    /// When the first request found no instance.
    since: Mutex<Option<Instant>>,
}

impl Outage {
    pub fn expect_instance(&self, is_expected: bool) {
        self.expects_instance.store(is_expected, Relaxed);
    }

    pub fn expects_instance(&self) -> bool {
        self.expects_instance.load(Relaxed)
    }

    /// An instance has taken a connection, or a new one may.
    pub fn end(&self) {
        *lock(&self.since) = None;
    }

    /// Waits before the request's next attempt. Returns `false` if it must fail. `waits_since` belongs to the request.
    pub async fn pause(&self, waits_since: &mut Option<Instant>) -> bool {
        if !self.expects_instance() {
            return false;
        }
        let now = Instant::now();
        let since = *lock(&self.since).get_or_insert(now);
        let waited = now.saturating_duration_since(since.min(*waits_since.get_or_insert(now)));
        if waited >= LONGEST_WAIT {
            return false;
        }
        sleep((waited / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_wait_only_at_the_beginning_of_an_expected_outage() {
        let (outage, begun, mut first) = (Outage::default(), Instant::now(), None);
        assert!(!outage.pause(&mut None).await);
        outage.expect_instance(true);
        while outage.pause(&mut first).await {}
        assert_eq!(begun.elapsed().as_secs(), 60, "a request outlasts a failover");
        assert!(!outage.pause(&mut None).await);
        outage.end();
        assert_eq!((outage.pause(&mut None).await, outage.pause(&mut first).await), (true, false));
    }
}
