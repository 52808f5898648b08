//! Counts the requests of a route whose instances are started on demand, and lets them wait for one.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

use hyper::StatusCode;
use hyper::header::{HeaderValue, RETRY_AFTER};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::outage::{LONGEST_PAUSE, LONGEST_WAIT, SHORTEST_PAUSE};
use super::page::Page;

/// Further requests fail at once.
const MAX_WAITING: u32 = 1_000;

#[derive(Default)]
pub struct Demand {
    is_on: AtomicBool,
    attempts: AtomicU64,
    waiting: AtomicU32,
    new_instances: Notify,
}

/// Counts as a waiting request.
struct Waiter<'a>(&'a AtomicU32);

impl Demand {
    pub fn turn(&self, is_on: bool) {
        self.is_on.store(is_on, Relaxed);
    }

    pub fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    pub fn count_attempt(&self) {
        if self.is_on() {
            self.attempts.fetch_add(1, Relaxed);
        }
    }

    pub fn attempts(&self) -> u64 {
        self.attempts.load(Relaxed)
    }

    pub fn waiting(&self) -> u32 {
        self.waiting.load(Relaxed)
    }

    /// Ends all pauses.
    pub fn announce_instances(&self) {
        self.new_instances.notify_waiters();
    }

    /// Waits before the request's next attempt. Returns `false` if it must fail. The first request that waits notifies `first_waiter`.
    pub async fn pause(&self, first_waiter: &Notify, waits_since: &mut Option<Instant>) -> bool {
        let (others, _waiter) = (self.waiting.fetch_add(1, Relaxed), Waiter(&self.waiting));
        let is_new = waits_since.is_none();
        let waited = waits_since.get_or_insert_with(Instant::now).elapsed();
        if waited >= LONGEST_WAIT || (is_new && others >= MAX_WAITING) {
            return false;
        }
        if is_new && others == 0 {
            first_waiter.notify_one();
        }
        // An instance without a check is listed before it listens, so the pause also ends by itself.
        let _ = timeout((waited / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE), self.new_instances.notified()).await;
        true
    }

    /// The response to a request that can wait no longer. `None` for other routes. Only a removed route expects no instance.
    pub fn refusal(&self, expects_instance: bool) -> Option<Page> {
        if self.is_on() && !expects_instance {
            return Some(Page::new(StatusCode::SERVICE_UNAVAILABLE, "the service was stopped or changed while the request waited"));
        }
        let page = || Page::new(StatusCode::SERVICE_UNAVAILABLE, "no instance of the service has started yet; try again later");
        self.is_on().then(|| page().with(RETRY_AFTER, HeaderValue::from_static("5")))
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_request_waits_for_a_minute_unless_too_many_do() {
        let (demand, first_waiter, begun, mut since) = (Demand::default(), Notify::new(), Instant::now(), None);
        while demand.pause(&first_waiter, &mut since).await {}
        assert_eq!((begun.elapsed().as_secs(), demand.waiting()), (LONGEST_WAIT.as_secs(), 0));
        assert!(timeout(Duration::ZERO, first_waiter.notified()).await.is_ok());

        let mut earlier = None;
        assert!(demand.pause(&first_waiter, &mut earlier).await);
        demand.waiting.store(MAX_WAITING, Relaxed);
        assert!(!demand.pause(&first_waiter, &mut None).await);
        assert!(demand.pause(&first_waiter, &mut earlier).await);
        demand.turn(true);
        assert!(demand.refusal(true).unwrap().into_response().headers().contains_key(RETRY_AFTER));
    }
}
