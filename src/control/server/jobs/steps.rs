//! Jobs with steps: their plans, and what nodes get of them.

use std::sync::Arc;

use crate::View;
use pannier_model::workflow::StepState;
use pannier_model::{Allocation, Job};
use pannier_scheduler::{DryRun, dry_run};
use pannier_state::command::Request;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// Nodes get a batch job with more steps than this without the other groups.
const MAX_STEPS_SENT: usize = 16;

/// Only `apply` knows which steps a version repeats, so the job is registered in a copy of the state. The result counts the instances
/// that start later, too, but checks the capacity only for those that start now.
pub(crate) fn plan(state: &State, job: &Job, now: Timestamp) -> DryRun {
    let mut state = state.clone();
    let command = Command::RegisterJob { job: Arc::new(job.clone()), submission: None, enforce_index: None, evaluation: None, at: now };
    if let Err(rejection) = state.apply(state.index() + 1, &Request { id: 0, command }).0 {
        return DryRun { warnings: vec![format!("the job would be refused: {rejection}")], ..DryRun::default() };
    }
    let mut plan = dry_run(&View(&state), job, now);
    let steps = state.job(&job.key).filter(|job| !job.stop).map(|job| state.steps(job)).unwrap_or_default();
    for step in steps.into_iter().filter(|step| matches!(step.state, StepState::Waiting | StepState::Running)) {
        let counts = plan.groups.entry(step.group).or_default();
        counts.place = counts.place.max(step.count.saturating_sub(step.succeeded + step.running));
    }
    plan
}

/// The specification that a node gets for an allocation. It stores a copy with each, which for a long chain would take quadratic time.
pub(crate) fn job_for_node(job: &Arc<Job>, allocation: &Allocation) -> Arc<Job> {
    if allocation.inputs.is_none() || !job.job_type.is_batch() || job.groups.len() <= MAX_STEPS_SENT {
        return Arc::clone(job);
    }
    let own: Vec<_> = job.group(&allocation.group).cloned().into_iter().collect();
    Arc::new(Job { groups: own.into(), ..Job::clone(job) })
}
