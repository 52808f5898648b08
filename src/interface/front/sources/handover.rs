//! Decides when a job gets the routes of the jobs that it replaces. Until then it runs with parked routes, and the old jobs serve.

use pannier_gitops::plan::Step;
use pannier_model::job_report::JobHealth;
use pannier_model::{Job, JobKey, TaskGroup};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// Whether `old` runs, and may go on while its successor starts.
pub(super) fn may_overlap(state: &State, old: &Job, now: Timestamp) -> bool {
    // Two jobs must not write to the same data.
    let has_data = |group: &TaskGroup| {
        !group.volumes.is_empty() || group.tasks.iter().any(|task| task.node_mounts().iter().any(|(_, writes)| *writes))
    };
    !old.job_type.is_batch() && !old.groups.iter().any(has_data) && state.condition(old, now).running > 0
}

/// Whether the job of `step` starts with parked routes. One that serves other routes already would lose them.
pub(super) fn starts_parked(state: &State, step: &Step, now: Timestamp) -> bool {
    let job = |id: &str| state.job(&JobKey::new(step.namespace.as_str(), id));
    let serves = job(&step.name).is_some_and(|job| !job.stop && job.ingresses().any(|routed| !routed.ingress.is_parked()));
    let overlaps = |id: &String| job(id).is_some_and(|old| may_overlap(state, old, now));
    !serves && !step.swaps_routes && step.unplaced.is_null() && !step.replaces.is_empty() && step.replaces.iter().all(overlaps)
}

/// Whether waiting longer for a job with parked routes gains nothing.
pub(super) fn is_ready(state: &State, job: &Job, now: Timestamp) -> bool {
    match state.condition(job, now).health {
        // The plan has found that it can be placed when the old jobs have stopped.
        JobHealth::Unplaced => true,
        JobHealth::Running | JobHealth::Asleep => {
            let is_deploying = state.latest_deployment(&job.key).is_some_and(|deployment| deployment.status.is_active());
            !is_deploying && state.allocations_of_job(&job.key).all(|row| row.is_terminal() || row.job == job.reference())
        }
        _ => false,
    }
}
