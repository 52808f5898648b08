//! Counts the day before data is removed, without trust in the wall clock.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use pannier_model::volume::RECOVERABLE_FOR;
use pannier_util::clock::Timestamp;

/// A new leader waits at least this long, because its clock may be wrong or its state restored. It is less than a day, so that a
/// machine that is switched off every night still frees its disk.
const LEAST_WAIT: Duration = Duration::from_secs(6 * 3600);

/// The wall clock is read once, when a period is first seen. The monotonic clock counts the rest.
pub(super) struct GracePeriods<Key>(BTreeMap<(Key, Timestamp), Instant>);

impl<Key: Ord> GracePeriods<Key> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Takes all running periods with the times of their beginning, and forgets the others.
    pub(super) fn update(&mut self, running: impl Iterator<Item = (Key, Timestamp)>, now: Timestamp) {
        let before = std::mem::take(&mut self.0);
        for period in running {
            let left = (period.1 + RECOVERABLE_FOR).since(now).clamp(LEAST_WAIT, RECOVERABLE_FOR);
            let end = before.get(&period).copied().unwrap_or_else(|| Instant::now() + left);
            self.0.insert(period, end);
        }
    }

    pub(super) fn is_over(&self, key: Key, began_at: Timestamp) -> bool {
        self.0.get(&(key, began_at)).is_some_and(|end| *end <= Instant::now())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wrong_clock_neither_ends_nor_prolongs_the_day() {
        let (now, years) = (Timestamp(1 << 60), RECOVERABLE_FOR * 700);
        let running = [("new", now), ("past", now - years), ("future", now + years)];
        let mut periods = GracePeriods::new();
        periods.update(running.into_iter(), now);
        periods.update(running.into_iter(), now + years);
        let over = || running.map(|(key, began_at)| periods.is_over(key, began_at));
        assert_eq!(over(), [false; 3]);
        tokio::time::advance(LEAST_WAIT).await;
        assert_eq!(over(), [false, true, false]);
        tokio::time::advance(RECOVERABLE_FOR - LEAST_WAIT).await;
        assert_eq!(over(), [true; 3]);
    }
}
