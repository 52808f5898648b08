//! Derives the outcome of a run from the allocations and steps of its job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::objects::AgreedLevel;
use crate::workflows::Workflow;
use crate::{State, condition};
use pannier_model::event_cause::EventCause;
use pannier_model::kept_result::{KeptResult, NotCopied};
use pannier_model::run::{RunCause, RunStatus, RunTask, RunUsage};
use pannier_model::workflow::{StepState, StepStatus};
use pannier_model::{AllocClientStatus, Allocation, Job, JobStatus, JobType, Task, TaskEvent, TaskState, Text, event_kind};
use pannier_util::clock::Timestamp;

pub(crate) const CANCELLATION_MESSAGE: &str = "it was cancelled";

/// From this format level on, a restart within an allocation counts as an attempt.
const COUNTS_RESTARTS_SINCE: u32 = 19;

const MAX_TASKS: usize = 100;
const MAX_MESSAGE_CHARS: usize = 500;

/// The fields of a record that are not in the job.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunOutcome {
    pub status: RunStatus,
    pub cause: Option<RunCause>,
    pub message: Text,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
    pub attempts: u32,
    pub wanted_instances: u32,
    pub complete_instances: u32,
    pub usage: RunUsage,
    pub tasks: Vec<RunTask>,
    #[serde(default)]
    pub result: Option<KeptResult>,
    #[serde(default)]
    pub not_copied: Option<NotCopied>,
}

/// One instance of a group.
struct Instance<'a> {
    newest: &'a Allocation,
    attempts: u32,
}

impl State {
    /// `None` if nothing will run again and all tasks have ended. Records, schedules and conditions all follow this.
    pub fn unfinished_status(&self, job: &Job) -> Option<RunStatus> {
        match job.status {
            JobStatus::Pending => Some(RunStatus::Queued),
            JobStatus::Running => Some(RunStatus::Running),
            // A cancelled run counts as running until its tasks have ended, or are lost with their node.
            JobStatus::Dead => self.allocations_since(job, job.create_index).any(Allocation::occupies).then_some(RunStatus::Running),
        }
    }

    /// Whether a run that had ended has work again, as after `job retry`. Any evaluation makes its job pending for a moment.
    pub(crate) fn is_resumed(&self, job: &Job) -> bool {
        let is_retried = |row: &Allocation| row.desired_transition.force_reschedule && row.history.next.is_none();
        match job.status {
            JobStatus::Pending => self.has_unfinished_steps(job) || self.allocations_since(job, job.create_index).any(is_retried),
            JobStatus::Running => true,
            JobStatus::Dead => false,
        }
    }

    pub(super) fn outcome_so_far(&self, job: &Job, start_index: u64, status: RunStatus) -> RunOutcome {
        self.outcome_of(job, start_index, status, &self.instances(job, start_index, start_index), &self.steps(job))
    }

    /// `is_stopped`: the run is cancelled, unless it has done all that it could.
    pub(crate) fn final_outcome(&self, job: &Job, start_index: u64, is_stopped: bool) -> RunOutcome {
        // The scheduler does not repeat unchanged work of earlier versions, so their results count.
        let since = if is_stopped { start_index } else { job.create_index };
        let instances = self.instances(job, since, start_index);
        let steps = self.steps(job);
        let mut outcome = self.outcome_of(job, start_index, RunStatus::Succeeded, &instances, &steps);
        outcome.finished_at = self.task_states_since(job, start_index).filter_map(|task| task.finished_at).max();
        let ended = count(instances.iter().filter(|instance| has_ended_for_good(job, instance.newest)));
        let has_work_left = if steps.is_empty() { ended < outcome.wanted_instances } else { self.has_unfinished_steps(job) };
        if is_stopped && has_work_left {
            outcome.status = RunStatus::Cancelled;
            outcome.cause = Some(RunCause::Cancelled);
            outcome.message = CANCELLATION_MESSAGE.into();
        } else if outcome.complete_instances < outcome.wanted_instances {
            let (cause, message) = failure_of_run(job, &instances, &steps);
            outcome.status = RunStatus::Failed;
            outcome.cause = Some(cause);
            outcome.message = message.chars().take(MAX_MESSAGE_CHARS).collect::<String>().into();
        }
        outcome
    }

    fn outcome_of(&self, job: &Job, start_index: u64, status: RunStatus, instances: &[Instance<'_>], steps: &[StepStatus]) -> RunOutcome {
        let (wanted_instances, complete_instances) = wanted_and_complete(job, instances, steps);
        RunOutcome {
            status,
            cause: None,
            message: Text::default(),
            started_at: self.task_states_since(job, start_index).filter_map(|task| task.started_at).min(),
            finished_at: None,
            attempts: instances.iter().map(|instance| instance.attempts).max().unwrap_or(0),
            wanted_instances,
            complete_instances,
            usage: self.task_states_since(job, start_index).map(TaskState::usage).fold(RunUsage::default(), add_usage),
            tasks: tasks_of(job, instances),
            result: None,
            not_copied: None,
        }
    }

    /// The wanted instances that have an allocation of a version from `since` on.
    fn instances<'a>(&'a self, job: &'a Job, since: u64, start_index: u64) -> Vec<Instance<'a>> {
        let is_per_node = job.job_type == JobType::SysBatch;
        let counts: BTreeMap<&Text, u32> = job.groups.iter().map(|group| (&group.name, group.count)).collect();
        // An allocation whose node has come back does the work in the place of its stopped replacement.
        let rank = |row: &Allocation| (row.job.modify_index, has_succeeded(row), row.create_index);
        let mut instances = BTreeMap::new();
        for row in self.allocations_since(job, since) {
            let is_wanted = counts.get(&row.group).is_some_and(|count| is_per_node || row.index < *count);
            if !is_wanted || self.is_superseded(job, row) {
                continue;
            }
            let name = (&row.group, row.index, is_per_node.then_some(row.node_id));
            let instance = instances.entry(name).or_insert(Instance { newest: row, attempts: 0 });
            if row.job.modify_index >= start_index {
                instance.attempts = instance.attempts.saturating_add(1).saturating_add(self.counted_restarts(job, row));
            }
            if rank(row) > rank(instance.newest) {
                instance.newest = row;
            }
        }
        let mut instances: Vec<Instance<'a>> = instances.into_values().collect();
        if is_per_node && instances.iter().any(|instance| instance.attempts > 0) {
            // The other nodes have only taken part in earlier runs.
            instances.retain(|instance| instance.attempts > 0);
        }
        instances
    }

    /// The most restarts of a main task. Each finds the result files of the start before it.
    fn counted_restarts(&self, job: &Job, row: &Allocation) -> u32 {
        let is_main = |name: &Text| job.group(&row.group).and_then(|group| group.task(name)).is_some_and(Task::is_main);
        let restarted = row.task_states.iter().filter(|(name, task)| task.restarts > 0 && is_main(name));
        let Some(restarts) = restarted.map(|(_, task)| task.restarts).max() else { return 0 };
        if self.object::<AgreedLevel>(&()).is_some_and(|agreed| agreed.level >= COUNTS_RESTARTS_SINCE) { restarts } else { 0 }
    }

    pub(crate) fn allocations_since<'a>(&'a self, job: &'a Job, version_index: u64) -> impl Iterator<Item = &'a Allocation> {
        self.allocations_of_job(&job.key).map(|row| &**row).filter(move |row| row.job.modify_index >= version_index)
    }

    fn task_states_since<'a>(&'a self, job: &'a Job, version_index: u64) -> impl Iterator<Item = &'a TaskState> {
        self.allocations_since(job, version_index).flat_map(|row| row.task_states.values())
    }

    fn has_unfinished_steps(&self, job: &Job) -> bool {
        self.workflows.by_job.get(&job.key).is_some_and(Workflow::is_unfinished)
    }
}

fn count(items: impl Iterator) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}

fn wanted_and_complete(job: &Job, instances: &[Instance<'_>], steps: &[StepStatus]) -> (u32, u32) {
    if !steps.is_empty() {
        let needed = || steps.iter().filter(|step| step.state != StepState::Skipped || step.is_failure);
        return (needed().map(|step| step.count).sum(), needed().map(|step| step.succeeded).sum());
    }
    let wanted = match job.job_type {
        JobType::SysBatch => count(instances.iter()).max(1),
        _ => u32::try_from(job.instances()).unwrap_or(u32::MAX),
    };
    (wanted, count(instances.iter().filter(|instance| has_succeeded(instance.newest))))
}

/// A task that the servers have stopped may end with success, but has not done its work.
fn has_succeeded(row: &Allocation) -> bool {
    row.ran_successfully() && !row.is_server_terminal()
}

fn has_ended_for_good(job: &Job, row: &Allocation) -> bool {
    let has_failed = row.client_status == AllocClientStatus::Failed && !row.is_server_terminal();
    has_succeeded(row) || (has_failed && job.group(&row.group).is_none_or(|group| !row.has_attempts_left(&group.reschedule)))
}

fn add_usage(sum: RunUsage, task: RunUsage) -> RunUsage {
    RunUsage {
        cpu_micros: sum.cpu_micros.into_iter().chain(task.cpu_micros).reduce(u64::saturating_add),
        peak_memory_bytes: sum.peak_memory_bytes.max(task.peak_memory_bytes),
    }
}

/// Failed tasks come first, then the others of instances without success. Main tasks come before their helpers.
fn tasks_of(job: &Job, instances: &[Instance<'_>]) -> Vec<RunTask> {
    let mut tasks: Vec<(&Allocation, &Text, &TaskState)> = Vec::new();
    for row in instances.iter().map(|instance| instance.newest) {
        tasks.extend(row.task_states.iter().map(|(name, state)| (row, name, state)));
    }
    tasks.sort_by_cached_key(|(row, name, state)| {
        let task = job.group(&row.group).and_then(|group| group.task(name));
        (!state.failed, has_succeeded(row), !task.is_some_and(Task::is_main), !task.is_some_and(|task| task.leader))
    });
    let first = tasks.iter().take(MAX_TASKS).map(|&(row, name, state)| RunTask {
        allocation: row.id,
        node: row.node_id,
        group: row.group.clone(),
        index: row.index,
        task: name.clone(),
        exit_code: last_exit(state).and_then(|exit| number(exit, "exit_code")),
        started_at: state.started_at,
        finished_at: state.finished_at,
        usage: state.usage(),
    });
    first.collect()
}

fn last_exit(task: &TaskState) -> Option<&TaskEvent> {
    task.events_of_run().iter().rfind(|event| *event.kind == *event_kind::TERMINATED)
}

fn number(event: &TaskEvent, key: &str) -> Option<i32> {
    event.details.get(key)?.parse().ok()
}

fn failure_of_run(job: &Job, instances: &[Instance<'_>], steps: &[StepStatus]) -> (RunCause, String) {
    let unsuccessful = instances.iter().map(|instance| instance.newest).filter(|row| !has_succeeded(row));
    if let Some(row) = unsuccessful.min_by_key(|row| !row.task_states.values().any(|task| task.failed)) {
        return failure_of_allocation(job, row);
    }
    let Some(step) = steps.iter().find(|step| step.is_failure) else {
        return (RunCause::Other, "an instance was not placed on any node".to_owned());
    };
    let cause = if step.failed > 0 { RunCause::Other } else { RunCause::DependencyFailed };
    (cause, format!("step {:?} {}", step.group, step.reason))
}

pub(crate) fn failure_of_allocation(job: &Job, row: &Allocation) -> (RunCause, String) {
    if row.client_status == AllocClientStatus::Lost {
        return (RunCause::NodeLost, format!("its node {} was lost", row.node_name));
    }
    let mut events = row.task_states.values().flat_map(|task| &task.events);
    if events.any(|event| EventCause::of(event) == Some(EventCause::RanTooLong)) {
        return (RunCause::TimedOut, "it has reached its time limit".to_owned());
    }
    let description = if row.is_server_terminal() { &row.desired_description } else { &row.client_description };
    match row.task_states.values().find(|task| task.failed) {
        Some(task) => (cause_of_task(task), condition::cause(task, Some(job)).unwrap_or_else(|| description.to_string())),
        None => (RunCause::Other, description.to_string()),
    }
}

fn cause_of_task(task: &TaskState) -> RunCause {
    let Some(exit) = last_exit(task) else {
        return if task.started_at.is_none() { RunCause::StartFailed } else { RunCause::Other };
    };
    if exit.details.contains_key("lost") {
        RunCause::NodeLost
    } else if exit.details.get("oom_killed").is_some_and(|value| &**value == "true") {
        RunCause::OutOfMemory
    } else if number(exit, "signal").is_some_and(|signal| signal != 0) {
        RunCause::Signal
    } else if number(exit, "exit_code").is_some_and(|code| code != 0) {
        RunCause::ExitCode
    } else {
        RunCause::Other
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::task_event::EventBody;
    use pannier_model::{NodeId, fixtures};

    fn failed(kind: &str, details: &[(&str, &str)]) -> Allocation {
        let details = details.iter().map(|(key, value)| (Text::from(*key), Text::from(*value))).collect();
        let body = EventBody { kind: kind.into(), message: "".into(), details, fails_task: true };
        let task = TaskState { failed: true, events: vec![TaskEvent { time: Timestamp(1), body: body.into() }], ..TaskState::default() };
        let mut row = fixtures::allocation(&fixtures::job("once", JobType::Batch, 1), 0, NodeId(1));
        row.task_states = [(Text::from("main"), task)].into_iter().collect();
        row
    }

    #[test]
    fn the_most_specific_cause_of_a_failure_wins() {
        let job = fixtures::job("once", JobType::Batch, 1);
        let exit = |details: &[(&str, &str)]| failed(event_kind::TERMINATED, details);
        for (row, cause) in [
            (exit(&[("exit_code", "3"), ("signal", "0")]), RunCause::ExitCode),
            (exit(&[("exit_code", "137"), ("signal", "9")]), RunCause::Signal),
            (exit(&[("signal", "9"), ("oom_killed", "true")]), RunCause::OutOfMemory),
            (exit(&[("signal", "9"), ("cause", "max_run_duration")]), RunCause::TimedOut),
            (exit(&[("lost", "true")]), RunCause::NodeLost),
            (failed("Driver Failure", &[]), RunCause::StartFailed),
        ] {
            assert_eq!(failure_of_allocation(&job, &row).0, cause);
        }
    }
}
