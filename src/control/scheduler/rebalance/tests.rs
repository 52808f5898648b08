use std::sync::Arc;

use super::{MoveCheck, plan_rebalance};
use crate::testing::{FakeState, allocation, constraint, job, node, port, volume};
use pannier_model::node::DISK_PROBLEM;
use pannier_model::rebalance::{Gain, Pin, Rebalance, Skip};
use pannier_model::{
    Affinity, AllocClientStatus, AllocId, AssignedPort, ConfigValue, Eligibility, Job, JobType, MegaHertz, NodeId, Operand, Spread,
};
use pannier_util::random::split_mix;

/// Runs one instance on each of `nodes`. A node has room for eight.
fn put(state: &mut FakeState, id: &str, nodes: &[u128], edit: impl FnOnce(&mut Job)) {
    let mut job = job(id, nodes.len() as u32);
    edit(&mut job);
    let job = state.register(job);
    for (index, node) in (0..).zip(nodes) {
        let mut row = allocation(&job, index, *node);
        (row.id, row.client_status) = (AllocId(state.allocations.len() as u128 + 1), AllocClientStatus::Running);
        row.requested = job.groups[0].requested();
        let assigned = |value| AssignedPort { label: "http".into(), value, to: 0, host_ip: "".into(), shared: false };
        row.ports = job.groups[0].ports().filter_map(|port| port.static_port).map(assigned).collect::<Vec<_>>().into();
        state.allocations.insert(row.id, Arc::new(row));
    }
}

/// Carries out the plan, and checks that a second one is empty.
fn run(state: &mut FakeState, packs: bool) -> Rebalance {
    let plan = plan_rebalance(state, packs);
    plan.moves.iter().for_each(|row| state.edit(row.alloc, |alloc| alloc.node_id = row.target));
    assert_eq!(plan_rebalance(state, packs).moves, []);
    plan
}

fn counts(state: &FakeState) -> Vec<usize> {
    state.nodes.keys().map(|id| state.allocations.values().filter(|row| row.node_id == *id).count()).collect()
}

#[test]
fn a_new_node_gets_its_share_with_the_fewest_moves() {
    let mut state = FakeState::new(3);
    put(&mut state, "web", &[1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 2, 2], |_| ());
    let plan = run(&mut state, false);
    assert_eq!((counts(&state), plan.moves.len(), plan.moves[0].gain), (vec![4, 4, 4], 4, Gain::Apart));

    let mut state = FakeState::new(2);
    ["a", "b", "c", "d", "e"].iter().for_each(|id| put(&mut state, id, &[1], |_| ()));
    assert_eq!((run(&mut state, false).moves[0].gain, counts(&state)), (Gain::Load, vec![3, 2]));
}

#[test]
fn nothing_moves_to_a_nearly_full_disk() {
    let mut state = FakeState::new(3);
    state.edit_node(2, |node| {
        node.attributes.insert(DISK_PROBLEM.into(), "the disk is nearly full".into());
    });
    put(&mut state, "web", &[1, 1, 1, 1], |_| ());
    run(&mut state, false);
    assert_eq!(counts(&state), [2, 0, 2]);
}

#[test]
fn spreads_and_affinities_go_before_load() {
    let mut state = FakeState::new(4);
    state.edit_node(1, |node| node.datacenter = "dc2".into());
    put(&mut state, "web", &[2, 2, 3, 3, 4, 4], |job| {
        job.datacenters = vec!["*".into()];
        job.spreads = vec![Spread { attribute: "${node.datacenter}".into(), weight: 50, targets: Vec::new() }];
    });
    assert_eq!((run(&mut state, false).moves[0].gain, counts(&state)), (Gain::Spread, vec![3, 1, 1, 1]));
    put(&mut state, "near", &[2], |job| {
        job.datacenters = vec!["*".into()];
        job.affinities = vec![Affinity { left: "${node.datacenter}".into(), operand: Operand::Equal, right: "dc2".into(), weight: 50 }];
    });
    assert_eq!((run(&mut state, false).moves[0].gain, counts(&state)), (Gain::Affinity, vec![4, 1, 1, 1]));
}

#[test]
fn groups_with_data_or_in_trouble_stay() {
    type Edit = fn(&mut Job);
    let cases: [(Edit, Pin); 5] = [
        (|job| drop(job.groups[0].volumes.insert("data".into(), volume("data"))), Pin::Volume),
        (
            |job| job.groups[0].tasks[0].config = ConfigValue::Map([("volumes".into(), ConfigValue::String("db:/db".into()))].into()),
            Pin::Volume,
        ),
        (|job| job.groups[0].ephemeral_disk.sticky = true, Pin::StickyDisk),
        (|job| job.same_node = true, Pin::SameNode),
        (|job| job.groups[0].count += 1, Pin::NotRunning),
    ];
    for (edit, pin) in cases {
        let mut state = FakeState::new(2);
        put(&mut state, "db", &[1, 1, 1, 1], edit);
        let plan = run(&mut state, false);
        assert_eq!((plan.moves.len(), plan.pinned[0].reason), (0, pin));
    }
}

#[test]
fn packing_empties_whole_nodes_and_keeps_constraints_ports_and_batch_work() {
    let packed = |edit: fn(&mut Job)| {
        let mut state = FakeState::new(4);
        put(&mut state, "web", &[1, 2, 3], |_| ());
        put(&mut state, "other", &[1, 2], edit);
        run(&mut state, true);
        counts(&state).iter().filter(|count| **count > 0).count()
    };
    assert_eq!(packed(|_| ()), 1);
    assert_eq!(packed(|job| job.job_type = JobType::System), 2);
    assert_eq!(packed(|job| job.job_type = JobType::Batch), 2);
    assert_eq!(packed(|job| job.constraints.push(constraint("", "distinct_hosts", "true"))), 2);
    assert_eq!(packed(|job| job.groups[0].networks = vec![port("http", Some(80))]), 2);

    let mut state = FakeState::new(2);
    put(&mut state, "web", &[1, 1, 1, 1, 1, 1, 2, 2, 2], |_| ());
    assert_eq!(run(&mut state, true).moves, []);
}

#[test]
fn a_move_is_checked_against_the_present_state() {
    let mut state = FakeState::new(2);
    put(&mut state, "web", &[1, 1, 1, 1], |_| ());
    let moves = plan_rebalance(&state, false).moves;
    put(&mut state, "late", &[2; 7], |_| ());
    let mut check = MoveCheck::new(&state);
    assert_eq!((check.reserve(&moves[0]), check.reserve(&moves[1])), (Ok(()), Err(Skip::NoRoom)));
    state.edit_node(2, |node| node.eligibility = Eligibility::Ineligible);
    assert_eq!(MoveCheck::new(&state).reserve(&moves[0]), Err(Skip::NoRoom));
    state.register(job("web", 4));
    assert_eq!(MoveCheck::new(&state).reserve(&moves[0]), Err(Skip::Outdated));
}

#[test]
fn random_clusters_settle_in_one_run_and_no_node_is_overfilled() {
    for seed in 0..200u64 {
        let mut rolls = 0;
        let mut roll = |sides: u64| {
            rolls += 1;
            split_mix(seed << 32 | rolls) % sides
        };
        let mut state = FakeState::new(0);
        for id in 1..=6 {
            let mut node = node(id);
            node.resources.cpu = MegaHertz(4_000 * (1 + roll(3)));
            state.set_node(node);
        }
        for id in ["a", "b", "c", "d", "e", "f"] {
            let nodes: Vec<u128> = (0..=roll(2)).map(|_| u128::from(1 + roll(4))).collect();
            let cpu = MegaHertz(50 + roll(280));
            put(&mut state, id, &nodes, |job| job.groups[0].tasks[0].resources.cpu = cpu);
        }
        run(&mut state, seed % 2 == 0);
        for node in state.nodes.values() {
            let rows = state.allocations.values().filter(|row| row.node_id == node.id);
            assert!(rows.map(|row| row.requested.cpu.0).sum::<u64>() <= node.resources.cpu.0, "{seed}");
        }
        assert!(seed % 2 == 1 || state.allocations.values().all(|row| row.node_id < NodeId(5)), "{seed}");
    }
}
