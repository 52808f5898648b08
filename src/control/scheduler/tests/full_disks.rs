//! A node whose disk is nearly full is the last choice.

use super::*;
use pannier_model::node::DISK_PROBLEM;

fn fill_disk(state: &mut FakeState, node: u128) {
    state.edit_node(node, |node| {
        node.attributes.insert(DISK_PROBLEM.into(), "the disk is nearly full".into());
    });
}

fn nodes_of(state: &FakeState, job: &Job) -> Vec<u128> {
    state.live(&job.key).iter().map(|instance| instance.node_id.0).collect()
}

#[test]
fn new_instances_go_to_the_other_node() {
    for (full, other) in [(1, 2), (2, 1)] {
        let mut state = FakeState::new(2);
        fill_disk(&mut state, full);
        let registered = state.register(job("j", 2));
        run(&mut state, &registered);
        assert_eq!(nodes_of(&state, &registered), [other, other]);
    }
}

#[test]
fn the_only_node_still_gets_instances() {
    let mut state = FakeState::new(1);
    fill_disk(&mut state, 1);
    let registered = state.register(job("j", 2));
    run(&mut state, &registered);
    assert_eq!(nodes_of(&state, &registered), [1, 1]);
}
