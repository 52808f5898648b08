//! What an alert says about failed runs of a group that its nodes start by a schedule.

use pannier_model::node_revert::{short_list, site_and_name};
use pannier_model::{Allocation, Job, TaskState};
use pannier_state::State;
use pannier_state::condition::{JobProblem, ProblemKind};
use pannier_util::shell::namespace_flag;

/// The cause and the commands. `None` if the problem is not a failed run.
pub(super) fn explain(state: &State, job: &Job, problem: &JobProblem) -> Option<(String, Vec<String>)> {
    let has_failed = |row: &Allocation| !row.is_terminal() && row.task_states.values().find_map(TaskState::failed_run).is_some();
    if problem.kind != ProblemKind::Failed {
        return None;
    }
    let example = problem.example.as_ref()?;
    let row = state.allocation(example.allocation).filter(|row| has_failed(row))?;
    let failed = state.allocations_of_job(&job.key).filter(|other| other.group == row.group && has_failed(other));
    let places = short_list(failed.filter_map(|other| state.node(other.node_id)).map(|node| site_and_name(node)).collect());
    let namespace = namespace_flag(&job.key.namespace);
    let id = row.id.short();
    let cause = format!("{} on {places}: {}. A restart repeats the run", row.group, problem.cause);
    Some((cause, vec![format!("pannier alloc logs{namespace} -stderr {id}"), state.restart_command(job, row)]))
}
