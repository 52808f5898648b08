//! The one rule that says whether an instance is starting, healthy, or has failed.
//!
//! An instance is healthy when its main tasks and sidecars have run without a restart, and its checks have passed, for the observation
//! time. Its node applies [`Observation::healthy_at`] to what it sees, and the servers apply it to what the node has reported.

use std::cmp::Reverse;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::event_cause::EventCause;
use crate::policy::HealthCheck;
use crate::readiness::FailingCheck;
use crate::{AllocClientStatus, Allocation, Job, Node, NodeStatus, TaskGroup, TaskRunState, TaskState, Text, event_kind};
use pannier_util::clock::Timestamp;

/// The observation between the restarts of replicas that ask for none, as those of Compose projects do.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(5);

/// The shortest observation after a crash. Without it, a task with no observation time would be healthy between its crashes.
const AFTER_CRASH: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Starting,
    Healthy,
    Failed(Failure),
    /// The instance has finished or was stopped, so nobody waits for its health.
    Stopped,
}

/// Each text continues a sentence about the instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    #[error("its node does not answer")]
    NodeUnreachable,
    #[error("it has failed, and its node does not start it again")]
    Ended,
    /// The task has not run for the observation time since it crashed, or since its start failed.
    #[error("its task {0:?} has failed")]
    Crashed(Text),
    #[error("its task {0:?} is paused")]
    Paused(Text),
    /// With the name of the service, or of the task that has the `healthcheck`.
    #[error("a check of {0:?} fails")]
    CheckFails(Text),
    #[error("it has not become healthy within healthy_deadline")]
    Overdue,
    #[error("its deployment has marked it as unhealthy")]
    Rejected,
    #[error("no node has capacity for its replacement")]
    NotReplaced,
    #[error("its task {0:?} is suspended, because the lease of a volume has ended")]
    Suspended(Text),
    /// With the variable's path. Only a restart for changed variables has this failure, because the instance works again.
    #[error("the new value of the variable {0:?} has failed there, so its node uses the former one")]
    SettingReverted(Text),
}

/// How much the clients of a group can rely on an instance, from least to most. The time is when it reached that standing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Down,
    /// It may serve some clients: it runs but does not pass its checks, or its node does not answer.
    Unready(Reverse<Timestamp>),
    /// It works, but has not done so for long enough.
    Observed(Reverse<Timestamp>),
    Healthy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    pub verdict: Verdict,
    pub standing: Standing,
    /// When the verdict changes without another report.
    pub changes_at: Option<Timestamp>,
}

/// What an instance has to do to count as healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observation {
    pub uses_checks: bool,
    pub min_healthy_time: Duration,
    pub healthy_deadline: Duration,
}

/// What the servers know about an allocation beside its row.
#[derive(Clone, Copy)]
pub struct Circumstances<'a> {
    /// The version that it runs.
    pub job: Option<&'a Job>,
    pub node: Option<&'a Node>,
    /// Whether its deployment is running or paused. The result that this deployment has recorded then counts, too.
    pub is_being_deployed: bool,
    /// `None`: that of the group's `update` block.
    pub observation: Option<Observation>,
}

impl Verdict {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Failed(_) => "failed",
            Self::Stopped => "stopped",
        }
    }

    pub fn failure(&self) -> Option<&Failure> {
        if let Self::Failed(failure) = self { Some(failure) } else { None }
    }
}

impl Failure {
    /// The name in the API.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NodeUnreachable => "node-unreachable",
            Self::Ended => "ended",
            Self::Crashed(_) => "crashed",
            Self::Paused(_) => "paused",
            Self::CheckFails(_) => "check-fails",
            Self::Overdue => "overdue",
            Self::Rejected => "rejected",
            Self::NotReplaced => "not-replaced",
            Self::Suspended(_) => "suspended",
            Self::SettingReverted(_) => "setting-reverted",
        }
    }
}

impl Health {
    fn down(verdict: Verdict) -> Self {
        Self { verdict, standing: Standing::Down, changes_at: None }
    }

    pub fn is_healthy(&self) -> bool {
        self.verdict == Verdict::Healthy
    }

    /// Whether the instance runs and passes its checks now, for however short a time.
    pub fn works(&self) -> bool {
        matches!(self.standing, Standing::Observed(_) | Standing::Healthy)
    }
}

impl Observation {
    /// A group without an `update` block, such as one of a batch job, has no observation time.
    pub fn of_update(group: &TaskGroup) -> Self {
        let update = group.update.clone().unwrap_or_default();
        Self {
            uses_checks: update.health_check != HealthCheck::TaskStates,
            min_healthy_time: if group.update.is_some() { update.min_healthy_time } else { Duration::ZERO },
            healthy_deadline: update.healthy_deadline,
        }
    }

    /// Nothing takes a restart back. So a replica has to run for a moment before the next one stops.
    pub fn of_restart(group: &TaskGroup) -> Self {
        let mut observation = Self::of_update(group);
        if group.count > 1 && group.update.is_some() && observation.min_healthy_time.is_zero() {
            observation.min_healthy_time = BETWEEN_RESTARTS;
        }
        observation
    }

    pub fn of_move(group: &TaskGroup) -> Self {
        let migrate = group.migrate.clone().unwrap_or_default();
        Self {
            uses_checks: migrate.health_check == HealthCheck::Checks,
            min_healthy_time: migrate.min_healthy_time,
            healthy_deadline: migrate.healthy_deadline,
        }
    }

    /// When an instance is healthy if nothing changes. `tasks` are its main tasks and sidecars. `None`: it does not work now.
    pub fn healthy_at<'a>(self, tasks: impl IntoIterator<Item = &'a TaskState>, passing_since: Option<Timestamp>) -> Option<Timestamp> {
        let mut since = if self.uses_checks { passing_since? } else { Timestamp::default() };
        for task in tasks {
            since = since.max(task.running_since()?);
        }
        Some(since + self.min_healthy_time)
    }
}

impl TaskState {
    /// The start of the current run, unless that is being ended. A task that was stopped in place does what was asked of it.
    pub fn running_since(&self) -> Option<Timestamp> {
        if self.is_stopped() {
            return self.started_at.or(self.finished_at);
        }
        let is_ending = self.events_of_run().iter().any(|event| matches!(&*event.kind, event_kind::RESTART_SIGNALED | event_kind::KILLING));
        if self.state == TaskRunState::Running && !is_ending { self.started_at } else { None }
    }

    /// Whether its processes are stopped until the lease of a volume is renewed.
    pub fn is_suspended(&self) -> bool {
        self.state == TaskRunState::Running && event_kind::ends_suspended(self.events.iter().map(|event| &*event.kind))
    }

    /// The end of its latest suspension.
    pub fn continued_at(&self) -> Option<Timestamp> {
        Some(self.events.iter().rfind(|event| *event.kind == *event_kind::SUSPENSION_ENDED)?.time)
    }

    /// Whether a failure has caused the task's latest restart.
    fn has_crashed(&self) -> bool {
        let latest = self.events.iter().rfind(|event| matches!(&*event.kind, event_kind::RESTART_SIGNALED | event_kind::RESTARTING));
        match latest {
            Some(event) if *event.kind == *event_kind::RESTARTING => self.failures_in_a_row().is_some_and(|count| count > 0),
            Some(event) => EventCause::of(event) == Some(EventCause::Unhealthy),
            None => false,
        }
    }

    /// When a check that counts has last changed its status in this run.
    fn checks_changed_at(&self) -> Option<Timestamp> {
        let mut events = self.events_of_run().iter();
        let change = events.rfind(|event| *event.kind == *event_kind::CHECK && !event.details.contains_key(event_kind::IGNORED_DETAIL))?;
        Some(change.time)
    }
}

impl Node {
    pub fn is_unreachable(&self) -> bool {
        self.is_suspect || matches!(self.status, NodeStatus::Down | NodeStatus::Disconnected)
    }
}

impl Allocation {
    pub fn judge(&self, circumstances: Circumstances<'_>, now: Timestamp) -> Health {
        match self.client_status {
            AllocClientStatus::Failed => return Health::down(Verdict::Failed(Failure::Ended)),
            AllocClientStatus::Lost => return Health::down(Verdict::Failed(Failure::NodeUnreachable)),
            _ if self.is_terminal() || self.is_stopped_in_place() => return Health::down(Verdict::Stopped),
            _ => {}
        }
        if self.client_status == AllocClientStatus::Unknown || circumstances.node.is_none_or(Node::is_unreachable) {
            let standing = Standing::Unready(Reverse(Timestamp::default()));
            return Health { verdict: Verdict::Failed(Failure::NodeUnreachable), standing, changes_at: None };
        }
        match Report::of(self, circumstances, now) {
            Some(report) => report.judge(),
            None => Health::down(Verdict::Stopped),
        }
    }

    /// The latest start of a task, as nearly as possible by the servers' clock.
    pub fn last_start(&self) -> Timestamp {
        let latest = self.task_states.values().filter_map(|task| task.started_at).max();
        self.by_server_clock(latest.unwrap_or_default())
    }

    /// The end of the latest suspension of a task, as nearly as possible by the servers' clock.
    pub fn continued_at(&self) -> Option<Timestamp> {
        let latest = self.task_states.values().filter_map(TaskState::continued_at).max()?;
        Some(self.by_server_clock(latest))
    }

    /// A node's clock may be wrong. What it reports has happened after the allocation was made, and before the report arrived.
    pub(super) fn by_server_clock(&self, time: Timestamp) -> Timestamp {
        time.min(self.modify_time).max(self.create_time)
    }
}

/// An allocation that should run, as its node has described it.
struct Report<'a> {
    allocation: &'a Allocation,
    /// The tasks that have to run.
    tasks: Vec<(&'a Text, &'a TaskState)>,
    is_running: bool,
    /// The preparation of batch work may take any time.
    has_deadline: bool,
    observation: Observation,
    is_being_deployed: bool,
    now: Timestamp,
}

impl<'a> Report<'a> {
    fn of(allocation: &'a Allocation, circumstances: Circumstances<'a>, now: Timestamp) -> Option<Self> {
        let job = circumstances.job?;
        let group = job.group(&allocation.group)?;
        let mut is_running = allocation.client_status == AllocClientStatus::Running;
        let mut tasks = Vec::new();
        for task in group.tasks.iter().filter(|task| task.is_main() || task.is_sidecar()) {
            match allocation.task_states.get(&task.name) {
                Some(state) if state.state == TaskRunState::Dead && job.runs_to_end(group) => {}
                // A task with a schedule only has to be prepared.
                Some(state) if state.started_at.is_some() && task.node_schedule().is_some() => {}
                Some(state) => tasks.push((&task.name, state)),
                // A report without any task has only the status.
                None => is_running &= allocation.task_states.values().next().is_none(),
            }
        }
        is_running &= tasks.iter().all(|(_, state)| state.running_since().is_some());
        let observation = circumstances.observation.unwrap_or_else(|| Observation::of_update(group));
        let has_deadline = !job.runs_to_end(group);
        Some(Self { allocation, tasks, is_running, has_deadline, observation, is_being_deployed: circumstances.is_being_deployed, now })
    }

    fn judge(&self) -> Health {
        if let Some((name, _)) = self.allocation.task_states.iter().find(|(_, task)| task.failed) {
            return Health::down(Verdict::Failed(Failure::Crashed(name.clone())));
        }
        if let Some((name, _)) = self.allocation.task_states.iter().find(|(_, task)| task.is_suspended()) {
            return Health::down(Verdict::Failed(Failure::Suspended(name.clone())));
        }
        if let Some((name, _)) = self.tasks.iter().find(|(_, task)| task.is_paused() || task.is_write_blocked()) {
            return Health::down(Verdict::Failed(Failure::Paused(Text::clone(name))));
        }
        self.working_since().map_or_else(|| self.judge_idle(), |since| self.judge_working(since))
    }

    fn working_since(&self) -> Option<Timestamp> {
        if !self.is_running {
            return None;
        }
        let last_change = self.allocation.task_states.values().filter_map(TaskState::checks_changed_at).max();
        let passes = self.allocation.endpoints.passes_checks() || self.is_overridden();
        let passing_since = passes.then(|| last_change.unwrap_or_default());
        let healthy_at = self.observation.healthy_at(self.tasks.iter().map(|(_, state)| *state), passing_since)?;
        Some(self.allocation.by_server_clock(healthy_at - self.observation.min_healthy_time))
    }

    /// Whether an operator has marked the instance as healthy for its deployment, although its checks have never passed.
    fn is_overridden(&self) -> bool {
        let endpoints = &self.allocation.endpoints;
        let has_never_passed = endpoints.unready_tasks.is_empty() && !endpoints.services.iter().any(|service| service.keeps_traffic);
        self.is_being_deployed && has_never_passed && self.is_confirmed(self.allocation.last_start())
    }

    fn judge_working(&self, since: Timestamp) -> Health {
        let crash = self.crash();
        let least = if crash.is_some() { AFTER_CRASH } else { Duration::ZERO };
        let healthy_at = since + self.observation.min_healthy_time.max(least);
        let is_observed = healthy_at > self.now && !since.is_ahead_of(self.now) && !self.is_confirmed(since);
        let awaits_deployment = self.is_being_deployed && self.allocation.health() != Some(true);
        if !is_observed && !awaits_deployment {
            return Health { verdict: Verdict::Healthy, standing: Standing::Healthy, changes_at: None };
        }
        let crash = if is_observed { crash } else { None };
        Health {
            verdict: crash.or_else(|| self.rejection()).map_or(Verdict::Starting, Verdict::Failed),
            standing: Standing::Observed(Reverse(since)),
            changes_at: is_observed.then_some(healthy_at),
        }
    }

    /// Whether a deployment has recorded the health of the current run. The node has then observed it by its own clock.
    fn is_confirmed(&self, since: Timestamp) -> bool {
        let Some(result) = &self.allocation.deployment_health else { return false };
        result.healthy == Some(true) && (since <= result.timestamp || self.tasks.iter().all(|(_, task)| task.restarts == 0))
    }

    /// Judges an instance that does not work.
    fn judge_idle(&self) -> Health {
        let began = self.attempt_began();
        let resumed = self.allocation.continued_at().max(self.allocation.downloaded_at());
        let deadline = began.max(resumed.unwrap_or(began)) + self.observation.healthy_deadline;
        // A check that an update in place has added has no result yet, however long the task has run.
        let awaits_probe = self.is_running && self.allocation.endpoints.failing_checks().next().is_none();
        let has_deadline =
            self.has_deadline && !self.allocation.is_downloading() && !(awaits_probe && self.allocation.modify_time > deadline);
        let is_overdue = has_deadline && deadline <= self.now;
        let failure = self.failed_check(is_overdue).or_else(|| self.crash());
        let failure = failure.or(is_overdue.then_some(Failure::Overdue)).or_else(|| self.rejection());
        Health {
            standing: if self.is_running { Standing::Unready(Reverse(began)) } else { Standing::Down },
            changes_at: (has_deadline && failure.is_none()).then_some(deadline),
            verdict: failure.map_or(Verdict::Starting, Verdict::Failed),
        }
    }

    /// When the instance was placed, or last interrupted.
    fn attempt_began(&self) -> Timestamp {
        let mut began = Timestamp::default();
        for (_, task) in &self.tasks {
            let kinds = [event_kind::RESTART_SIGNALED, event_kind::KILLING, event_kind::TERMINATED];
            let interruption = task.events.iter().rfind(|event| kinds.contains(&&*event.kind)).map(|event| event.time);
            began = began.max(interruption.max(task.last_restart).unwrap_or_default());
        }
        self.allocation.by_server_clock(began)
    }

    /// A check of a service that has never passed may still wait for the task to listen.
    fn failed_check(&self, is_overdue: bool) -> Option<Failure> {
        if !self.is_running {
            return None;
        }
        let has_passed = self.is_confirmed(self.allocation.last_start());
        self.allocation.endpoints.failing_checks().find_map(|check| match check {
            FailingCheck::Container(task) => Some(Failure::CheckFails(task.clone())),
            FailingCheck::Service(service) => {
                (has_passed || service.keeps_traffic || is_overdue).then(|| Failure::CheckFails(service.name.clone()))
            }
        })
    }

    /// The crash of a task that has not ended, and has not run for long since.
    fn crash(&self) -> Option<Failure> {
        let is_recent = |since| self.allocation.by_server_clock(since) + self.observation.healthy_deadline > self.now;
        let mut tasks = self.allocation.task_states.iter().filter(|(_, task)| task.state != TaskRunState::Dead);
        let (name, _) = tasks.find(|(_, task)| task.has_crashed() && task.running_since().is_none_or(is_recent))?;
        Some(Failure::Crashed(name.clone()))
    }

    /// After the end of its deployment, the result "unhealthy" may only mean that the instance was late.
    fn rejection(&self) -> Option<Failure> {
        (self.is_being_deployed && self.allocation.health() == Some(false)).then_some(Failure::Rejected)
    }
}

#[cfg(test)]
mod tests;
