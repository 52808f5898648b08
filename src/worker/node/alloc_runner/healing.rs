//! At a site, nobody is there to restart a container that hangs. So its own health check restarts it, once it has been healthy.

use std::time::Duration;

use super::AllocRunner;
use crate::task_runner::RestartReason;
use pannier_model::endpoint::ServiceStatus;
use pannier_model::event_kind::HEALTH_CHECK_CODE;
use pannier_model::{TaskEvent, TaskState, Text};

/// How long a container may stay unhealthy. The time doubles with each restart, up to the longest one.
const FIRST_WAIT: Duration = Duration::from_secs(30);
const LONGEST_WAIT: Duration = Duration::from_secs(15 * 60);

/// After a container has been healthy for this long, the waits begin again with the first.
const RECOVERY_TIME: Duration = Duration::from_secs(30 * 60);

/// What the health check of a task has found in all its starts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Healing {
    has_been_healthy: bool,
    restarts: u32,
}

impl Healing {
    /// Goes on from what an earlier agent has recorded.
    pub fn recorded(state: &TaskState) -> Self {
        let has = |event: &TaskEvent, key: &str, value: &str| event.details.get(key).is_some_and(|own| **own == *value);
        let has_passed = |event: &TaskEvent| has(event, "check", HEALTH_CHECK_CODE) && has(event, "status", ServiceStatus::Passing.name());
        let was_healed = |event: &TaskEvent| has(event, "restart_reason", RestartReason::Unhealthy.text());
        Self { has_been_healthy: state.events.iter().any(|event| has_passed(event) || was_healed(event)), restarts: 0 }
    }

    /// The check has passed for `time`.
    pub fn note_healthy(&mut self, time: Duration) {
        self.has_been_healthy = true;
        if time >= RECOVERY_TIME {
            self.restarts = 0;
        }
    }

    pub fn note_restart(&mut self) {
        self.restarts = self.restarts.saturating_add(1);
    }

    /// How long the container may be unhealthy. `None`: it is not restarted.
    pub fn wait(self) -> Option<Duration> {
        self.has_been_healthy.then(|| FIRST_WAIT.saturating_mul(2_u32.saturating_pow(self.restarts)).min(LONGEST_WAIT))
    }
}

impl AllocRunner {
    /// A declared `check_restart` or a policy without restarts wins. A restart must not hide a failure from those who judge a new version.
    pub(super) fn may_heal(&self, task: &Text) -> bool {
        let Some(group) = self.group() else { return false };
        let services = group.services.iter().chain(group.task(task).into_iter().flat_map(|task| &task.services));
        let mut checks = services.flat_map(|service| &service.checks);
        self.shared.node.load().site().is_some()
            && self.tasks.slots.get(task).is_some_and(|slot| slot.machine.allows_restarts())
            && checks.all(|check| check.check_restart.is_none())
            && !self.awaits_verdict()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_begins_with_health_doubles_and_is_reset_by_a_long_healthy_time() {
        let mut healing = Healing::default();
        assert_eq!(healing.wait(), None);
        healing.note_healthy(Duration::ZERO);
        for seconds in [30, 60, 120, 240, 480, 900, 900] {
            assert_eq!(healing.wait(), Some(Duration::from_secs(seconds)));
            healing.note_restart();
            healing.note_healthy(Duration::from_secs(60));
        }
        healing.note_healthy(RECOVERY_TIME);
        assert_eq!(healing.wait(), Some(FIRST_WAIT));
    }
}
