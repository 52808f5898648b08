//! Waits for conditions. A wait ends as soon as its condition holds.

use std::time::{Duration, Instant};

/// The limit is long, because CI machines are busy, and some tests emulate several virtual machines.
pub const TIMEOUT: Duration = Duration::from_secs(150);

/// The limit for what needs no agent.
const SHORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between two checks grows, so that long waits leave the CPU to other tests.
fn interval(started: Instant) -> Duration {
    (started.elapsed() / 8).clamp(Duration::from_millis(5), Duration::from_millis(200))
}

/// Repeats `attempt` until it has a result. Returns `None` after `limit`.
pub fn poll<T>(limit: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        let result = attempt();
        if result.is_some() || started.elapsed() > limit {
            return result;
        }
        observe(interval(started));
    }
}

/// Returns whether the condition came true within `limit`.
#[must_use]
pub fn comes_true_within(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    poll(limit, || condition().then_some(())).is_some()
}

/// Returns whether the condition came true within [`TIMEOUT`].
#[must_use]
pub fn comes_true(condition: impl FnMut() -> bool) -> bool {
    comes_true_within(TIMEOUT, condition)
}

/// Repeats `attempt` in an asynchronous test until it succeeds. Fails with its last error after 30 seconds.
pub async fn until_ok<T, E: std::fmt::Display, F: Future<Output = Result<T, E>>>(mut attempt: impl FnMut() -> F) -> T {
    let started = Instant::now();
    loop {
        match attempt().await {
            Ok(result) => return result,
            Err(error) => assert!(started.elapsed() < SHORT_TIMEOUT, "waited in vain: {error}"),
        }
        tokio::time::sleep(interval(started)).await;
    }
}

/// Waits for a condition in an asynchronous test. Fails after 30 seconds.
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    until_ok(|| std::future::ready(condition().then_some(()).ok_or(what))).await;
}

/// Lets time pass, for a measurement or to pace a load. A test that expects something waits for its condition instead.
#[allow(clippy::disallowed_methods, reason = "all waits are built on this one")]
pub fn observe(time: Duration) {
    std::thread::sleep(time);
}
