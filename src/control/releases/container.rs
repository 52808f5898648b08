//! An allocation of a project, in Compose's terms.

use std::fmt;

use pannier_model::event_cause::EventCause;
use pannier_model::project::MAX_FAILURES;
use pannier_model::project_release::Fault;
use pannier_model::{AllocClientStatus, AllocId, TaskRunState, TaskState, Text, event_kind};
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug, PartialEq)]
pub struct Container {
    pub id: AllocId,
    pub service: Text,
    /// Counts from 0.
    pub index: u32,
    /// That of its node, in a project with `sites`.
    pub site: Option<Text>,
    /// Of its job.
    pub version: u64,
    pub created_at: Timestamp,
    /// The servers want it to run, and have not replaced it. It may have ended.
    pub is_wanted: bool,
    /// Its allocation has not ended on its node.
    pub is_live: bool,
    pub is_canary: bool,
    /// Its node takes no new version.
    pub is_held: bool,
    pub state: ContainerState,
    /// Whether its [verdict](pannier_model::verdict) is "healthy".
    pub is_healthy: bool,
    /// It has not become healthy in its last deployment. A restart does not change that.
    pub has_failed_deployment: bool,
    /// Crashes or failed starts in a row.
    pub failures: u32,
    /// Its last start, by its node's clock. `None`: it has never run.
    pub started_at: Option<Timestamp>,
    /// The same, by the clock that judges the release.
    pub last_start: Timestamp,
    /// The last start, change of a check's result, or end of a step, by that clock.
    pub last_change: Timestamp,
    /// The image that its tag stands for.
    pub digest: Option<Text>,
    /// The causes of its recent events.
    pub causes: Vec<(EventCause, Timestamp)>,
    pub route: Route,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerState {
    /// With what the node is doing, such as pulling the image.
    Starting(Text),
    Running(Check),
    Paused,
    /// With the reason.
    Restarting(Text),
    /// The node could not start it, and tries again.
    CannotStart(Text),
    /// It can start again in place. A container that was stopped before a move has this state, too.
    Stopped {
        code: Option<i64>,
        is_requested: bool,
    },
    /// Its allocation has ended without an error.
    Completed(Option<i64>),
    Failed(Text),
    Unreachable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    None,
    Starting,
    Passing,
    Failing,
}

/// Whether the ingress can reach a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// It also stands for a container without a route, and for one about which nothing can be found out.
    Works,
    /// The result is expected soon.
    Unchecked,
    /// With the reason.
    Broken(Text),
    /// The same port was closed before the release, so going back would not open it.
    StillBroken(Text),
}

impl Container {
    /// Such as `web-1`, or `web-1@SITE`.
    pub fn name(&self) -> String {
        let site = self.site.as_ref().map(|site| format!("@{site}")).unwrap_or_default();
        format!("{}-{}{site}", self.service, self.index.saturating_add(1))
    }

    pub fn is_running(&self) -> bool {
        matches!(self.state, ContainerState::Running(_))
    }

    pub fn is_stopped(&self) -> bool {
        matches!(self.state, ContainerState::Stopped { .. })
    }

    /// Whether it has failed, and its node does not start it again.
    pub fn has_failed(&self) -> bool {
        matches!(self.state, ContainerState::Failed(_))
    }

    /// Whether it is not healthy, and not merely starting or stopped.
    pub fn is_troubled(&self) -> bool {
        match self.state {
            ContainerState::Running(Check::Failing) | ContainerState::Failed(_) => true,
            ContainerState::Running(_) | ContainerState::Restarting(_) | ContainerState::CannotStart(_) => {
                self.failures > 0 && !self.is_healthy
            }
            _ => false,
        }
    }

    pub fn has_cause(&self, cause: EventCause) -> bool {
        self.causes.iter().any(|(own, _)| *own == cause)
    }

    /// Trouble that waiting is unlikely to end.
    pub fn fault(&self) -> Option<Fault> {
        match &self.state {
            ContainerState::Failed(reason) => Some(Fault::Ended(reason.clone())),
            // The first attempt can fail for a port that its predecessor is giving up.
            ContainerState::CannotStart(reason) if self.failures > 1 => Some(Fault::CannotStart(reason.clone())),
            ContainerState::Restarting(reason) if self.failures >= MAX_FAILURES => Some(Fault::Crashes(reason.clone())),
            ContainerState::Running(Check::Failing) => Some(Fault::Unhealthy),
            _ => None,
        }
    }
}

impl ContainerState {
    /// Derives the state from what a node has reported about an allocation and its main task. `check` applies if the task runs.
    pub fn of(status: AllocClientStatus, description: &str, task: &TaskState, check: Check) -> Self {
        let problem = task.events.iter().rfind(|event| !event_kind::is_routine(&event.kind) && *event.kind != *event_kind::CHECK);
        let reason = || problem.map_or_else(|| Text::from(description), |event| event.message.clone());
        let stopped = |task: &TaskState| Self::Stopped { code: exit_code(task), is_requested: task.is_stopped_on_request() };
        match status {
            AllocClientStatus::Failed => Self::Failed(reason()),
            AllocClientStatus::Complete => task.stopped_successor().as_ref().map_or(Self::Completed(exit_code(task)), stopped),
            AllocClientStatus::Lost => task.stopped_successor().as_ref().map_or(Self::Unreachable, stopped),
            AllocClientStatus::Unknown => Self::Unreachable,
            _ if task.awaits_schedule() => Self::Running(Check::None),
            _ if task.is_stopped() => stopped(task),
            // Like a silent node, a suspension says nothing about a release.
            _ if task.is_suspended() => Self::Unreachable,
            _ if task.is_paused() => Self::Paused,
            _ if task.state == TaskRunState::Running => Self::Running(check),
            _ if task.is_retrying() => Self::Failed(reason()),
            _ if task.restarts == 0 => {
                let activity = task.events.last().filter(|event| !event_kind::is_preparation(&event.kind));
                Self::Starting(activity.map_or_else(Text::default, |event| event.message.clone()))
            }
            _ if problem.is_none_or(|event| *event.kind == *event_kind::TERMINATED) => Self::Restarting(reason()),
            _ => Self::CannotStart(reason()),
        }
    }
}

/// Of the task's last end, as a shell reports it.
fn exit_code(task: &TaskState) -> Option<i64> {
    let end = task.events.iter().rfind(|event| *event.kind == *event_kind::TERMINATED)?;
    let number = |key: &str| end.details.get(key).and_then(|value| value.parse::<i64>().ok()).unwrap_or_default();
    Some(if number("signal") > 0 { number("signal").saturating_add(128) } else { number("exit_code") })
}

impl fmt::Display for ContainerState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, detail) = match self {
            Self::Starting(activity) => ("starting", &**activity),
            Self::Running(Check::None) => ("running", ""),
            Self::Running(Check::Starting) => ("running", "health: starting"),
            Self::Running(Check::Passing) => ("running", "healthy"),
            Self::Running(Check::Failing) => ("running", "unhealthy"),
            Self::Paused => ("paused", ""),
            Self::Restarting(reason) | Self::CannotStart(reason) => ("restarting", &**reason),
            Self::Stopped { code: Some(code), .. } | Self::Completed(Some(code)) => return write!(formatter, "exited ({code})"),
            Self::Stopped { code: None, .. } | Self::Completed(None) => ("exited", ""),
            Self::Failed(reason) => ("exited", &**reason),
            Self::Unreachable => ("unknown", "its node does not answer"),
        };
        if detail.is_empty() { formatter.write_str(name) } else { write!(formatter, "{name} ({detail})") }
    }
}
