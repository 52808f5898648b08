//! A container that was stopped or has finished stays so when its instance moves to another node.

use pannier_model::{Allocation, Job, JobType, Task, TaskState, TaskStates};
use pannier_state::State;

/// The states in which the tasks of a new allocation end their preparation, if its predecessor's tasks were stopped. A new version of the
/// job and `alloc stop` start them again.
pub(super) fn inherited(state: &State, job: &Job, row: &Allocation) -> Option<TaskStates> {
    if has_begun(row) || !job.group(&row.group)?.tasks.iter().any(Task::keeps_volumes) {
        return None;
    }
    let is_earlier = |other: &Allocation| (&other.group, other.index) == (&row.group, row.index) && other.create_index < row.create_index;
    let earlier = state.allocations_of_job(&row.job.key).filter(|other| is_earlier(other));
    let last = earlier.filter(|other| has_begun(other) || other.desired_transition.is_requested).max_by_key(|other| other.create_index)?;
    // A system job has the same index on each node.
    let has_moved = last.job == row.job && !last.desired_transition.is_requested && job.job_type == JobType::Service;
    has_moved.then(|| last.task_states.iter().filter_map(|(name, task)| Some((name.clone(), task.stopped_successor()?))).collect())
}

fn has_begun(row: &Allocation) -> bool {
    row.task_states.values().any(|task: &TaskState| task.started_at.is_some() || task.stopped_successor().is_some())
}
