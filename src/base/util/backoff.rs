//! Exponential back-off.

use std::time::Duration;

/// Doubles from `base` to `max`; [`Backoff::reset`] starts over after a success.
#[derive(Clone, Debug)]
pub struct Backoff {
    base: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub fn new(base: Duration, max: Duration) -> Self {
        Self { base, max, failures: 0 }
    }

    /// The delay before the next try, with jitter.
    pub fn next_delay(&mut self) -> Duration {
        let delay = doubled(self.base, self.max, self.failures);
        self.failures = self.failures.saturating_add(1);
        with_jitter(delay)
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// The delay after this many earlier delays, for decisions that must be the same on each server.
pub fn doubled(base: Duration, max: Duration, earlier: u32) -> Duration {
    base.saturating_mul(2_u32.saturating_pow(earlier)).min(max)
}

/// A random duration between three quarters of `delay` and all of it, so that nodes do not retry in step.
pub fn with_jitter(delay: Duration) -> Duration {
    delay - delay / 4096 * (crate::random::random_u128() % 1024) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit_and_differ() {
        let mut backoff = Backoff::new(Duration::from_secs(4), Duration::from_secs(16));
        let delays: Vec<u128> = (0..50).map(|_| backoff.next_delay().as_millis()).collect();
        assert!((3000..=4000).contains(&delays[0]) && (6000..=8000).contains(&delays[1]));
        assert!(delays[2..].iter().all(|delay| (12_000..=16_000).contains(delay)) && delays[2..].iter().any(|delay| *delay != delays[2]));
    }
}
