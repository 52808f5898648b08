//! A container that was stopped or has finished stays so when its instance moves to another node.

use pannier_model::{Allocation, Job, JobType, StopReason, Task, TaskState, TaskStates, in_place};
use pannier_state::State;

/// The states in which the tasks of a new allocation end their preparation, if its predecessor's tasks were stopped. A change of the
/// group and `alloc stop` start them again.
pub(super) fn inherited(state: &State, job: &Job, row: &Allocation) -> Option<TaskStates> {
    if has_begun(row) || !job.group(&row.group)?.tasks.iter().any(Task::keeps_volumes) {
        return None;
    }
    let is_earlier = |other: &Allocation| (&other.group, other.index) == (&row.group, row.index) && other.create_index < row.create_index;
    let earlier = state.allocations_of_job(&row.job.key).filter(|other| is_earlier(other));
    let last = earlier.filter(|other| has_begun(other) || other.desired_transition.is_requested).max_by_key(|other| other.create_index)?;
    // A system job has the same index on each node.
    let former =
        state.specification(&last.job).filter(|former| former.create_index == job.create_index && job.job_type == JobType::Service)?;
    let is_unchanged = in_place::runs_alike(former, former.group(&row.group)?, job, job.group(&row.group)?);
    let lacks_instance = |version: &Job| version.stop || version.group(&row.group).is_none_or(|group| group.count <= row.index);
    let was_removed = matches!(StopReason::of(last), Some(StopReason::NotNeeded | StopReason::Updated))
        || state.job_versions(&job.key).into_iter().any(|version| version.version > former.version && lacks_instance(&version));
    let has_moved = is_unchanged && !was_removed && !last.desired_transition.is_requested;
    has_moved.then(|| last.task_states.iter().filter_map(|(name, task)| Some((name.clone(), task.stopped_successor()?))).collect())
}

fn has_begun(row: &Allocation) -> bool {
    row.task_states.values().any(|task: &TaskState| task.started_at.is_some() || task.stopped_successor().is_some())
}
