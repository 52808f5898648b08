//! Stores the causes of task events, and words those of the exits that the node has brought about.

use std::sync::Arc;

use pannier_model::TaskEvent;
use pannier_model::event_cause::{CAUSE_DETAIL, EventCause};

/// Why the node has ended a task's processes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForcedExit {
    #[error("its allocation exceeded its disk limit, so its node killed it; write less, use a volume, or raise `size` in `ephemeral_disk`")]
    DiskFilled,
    #[error("it was killed because its node has lost the lease on its data, which another node may use now")]
    LeaseRevoked,
    #[error("it was stopped because it did not work: {0}")]
    Unhealthy(String),
    #[error("it was stopped because it ran for longer than `max_run_duration`")]
    RanTooLong,
    #[error("it was stopped by the drain of its node, and its job allows no second attempt")]
    Drained,
    #[error("it was stopped because its node did not reach the servers within `stop_on_client_after`")]
    DisconnectedTooLong,
    #[error("it was killed because it did not stop in time; let it handle its `kill_signal`, or raise `kill_timeout`")]
    KillTimeout,
    #[error("it was killed at once for a requested stop")]
    KillRequested,
    #[error("its program went to the background, so the task has ended; use the option that keeps it in the foreground")]
    WentToBackground,
}

impl ForcedExit {
    pub fn cause(&self) -> EventCause {
        match self {
            Self::DiskFilled => EventCause::DiskFilled,
            Self::LeaseRevoked => EventCause::LeaseRevoked,
            Self::Unhealthy(_) => EventCause::Unhealthy,
            Self::RanTooLong => EventCause::RanTooLong,
            Self::DisconnectedTooLong => EventCause::DisconnectedTooLong,
            Self::Drained => EventCause::Drained,
            Self::KillTimeout => EventCause::KillTimeout,
            Self::KillRequested => EventCause::KillRequested,
            Self::WentToBackground => EventCause::WentToBackground,
        }
    }
}

/// Stores the cause in the event, if there is one.
pub fn with_cause(mut event: TaskEvent, cause: Option<EventCause>) -> TaskEvent {
    if let Some(cause) = cause {
        Arc::make_mut(&mut event.body).details.insert(CAUSE_DETAIL.into(), cause.code().into());
    }
    event
}
