//! An instance that has to move goes on while it is needed.

use super::*;
use crate::testing::group;
use crate::{Stay, staying_instances};
use pannier_model::endpoint::ServiceStatus;
use pannier_model::node::DrainStrategy;
use pannier_model::policy::{MigrateStrategy, UpdateStrategy};
use pannier_model::workflow::Dependency;
use pannier_model::{AllocClientStatus, AllocId};
use std::time::Duration;

fn starting_first() -> Job {
    let mut wanted = job("shop", 1);
    wanted.groups[0].update = Some(UpdateStrategy { canary: 1, auto_promote: true, ..UpdateStrategy::default() });
    wanted.groups[0].migrate = Some(MigrateStrategy { min_healthy_time: Duration::ZERO, ..MigrateStrategy::default() });
    wanted
}

/// Deploys the job, and marks all its instances for a move.
fn marked(nodes: u128, wanted: Job) -> (FakeState, Arc<Job>, Arc<Allocation>) {
    let mut state = FakeState::new(nodes);
    let shop = state.register(wanted);
    run(&mut state, &shop);
    run(&mut state, &shop);
    for instance in state.live(&shop.key) {
        state.edit(instance.id, |instance| instance.desired_transition.migrate = true);
    }
    let web = state.live(&shop.key).into_iter().find(|instance| &*instance.group == "web").unwrap();
    (state, shop, web)
}

fn drain(state: &mut FakeState, instance: &Allocation, force_at: Option<Timestamp>) {
    let drain = DrainStrategy { started_at: NOW, force_at, ignore_system_jobs: false, meta: Default::default() };
    state.edit_node(instance.node_id.0, |node| node.drain = Some(drain));
}

/// Applies a plan, and returns the number of its placements and the instances that it stops.
fn decide(state: &mut FakeState, job: &Job) -> (u32, Vec<AllocId>) {
    let plan = plan_for(state, job);
    state.apply(&plan);
    (placed(&plan), plan.stops.iter().map(|stop| stop.alloc).collect())
}

#[test]
fn the_old_instance_outlasts_a_failed_successor_and_stops_for_a_healthy_one() {
    let (mut state, shop, old) = marked(2, starting_first());
    drain(&mut state, &old, None);
    assert_eq!(decide(&mut state, &shop), (1, vec![]));
    assert_eq!(decide(&mut state, &shop), (0, vec![]));
    let successor = state.allocations[&old.id].history.next.unwrap();
    assert_eq!(staying_instances(&state, &shop, NOW), [(old.id, Stay::Successor(successor))].into());
    state.edit(successor, |successor| {
        successor.client_status = AllocClientStatus::Failed;
        successor.desired_transition.force_reschedule = true;
    });
    assert_eq!(decide(&mut state, &shop), (1, vec![successor]));
    assert_eq!(decide(&mut state, &shop), (0, vec![]));
    state.settle_clients();
    assert_eq!(decide(&mut state, &shop), (0, vec![old.id]));
}

/// Lets the successor of an instance run and fail its check.
fn fail_successor(state: &mut FakeState, predecessor: AllocId) -> AllocId {
    let successor = state.allocations[&predecessor].history.next.unwrap();
    state.edit(successor, |successor| {
        successor.client_status = AllocClientStatus::Running;
        successor.create_time = Timestamp(1);
        successor.endpoints.unready_tasks = vec![("t".into(), ServiceStatus::Critical)];
    });
    successor
}

#[test]
fn the_old_instance_of_a_cancelled_move_goes_on_if_its_successor_cannot_go_back() {
    let mut wanted = starting_first();
    wanted.groups[0].networks = vec![crate::testing::port("http", Some(8080))];
    let (mut state, shop, old) = marked(2, wanted);
    drain(&mut state, &old, None);
    assert_eq!(decide(&mut state, &shop), (1, vec![]));
    let successor = fail_successor(&mut state, old.id);
    state.edit_node(old.node_id.0, |node| node.drain = None);
    for _ in 0..2 {
        assert_eq!(decide(&mut state, &shop), (0, vec![]));
    }
    state.edit(successor, |successor| successor.desired_transition.migrate = true);
    assert_eq!(decide(&mut state, &shop).1, [successor], "a user can still stop it");
}

#[test]
fn the_failing_successor_of_a_cancelled_move_goes_back_once() {
    let (mut state, shop, old) = marked(2, starting_first());
    drain(&mut state, &old, None);
    assert_eq!(decide(&mut state, &shop), (1, vec![]));
    let successor = fail_successor(&mut state, old.id);
    assert_eq!(decide(&mut state, &shop), (0, vec![]), "the drain goes on");

    state.edit_node(old.node_id.0, |node| node.drain = None);
    assert_eq!(decide(&mut state, &shop), (1, vec![successor]));
    let second = fail_successor(&mut state, successor);
    assert_eq!(state.allocations[&second].node_id, old.node_id);
    assert_eq!(decide(&mut state, &shop), (0, vec![]));
    state.edit(second, |second| second.endpoints.unready_tasks.clear());
    assert_eq!(decide(&mut state, &shop), (0, vec![old.id]));
}

#[test]
fn an_instance_that_follows_its_job_goes_on_after_the_link_to_its_successor_has_ended() {
    let (mut state, shop, old) = marked(2, Job { same_node: true, ..starting_first() });
    drain(&mut state, &old, None);
    assert_eq!(decide(&mut state, &shop), (1, vec![]));
    state.edit_node(old.node_id.0, |node| node.drain = None);
    state.edit(old.id, |old| {
        old.desired_transition.migrate = false;
        old.history.next = None;
    });
    assert_eq!(decide(&mut state, &shop), (0, vec![]));
    state.settle_clients();
    assert_eq!(decide(&mut state, &shop), (0, vec![old.id]));
}

#[test]
fn the_deadline_of_the_drain_ends_the_wait() {
    let (mut state, shop, old) = marked(2, starting_first());
    drain(&mut state, &old, None);
    assert_eq!(decide(&mut state, &shop), (1, vec![]));
    drain(&mut state, &old, Some(NOW));
    assert_eq!(decide(&mut state, &shop), (0, vec![old.id]));
}

#[test]
fn the_old_instance_stops_at_once_where_both_cannot_run() {
    let mut with_disk = starting_first();
    with_disk.groups[0].ephemeral_disk.migrate = true;
    for (nodes, wanted, successors) in [(2, job("shop", 1), 1), (2, with_disk, 1), (1, starting_first(), 0)] {
        let (mut state, shop, old) = marked(nodes, wanted);
        drain(&mut state, &old, None);
        assert_eq!(decide(&mut state, &shop), (successors, vec![old.id]));
    }
}

#[test]
fn a_stop_by_a_user_does_not_wait() {
    let (mut state, shop, old) = marked(2, starting_first());
    assert_eq!(decide(&mut state, &shop), (1, vec![old.id]));
}

#[test]
fn a_database_moves_when_its_dependent_has_ended() {
    let mut web = starting_first().groups[0].clone();
    web.depends_on.push(Dependency { group: "db".into(), job: None, condition: None, timeout: None, is_optional: false });
    let (mut state, shop, old) = marked(2, Job { same_node: true, groups: vec![web, group("db", 1)].into(), ..job("shop", 1) });
    let database = state.live(&shop.key).into_iter().find(|instance| instance.id != old.id).unwrap();
    drain(&mut state, &old, None);
    assert_eq!(decide(&mut state, &shop), (1, vec![old.id]));
    assert_eq!(decide(&mut state, &shop), (0, vec![]));
    assert_eq!(staying_instances(&state, &shop, NOW), [(database.id, Stay::Dependents)].into());
    state.settle_clients();
    assert_eq!(decide(&mut state, &shop), (1, vec![database.id]));
}
