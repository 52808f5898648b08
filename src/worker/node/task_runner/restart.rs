//! The restart policy: decides from recent restarts whether and when an ended task starts again.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use pannier_model::policy::{RestartMode, RestartPolicy};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

/// The restarts of the current interval. Journalled, so that an agent restart does not reset the attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartTracker {
    window_start: Option<Timestamp>,
    used: u32,
}

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Success,
    Failure,
    /// The task could not be started, and trying again cannot help.
    PermanentStartFailure,
}

/// What happens next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Restart {
        after: Duration,
        reason: String,
    },
    /// The task is complete.
    Done,
    /// The task has failed.
    GiveUp {
        reason: String,
    },
}

impl RestartTracker {
    /// `random` spreads the restarts of many equal tasks by up to a quarter of the delay.
    pub fn decide(&mut self, policy: &RestartPolicy, restart_on_success: bool, ending: Ending, now: Timestamp, random: u64) -> Verdict {
        if ending == Ending::PermanentStartFailure {
            return Verdict::GiveUp { reason: pannier_model::event_kind::UNRECOVERABLE_REASON.to_owned() };
        }
        let succeeded = ending == Ending::Success;
        if succeeded && !restart_on_success {
            return Verdict::Done;
        }
        if policy.attempts == 0 {
            return Verdict::GiveUp { reason: "Policy allows no restarts".to_owned() };
        }

        let window_end = self.window_start.map(|start| start + policy.interval);
        // The window also ends if it began in the future: the clock was set back since.
        if window_end.is_none_or(|end| now >= end) || self.window_start.is_some_and(|start| now < start) {
            self.window_start = Some(now);
            self.used = 0;
        }
        if self.used < policy.attempts {
            self.used += 1;
            return Verdict::Restart { after: with_jitter(policy.delay, random), reason: "Restart within policy".to_owned() };
        }

        let allowed = format!("Exceeded allowed attempts {} in interval {}", policy.attempts, go_duration::format(policy.interval));
        match policy.mode {
            RestartMode::Fail => Verdict::GiveUp { reason: format!("{allowed} and mode is \"fail\"") },
            RestartMode::Delay => {
                let until_next_window = window_end.map_or(policy.delay, |end| end.since(now));
                Verdict::Restart { after: with_jitter(until_next_window, random), reason: format!("{allowed} and mode is \"delay\"") }
            }
        }
    }
}

/// `delay` plus up to a quarter of it.
pub(super) fn with_jitter(delay: Duration, random: u64) -> Duration {
    let quarter = u64::try_from(delay.as_nanos() / 4).unwrap_or(u64::MAX);
    delay + Duration::from_nanos(random % quarter.saturating_add(1).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn policy(attempts: u32, mode: RestartMode) -> RestartPolicy {
        RestartPolicy {
            attempts,
            interval: 10 * MINUTE,
            delay: Duration::from_secs(16),
            mode,
            render_templates: false,
            on_exit_codes: Vec::new(),
        }
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn fails_when_the_attempts_of_an_interval_are_used_and_forgives_in_the_next() {
        let policy = policy(2, RestartMode::Fail);
        let mut tracker = RestartTracker::default();
        for second in [0, 100] {
            let verdict = tracker.decide(&policy, true, Ending::Failure, at(second), 0);
            assert_eq!(verdict, Verdict::Restart { after: policy.delay, reason: "Restart within policy".to_owned() });
        }
        let mut exhausted = tracker.clone();
        let verdict = exhausted.decide(&policy, true, Ending::Failure, at(599), 0);
        assert_eq!(verdict, Verdict::GiveUp { reason: "Exceeded allowed attempts 2 in interval 10m0s and mode is \"fail\"".to_owned() });
        let mut ahead = RestartTracker { window_start: Some(at(1_000_000)), used: 2 };
        assert!(matches!(ahead.decide(&policy, true, Ending::Failure, at(5), 0), Verdict::Restart { .. }), "the clock was set back");
        assert!(matches!(tracker.decide(&policy, true, Ending::Failure, at(600), 0), Verdict::Restart { .. }));
    }

    #[test]
    fn mode_delay_waits_for_the_interval_to_end() {
        let policy = policy(1, RestartMode::Delay);
        let mut tracker = RestartTracker::default();
        tracker.decide(&policy, true, Ending::Failure, at(0), 0);
        let Verdict::Restart { after, .. } = tracker.decide(&policy, true, Ending::Failure, at(120), 0) else {
            panic!("mode delay never gives up");
        };
        assert_eq!(after, 8 * MINUTE);
        let verdict = tracker.decide(&policy, true, Ending::Failure, at(600), 0);
        assert!(matches!(verdict, Verdict::Restart { after, .. } if after == policy.delay));
    }

    #[test]
    fn jitter_is_at_most_a_quarter() {
        for random in [0, 1, 3_999_999_999, 4_000_000_001, u64::MAX] {
            let delay = with_jitter(Duration::from_secs(16), random);
            assert!(delay >= Duration::from_secs(16) && delay <= Duration::from_secs(20), "{delay:?}");
        }
        assert_eq!(with_jitter(Duration::ZERO, u64::MAX), Duration::ZERO);
    }

    #[test]
    fn success_ends_batch_tasks_and_restarts_services() {
        let policy = policy(2, RestartMode::Fail);
        assert_eq!(RestartTracker::default().decide(&policy, false, Ending::Success, at(0), 0), Verdict::Done);
        assert!(matches!(RestartTracker::default().decide(&policy, true, Ending::Success, at(0), 0), Verdict::Restart { .. }));
    }

    #[test]
    fn no_attempts_and_permanent_errors_never_restart() {
        let none = policy(0, RestartMode::Fail);
        assert_eq!(RestartTracker::default().decide(&none, false, Ending::Success, at(0), 0), Verdict::Done);
        for ending in [Ending::Success, Ending::Failure] {
            let verdict = RestartTracker::default().decide(&none, true, ending, at(0), 0);
            assert!(matches!(verdict, Verdict::GiveUp { .. }), "a service that ends is rescheduled, with the delays of that");
        }
        let some = policy(9, RestartMode::Delay);
        let verdict = RestartTracker::default().decide(&some, true, Ending::PermanentStartFailure, at(0), 0);
        assert!(matches!(verdict, Verdict::GiveUp { .. }));
    }
}
