//! Decides when a job gets the routes of the jobs that it replaces. Until then it runs with parked routes, and the old jobs serve.

use pannier_gitops::plan::Step;
use pannier_model::actor::Actor;
use pannier_model::job_report::JobHealth;
use pannier_model::verdict::Verdict;
use pannier_model::{Job, JobKey, JobType, TaskGroup};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// Whether `old` may go on while its successor starts. That also holds while it restarts or sleeps.
pub(super) fn may_overlap(state: &State, old: &Job) -> bool {
    // Two jobs must not write to the same data.
    let has_data = |group: &TaskGroup| {
        !group.volumes.is_empty() || group.tasks.iter().any(|task| task.node_mounts().iter().any(|(_, writes)| *writes))
    };
    let is_alive = !old.stop && (old.stable || state.allocations_of_job(&old.key).any(|row| !row.is_terminal()));
    is_alive && !old.job_type.is_batch() && !old.groups.iter().any(has_data)
}

/// Whether the job has yet to prove its health. A system job has no instance until it is scheduled.
pub(super) fn is_unproven(state: &State, job: &Job, now: Timestamp) -> bool {
    let live = || state.allocations_of_job(&job.key).filter(|row| !row.is_terminal());
    let is_unscheduled = job.job_type == JobType::System && live().next().is_none();
    // A renamed Compose project gets the routes only when its release has succeeded.
    let release = job.project_key().and_then(|project| state.latest_release(&project));
    is_unscheduled
        || release.is_some_and(|release| !release.phase.has_worked())
        || live().any(|row| matches!(state.health_of(row, now).verdict, Verdict::Starting | Verdict::Failed(_)))
}

/// Whether the job or project of these steps starts with parked routes. One that serves other routes already would lose them.
pub(super) fn starts_parked(state: &State, steps: &[Step]) -> bool {
    let may_park = |step: &Step| {
        let job = |id: &str| state.job(&JobKey::new(step.namespace.as_str(), id));
        let serves = job(&step.name).is_some_and(|job| !job.stop && job.ingresses().any(|routed| !routed.ingress.is_parked()));
        let overlaps = |id: &String| job(id).is_some_and(|old| may_overlap(state, old));
        !serves && !step.swaps_routes && step.unplaced.is_null() && step.replaces.iter().all(overlaps)
    };
    steps.iter().any(|step| !step.replaces.is_empty()) && steps.iter().all(may_park)
}

/// Whether the project runs with parked routes. Routes from tags leave no trace in the jobs, so its release has to say it.
pub(super) fn is_parked(state: &State, project: &JobKey) -> bool {
    let author = state.latest_release(project).and_then(|release| release.author.as_deref());
    author.is_some_and(Actor::has_parked_routes)
        || state.jobs_of_project(project).iter().any(|job| !job.stop && job.ingresses().any(|routed| routed.ingress.is_parked()))
}

/// Whether waiting longer for a job with parked routes gains nothing.
pub(super) fn is_ready(state: &State, job: &Job, now: Timestamp) -> bool {
    match state.condition(job, now).health {
        // The plan has found that it can be placed when the old jobs have stopped.
        JobHealth::Unplaced => true,
        JobHealth::Running | JobHealth::Asleep => {
            let is_deploying = state.latest_deployment(&job.key).is_some_and(|deployment| deployment.status.is_active());
            !is_deploying
                && !is_unproven(state, job, now)
                && state.allocations_of_job(&job.key).all(|row| row.is_terminal() || row.job == job.reference())
        }
        _ => false,
    }
}
