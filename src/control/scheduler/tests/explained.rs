//! The explanations that users get for jobs that wait and for jobs that run.

use super::*;
use crate::testing::{constraint, node, offer, port, volume};
use pannier_model::{Affinity, DeviceRequest, Eligibility, JobKey, JobType, MebiBytes, MegaHertz, NodeStatus, Operand, Spread};

/// Nodes 1 and 2 of class `big` (8,192 MiB), node 3 without a class.
fn fleet() -> FakeState {
    let mut state = FakeState::new(3);
    for id in 1..=2 {
        state.edit_node(id, |node| node.class = "big".into());
    }
    state
}

fn asking(memory: u64, count: u32) -> Job {
    let mut job = job("wanted", count);
    job.groups[0].tasks[0].resources.memory = MebiBytes(memory);
    job.groups[0].tasks[0].resources.cpu = MegaHertz(10);
    job
}

/// What is missing, as `class xN: what`, and the suggested changes.
fn told(state: &mut FakeState, wanted: Job) -> (Vec<String>, Vec<String>) {
    let registered = state.register(wanted);
    let explanation = crate::explain(state, &registered.key, NOW).unwrap();
    let Some(failed) = &explanation.groups[0].failed else { return (vec![], vec![]) };
    // The blocked evaluation and a dry run report the same.
    let plan = plan_for(state, &registered);
    let blocked = plan.evaluations.iter().find(|evaluation| evaluation.status == EvalStatus::Blocked).unwrap();
    assert_eq!((&blocked.failed_groups["web"].missing, &blocked.failed_groups["web"].changes), (&failed.missing, &failed.changes));
    let run = crate::dry_run(state, &registered, NOW);
    assert_eq!(run.failed["web"].changes, failed.changes);
    let missing = failed.missing.iter().map(|line| format!("{} x{}: {}", line.class, line.nodes, line.what)).collect();
    (missing, failed.changes.iter().map(ToString::to_string).collect())
}

#[test]
fn a_service_with_allow_waits_for_a_node_in_the_cluster_network() {
    let mut state = FakeState::new(1);
    state.edit_node(1, |node| drop(node.attributes.insert("network.bridge".into(), "pannier".into())));
    let served = |allow: Option<&[&str]>| {
        let (mut wanted, served) = (asking(10, 1), pannier_model::fixtures::served_job("default", "db", allow));
        wanted.groups[0].networks.clone_from(&served.groups[0].networks);
        wanted.groups[0].services.clone_from(&served.groups[0].services);
        wanted
    };
    assert!(told(&mut state, served(Some(&[]))).0.is_empty(), "the network is off");
    state.has_cluster_network = true;
    assert!(told(&mut state, served(None)).0.is_empty());
    let (missing, changes) = told(&mut state, served(Some(&[])));
    assert_eq!(missing, [" x1: cluster network, for `allow` or `transparent_proxy`"]);
    assert!(changes[0].contains("`pannier network status`"), "{changes:?}");
    state.edit_node(1, |node| drop(node.attributes.insert(pannier_model::node::CLUSTER_NETWORK.into(), "true".into())));
    assert!(told(&mut state, served(Some(&[]))).0.is_empty());
}

#[test]
fn a_port_of_the_ingress_is_named_as_such() {
    use pannier_model::ingress::{LISTENERS_ATTRIBUTE, address_attribute};

    let mut state = FakeState::new(1);
    state.edit_node(1, |node| {
        node.resources.reserved_ports = vec![22, 80];
        node.attributes.insert(LISTENERS_ATTRIBUTE.into(), "public".into());
        node.attributes.insert(address_attribute("public", false).into(), "[::]:80".into());
    });
    let publishing = |number: u16| {
        let label = "main".into();
        let port =
            pannier_model::Port { label, static_port: Some(number), to: 0, host_network: "".into(), ignore_collision: false, range: None };
        let mut wanted = asking(10, 1);
        wanted.meta.insert(pannier_model::project::PROJECT_KEY.into(), "wanted".into());
        wanted.groups[0].networks = vec![pannier_model::Network { ports: vec![port], ..Default::default() }];
        wanted
    };
    let (missing, changes) = told(&mut state, publishing(80));
    assert_eq!(missing, [" x1: network: the ingress holds port 80"]);
    assert!(changes.iter().any(|change| change.contains("`hosts` in `x-pannier`")), "{changes:?}");
    assert_eq!(told(&mut state, Job { same_node: true, ..publishing(80) }).0, missing);
    assert_eq!(told(&mut state, publishing(22)).0, [" x1: network: reserved port collision 22"]);
}

#[test]
fn a_shortage_says_what_is_free_and_what_would_do() {
    let mut state = fleet();
    state.edit_node(1, |node| node.resources.memory = MebiBytes(3120));
    state.edit_node(2, |node| node.resources.memory = MebiBytes(3000));
    state.edit_node(3, |node| node.resources.memory = MebiBytes(100));
    let (missing, changes) = told(&mut state, asking(4096, 1));
    assert_eq!(missing, ["big x2: memory: largest free 3,120 MiB, asked 4,096 MiB", " x1: memory: largest free 100 MiB, asked 4,096 MiB"]);
    assert_eq!(changes[0], "ask for at most 3,120 MiB of memory instead of 4,096 MiB (3 nodes are short of nothing else)");
    assert!(changes[1].starts_with("a larger node than node-1"), "{changes:?}");

    let mut state = fleet();
    let (_, changes) = told(&mut state, asking(4096, 10));
    assert!(changes.contains(&"2 more nodes of class big like node-1".to_owned()), "{changes:?}");
}

#[test]
fn one_thing_that_is_missing_is_named_and_two_are_no_advice() {
    // Each case: name, change to the fleet, change to the job, one line of what is missing, and the suggested changes.
    type Case = (&'static str, fn(&mut FakeState), fn(&mut Job), &'static str, &'static [&'static str]);
    let cases: [Case; 18] = [
        (
            "a driver",
            |state| (1..=3).for_each(|id| state.edit_node(id, |node| node.drivers.clear())),
            |_| (),
            "big x2: driver.raw_exec",
            &["1 more node with driver.raw_exec (3 lack nothing else)"],
        ),
        (
            "a driver where one node would do",
            |state| {
                (1..=3).for_each(|id| state.edit_node(id, |node| node.drivers.clear()));
                state.edit_node(1, |node| node.datacenter = "us".into());
            },
            |job| job.datacenters = vec!["us".into()],
            "",
            &["1 more node with driver.raw_exec (1 lacks nothing else)"],
        ),
        (
            "a constraint",
            |state| state.edit_node(3, |node| drop(node.meta.insert("ssd".into(), "no".into()))),
            |job| job.constraints.push(constraint("${meta.ssd}", "=", "yes")),
            " x1: ${meta.ssd} = yes",
            &["without the constraint `${meta.ssd} = yes`: 3 more nodes would do"],
        ),
        (
            "a datacenter",
            |state| (1..=3).for_each(|id| state.edit_node(id, |node| node.datacenter = "eu".into())),
            |job| job.datacenters = vec!["us".into()],
            "big x2: datacenter eu",
            &["add eu to the job's datacenters: 3 more nodes would do"],
        ),
        (
            "a device",
            |_| (),
            |job| {
                job.groups[0].tasks[0].resources.devices = vec![DeviceRequest { name: "gpu".into(), count: 1, ..DeviceRequest::default() }];
            },
            "big x2: device gpu",
            &["1 more node with device gpu (3 lack nothing else)"],
        ),
        (
            "a volume",
            |state| state.edit_node(3, |node| node.drivers.clear()),
            |job| drop(job.groups[0].volumes.insert("v".into(), volume("data"))),
            "big x2: host volume data",
            &["`create = true` for a new, empty volume data, or a node with this host volume (2 lack nothing else)"],
        ),
        (
            "two volumes at once",
            |_| (),
            |job| job.groups[0].volumes.extend([("v".into(), volume("data")), ("w".into(), volume("logs"))]),
            "big x2: host volume logs",
            &["no single change, but `host volume data` and `host volume logs` together (3 nodes lack nothing else)"],
        ),
        (
            "a volume that may be written",
            |state| state.edit_node(1, |node| offer(node, "data", true)),
            |job| drop(job.groups[0].volumes.insert("v".into(), volume("data"))),
            "big x1: host volume data for writing",
            &[
                "host volume data on another node, which lacks the data on node-1 until you copy it (2 lack nothing else)",
                "ask for host volume data with read_only: 1 more node would do",
            ],
        ),
        (
            "room where the volume is",
            |state| state.edit_node(3, |node| offer(node, "data", false)),
            |job| {
                job.groups[0].count = 100;
                job.groups[0].volumes.insert("v".into(), volume("data"));
            },
            " x1: memory: largest free 92 MiB, asked 100 MiB",
            &[
                "ask for at most 92 MiB of memory instead of 100 MiB (1 node is short of nothing else)",
                "1 more node like node-3",
                "host volume data on another node, which lacks the data on node-3 until you copy it (2 lack nothing else)",
            ],
        ),
        (
            "disk",
            |state| (1..=3).for_each(|id| state.edit_node(id, |node| node.resources.disk = MebiBytes(4000))),
            |job| job.groups[0].ephemeral_disk.size = MebiBytes(5000),
            "big x2: disk: largest free 4,000 MiB, asked 5,000 MiB",
            &[
                "ask for at most 4,000 MiB of disk instead of 5,000 MiB (3 nodes are short of nothing else)",
                "a larger node than node-1: the largest of them is too small even when it is empty",
            ],
        ),
        (
            "disk, beside a port that is free",
            |state| (1..=3).for_each(|id| state.edit_node(id, |node| node.resources.disk = MebiBytes(4000))),
            |job| {
                job.groups[0].ephemeral_disk.size = MebiBytes(5000);
                job.groups[0].networks = vec![port("http", None)];
            },
            "big x2: disk: largest free 4,000 MiB, asked 5,000 MiB",
            &[
                "ask for at most 4,000 MiB of disk instead of 5,000 MiB (3 nodes are short of nothing else)",
                "a larger node than node-1: the largest of them is too small even when it is empty",
            ],
        ),
        (
            "two constraints at once",
            |_| (),
            |job| job.constraints.extend([constraint("${meta.a}", "is_set", ""), constraint("${meta.b}", "is_set", "")]),
            "big x2: ${meta.a} is_set",
            &["no single change, but `${meta.a} is_set` and `${meta.b} is_set` together (3 nodes lack nothing else)"],
        ),
        (
            "a fact of a single node",
            |_| (),
            |job| job.constraints.push(constraint("${node.unique.name}", "=", "nobody")),
            "big x2: ${node.unique.name} = nobody",
            &["without the constraint `${node.unique.name} = nobody`: 3 more nodes would do"],
        ),
        (
            "company",
            |_| (),
            |job| job.constraints.push(constraint("${job.cache}", "is_set", "")),
            "big x2: ${job.cache} is_set",
            &["run cache near one of the 3 nodes that lack nothing else"],
        ),
        (
            "eligibility",
            |state| (1..=3).for_each(|id| state.edit_node(id, |node| node.eligibility = Eligibility::Ineligible)),
            |_| (),
            "",
            &["make eligible again node-1, node-2, node-3"],
        ),
        (
            "nodes that are up",
            |state| (1..=3).for_each(|id| state.edit_node(id, |node| node.status = NodeStatus::Down)),
            |_| (),
            "",
            &["bring back node-1, node-2, node-3"],
        ),
        ("a pool", |_| (), |job| job.node_pool = "gpu".into(), "", &["a node in pool gpu and datacenter *"]),
        (
            "hosts",
            |_| (),
            |job| {
                job.groups[0].count = 4;
                job.constraints.push(constraint("", "distinct_hosts", "true"));
            },
            "big x2: distinct_hosts",
            &["1 more node of class big like node-1", "without the constraint `distinct_hosts`: 3 more nodes would do"],
        ),
    ];
    for (name, edit_fleet, edit_job, line, help) in cases {
        let mut state = fleet();
        edit_fleet(&mut state);
        let mut wanted = asking(100, 1);
        edit_job(&mut wanted);
        let (missing, changes) = told(&mut state, wanted);
        assert!(line.is_empty() || missing.iter().any(|have| have == line), "{name}: {line:?} in {missing:?}");
        assert_eq!(changes, help, "{name}");
    }
}

/// The reasons for the nodes of a job's instances, by index and node.
fn reasons(state: &FakeState, job: &Job) -> Vec<String> {
    let explanation = crate::explain(state, &job.key, NOW).unwrap();
    let group = &explanation.groups[0];
    assert!(group.queued == 0 && group.failed.is_none());
    let mut rows = group.allocations.clone();
    rows.sort_by_key(|(row, _)| (row.index, row.node_id));
    rows.into_iter().map(|(_, why)| why).collect()
}

#[test]
fn what_runs_keeps_why_it_is_there() {
    let mut state = FakeState::new(7);
    let service = state.register(asking(100, 7));
    run(&mut state, &service);
    let told = reasons(&state, &service);
    assert_eq!(told[0], "the best of 7 nodes");
    assert_eq!(told[1..], ["the best of 7 nodes after others of its group"; 6]);

    let mut packed = FakeState::new(2);
    let mut large = asking(packed.nodes.values().next().unwrap().resources.available().memory.0 * 2 / 3, 2);
    large.job_type = JobType::Batch;
    let large = packed.register(large);
    run(&mut packed, &large);
    let told = reasons(&packed, &large);
    assert!(told[1].starts_with("the next best of 2 nodes, because ") && told[1].ends_with(" is full"), "{told:?}");

    let mut system = asking(100, 1);
    (system.key.id, system.job_type) = ("system".into(), JobType::System);
    let system = state.register(system);
    run(&mut state, &system);
    assert_eq!(reasons(&state, &system), ["one on each of 7 nodes"; 7]);

    let mut sticky = asking(100, 1);
    sticky.key.id = "sticky".into();
    sticky.groups[0].ephemeral_disk.sticky = true;
    let before = state.register(sticky.clone());
    run(&mut state, &before);
    sticky.groups[0].tasks[0].env.insert("A".into(), "b".into());
    let after = state.register(sticky);
    run(&mut state, &after);
    assert_eq!(reasons(&state, &after), ["where its disk is"]);
}

/// Each term of a score has its Nomad name and is present where it counts.
#[test]
fn the_terms_of_a_score_have_nomads_names() {
    let mut state = FakeState::new(3);
    state.edit_node(2, |node| drop(node.meta.insert("rack".into(), "r".into())));
    let mut wanted = asking(100, 2);
    wanted.groups[0].spreads = vec![Spread { attribute: "${meta.rack}".into(), weight: 50, targets: vec![] }];
    wanted.affinities = vec![Affinity { left: "${meta.rack}".into(), operand: Operand::Equal, right: "r".into(), weight: 50 }];
    let registered = state.register(wanted);
    run(&mut state, &registered);
    let failed = state.live(&registered.key)[0].clone();
    state.edit(failed.id, |row| {
        row.client_status = pannier_model::AllocClientStatus::Failed;
        row.desired_transition.force_reschedule = true;
    });
    let plan = run(&mut state, &registered);
    let scores = &plan.placements[0].metrics.scores;
    let there = scores.iter().find(|score| score.node == failed.node_id).unwrap();
    let term = |name: &str| there.terms.iter().find(|(known, _)| &**known == name).map(|(_, value)| *value);
    assert_eq!(term("node-reschedule-penalty"), Some(-1.0), "{there:?}");
    assert!(
        scores
            .iter()
            .filter(|score| score.node != failed.node_id)
            .all(|score| score.terms.contains(&("node-reschedule-penalty".into(), 0.0)))
    );
    let of_all = |name: &str| scores.iter().flat_map(|score| &score.terms).any(|(known, value)| &**known == name && *value != 0.0);
    for name in ["binpack", "job-anti-affinity", "node-affinity", "allocation-spread"] {
        assert!(of_all(name), "{name}: {scores:?}");
    }
}

#[test]
fn each_of_many_knows_where_it_failed_before() {
    let mut state = FakeState::new(3);
    let registered = state.register(asking(100, 90));
    run(&mut state, &registered);
    for failed in state.live(&registered.key) {
        state.edit(failed.id, |row| {
            row.client_status = pannier_model::AllocClientStatus::Failed;
            row.desired_transition.force_reschedule = true;
        });
    }
    let plan = run(&mut state, &registered);
    let replaced = plan.placements.iter().flat_map(|placement| placement.runs.iter().map(|run| (&placement.metrics, run)));
    let mut count = 0;
    for (metrics, run) in replaced {
        let before = state.allocations[&run.previous.unwrap()].node_id;
        let there = metrics.scores.iter().find(|score| score.node == before).unwrap();
        assert!(there.terms.contains(&("node-reschedule-penalty".into(), -1.0)), "{there:?}");
        count += 1;
    }
    assert_eq!(count, 90);
}

#[test]
fn a_fleet_that_is_no_fleet_is_explained_too() {
    let state = fleet();
    assert!(crate::explain(&state, &JobKey::new("default", "unknown"), NOW).is_none());
    // An empty fleet, and a node without resources.
    let mut empty = FakeState::new(0);
    let (missing, changes) = told(&mut empty, asking(100, 1));
    assert_eq!((missing.len(), changes), (0, vec!["a node in pool default and datacenter *".to_owned()]));
    let mut nothing = FakeState::new(0);
    let mut without = node(1);
    without.resources = Default::default();
    nothing.set_node(without);
    let (_, changes) = told(&mut nothing, asking(100, 1));
    assert!(changes[0].starts_with("a larger node than node-1"), "{changes:?}");
}
