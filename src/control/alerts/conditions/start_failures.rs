//! The condition of runs that a node keeps failing to start.

use std::collections::BTreeSet;

use super::Conditions;
use super::jobs::about_job;
use pannier_model::NodeId;
use pannier_model::condition::{Condition, ConditionKind};
use pannier_model::start_failure::Work;
use pannier_state::State;
use pannier_state::problems::explanation::namespace_flag;
use pannier_util::clock::Timestamp;

pub(super) fn add(found: &mut Conditions, state: &State, now: Timestamp) {
    for condition in state.work_with_failed_starts().filter_map(|work| condition_of(state, work, now)) {
        found.add(condition);
    }
}

/// Describes the node that has failed last. Work that fails on all nodes has the condition of its failed runs instead.
fn condition_of(state: &State, work: &Work, now: Timestamp) -> Option<Condition> {
    let paused = state.failed_starts(work).filter(|(_, starts)| starts.paused_until(now).is_some());
    let paused: Vec<_> = paused.filter_map(|(id, starts)| Some((state.node(id)?, starts))).collect();
    let (node, starts) = paused.iter().max_by_key(|(_, starts)| starts.last_at)?;
    let failed: BTreeSet<NodeId> = state.failed_starts(work).map(|(id, _)| id).collect();
    state.nodes().find(|other| other.is_placeable() && !failed.contains(&other.id))?;

    let predicate = match paused.len() {
        1 => format!("cannot start on node {}", node.name),
        nodes => format!("cannot start on {nodes} nodes, such as {}", node.name),
    };
    let of_batch = work.batch.as_ref().map(|(id, _)| format!(" of {id}")).unwrap_or_default();
    let cause = format!(
        "{} starts{of_batch} in a row have failed on {}. If another suitable node has not failed, the runs go there, and {} is tried again \
         after ten minutes. The last failure: {}",
        starts.count, node.name, node.name, starts.last_cause
    );
    let commands = [
        format!("pannier alloc status{} {}", namespace_flag(&work.parent.namespace), starts.last_allocation.short()),
        format!("pannier node status {}", node.id.short()),
    ];
    Some(about_job(state, ConditionKind::StartsFailing, &work.parent, &predicate, &cause, &commands))
}
