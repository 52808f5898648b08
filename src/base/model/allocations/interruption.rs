//! Work that is not repeated after a reboot or a move has interrupted it: a Compose service that does not restart.

use crate::event_cause::EXIT_MESSAGE_DETAIL;
use crate::task_event::EventBody;
use crate::{Allocation, StopReason, TaskEvent, TaskGroup, TaskRunState, TaskState, event_kind};
use pannier_util::clock::Timestamp;

/// The key in a group's `meta` that is `true` if only a user starts its interrupted tasks again.
pub const AT_MOST_ONCE_KEY: &str = "compose_at_most_once";

/// Marks the [`event_kind::STOPPED`] event of an interruption.
const INTERRUPTED_DETAIL: &str = "interrupted";

/// Docker reports this code for a container whose end it has not seen.
const UNKNOWN_EXIT_CODE: &str = "255";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    Reboot,
    NodeLost,
    Move,
}

impl Interruption {
    pub fn exit_event(self, time: Timestamp) -> TaskEvent {
        let message = match self {
            Self::Reboot => "it was interrupted by a restart of its node",
            Self::NodeLost => "it was interrupted by the loss of its node",
            Self::Move => "it was interrupted by a drain or a move",
        };
        event(event_kind::TERMINATED, time, message, &[("exit_code", UNKNOWN_EXIT_CODE), (EXIT_MESSAGE_DETAIL, message)])
    }

    pub fn stop_event(time: Timestamp) -> TaskEvent {
        event(event_kind::STOPPED, time, "The task was interrupted, and is not restarted", &[(INTERRUPTED_DETAIL, "true")])
    }
}

impl TaskGroup {
    pub fn runs_at_most_once(&self) -> bool {
        self.meta.get(AT_MOST_ONCE_KEY).is_some_and(|value| &**value == "true")
    }
}

impl TaskState {
    /// Whether it waits for a user because of an [`Interruption`].
    pub fn is_interrupted(&self) -> bool {
        let stop = self.events.iter().rfind(|event| *event.kind == *event_kind::STOPPED);
        self.is_stopped() && stop.is_some_and(|event| event.details.contains_key(INTERRUPTED_DETAIL))
    }
}

impl Allocation {
    /// The interruption for which the servers have stopped it.
    pub fn interruption(&self) -> Option<Interruption> {
        match StopReason::of(self)? {
            StopReason::NodeLost | StopReason::DisconnectedTooLong => Some(Interruption::NodeLost),
            StopReason::Migrating | StopReason::AddressChanged | StopReason::VolumeTaken => Some(Interruption::Move),
            _ => None,
        }
    }

    /// The stopped state for the successor of `task`. `None` if the task has never started, or had ended by itself.
    pub fn interrupted_successor(&self, task: &TaskState, time: Timestamp) -> Option<TaskState> {
        let started_at = task.started_at?;
        let was_killed = !task.failed && task.events.iter().any(|event| *event.kind == *event_kind::KILLED);
        let interruption = match self.interruption() {
            Some(interruption) => interruption,
            None if task.state != TaskRunState::Dead || was_killed => Interruption::Move,
            None => return None,
        };
        Some(TaskState {
            started_at: Some(started_at),
            finished_at: Some(time),
            events: vec![interruption.exit_event(time), Interruption::stop_event(time)],
            ..TaskState::default()
        })
    }
}

fn event(kind: &str, time: Timestamp, message: &str, details: &[(&str, &str)]) -> TaskEvent {
    let details = details.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
    let body = EventBody { kind: kind.into(), message: message.into(), details, fails_task: false };
    TaskEvent { time, body: body.shared() }
}
