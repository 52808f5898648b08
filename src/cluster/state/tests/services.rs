//! Which service instances are found.

use crate::command::Command;
use crate::{State, Table, snapshot};
use pannier_model::endpoint::{Endpoints, ServiceInstance, ServiceStatus};
use pannier_model::readiness::Readiness;
use pannier_model::{AllocClientStatus, AllocId, AllocationUpdate, JobType, NodeId, NodeStatus, fixtures};
use pannier_util::clock::Timestamp;

const AT: Timestamp = Timestamp(7);

fn instance(name: &str, port: u16) -> ServiceInstance {
    ServiceInstance {
        name: name.into(),
        task: "".into(),
        port_label: port.to_string().into(),
        address: "10.0.0.1".into(),
        port,
        tags: Default::default(),
        canary_tags: Default::default(),
        meta: Default::default(),
        canary_meta: Default::default(),
        status: ServiceStatus::Passing,
        is_tolerated: false,
        keeps_traffic: false,
        cluster_address: None,
    }
}

/// One allocation of `web` on each of two nodes.
fn cluster() -> (State, Vec<AllocId>) {
    let mut state = State::default();
    let job = fixtures::job("web", JobType::Service, 2);
    state.add_node(1, AT);
    state.add_node(2, AT);
    let job = state.register(job, AT);
    state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));
    state.execute(fixtures::placing(&job, NodeId(2), 1, 1, 200));
    let ids = state.allocations().map(|row| row.id).collect();
    (state, ids)
}

fn report(state: &mut State, id: AllocId, client_status: AllocClientStatus, services: Vec<ServiceInstance>) {
    report_endpoints(state, id, client_status, Endpoints { services, ..Endpoints::default() });
}

fn report_endpoints(state: &mut State, id: AllocId, client_status: AllocClientStatus, endpoints: Endpoints) {
    let update = AllocationUpdate {
        id,
        client_status,
        client_description: "".into(),
        task_states: Default::default(),
        health: None,
        at: AT,
        endpoints,
        outputs: Default::default(),
    };
    state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: AT });
}

fn ports(state: &State, name: &str) -> Vec<u16> {
    state.service_instances(name, None).map(|found| found.instance.port).collect()
}

fn set_status(state: &mut State, status: NodeStatus) {
    state.must(Command::SetNodeStatus { node: NodeId(1), status, description: "".into(), evaluations: Vec::new(), at: AT, event: None });
}

#[test]
fn an_instance_is_found_as_long_as_it_can_be_used() {
    let (mut state, ids) = cluster();
    assert_eq!((ports(&state, "api"), state.service_version("api", None)), (vec![], 0));
    report(&mut state, ids[0], AllocClientStatus::Running, vec![instance("api", 1), instance("api", 2), instance("admin", 3)]);
    report(&mut state, ids[1], AllocClientStatus::Running, vec![instance("api", 4)]);
    assert_eq!((ports(&state, "api"), ports(&state, "admin"), ports(&state, "ap")), (vec![1, 2, 4], vec![3], vec![]));
    assert_eq!(state.table_index(Table::Services), state.index());
    let version = state.service_version("api", Some("default"));
    assert_eq!(state.service_version("api", Some("other")), 0);

    // The same report again changes nothing.
    report(&mut state, ids[1], AllocClientStatus::Running, vec![instance("api", 4)]);
    assert_eq!(state.service_version("api", None), version);

    set_status(&mut state, NodeStatus::Down);
    assert_eq!((ports(&state, "api"), ports(&state, "admin")), (vec![4], vec![3]), "only the instance without an alternative stays");
    let instances = || vec![instance("api", 1), instance("api", 2), instance("admin", 3)];
    report(&mut state, ids[0], AllocClientStatus::Unknown, instances());
    assert_eq!((ports(&state, "api"), ports(&state, "admin")), (vec![4], vec![3]));
    assert!(snapshot::decode(&snapshot::encode(&state).unwrap()).unwrap() == state);
    set_status(&mut state, NodeStatus::Ready);
    assert_eq!(ports(&state, "api"), [4], "the node may have rebooted");
    report(&mut state, ids[0], AllocClientStatus::Running, instances());
    assert_eq!((ports(&state, "api"), state.service_version("api", None)), (vec![1, 2, 4], version));

    let restored = snapshot::decode(&snapshot::encode(&state).unwrap()).unwrap();
    assert!(restored == state, "the registry follows from the rows");

    state.stop(ids[0], AT);
    assert_eq!(ports(&state, "api"), [4], "before its node hears that it is to stop");
    report(&mut state, ids[1], AllocClientStatus::Complete, Vec::new());
    assert_eq!((state.service_names().count(), state.services_version()), (0, 0));
}

#[test]
fn nothing_is_left_of_a_purged_node() {
    let (mut state, ids) = cluster();
    report(&mut state, ids[0], AllocClientStatus::Running, vec![instance("api", 1)]);
    state.must(Command::PurgeNode { node: NodeId(1), evaluations: Vec::new(), at: AT });
    assert_eq!((ports(&state, "api").len(), state.services_version()), (0, 0));
}

fn set_suspects(state: &mut State, suspect: &[u128], recovered: &[u128]) {
    let ids = |nodes: &[u128]| nodes.iter().copied().map(NodeId).collect();
    state.must(Command::SetSuspectNodes { suspect: ids(suspect), recovered: ids(recovered) });
}

#[test]
fn suspect_instances_are_listed_only_if_no_other_instance_passes() {
    let (mut state, ids) = cluster();
    report(&mut state, ids[0], AllocClientStatus::Running, vec![instance("api", 1), instance("api", 2), instance("admin", 3)]);
    report(&mut state, ids[1], AllocClientStatus::Running, vec![instance("api", 4)]);
    let version = state.service_version("api", None);

    set_suspects(&mut state, &[1, 9], &[]);
    assert_eq!((ports(&state, "api"), ports(&state, "admin")), (vec![4], vec![3]));
    let of_first: Vec<u16> = state.service_instances_of(state.allocation(ids[0]).unwrap()).map(|found| found.instance.port).collect();
    assert_eq!(of_first, [3]);
    assert_ne!(state.service_version("api", None), version);
    assert_eq!(state.table_index(Table::Services), state.index());
    assert!(snapshot::decode(&snapshot::encode(&state).unwrap()).unwrap() == state);

    report(&mut state, ids[1], AllocClientStatus::Running, vec![ServiceInstance { status: ServiceStatus::Critical, ..instance("api", 4) }]);
    assert_eq!(ports(&state, "api"), [1, 2, 4], "the other instance fails its check");
    report(&mut state, ids[1], AllocClientStatus::Running, vec![instance("api", 4)]);
    set_suspects(&mut state, &[2], &[]);
    assert_eq!(ports(&state, "api"), [1, 2, 4], "all instances are suspect");
    set_suspects(&mut state, &[], &[1]);
    assert_eq!(ports(&state, "api"), [1, 2]);
    set_suspects(&mut state, &[], &[2]);
    assert_eq!((ports(&state, "api"), state.service_version("api", None)), (vec![1, 2, 4], version));
}

#[test]
fn a_node_that_is_down_is_not_suspect() {
    let (mut state, _) = cluster();
    set_suspects(&mut state, &[1], &[]);
    set_status(&mut state, NodeStatus::Down);
    assert!(!state.node(NodeId(1)).unwrap().is_suspect);
    set_suspects(&mut state, &[1], &[]);
    assert!(!state.node(NodeId(1)).unwrap().is_suspect);
}

#[test]
fn an_instance_on_a_dead_machine_gives_way_to_a_live_fallback() {
    let (mut state, ids) = cluster();
    set_status(&mut state, NodeStatus::Down);
    report(&mut state, ids[0], AllocClientStatus::Unknown, vec![instance("api", 1)]);
    for (keeps_traffic, listed) in [(false, vec![1, 2]), (true, vec![2])] {
        let failing = ServiceInstance { status: ServiceStatus::Critical, keeps_traffic, ..instance("api", 2) };
        report(&mut state, ids[1], AllocClientStatus::Running, vec![failing]);
        assert_eq!(ports(&state, "api"), listed);
        assert!(snapshot::decode(&snapshot::encode(&state).unwrap()).unwrap() == state);
    }
}

#[test]
fn the_servers_add_a_healthcheck_to_the_services_of_its_task_and_group() {
    let (mut state, ids) = cluster();
    let services =
        ["", "main", "other"].map(|task| ServiceInstance { task: task.into(), keeps_traffic: true, ..instance("api", 1) }).into();
    let unready_tasks = vec![("main".into(), ServiceStatus::Pending)];
    report_endpoints(&mut state, ids[0], AllocClientStatus::Running, Endpoints { services, unready_tasks, ..Endpoints::default() });
    let found: Vec<_> = state.service_instances("api", None).map(|found| state.readiness(found)).collect();
    assert_eq!(found, [Readiness::Fallback, Readiness::Fallback, Readiness::Ready]);
}
