//! The condition of a job, with commands that help to solve its problems.

use std::time::Duration;

use crate::types::job::{JobCondition, JobProblem};
use crate::types::status;
use pannier_model::Job;
use pannier_state::State;
use pannier_state::condition::{self, ProblemKind};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

pub fn of(state: &State, job: &Job) -> JobCondition {
    let condition = state.condition(job, Timestamp::now());
    let has_steps = state.has_steps(&job.key);
    let mut problems: Vec<_> = condition.problems.iter().map(|found| problem(job, found, has_steps)).collect();
    // One retry repeats all failures of a workflow.
    let is_final = |problem: &&mut JobProblem| problem.kind == status::ProblemKind::Failed && problem.next_try.is_empty();
    if let Some(first) = problems.iter_mut().find(is_final).filter(|_| has_steps) {
        first.commands.push(format!("pannier job retry{} {}", namespace_flag(job), job.key.id));
    }
    JobCondition {
        status: if state.is_queued(job) && !job.stop { status::ConditionStatus::Waiting } else { condition.health.into() },
        wanted: condition.wanted,
        running: condition.running,
        canaries: condition.canaries,
        complete: condition.complete,
        finished_at: condition.finished_at.map_or(0, |at| at.0),
        problems,
    }
}

fn namespace_flag(job: &Job) -> String {
    if &*job.key.namespace == "default" { String::new() } else { format!(" -namespace {}", job.key.namespace) }
}

fn problem(job: &Job, problem: &condition::JobProblem, has_steps: bool) -> JobProblem {
    let example = problem.example.as_ref();
    let namespace = namespace_flag(job);
    let id = &job.key.id;
    let mut commands = Vec::new();
    if let Some(example) = example
        && matches!(problem.kind, ProblemKind::Failed | ProblemKind::Restarting | ProblemKind::Unhealthy)
    {
        let task = if example.task.is_empty() { String::new() } else { format!(" -task {}", example.task) };
        let what = if example.has_run { format!("logs{namespace} -stderr{task}") } else { format!("status{namespace}") };
        commands.push(format!("pannier alloc {what} {}", example.allocation.short()));
    }
    let restarts = example.map_or(0, |example| example.restarts);
    let cause = &problem.cause;
    let message = match problem.kind {
        ProblemKind::Deployment { version, stable, is_rollback } => {
            commands.extend(stable.map(|stable| format!("pannier job revert{namespace} {id} {stable}")));
            let after = match stable {
                Some(stable) if is_rollback => {
                    format!("; version {stable} is the same and ran well, so remove the cause outside of the job, then deploy it again")
                }
                Some(stable) => format!("; version {stable} ran well"),
                None => String::new(),
            };
            format!("the deployment of version {version} failed ({cause}){after}")
        }
        ProblemKind::Failed => match problem.next_try.map(|at| at.since(Timestamp::now()).as_secs()) {
            Some(0) => format!("failed, will be tried again: {cause}"),
            Some(seconds) => format!("failed, will be tried again in {}: {cause}", go_duration::format(Duration::from_secs(seconds))),
            None if has_steps && example.is_none() => format!("did not succeed: {cause}"),
            None if has_steps => format!("failed: {cause}"),
            None => {
                commands.push(format!("pannier job eval{namespace} -force-reschedule {id}"));
                format!("failed, will not be tried again: {cause}")
            }
        },
        ProblemKind::Restarting => format!("restarted {restarts} time{}: {cause}", if restarts == 1 { "" } else { "s" }),
        ProblemKind::Unplaced => {
            commands.push(format!("pannier job explain{namespace} {id}"));
            format!("could not be placed: {cause}")
        }
        ProblemKind::Unhealthy => {
            commands.extend(example.map(|example| format!("pannier alloc checks{namespace} {}", example.allocation.short())));
            format!("{}, but {cause}", if problem.count > 1 { "run" } else { "runs" })
        }
        ProblemKind::Disconnected => format!("unknown: {cause}"),
        ProblemKind::Starting => format!("waiting to start: {cause}"),
    };
    JobProblem {
        kind: problem.kind.into(),
        group: problem.group.to_string(),
        count: problem.count,
        message,
        next_try: problem.next_try.map(Timestamp::rfc3339).unwrap_or_default(),
        alloc_id: example.map(|example| example.allocation.to_string()).unwrap_or_default(),
        task: example.map(|example| example.task.to_string()).unwrap_or_default(),
        restarts,
        commands,
    }
}

impl From<ProblemKind> for status::ProblemKind {
    fn from(kind: ProblemKind) -> Self {
        match kind {
            ProblemKind::Deployment { .. } => Self::Deployment,
            ProblemKind::Failed => Self::Failed,
            ProblemKind::Restarting => Self::Restarting,
            ProblemKind::Unplaced => Self::Unplaced,
            ProblemKind::Unhealthy => Self::Unhealthy,
            ProblemKind::Disconnected => Self::Disconnected,
            ProblemKind::Starting => Self::Starting,
        }
    }
}
