//! The condition of nodes that have gone back from the newest version of a variable.

use std::collections::BTreeSet;

use super::jobs::about_job;
use pannier_model::condition::{Condition, ConditionKind};
use pannier_model::node_revert::{short_list, site_and_name};
use pannier_model::{Job, TaskGroup};
use pannier_state::State;
use pannier_state::problems::explanation::namespace_flag;

pub(super) fn condition_of(state: &State, job: &Job) -> Option<Condition> {
    if job.job_type.is_batch() {
        return None;
    }
    let mut places = BTreeSet::new();
    let mut first = None;
    for allocation in state.allocations_of_job(&job.key) {
        for version in state.given_up_by(allocation) {
            let Some(node) = state.node(allocation.node_id) else { continue };
            places.insert(format!("{} on {}", version.path, site_and_name(node)));
            first.get_or_insert((node.id, version));
        }
    }
    let (node, version) = first?;
    let cause = format!(
        "the former value is in use, because the newest one has failed: {}. Correct the variable; a restart tries the same value again",
        short_list(places.into_iter().collect())
    );
    let mut commands = vec![format!("pannier var get{} {}", namespace_flag(&version.namespace), version.path)];
    for allocation in state.allocations_of_job(&job.key).filter(|allocation| allocation.node_id == node) {
        // The restart of a scheduled service starts a run, and does not try the value.
        let is_scheduled = job.group(&allocation.group).is_some_and(TaskGroup::has_node_schedule);
        if !is_scheduled && state.given_up_by(allocation).any(|other| other == version) {
            commands.push(state.restart_command(job, allocation));
        }
    }
    Some(about_job(state, ConditionKind::NodeReverted, &job.key, "has a variable whose new value failed on some nodes", &cause, &commands))
}
