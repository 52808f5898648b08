//! What holds after each command. Builds with debug assertions check it, so the simulation and each end-to-end test do. A release does
//! not: all servers apply the same entry, so a failed assertion would stop them all, and again at each start.
//!
//! A check reads only the rows that the command has changed.

use crate::{Change, State};
use pannier_model::variable::Variable;
use pannier_model::{AllocClientStatus, AllocDesiredStatus, Allocation, Deployment, Evaluation, Job, Node};

pub(super) fn check(state: &State, index: u64, changes: &[Change]) {
    for change in changes {
        match change {
            Change::Job { before, after: Some(after), .. } => check_job(state, index, before.as_deref(), after),
            Change::Node { before, after: Some(after) } => check_node(state, index, before.as_deref(), after),
            Change::Node { before: Some(before), after: None } => check_removed_node(state, before),
            Change::Allocation { before: None, after: Some(after), .. } => check_new_allocation(state, index, after),
            Change::Allocation { before: Some(before), after: Some(after), .. } => check_allocation(index, before, after),
            Change::Allocation { before: Some(before), after: None, .. } => {
                assert!(!before.occupies(), "allocation {} was removed while its tasks may run", before.id);
            }
            Change::Evaluation { before, after } => check_evaluation(state, before.as_deref(), after.as_deref()),
            Change::Deployment { before: Some(before), after } => check_deployment(index, before, after.as_deref()),
            Change::Variable { before: Some(before), after: Some(after) } => check_variable(index, before, after),
            _ => {}
        }
    }
}

fn check_job(state: &State, index: u64, before: Option<&Job>, after: &Job) {
    let key = &after.key;
    assert_eq!(after.modify_index, index, "blocking queries miss a change of job {key:?}");
    if let Some(current) = state.job(key) {
        assert!(state.specification(&current.reference()).is_some(), "job {key:?} lacks its newest specification");
    }
    let Some(before) = before else { return };
    assert_eq!(before.create_index, after.create_index, "job {key:?} has become another job");
    assert!(before.version <= after.version, "job {key:?} has an earlier version than before");
    assert!(before.job_modify_index <= after.job_modify_index, "job {key:?} has an earlier specification than before");
}

fn check_node(state: &State, index: u64, before: Option<&Node>, after: &Node) {
    let id = after.id;
    assert_eq!(after.modify_index, index, "blocking queries miss a change of node {id}");
    assert!(before.is_none_or(|before| before.create_index == after.create_index), "node {id} has become another node");
    let takes_work = state.node(id).is_some_and(|node| node.is_placeable());
    assert!(!(takes_work && state.is_retired(id)), "the retired node {id} takes work");
}

fn check_removed_node(state: &State, node: &Node) {
    let id = node.id;
    assert!(state.allocations_on_node(id).all(|row| !row.occupies()), "node {id} was removed, but an allocation still counts on it");
    assert!(state.volumes_of_node(id).all(|volume| volume.is_deleted()), "node {id} was removed with the data of a volume");
}

fn check_new_allocation(state: &State, index: u64, row: &Allocation) {
    let id = row.id;
    assert_eq!(row.create_index, index, "allocation {id} is not new");
    assert!(state.node(row.node_id).is_some_and(|node| node.is_in_service()), "allocation {id} is on a node that is out of service");
    let group = state.specification(&row.job).and_then(|job| job.group(&row.group));
    assert!(group.is_some(), "allocation {id} has no specification");
}

fn check_allocation(index: u64, before: &Allocation, after: &Allocation) {
    let id = after.id;
    assert_eq!(after.modify_index, index, "blocking queries miss a change of allocation {id}");
    assert_eq!(before.node_id, after.node_id, "allocation {id} has changed its node");
    assert_eq!(before.job.key, after.job.key, "allocation {id} has changed its job");
    assert_eq!(before.group, after.group, "allocation {id} has changed its group");
    assert_eq!(before.index, after.index, "allocation {id} has become another instance");
    assert!(before.alloc_modify_index <= after.alloc_modify_index, "the node takes the new order for allocation {id} for an old one");
    assert_eq!(before.create_index, after.create_index, "allocation {id} was placed twice");
    assert!(!before.is_client_terminal() || after.is_client_terminal(), "allocation {id} runs again after its end");
    assert!(!before.is_server_terminal() || after.is_server_terminal(), "allocation {id} is wanted again after its stop");
    let is_lost = |row: &Allocation| row.client_status == AllocClientStatus::Lost;
    assert!(!is_lost(before) || is_lost(after), "allocation {id} is no longer lost");
    let is_stopped_now = before.desired_status == AllocDesiredStatus::Run && after.is_server_terminal();
    assert!(!is_stopped_now || after.alloc_modify_index == index, "the node does not learn that allocation {id} is stopped");
}

fn check_evaluation(state: &State, before: Option<&Evaluation>, after: Option<&Evaluation>) {
    let Some(after) = after else {
        assert!(before.is_none_or(Evaluation::is_terminal), "an open evaluation was removed: {before:?}");
        return;
    };
    let id = after.id;
    assert!(before.is_none_or(|before| before.job == after.job), "evaluation {id} has changed its job");
    let is_open = state.evaluations.get(&id).is_some_and(|row| !row.is_terminal());
    assert_eq!(state.open_evaluations.contains(&id), is_open, "the scheduler's index is wrong about evaluation {id}");
}

fn check_deployment(index: u64, before: &Deployment, after: Option<&Deployment>) {
    let id = before.id;
    let Some(after) = after else {
        assert!(!before.status.is_active(), "the active deployment {id} was removed");
        return;
    };
    assert_eq!(after.modify_index, index, "blocking queries miss a change of deployment {id}");
    assert_eq!(before.job, after.job, "deployment {id} has changed its version");
    assert!(before.status.is_active() || before.status == after.status, "deployment {id} has changed its outcome");
    for (name, _) in before.groups.iter().filter(|(_, group)| group.promoted) {
        assert!(after.groups.get(name).is_none_or(|group| group.promoted), "deployment {id} has taken back the promotion of {name}");
    }
}

fn check_variable(index: u64, before: &Variable, after: &Variable) {
    let key = &after.key;
    assert_eq!(after.modify_index, index, "check-and-set misses a change of variable {key:?}");
    assert_eq!(before.create_index, after.create_index, "variable {key:?} has become another variable");
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Command;
    use crate::changes::AllocationChange;
    use pannier_model::{JobType, NodeId, fixtures};
    use pannier_util::clock::Timestamp;

    #[test]
    #[should_panic(expected = "runs again after its end")]
    fn an_ended_allocation_must_not_run_again() {
        let mut state = State::default();
        state.must(Command::RegisterNode { node: Box::new(fixtures::node(1)), evaluations: Vec::new(), at: Timestamp(1) });
        let job = state.register(fixtures::job("web", JobType::Service, 1), Timestamp(1));
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 1 << 64));
        let placed = Arc::clone(state.allocations_of_job(&job.key).next().unwrap());
        let ended = Arc::new(Allocation { client_status: AllocClientStatus::Complete, ..Allocation::clone(&placed) });
        check(&state, state.index(), &[Change::Allocation { before: Some(ended), after: Some(placed), source: AllocationChange::Client }]);
    }
}
