//! Inputs and effects of the state machine.

use std::time::Duration;

use crate::task_runner::EventCause;
use crate::task_runner::event::FailureKind;
use crate::task_runner::policy::TaskPolicy;
use pannier_model::TaskEvent;
use pannier_runtime::driver::{ExitRecord, LaunchEvent};

/// An event or a request for a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskInput {
    /// The allocation's lifecycle has reached the task.
    Start,
    /// A time of the task's schedule has come.
    RunDue,
    /// The launch for [`TaskEffect::Launch`] has succeeded.
    Started,
    /// The launch has failed. `permanent`: a retry would fail too.
    StartFailed {
        kind: FailureKind,
        permanent: bool,
        problem: String,
    },
    /// The launch was cancelled by [`TaskEffect::CancelLaunch`]. No process is running.
    LaunchCancelled,
    /// The task was found running after a restart of the agent.
    Adopted,
    /// The task was not found after a restart of the agent.
    Lost,
    /// The machine has rebooted. The task waits for its place in the lifecycle again, even if it has ended, unless it was stopped.
    Rebooted,
    Exited(ExitRecord),
    /// An event to record, such as the progress of a launch.
    Progress(LaunchEvent),
    /// The stop for [`TaskEffect::Stop`] has failed.
    StopFailed(String),
    /// End the task permanently.
    Kill {
        reason: KillReason,
        skip_shutdown_delay: bool,
    },
    /// Restart the task. This does not count as an attempt.
    Restart(RestartReason),
    /// A request of a user that keeps the task and its files.
    Control(Control),
    /// Restart the whole allocation. The task waits for its place in the lifecycle again, even if it has ended.
    StartOver,
    /// The ingress has no more requests in flight to the task.
    Drained,
    /// The task does not work although it is running, for example because a check has failed for too long. It is ended and counts as failed.
    Unhealthy(String),
    /// An observation about the running task, such as a new status of a check.
    Record(TaskEvent),
    /// Send a signal, by name.
    Signal(String),
    /// Apply a new specification that does not need a restart.
    Update(TaskPolicy),
    /// The machine's [deadline](super::TaskMachine::deadline) has passed.
    Tick,
    /// The task has ended, but what it wrote cannot be brought to the disk.
    SyncFailed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// End the task until it is restarted. `grace` replaces its `kill_timeout`; with zero, it is killed at once.
    Stop {
        grace: Option<Duration>,
    },
    Pause,
    Resume,
    /// Restart the task. `grace` has the same meaning as for a stop.
    Restart {
        grace: Option<Duration>,
    },
}

/// Why a running task is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartReason {
    User,
    /// The output of a template has changed.
    Template,
    /// The network that it shares with another group was replaced.
    Network,
    /// It runs at a site, and its own health check keeps failing.
    Unhealthy,
}

impl RestartReason {
    pub fn text(self) -> &'static str {
        match self {
            Self::User => "User requested task to restart",
            Self::Template => "Template with change_mode restart re-rendered",
            Self::Network => "The network of the other group was replaced",
            Self::Unhealthy => "The container has stayed unhealthy, so its node restarts it",
        }
    }

    pub(super) fn cause(self) -> Option<EventCause> {
        match self {
            Self::Template => Some(EventCause::TemplateChanged),
            Self::Unhealthy => Some(EventCause::Unhealthy),
            Self::User | Self::Network => None,
        }
    }
}

/// Why a task is ended permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KillReason {
    /// The servers or the agent's shutdown stop the allocation, for the given reason.
    AllocationStopped(String),
    /// The node could not reach the servers for `stop_on_client_after`. They have given up the allocation, so it must not be reported as
    /// complete.
    DisconnectedTooLong,
    /// The allocation has run for `max_run_duration`.
    RanTooLong,
    /// See [`pannier_model::single_attempt`].
    Drained,
    SiblingFailed(String),
    LeaderDead,
    MainTasksDead,
}

impl KillReason {
    pub(super) fn text(&self) -> &str {
        match self {
            Self::AllocationStopped(why) => why,
            Self::DisconnectedTooLong => "the servers were out of reach for too long",
            Self::RanTooLong => "it has run for as long as max_run_duration allows",
            Self::Drained => "its node is drained, and its job allows no second attempt",
            Self::SiblingFailed(_) => "a sibling failed",
            Self::LeaderDead => "the leader ended",
            Self::MainTasksDead => "the main tasks ended",
        }
    }

    pub(super) fn cause(&self) -> Option<EventCause> {
        match self {
            Self::DisconnectedTooLong => Some(EventCause::DisconnectedTooLong),
            Self::RanTooLong => Some(EventCause::RanTooLong),
            Self::Drained => Some(EventCause::Drained),
            Self::AllocationStopped(_) | Self::SiblingFailed(_) | Self::LeaderDead | Self::MainTasksDead => None,
        }
    }

    /// The reason that an event with this cause was recorded for. `None`: the cause is not that of a kill.
    pub fn of(cause: EventCause) -> Option<Self> {
        [Self::DisconnectedTooLong, Self::RanTooLong, Self::Drained].into_iter().find(|reason| reason.cause() == Some(cause))
    }
}

/// An action that the caller executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskEffect {
    /// Journal a new run directory, then prepare and launch the task.
    Launch,
    /// Cancel a launch in progress if that is still possible.
    CancelLaunch,
    /// Send `signal`, and kill the task after `grace`.
    Stop {
        signal: String,
        grace: Duration,
    },
    Signal(String),
    /// Freeze or thaw all processes.
    Freeze(bool),
    /// Journal the end, then remove the task's runtime files.
    Release,
}
