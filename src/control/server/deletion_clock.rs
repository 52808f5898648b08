//! The time by which a server deletes old rows. It follows a jump ahead of the wall clock only when the jump has lasted for a day.
//!
//! This protects stopped jobs, tokens, old keys, unused certificates and pushed images. On its first day of uptime, a server also keeps
//! tokens that seem to have expired long ago. `pannier system gc` always goes by the wall clock.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// The time that an operator has to correct a clock.
const GRACE: Duration = Duration::from_secs(24 * 3600);

pub(crate) struct DeletionClock {
    started: Instant,
    readings: Mutex<Readings>,
}

struct Readings {
    accepted: Timestamp,
    accepted_at: Instant,
    /// Since when the wall clock disagrees with the accepted reading.
    jumped_at: Option<Instant>,
}

impl DeletionClock {
    pub(crate) fn start() -> Self {
        let started = Instant::now();
        Self { started, readings: Mutex::new(Readings { accepted: Timestamp::now(), accepted_at: started, jumped_at: None }) }
    }

    /// Never after the wall clock's time.
    pub(crate) fn now(&self) -> Timestamp {
        self.read(Timestamp::now(), Instant::now())
    }

    /// Whether the server has run long enough that a clock that was wrong at its start would have been corrected.
    pub(crate) fn is_established(&self) -> bool {
        self.started.elapsed() >= GRACE
    }

    fn read(&self, wall: Timestamp, instant: Instant) -> Timestamp {
        let mut readings = lock(&self.readings);
        let expected = readings.accepted + (instant - readings.accepted_at);
        let has_jumped = wall.is_ahead_of(expected) || expected.is_ahead_of(wall);
        if has_jumped && instant - *readings.jumped_at.get_or_insert(instant) < GRACE {
            return expected.min(wall);
        }
        *readings = Readings { accepted: wall, accepted_at: instant, jumped_at: None };
        wall
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_ahead_counts_after_a_day() {
        let clock = DeletionClock::start();
        let (start, instant, hour) = (Timestamp::now(), Instant::now(), Duration::from_secs(3600));
        for (passed, shown, expected) in
            [(0, 0, 0), (50, 9050, 50), (51, 1, 1), (52, 52, 52), (60, 9060, 60), (83, 9083, 83), (84, 9084, 9084)]
        {
            assert_eq!(clock.read(start + hour * shown, instant + hour * passed), start + hour * expected, "after {passed} hours");
        }
    }

    #[test]
    fn a_new_clock_tells_the_time_but_is_established_only_after_a_day() {
        let clock = DeletionClock::start();
        assert!(!Timestamp::now().is_ahead_of(clock.now()));
        assert!(!clock.is_established());
        let started = clock.started.checked_sub(GRACE).unwrap();
        assert!(DeletionClock { started, ..clock }.is_established());
    }
}
