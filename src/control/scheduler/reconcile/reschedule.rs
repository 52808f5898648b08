//! Decides when a failed allocation is rescheduled.

use std::time::Duration;

use pannier_model::Allocation;
use pannier_model::allocation::RescheduleEvent;
use pannier_model::policy::{DelayFunction, ReschedulePolicy};
use pannier_util::clock::Timestamp;

/// A due time within this window counts as now: a follow-up evaluation would cost more than it saves.
const NOW_WINDOW: Duration = Duration::from_secs(1);

/// At least this many attempts are remembered; the Fibonacci delay needs two.
const MIN_ATTEMPTS: usize = 5;

/// What the policy says about a failed allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RescheduleDecision {
    /// Its attempts are used up.
    Never,
    Later(Timestamp),
    Now,
}

pub fn reschedule_decision(allocation: &Allocation, policy: &ReschedulePolicy, now: Timestamp) -> RescheduleDecision {
    if !allocation.has_attempts_left(policy) {
        return RescheduleDecision::Never;
    }
    let due = allocation.failed_at() + delay(allocation, policy);
    if due <= now + NOW_WINDOW || allocation.failed_at().is_ahead_of(now) {
        RescheduleDecision::Now
    } else {
        RescheduleDecision::Later(due)
    }
}

/// The wait before the next try.
pub fn delay(allocation: &Allocation, policy: &ReschedulePolicy) -> Duration {
    let events = &allocation.history.reschedules;
    let Some(last) = events.last() else {
        return policy.delay;
    };
    let grown = match policy.delay_function {
        DelayFunction::Constant => return policy.delay,
        DelayFunction::Exponential => last.delay.saturating_mul(2),
        // The first two waits of the sequence are equal.
        DelayFunction::Fibonacci if events.len() < 2 => policy.delay,
        DelayFunction::Fibonacci => last.delay.saturating_add(events[events.len() - 2].delay),
    };
    let capped = if policy.max_delay.is_zero() { grown } else { grown.min(policy.max_delay) };
    // After the delay has reached its maximum, it starts over for an instance that ran longer than that.
    let lived = allocation.failed_at().since(last.time);
    if capped == policy.max_delay && lived > capped { policy.delay } else { capped.max(policy.delay) }
}

/// The attempts to record on the replacement of `allocation`.
pub fn history(allocation: &Allocation, policy: &ReschedulePolicy, now: Timestamp) -> Vec<RescheduleEvent> {
    let kept = |(age, event): (usize, &RescheduleEvent)| {
        (age < MIN_ATTEMPTS - 1 || (!policy.unlimited && now.since(event.time) < policy.interval)).then(|| event.clone())
    };
    let mut events: Vec<RescheduleEvent> = allocation.history.reschedules.iter().rev().enumerate().filter_map(kept).collect();
    // An attempt under a clock that was ahead would count as recent until that time.
    events.retain(|event| !event.time.is_ahead_of(now));
    events.reverse();
    events.push(RescheduleEvent {
        time: now,
        previous_alloc: allocation.id,
        previous_node: allocation.node_id,
        delay: delay(allocation, policy),
    });
    events
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{allocation, job};
    use pannier_model::allocation::TaskState;
    use pannier_model::{AllocId, JobType, NodeId};

    const fn secs(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp(seconds * 1_000_000_000)
    }

    fn failed(delays: &[u64]) -> Allocation {
        let mut failed = allocation(&job("j", 1), 0, 1);
        failed.modify_time = at(1000);
        let event =
            |delay: &u64| RescheduleEvent { time: at(990), previous_alloc: AllocId(9), previous_node: NodeId(9), delay: secs(*delay) };
        failed.history.reschedules = delays.iter().map(event).collect();
        failed
    }

    fn policy(delay_function: DelayFunction) -> ReschedulePolicy {
        ReschedulePolicy { delay: secs(5), delay_function, max_delay: secs(40), ..ReschedulePolicy::default_for(JobType::Service) }
    }

    #[test]
    fn delays_grow_by_their_function() {
        for (function, delays, expected) in [
            (DelayFunction::Constant, &[][..], 5),
            (DelayFunction::Constant, &[5, 5], 5),
            (DelayFunction::Exponential, &[], 5),
            (DelayFunction::Exponential, &[5], 10),
            (DelayFunction::Exponential, &[5, 10, 20, 40], 40),
            (DelayFunction::Fibonacci, &[5], 5),
            (DelayFunction::Fibonacci, &[5, 5], 10),
            (DelayFunction::Fibonacci, &[5, 10], 15),
        ] {
            assert_eq!(delay(&failed(delays), &policy(function)), secs(expected), "{function:?} {delays:?}");
        }
        let mut long_lived = failed(&[20, 40]);
        long_lived.modify_time = at(990 + 41);
        assert_eq!(delay(&long_lived, &policy(DelayFunction::Exponential)), secs(5));
    }

    #[test]
    fn attempts_are_counted_within_the_interval() {
        let limited = ReschedulePolicy { unlimited: false, attempts: 2, interval: secs(60), ..policy(DelayFunction::Constant) };
        assert_eq!(reschedule_decision(&failed(&[5]), &limited, at(1000)), RescheduleDecision::Later(at(1005)));
        assert_eq!(reschedule_decision(&failed(&[5]), &limited, at(1004)), RescheduleDecision::Now);
        assert_eq!(reschedule_decision(&failed(&[5, 5]), &limited, at(1004)), RescheduleDecision::Never);
        assert_eq!(
            reschedule_decision(&failed(&[5, 5]), &limited, at(1050)),
            RescheduleDecision::Never,
            "what has failed does not rise by itself"
        );
        let mut long_lived = failed(&[5, 5]);
        long_lived.modify_time = at(1050);
        assert_eq!(
            reschedule_decision(&long_lived, &limited, at(1050)),
            RescheduleDecision::Later(at(1055)),
            "its tries were before the interval"
        );
        let disabled = ReschedulePolicy { attempts: 0, ..limited };
        assert_eq!(reschedule_decision(&failed(&[]), &disabled, at(2000)), RescheduleDecision::Never);
    }

    #[test]
    fn clocks_apart_do_not_do_away_with_the_wait() {
        for (node_says, due) in [(998, 1003), (5000, 1005), (-2600, 1001)] {
            let mut failed = failed(&[]);
            failed.create_time = at(996);
            let state = TaskState { finished_at: Some(at(node_says)), ..TaskState::default() };
            failed.task_states = [("task".into(), state)].into_iter().collect();
            assert_eq!(
                reschedule_decision(&failed, &policy(DelayFunction::Constant), at(996)),
                RescheduleDecision::Later(at(due)),
                "{node_says}"
            );
        }
    }

    #[test]
    fn history_is_bounded() {
        let events = history(&failed(&[5, 5, 5, 5, 5, 7]), &policy(DelayFunction::Constant), at(1000));
        assert_eq!(events.len(), 5);
        assert_eq!(events[3].delay, secs(7));
        assert_eq!(events[4].previous_node, NodeId(1));
    }
}
