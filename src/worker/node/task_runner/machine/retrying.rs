//! Transitions of a task that is tried beyond its restart policy, because no other node can run it. It counts as failed meanwhile.

use std::time::Duration;

use super::{TaskEffect, TaskMachine};
use crate::task_runner::restart::{Ending, with_jitter};
use pannier_util::clock::Timestamp;

/// The pauses between the attempts grow from this one to [`MAX_DELAY`].
const MIN_DELAY: Duration = Duration::from_secs(1);
/// An error that counts as permanent seldom ends within seconds.
const MIN_DELAY_AFTER_PERMANENT_ERROR: Duration = Duration::from_secs(10);
const MAX_DELAY: Duration = Duration::from_secs(120);

/// After a run of this length, the task no longer counts as failed.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

impl TaskMachine {
    /// `reason` says why the restart policy gives up.
    pub(super) fn keep_trying(&mut self, ending: Ending, reason: &str, now: Timestamp, random: u64) -> Vec<TaskEffect> {
        let failures = self.earlier_failures(now);
        let least = if ending == Ending::PermanentStartFailure { MIN_DELAY_AFTER_PERMANENT_ERROR } else { MIN_DELAY };
        let doublings = failures.saturating_sub(1).min(7);
        let delay = self.policy.restart.delay.clamp(least, MAX_DELAY) * 2_u32.pow(doublings);
        let reason = format!("{reason}, but no other node can run the task");
        self.state.failed = true;
        self.schedule_restart(with_jitter(delay, random).min(MAX_DELAY), &reason, failures.saturating_add(1), now)
    }

    /// Follows every input.
    pub(super) fn track_recovery(&mut self, now: Timestamp) {
        if !self.state.failed || !self.is_running() {
            self.recovers_at = None;
        } else if *self.recovers_at.get_or_insert(now + RECOVERY_TIME) <= now {
            self.state.failed = false;
            self.recovers_at = None;
        }
    }
}
