//! `same_node` keeps all instances of a job on one node.

use std::collections::BTreeSet;

use super::*;
use crate::testing::{group, port};
use pannier_model::{MebiBytes, NodeId, NodeStatus};

/// Each of its three instances asks for this share of a node's memory.
fn project(state: &FakeState, id: &str, percent: u64) -> Job {
    let memory = crate::StateView::node(state, NodeId(1)).unwrap().resources.available().memory;
    let mut groups = vec![group("web", 2), group("db", 1)];
    groups.iter_mut().for_each(|group| group.tasks[0].resources.memory = MebiBytes(memory.0 * percent / 100));
    Job { same_node: true, groups: groups.into(), ..job(id, 1) }
}

fn nodes(state: &FakeState, job: &Job) -> BTreeSet<u128> {
    state.live(&job.key).iter().map(|row| row.node_id.0).collect()
}

#[test]
fn the_node_has_room_for_all_and_is_kept_until_it_is_lost() {
    let mut state = FakeState::new(3);
    let first = state.register(project(&state, "first", 20));
    run(&mut state, &first);
    let second = state.register(project(&state, "second", 20));
    assert_eq!(placed(&run(&mut state, &second)), 3);
    let home = nodes(&state, &second);
    assert!(home.len() == 1 && home != nodes(&state, &first));

    let updated = state.register(with_env(&second, "new"));
    (0..3).for_each(|_| drop(run(&mut state, &updated)));
    assert_eq!((nodes(&state, &updated), state.live(&updated.key).len()), (home.clone(), 3));

    state.edit_node(*home.first().unwrap(), |node| node.status = NodeStatus::Down);
    run(&mut state, &updated);
    let next = nodes(&state, &updated);
    assert!(next.len() == 1 && next != home && state.live(&updated.key).len() == 3, "{next:?}");
}

#[test]
fn the_static_port_of_a_later_group_decides() {
    let mut state = FakeState::new(2);
    for id in ["first", "second"] {
        let mut wanted = project(&state, id, 1);
        wanted.groups[1].networks = vec![port("http", Some(80))];
        let registered = state.register(wanted);
        assert_eq!((placed(&run(&mut state, &registered)), nodes(&state, &registered).len()), (3, 1));
    }
    let mut wanted = project(&state, "third", 1);
    wanted.groups[1].networks = vec![port("http", Some(80))];
    let registered = state.register(wanted);
    run(&mut state, &registered);
    assert!(format!("{:?}", blocked(&state)).contains("port 80 of group db is taken"), "{:?}", blocked(&state));
}

#[test]
fn a_job_that_is_too_large_gets_nothing_and_is_told_why() {
    let mut state = FakeState::new(3);
    let large = state.register(project(&state, "large", 40));
    assert_eq!(placed(&run(&mut state, &large)), 0);
    assert!(format!("{:?}", blocked(&state)).contains("same_node: memory for all groups"), "{:?}", blocked(&state));
}

#[test]
fn a_spread_job_comes_together() {
    let mut state = FakeState::new(3);
    let spread = state.register(Job { same_node: false, ..project(&state, "shop", 40) });
    run(&mut state, &spread);
    assert!(nodes(&state, &spread).len() > 1);
    let together = state.register(project(&state, "shop", 10));
    (0..4).for_each(|_| drop(run(&mut state, &together)));
    assert_eq!((nodes(&state, &together).len(), state.live(&together.key).len()), (1, 3));
}

#[test]
fn replicas_do_not_all_leave_a_draining_node_at_once() {
    let mut state = FakeState::new(2);
    let shop = state.register(Job { groups: vec![group("web", 2)].into(), ..project(&state, "shop", 10) });
    run(&mut state, &shop);
    let first = state.live(&shop.key)[0].clone();
    state.edit_node(first.node_id.0, |node| {
        node.drain = Some(pannier_model::node::DrainStrategy {
            started_at: first.create_time,
            force_at: None,
            ignore_system_jobs: false,
            meta: Default::default(),
        });
    });
    state.edit(first.id, |row| row.desired_transition.migrate = true);
    (0..2).for_each(|_| drop(run(&mut state, &shop)));
    assert_eq!(nodes(&state, &shop).len(), 2);
}
