//! Shows a [`ContainerState`] in the words of `docker compose ps`, with the newest results of the container's checks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};

use pannier_client::Client;
use pannier_model::{AllocClientStatus, TaskGroup, event_kind};
use pannier_releases::{Check, ContainerState};
use pannier_util::sync::lock;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::status::{CheckMode, CheckStatus, ClientStatus, TaskRunState};
use pannier_wire::types::task::TaskState;

/// The number of requests for checks that are sent at once.
const PARALLEL_REQUESTS: usize = 8;

/// How long an answer without checks is reused. A node also gives it for a moment after its restart, and before it knows a new version.
const NO_CHECKS_TIME: Duration = Duration::from_millis(300);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// With what the node is doing, such as pulling the image.
    Starting(String),
    Running(Health),
    Paused,
    /// The lease of one of its volumes has ended.
    Suspended,
    /// With the reason.
    Restarting(String),
    /// The node could not start it, and tries again.
    CannotStart(String),
    /// It has ended without an error, or was stopped. With its exit code, if that is known.
    Exited(String),
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    Unchecked,
    /// Its node has not answered, and the servers have not noticed that yet.
    Unknown,
    Starting,
    Healthy,
    Unhealthy,
}

/// Finds the states of containers, and remembers by id when one had no checks.
#[derive(Default)]
pub struct States(Mutex<BTreeMap<String, Instant>>);

impl States {
    pub async fn fetch(&self, client: &Client, rows: Vec<AllocationListStub>) -> Vec<(AllocationListStub, State)> {
        let with_state = |row: AllocationListStub| async move {
            let has_no_checks = lock(&self.0).get(&row.id).is_some_and(|asked| asked.elapsed() < NO_CHECKS_TIME);
            let state = if has_no_checks { State::of(&row) } else { State::fetch(client, &row).await };
            if !has_no_checks && state == State::Running(Health::Unchecked) {
                lock(&self.0).insert(row.id.clone(), Instant::now());
            }
            (row, state)
        };
        stream::iter(rows).map(with_state).buffered(PARALLEL_REQUESTS).collect().await
    }
}

impl State {
    /// Asks the node for the checks of a running container.
    async fn fetch(client: &Client, row: &AllocationListStub) -> Self {
        match Self::of(row) {
            Self::Running(_) => {
                let checks = tokio::time::timeout(Duration::from_secs(2), client.allocation_checks(&row.id)).await;
                Self::Running(match checks {
                    Ok(Ok(checks)) => Health::of(checks.into_values()),
                    Ok(Err(error)) if error.is_denied() => Health::Starting,
                    _ => Health::Unknown,
                })
            }
            other => other,
        }
    }

    /// Without the health of a running container.
    pub fn of(row: &AllocationListStub) -> Self {
        let Some(task) = task(row) else { return Self::Starting(String::new()) };
        let status = match row.client_status {
            ClientStatus::Lost | ClientStatus::Unknown => return Self::Failed(format!("its node {} does not answer", row.node_name)),
            ClientStatus::Complete => AllocClientStatus::Complete,
            ClientStatus::Failed => AllocClientStatus::Failed,
            ClientStatus::Running => AllocClientStatus::Running,
            ClientStatus::Pending | ClientStatus::Other(_) => AllocClientStatus::Pending,
        };
        match ContainerState::of(status, &row.client_description, &task.to_model(), Check::None) {
            ContainerState::Starting(activity) => Self::Starting(activity.to_string()),
            ContainerState::Running(_) => Self::Running(Health::Unchecked),
            ContainerState::Paused => Self::Paused,
            ContainerState::Unreachable => Self::Suspended,
            ContainerState::Failed(reason) if status == AllocClientStatus::Failed => Self::Failed(reason.to_string()),
            // Docker lists a failed container as restarting for as long as it is tried again.
            ContainerState::Restarting(reason) | ContainerState::Failed(reason) => Self::Restarting(reason.to_string()),
            ContainerState::CannotStart(reason) => Self::CannotStart(reason.to_string()),
            ContainerState::Stopped { code, .. } | ContainerState::Completed(code) => {
                Self::Exited(code.map(|code| code.to_string()).unwrap_or_default())
            }
        }
    }

    /// Counts a health check that the group declares as starting while the node does not report it, as after a reboot.
    pub fn in_group(self, group: &TaskGroup) -> Self {
        let check = group.tasks.first().and_then(|task| task.config.blocks("healthcheck").first());
        let has_check = check.and_then(|check| check.texts("test").next()).is_some_and(|kind| kind != "NONE");
        if has_check && self == Self::Running(Health::Unchecked) { Self::Running(Health::Starting) } else { self }
    }

    /// The word of `docker compose ps`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Starting(_) => "starting",
            Self::Running(_) => "running",
            Self::Paused | Self::Suspended => "paused",
            Self::Restarting(_) | Self::CannotStart(_) => "restarting",
            Self::Exited(_) | Self::Failed(_) => "exited",
        }
    }

    pub fn health(&self) -> &'static str {
        match self {
            Self::Running(Health::Starting) => "starting",
            Self::Running(Health::Unknown) => "unknown",
            Self::Running(Health::Healthy) => "healthy",
            Self::Running(Health::Unhealthy) => "unhealthy",
            _ => "",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let detail = match self {
            Self::Starting(text) | Self::Restarting(text) | Self::CannotStart(text) | Self::Exited(text) | Self::Failed(text) => {
                text.as_str()
            }
            Self::Running(Health::Starting) => "health: starting",
            Self::Running(Health::Unknown) => "its node does not answer",
            Self::Suspended => "suspended, because the lease of a volume has ended",
            Self::Running(_) | Self::Paused => self.health(),
        };
        if detail.is_empty() { f.write_str(self.name()) } else { write!(f, "{} ({detail})", self.name()) }
    }
}

impl Health {
    fn of(checks: impl Iterator<Item = CheckResult>) -> Self {
        let checks: Vec<CheckResult> = checks.collect();
        let failed = checks.iter().find(|check| check.status == CheckStatus::Failure);
        match failed {
            // The image's own check has this mode until its failures count.
            Some(check) if check.mode != CheckMode::Readiness => Self::Unhealthy,
            _ if checks.is_empty() => Self::Unchecked,
            _ if checks.iter().all(|check| check.status == CheckStatus::Success) => Self::Healthy,
            _ => Self::Starting,
        }
    }
}

/// Whether the container's process has ever run. Otherwise the API gives the year 1 as its start.
pub fn has_run(row: &AllocationListStub) -> bool {
    task(row).and_then(|task| task.started_at.as_ref()).is_some_and(|time| !time.starts_with("0001-"))
}

/// Reboots and requested restarts are no failures. Nodes before 0.10 do not tell them apart.
pub fn failures_in_a_row(row: &AllocationListStub) -> u64 {
    let Some(task) = task(row) else { return 0 };
    let restart = task.events.iter().rfind(|event| event.r#type == event_kind::RESTARTING);
    restart.and_then(|event| event.details.get(event_kind::FAILURES_DETAIL)?.parse().ok()).unwrap_or(task.restarts)
}

/// A service's task has the name of its group.
pub fn task(row: &AllocationListStub) -> Option<&TaskState> {
    row.task_states.get(&row.task_group)
}

/// Whether the container has ended and can be started again.
pub fn is_stopped(row: &AllocationListStub) -> bool {
    let is_live = matches!(row.client_status, ClientStatus::Pending | ClientStatus::Running);
    // The conversion copies all events, and commands ask this many times about each running container.
    is_live && task(row).is_some_and(|task| task.state != TaskRunState::Running && task.to_model().is_stopped())
}

/// Whether the container waits for the next time of its schedule. It is also [stopped](is_stopped).
pub fn awaits_schedule(row: &AllocationListStub) -> bool {
    is_stopped(row) && task(row).is_some_and(|task| task.to_model().awaits_schedule())
}

/// For a container that waits for its schedule: the failure of its last run, and the time of the next one.
pub fn schedule_status(row: &AllocationListStub) -> Option<String> {
    if !awaits_schedule(row) {
        return None;
    }
    let task = task(row)?.to_model();
    let next = task.events.iter().rfind(|event| *event.kind == *event_kind::STOPPED);
    let sentences: Vec<&str> = task.failed_run().into_iter().chain(next).map(|event| &*event.message).collect();
    Some(sentences.join(". "))
}

/// Whether the servers have lost contact with the container's node.
pub fn is_unreachable(row: &AllocationListStub) -> bool {
    matches!(row.client_status, ClientStatus::Lost | ClientStatus::Unknown)
}

pub fn has_ended(row: &AllocationListStub) -> bool {
    row.client_status.is_terminal() || is_stopped(row)
}

pub fn is_paused(row: &AllocationListStub) -> bool {
    task(row).is_some_and(|task| task.to_model().is_paused())
}

/// Of its last end, as a shell reports it.
pub fn exit_code(row: &AllocationListStub) -> Option<i64> {
    let end = task(row)?.events.iter().rfind(|event| event.r#type == event_kind::TERMINATED)?;
    Some(if end.signal > 0 { 128 + end.signal } else { end.exit_code })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_declared_check_that_is_not_reported_has_not_passed() {
        let health = |config: Value| {
            let job =
                crate::compose::deployed::stored_model(&json!({"ID": "shop", "TaskGroups": [{"Tasks": [{"Config": config}]}]})).unwrap();
            State::Running(Health::Unchecked).in_group(&job.groups[0]).health()
        };
        assert_eq!(health(json!({"healthcheck": [{"test": ["CMD", "true"]}]})), "starting");
        assert_eq!(health(json!({"healthcheck": [{"test": ["NONE"]}]})), "");
        assert_eq!(health(json!({"healthcheck": [{}]})), "");
        assert_eq!(health(json!({})), "");
    }

    #[test]
    fn a_failed_container_is_restarting_while_its_node_keeps_trying() {
        let task = json!({"State": "pending", "Failed": true, "Events": [{"Type": "Terminated", "DisplayMessage": "why"}]});
        let row = json!({"TaskGroup": "db", "ClientStatus": "running", "TaskStates": {"db": task}});
        assert_eq!(State::of(&serde_json::from_value(row).unwrap()).to_string(), "restarting (why)");
    }

    #[test]
    fn a_crash_differs_from_a_start_that_fails() {
        let state = |status: &str, restarts: u32, kind: &str| {
            let task = json!({"State": "pending", "Restarts": restarts, "Events": [{"Type": kind, "DisplayMessage": "why"}]});
            State::of(&serde_json::from_value(json!({"TaskGroup": "db", "ClientStatus": status, "TaskStates": {"db": task}})).unwrap())
        };
        assert_eq!(state("pending", 0, "Received").to_string(), "starting");
        assert_eq!(state("pending", 0, "Driver").to_string(), "starting (why)");
        assert_eq!(state("pending", 1, "Terminated"), State::Restarting("why".to_owned()));
        assert_eq!(state("pending", 1, "Driver Failure"), State::CannotStart("why".to_owned()));
        assert_eq!(state("complete", 0, "Terminated").to_string(), "exited (0)");
        assert_eq!(state("failed", 0, "Terminated").to_string(), "exited (why)");
    }
}
