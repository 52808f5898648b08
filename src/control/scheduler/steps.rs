//! What the steps of a job mean for its evaluation and its deployment. `reconcile::step` decides on the instances of one step.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::deployment;
use super::versions::has_been_stable;
use super::view::StateView;
use pannier_model::plan::DeploymentUpdate;
use pannier_model::workflow::{Step, StepState};
use pannier_model::{Allocation, Deployment, Job, TaskGroup, Text};

/// A group, with its step if the job has steps.
type Group<'a> = (&'a TaskGroup, Option<Arc<Step>>);

/// The groups to reconcile, and the allocations to consider.
pub fn to_reconcile<'a>(view: &dyn StateView, job: &'a Job) -> (Vec<Group<'a>>, Vec<Arc<Allocation>>) {
    let Some(work) = view.step_work(job) else {
        return (job.groups.iter().map(|group| (group, None)).collect(), view.allocations_of_job(&job.key));
    };
    (work.steps.into_iter().filter_map(|(position, step)| Some((job.groups.get(position)?, Some(step)))).collect(), work.allocations)
}

/// The end of a deployment with a step that has failed or was skipped. Steps that still run may end first. After the failure of a
/// `run_once` instance, the job goes back even without `auto_revert`.
pub fn failure(view: &dyn StateView, deployment: &Deployment, job: &Job) -> Option<DeploymentUpdate> {
    let steps = view.steps(job);
    let failed = steps.iter().filter(|step| step.is_failure).min_by_key(|step| (step.failed == 0, step.state != StepState::Failed))?;
    if steps.iter().any(|step| step.runs_to_end && step.state == StepState::Running) {
        return None;
    }
    let why = format!("Failed due to group {:?}, which {}", failed.group, failed.reason);
    Some(if failed.failed > 0 {
        deployment::rollback(view, deployment, &why, has_been_stable)
    } else {
        deployment::failure(view, deployment, &why)
    })
}

/// The groups that have no canaries because their conditions do not hold. These may need the promotion of other groups first.
pub fn not_started(view: &dyn StateView, job: &Job) -> BTreeSet<Text> {
    view.steps(job).into_iter().filter(|step| step.state != StepState::Running).map(|step| step.group).collect()
}
