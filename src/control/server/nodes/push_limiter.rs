//! Limits how often nodes are sent updates: immediately while few nodes have updates, and in turns when thousands do.

use std::time::Duration;

use tokio::time::Instant;

/// The long-term interval between pushes. Waiting pays off because the cost of a push hardly depends on its size.
const PERIOD: Duration = Duration::from_millis(1);

/// After a pause, pushes worth this much time may be sent at once.
const BURST: Duration = Duration::from_millis(500);

/// Grants turns in the order of the requests.
#[derive(Debug)]
pub struct PushLimiter {
    /// The time up to which turns have been granted.
    next: Instant,
}

impl PushLimiter {
    pub fn new(now: Instant) -> Self {
        Self { next: now }
    }

    /// Returns when the caller may send.
    pub fn turn(&mut self, now: Instant) -> Instant {
        self.next = self.next.max(now) + PERIOD;
        (self.next.checked_sub(BURST)).map_or(now, |turn| turn.max(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_go_at_once_and_thousands_in_turns() {
        let start = Instant::now() + Duration::from_secs(3600);
        let mut limiter = PushLimiter::new(start);
        let waits: Vec<Duration> = (0..5_500).map(|_| limiter.turn(start) - start).collect();
        assert_eq!(waits[0], Duration::ZERO);
        assert_eq!(waits[499], Duration::ZERO);
        assert_eq!(waits[500], PERIOD);
        assert_eq!(waits[5_499], Duration::from_secs(5), "1,000 per second beyond the burst");
        let later = start + Duration::from_secs(10);
        assert_eq!(limiter.turn(later), later, "a pause is forgotten");
    }
}
