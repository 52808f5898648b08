//! An allocation: one instance of a group, bound to a node.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use super::shared_text::{self, SharedText};
use crate::compact::{BoxedDefault, StaticDefault, ThinVec};
use crate::endpoint::{Endpoints, ServiceStatus};
use crate::event_kind::{HEALTH_CHECK_CODE, IGNORED_DETAIL};
use crate::plan::PlacementMetrics;
use crate::policy::ReschedulePolicy;
use crate::workflow::Variables;
use crate::{AllocId, AssignedDevice, AssignedPort, DeploymentId, EvalId, JobRef, NodeId, ResourceRequest, TaskEvent, Text};
use pannier_util::clock::Timestamp;

/// There may be a million allocations, so rows are small. A field that most rows do not need takes only a pointer,
/// texts are shared between rows, and so is everything that allocations placed together have in common. The common
/// fields can be read like fields of the row itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Allocation {
    pub id: AllocId,
    pub common: Arc<Common>,
    pub node_id: NodeId,
    pub node_name: Text,
    /// 0..count. Together with job and group it forms the allocation's name.
    pub index: u32,

    pub ports: ThinVec<AssignedPort>,
    pub cores: ThinVec<u16>,
    pub devices: ThinVec<AssignedDevice>,

    pub desired_status: AllocDesiredStatus,
    #[serde(deserialize_with = "shared_text::deserialize")]
    pub desired_description: Text,
    /// Asks the node to restart or the scheduler to move it.
    pub desired_transition: DesiredTransition,

    pub client_status: AllocClientStatus,
    #[serde(deserialize_with = "shared_text::deserialize")]
    pub client_description: Text,
    pub task_states: TaskStates,

    pub deployment_health: Option<DeploymentHealth>,

    pub history: BoxedDefault<History>,

    pub modify_index: u64,
    /// Index of the last change that the node must act on.
    pub alloc_modify_index: u64,
    pub modify_time: Timestamp,
    #[serde(default)]
    pub endpoints: BoxedDefault<Endpoints>,
}

/// The fields that are shared by all allocations that one decision placed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Common {
    pub eval_id: EvalId,
    /// The specification that they run; the row itself is in the state's table of specifications.
    pub job: JobRef,
    pub group: Text,
    /// The resources that each allocation takes from its node. They do not change after placement.
    pub requested: ResourceRequest,
    pub deployment: Option<DeploymentId>,
    /// Why the allocations were placed on their nodes.
    pub metrics: Arc<PlacementMetrics>,
    pub create_index: u64,
    pub create_time: Timestamp,
    /// The outputs of earlier steps. `None` if the job has no steps.
    #[serde(default)]
    pub inputs: Option<Variables>,
    /// The images that earlier instances of the group have run, by task. They are preferred to what the tags stand for now.
    #[serde(default)]
    pub digests: Vec<(Text, Text)>,
    /// The tasks in which the image's `HEALTHCHECK` has passed before, with the same command. Updates and moves wait for it.
    #[serde(default)]
    pub proven_checks: Vec<Text>,
}

impl Common {
    /// Whether the `HEALTHCHECK` of a task's image has passed here or in an earlier instance, and so suits the task's command.
    pub fn has_proven_check(&self, task: &Text, state: &TaskState) -> bool {
        self.proven_checks.contains(task) || state.has_health_check_counted()
    }
}

impl Deref for Allocation {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}

/// A write gives the row a copy of its own if others share the common part.
impl DerefMut for Allocation {
    fn deref_mut(&mut self) -> &mut Common {
        Arc::make_mut(&mut self.common)
    }
}

/// How an allocation relates to others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub previous: Option<AllocId>,
    pub next: Option<AllocId>,
    pub reschedules: Vec<RescheduleEvent>,
    pub follow_up_eval: Option<EvalId>,
    pub preempted_by: Option<AllocId>,
    /// Allocations that were evicted to free capacity for this one.
    pub preempted: Vec<AllocId>,
}

impl StaticDefault for History {
    fn static_default() -> &'static Self {
        const BLANK: &History = &History {
            previous: None,
            next: None,
            reschedules: Vec::new(),
            follow_up_eval: None,
            preempted_by: None,
            preempted: Vec::new(),
        };
        BLANK
    }
}

impl Allocation {
    /// `job.group[index]`.
    pub fn name(&self) -> String {
        format!("{}.{}[{}]", self.job.key.id, self.group, self.index)
    }

    /// Whether the servers no longer want it to run.
    pub fn is_server_terminal(&self) -> bool {
        self.desired_status != AllocDesiredStatus::Run
    }

    /// Whether its node reports that it has ended.
    pub fn is_client_terminal(&self) -> bool {
        self.client_status.is_terminal()
    }

    /// Whether it is no longer wanted, or has ended according to its node.
    pub fn is_terminal(&self) -> bool {
        self.is_server_terminal() || self.is_client_terminal()
    }

    /// Whether it stands for one of its group's instances: it is wanted and has no replacement. It may have failed.
    pub fn is_current(&self) -> bool {
        let is_over = matches!(self.client_status, AllocClientStatus::Complete | AllocClientStatus::Lost);
        !is_over && !self.is_server_terminal() && self.history.next.is_none()
    }

    /// The original instance, if its node came back. It takes over when this replacement is stopped.
    pub fn original(&self, get: impl Fn(AllocId) -> Option<Arc<Self>>) -> Option<Arc<Self>> {
        let mut next = self.id;
        let mut previous = self.history.previous;
        while let Some(row) = previous.and_then(&get).filter(|row| row.history.next == Some(next)) {
            if !row.is_terminal() {
                return Some(row).filter(|row| row.client_status == AllocClientStatus::Running);
            }
            (next, previous) = (row.id, row.history.previous);
        }
        None
    }

    /// Whether it still holds its resources on the node. A stopped allocation holds them until the node reports its end: releasing them
    /// earlier would oversubscribe the node while the task shuts down.
    pub fn occupies(&self) -> bool {
        !self.is_client_terminal()
    }

    /// Whether its resources count as taken. The resources of an evicted allocation belong to the allocation that preempted it. The node
    /// starts nothing there before the evicted one has ended.
    pub fn holds_capacity(&self) -> bool {
        self.occupies() && self.desired_status != AllocDesiredStatus::Evict
    }

    /// The result that its deployment has recorded. [`Self::judge`] gives its health now.
    pub fn health(&self) -> Option<bool> {
        self.deployment_health.as_ref().and_then(|health| health.healthy)
    }

    /// Whether it runs beside an older version until it is promoted.
    pub fn is_canary(&self) -> bool {
        self.deployment_health.as_ref().is_some_and(|health| health.canary)
    }

    /// Whether this failed allocation may be rescheduled. Counts the attempts in the interval before the failure, not before now. So an
    /// allocation without attempts left stays so, however late it is evaluated again.
    pub fn has_attempts_left(&self, policy: &ReschedulePolicy) -> bool {
        if self.task_states.values().any(|state| state.has_failed_for_good(&policy.on_exit_codes)) {
            return false;
        }
        if policy.unlimited {
            return true;
        }
        let failed_at = self.failed_at();
        let recent = self.history.reschedules.iter().filter(|event| failed_at.since(event.time) < policy.interval).count();
        recent < policy.attempts as usize
    }

    /// The latest end of a task, or the last report if no task ended or if the node's clock is ahead. If the node's clock is behind, the
    /// result is not earlier than the creation of the allocation.
    pub fn failed_at(&self) -> Timestamp {
        let ended = self.task_states.values().filter_map(|state| state.finished_at).max();
        ended.map_or(self.modify_time, |ended| ended.max(self.create_time).min(self.modify_time))
    }

    /// Whether every main task ended with success.
    pub fn ran_successfully(&self) -> bool {
        self.client_status == AllocClientStatus::Complete
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AllocDesiredStatus {
    Run,
    Stop,
    Evict,
}

impl AllocDesiredStatus {
    pub fn name(self) -> &'static str {
        match self {
            Self::Run => "run",
            Self::Stop => "stop",
            Self::Evict => "evict",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AllocClientStatus {
    Pending,
    Running,
    Complete,
    Failed,
    Lost,
    Unknown,
}

impl AllocClientStatus {
    /// Whether the allocation has ended.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Complete | Self::Failed | Self::Lost)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Failed => "failed",
            Self::Lost => "lost",
            Self::Unknown => "unknown",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredTransition {
    /// Move it to another node (drain).
    pub migrate: bool,
    /// Reschedule it although its policy would wait (`alloc stop`, `job eval -force-reschedule`).
    pub reschedule: bool,
    pub force_reschedule: bool,
    pub no_shutdown_delay: bool,
    /// A user has stopped it (`alloc stop`). Its replacement resolves the tags of its images again.
    #[serde(default)]
    pub is_requested: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentHealth {
    /// `None` until its node or an operator has decided.
    pub healthy: Option<bool>,
    /// Placed beside the older version, and not promoted yet.
    pub canary: bool,
    pub timestamp: Timestamp,
    pub modify_index: u64,
}

/// An earlier attempt of the same instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescheduleEvent {
    pub time: Timestamp,
    pub previous_alloc: AllocId,
    pub previous_node: NodeId,
    pub delay: std::time::Duration,
}

/// What a node reports of one of its allocations (batched).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocationUpdate {
    pub id: AllocId,
    pub client_status: AllocClientStatus,
    #[serde(deserialize_with = "shared_text::deserialize")]
    pub client_description: Text,
    pub task_states: TaskStates,
    pub health: Option<HealthReport>,
    pub at: Timestamp,
    #[serde(default)]
    pub endpoints: Endpoints,
    /// Of a step that has succeeded.
    #[serde(default)]
    pub outputs: Variables,
}

/// The health of an allocation, as its node reports it. It names the deployment that the allocation was watched for, because
/// the servers may have started a newer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    pub deployment: DeploymentId,
    pub healthy: bool,
}

/// The states of an allocation's tasks, by task name. Most allocations have one or two tasks; a map would take the memory of eleven.
/// Clones share the states, so a row keeps those of its report without a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStates(
    /// Sorted by name.
    #[serde(deserialize_with = "deserialize_states")]
    Arc<NamedStates>,
);

type NamedStates = [(Text, TaskState)];

fn deserialize_states<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<NamedStates>, D::Error> {
    let states = Vec::<(SharedText, TaskState)>::deserialize(deserializer)?;
    if states.is_empty() {
        // The default takes no memory.
        return Ok(Arc::default());
    }
    Ok(states.into_iter().map(|(SharedText(name), state)| (name, state)).collect())
}

impl TaskStates {
    pub fn iter(&self) -> impl Iterator<Item = (&Text, &TaskState)> {
        self.0.iter().map(|(name, state)| (name, state))
    }

    pub fn values(&self) -> impl Iterator<Item = &TaskState> {
        self.0.iter().map(|(_, state)| state)
    }

    pub fn get(&self, task: &str) -> Option<&TaskState> {
        self.0.iter().find(|(name, _)| &**name == task).map(|(_, state)| state)
    }
}

impl std::ops::Index<&str> for TaskStates {
    type Output = TaskState;

    /// # Panics
    /// If there is no such task.
    fn index(&self, task: &str) -> &TaskState {
        self.get(task).expect("a task of the allocation")
    }
}

impl FromIterator<(Text, TaskState)> for TaskStates {
    fn from_iter<I: IntoIterator<Item = (Text, TaskState)>>(states: I) -> Self {
        let mut states: Vec<(Text, TaskState)> = states.into_iter().collect();
        for (_, state) in &mut states {
            state.events.shrink_to_fit();
        }
        if states.is_sorted_by(|(before, _), (after, _)| before < after) {
            return Self(states.into());
        }
        Self(BTreeMap::from_iter(states).into_iter().collect())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskRunState {
    #[default]
    Pending,
    Running,
    Dead,
}

impl TaskRunState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Dead => "dead",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskState {
    pub state: TaskRunState,
    pub failed: bool,
    pub restarts: u32,
    pub last_restart: Option<Timestamp>,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
    /// The newest ten, oldest first.
    pub events: Vec<TaskEvent>,
}

impl TaskState {
    /// The events from the task's last start on; all of them if that start is no longer kept.
    pub fn events_of_run(&self) -> &[TaskEvent] {
        &self.events[self.events.iter().rposition(|event| *event.kind == *crate::event_kind::STARTED).unwrap_or(0)..]
    }

    /// Whether the events show that the container's health check has passed, or that its failure was not ignored.
    fn has_health_check_counted(&self) -> bool {
        let has = |event: &TaskEvent, key: &str, value: &str| event.details.get(key).is_some_and(|other| **other == *value);
        let mut changes = self.events.iter().filter(|event| has(event, "check", HEALTH_CHECK_CODE));
        changes.any(|event| has(event, "status", ServiceStatus::Passing.name()) || !event.details.contains_key(IGNORED_DETAIL))
    }

    /// Whether the task has ended and waits for a restart by a user, while its allocation goes on.
    pub fn is_stopped(&self) -> bool {
        self.state == TaskRunState::Pending && self.finished_at.is_some()
    }

    /// The state for the task that replaces this one in a move, if this one was stopped, or had finished, before its allocation ended.
    pub fn stopped_successor(&self) -> Option<Self> {
        use crate::event_kind::{RESTARTING, STARTED, STOPPED, TERMINATED};
        let last = self.events.iter().rfind(|event| matches!(&*event.kind, RESTARTING | STARTED | STOPPED));
        let stop = last.filter(|event| *event.kind == *STOPPED)?;
        let exit = self.events.iter().rfind(|event| *event.kind == *TERMINATED);
        Some(Self {
            started_at: self.started_at.or(Some(stop.time)),
            finished_at: Some(stop.time),
            events: exit.into_iter().chain([stop]).cloned().collect(),
            ..Self::default()
        })
    }

    /// Whether a user has stopped it.
    pub fn is_stopped_on_request(&self) -> bool {
        let stop = self.events.iter().rfind(|event| *event.kind == *crate::event_kind::STOPPED);
        self.is_stopped() && stop.is_some_and(|event| event.details.contains_key(crate::event_kind::REQUESTED_DETAIL))
    }

    /// Whether its processes are frozen on request.
    pub fn is_paused(&self) -> bool {
        use crate::event_kind::{PAUSED, RESUMED};
        let last = self.events_of_run().iter().rfind(|event| matches!(&*event.kind, PAUSED | RESUMED));
        self.state == TaskRunState::Running && last.is_some_and(|event| *event.kind == *PAUSED)
    }

    /// Whether it is a guest that its hypervisor has paused after a failed write.
    pub fn is_write_blocked(&self) -> bool {
        self.state == TaskRunState::Running && crate::event_kind::ends_write_blocked(self.events.iter().map(|event| &*event.kind))
    }

    /// How many failures in a row led to the last restart. `None` if no event says so, as on nodes before 0.10.
    pub fn failures_in_a_row(&self) -> Option<u32> {
        let restart = self.events.iter().rfind(|event| *event.kind == *crate::event_kind::RESTARTING)?;
        restart.details.get(crate::event_kind::FAILURES_DETAIL)?.parse().ok()
    }

    /// Appends an event, keeping the newest ten. Reports of lost data, of a written `VOLUME` and of blocked writes stay, because alerts
    /// and placements depend on them.
    pub fn push(&mut self, event: TaskEvent) {
        const MAX_EVENTS: usize = 10;
        if !event.reports_written_volume() {
            self.events.push(event);
        } else if !self.reports_written_volume() {
            // The last event says what the task does now, so it stays the last one.
            let time = self.events.last().map_or(event.time, |last| last.time);
            self.events.insert(self.events.len().saturating_sub(1), TaskEvent { time, ..event });
        }
        if self.events.len() > MAX_EVENTS {
            let last_block = self.events.iter().rposition(|event| *event.kind == *crate::event_kind::WRITES_BLOCKED);
            let first_loss = self.events.iter().position(TaskEvent::reports_lost_data);
            let stays = |position: usize| {
                Some(position) == first_loss
                    || self.events[position].reports_written_volume()
                    || (Some(position) == last_block && self.is_write_blocked())
            };
            let oldest = (0..MAX_EVENTS).find(|position| !stays(*position)).unwrap_or_default();
            self.events.remove(oldest);
        }
    }
}
