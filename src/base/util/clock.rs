//! The wall clock as a value. Decisions never read it: they get a [`Timestamp`] as an argument.
//!
//! When the clock is set back by more than the tolerance, the leader acts within a minute. Periodic jobs continue at their next scheduled
//! time. Silences, and the waits of rescheduling, retries and alert limits, are over if they began in the future. Drains restart their
//! timers, and a lock does so at the next write to its variable. Private certificates and their root are issued again if they are not
//! valid; the root keeps its key.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// Clocks differ, and are corrected, by up to this much without being wrong.
const TOLERANCE: Duration = Duration::from_secs(5 * 60);

/// Nanoseconds since the Unix epoch (what the HTTP API calls `CreateTime`, `ModifyTime`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Reads the wall clock. Only the callers of decisions use this, never a decision itself.
    #[expect(clippy::disallowed_methods, reason = "the one place that reads it")]
    pub fn now() -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(i64::try_from(since_epoch.as_nanos()).unwrap_or(i64::MAX))
    }

    /// The time since `earlier`, zero when the clock went backwards.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Whether this time of a past event lies well after `now`. The clock was wrong then, or is wrong now.
    pub fn is_ahead_of(self, now: Self) -> bool {
        self.since(now) > TOLERANCE
    }

    /// As [`Self::since`], but an event that [is ahead](Self::is_ahead_of) counts as long ago, so that a wrong clock prolongs no wait.
    /// It must not decide a deletion of data.
    pub fn waited_since(self, event: Self) -> Duration {
        if event.is_ahead_of(self) { Duration::MAX } else { self.since(event) }
    }

    /// Whole seconds since the epoch.
    pub fn seconds(self) -> i64 {
        self.0.div_euclid(1_000_000_000)
    }

    /// Rounds up, for a time that is shown as an upper bound.
    pub fn ceil_to_second(self) -> Self {
        Self(self.0.saturating_add(999_999_999).div_euclid(1_000_000_000) * 1_000_000_000)
    }

    /// Parses a text such as `2026-01-02T03:04:05Z`.
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        let parsed: jiff::Timestamp = text.parse().ok()?;
        i64::try_from(parsed.as_nanosecond()).ok().map(Self)
    }

    /// RFC 3339 in UTC with nanoseconds, as Go prints a `time.Time`.
    pub fn rfc3339(self) -> String {
        jiff::Timestamp::from_nanosecond(i128::from(self.0)).map_or_else(|_| "0001-01-01T00:00:00Z".to_owned(), |t| t.to_string())
    }
}

/// A wall clock that never goes back. It is read once and then advanced by the monotonic clock. It is for deadlines that are stored as
/// [`Timestamp`]s: these would be delayed if the wall clock were set back.
#[derive(Clone, Copy, Debug)]
pub struct SteadyClock {
    start: Timestamp,
    started: Instant,
}

impl SteadyClock {
    /// Starts at the wall clock's time.
    pub fn start() -> Self {
        Self { start: Timestamp::now(), started: Instant::now() }
    }

    pub fn now(&self) -> Timestamp {
        self.start + self.started.elapsed()
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;
    fn add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(by.as_nanos()).unwrap_or(i64::MAX)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;
    fn sub(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(i64::try_from(by.as_nanos()).unwrap_or(i64::MAX)))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.rfc3339())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_clock_does_not_follow_the_wall_clock() {
        // The same as if the wall clock had been changed by decades since the start.
        let clock = SteadyClock { start: Timestamp(7), started: Instant::now() };
        let before = clock.started.elapsed();
        let now = clock.now();
        assert!((before..=clock.started.elapsed()).contains(&now.since(Timestamp(7))), "{now}");
    }
}
