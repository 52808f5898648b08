//! A job's status, derived from its specification, allocations and evaluations.

use crate::State;
use pannier_model::{Job, JobStatus, JobType};

/// `running` while an allocation is not terminal; templates, system jobs and sleeping jobs are `running` until they are stopped.
/// `pending` while an evaluation is open, or if nothing has happened yet. `dead` otherwise.
pub(crate) fn of(state: &State, job: &Job) -> JobStatus {
    if let Some(status) = state.status_by_steps(job) {
        return status;
    }
    let allocations = || state.allocations_of_job(&job.key).filter(|row| row.create_index >= job.create_index);
    if allocations().any(|row| !row.is_terminal()) {
        return JobStatus::Running;
    }
    if job.stop {
        return JobStatus::Dead;
    }
    if job.is_template() || job.job_type == JobType::System || job.is_asleep() {
        return JobStatus::Running;
    }
    if state.open_evaluations_of_job(&job.key).next().is_some() {
        return JobStatus::Pending;
    }
    if allocations().next().is_some() || state.evaluations_of_job(&job.key).any(|row| row.create_index >= job.create_index) {
        return JobStatus::Dead;
    }
    if job.groups.iter().all(|group| group.count == 0) { JobStatus::Dead } else { JobStatus::Pending }
}
