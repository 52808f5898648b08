//! Host volumes restrict where instances may run.

use super::*;
use crate::testing::{offer, volume};
use pannier_model::group::VolumeRequest;
use pannier_model::{JobType, MegaHertz};

/// Node 1 has `data`, node 2 has `data` read-only, node 3 has `logs` and `data`, node 4 has nothing. Nodes 1
/// to 3 have one of `db[0]` to `db[2]` each.
fn fleet() -> FakeState {
    let mut state = FakeState::new(4);
    for (id, name, read_only) in [
        (1, "data", false),
        (2, "data", true),
        (3, "data", false),
        (3, "logs", false),
        (1, "db[0]", false),
        (2, "db[1]", false),
        (3, "db[2]", true),
    ] {
        state.edit_node(id, |node| offer(node, name, read_only));
    }
    state
}

fn asking(count: u32, requests: &[VolumeRequest]) -> Job {
    let mut job = job("db", count);
    job.groups[0].tasks[0].resources.cpu = MegaHertz(10);
    job.groups[0].volumes = requests.iter().map(|request| (request.source.clone(), request.clone())).collect();
    job
}

/// The node of each instance, by index.
fn places(state: &FakeState, job: &Job) -> Vec<(u32, u128)> {
    let mut places: Vec<_> = state.live(&job.key).iter().map(|allocation| (allocation.index, allocation.node_id.0)).collect();
    places.sort_unstable();
    places
}

#[test]
fn instances_run_where_their_volumes_are() {
    let read = |source: &str| VolumeRequest { read_only: true, ..volume(source) };
    let own = |source: &str| VolumeRequest { per_alloc: true, ..volume(source) };
    type Case<'a> = (&'a str, u32, &'a [VolumeRequest], &'a [(u32, u128)]);
    let cases: [Case<'_>; 9] = [
        ("to write", 2, &[volume("data")], &[(0, 1), (1, 3)]),
        ("to read", 3, &[read("data")], &[(0, 1), (1, 2), (2, 3)]),
        ("two of them", 1, &[volume("data"), volume("logs")], &[(0, 3)]),
        ("one that is nowhere", 1, &[volume("data"), volume("nothing")], &[]),
        ("of a plugin", 2, &[VolumeRequest { kind: "csi".into(), ..volume("data") }], &[(0, 1), (1, 3)]),
        ("one each", 2, &[own("db")], &[(0, 1), (1, 2)]),
        ("one each, the third to read", 3, &[own("db")], &[(0, 1), (1, 2)]),
        ("one each, to read", 3, &[VolumeRequest { read_only: true, ..own("db") }], &[(0, 1), (1, 2), (2, 3)]),
        ("one each and one for all", 4, &[own("db"), volume("data")], &[(0, 1)]),
    ];
    for (name, count, requests, expected) in cases {
        let mut state = fleet();
        let registered = state.register(asking(count, requests));
        let plan = run(&mut state, &registered);
        assert_eq!(places(&state, &registered), expected, "{name}");
        let missing = count - u32::try_from(expected.len()).unwrap();
        assert_eq!(blocked(&state).len(), usize::from(missing > 0), "{name}");
        for waiting in blocked(&state) {
            assert_eq!(waiting.queued["web"], missing, "{name}");
            assert!(waiting.failed_groups["web"].constraint_filtered["missing compatible host volumes"] > 0, "{name}");
        }
        assert_eq!(placed(&plan), count - missing, "{name}");
    }
}

#[test]
fn an_instance_waits_for_its_own_volume_and_no_other() {
    let mut state = fleet();
    let registered = state.register(asking(2, &[VolumeRequest { per_alloc: true, ..volume("db") }]));
    run(&mut state, &registered);
    state.edit_node(1, |node| node.status = pannier_model::NodeStatus::Down);
    assert_eq!(placed(&run(&mut state, &registered)), 0);
    assert_eq!(places(&state, &registered), [(0, 1), (1, 2)]);
    state.edit_node(4, |node| offer(node, "db[0]", false));
    run(&mut state, &registered);
    assert_eq!(places(&state, &registered), [(0, 4), (1, 2)]);
}

#[test]
fn updates_go_at_their_pace_though_each_instance_has_its_own() {
    let mut state = fleet();
    let mut wanted = asking(2, &[VolumeRequest { per_alloc: true, ..volume("db") }]);
    wanted.groups[0].update = Some(pannier_model::policy::UpdateStrategy { max_parallel: 1, ..Default::default() });
    let registered = state.register(wanted.clone());
    run(&mut state, &registered);
    wanted.groups[0].tasks[0].env.insert("VERSION".into(), "2".into());
    let registered = state.register(wanted);
    for updated in [1, 2] {
        run(&mut state, &registered);
        let newest = state.live(&registered.key).iter().filter(|allocation| allocation.job == registered.reference()).count();
        assert_eq!(newest, updated);
    }
    assert_eq!(places(&state, &registered), [(0, 1), (1, 2)]);
}

#[test]
fn a_billion_instances_with_a_volume_each_are_bounded_by_the_volumes() {
    let mut state = fleet();
    let registered = state.register(asking(1_000_000_000, &[VolumeRequest { per_alloc: true, ..volume("db") }]));
    assert_eq!(placed(&run(&mut state, &registered)), 2);
    assert_eq!(blocked(&state)[0].queued["web"], 999_999_998);
}

#[test]
fn system_jobs_follow_the_volume() {
    let mut state = fleet();
    let registered = state.register(Job { job_type: JobType::System, ..asking(1, &[volume("data")]) });
    run(&mut state, &registered);
    assert_eq!(places(&state, &registered), [(0, 1), (0, 3)]);
    state.edit_node(4, |node| offer(node, "data", false));
    run(&mut state, &registered);
    assert_eq!(places(&state, &registered), [(0, 1), (0, 3), (0, 4)]);
    assert!(blocked(&state).is_empty());
}
