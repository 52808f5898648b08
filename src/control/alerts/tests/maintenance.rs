//! The conditions of nodes that are taken out of service.

use super::*;
use crate::conditions::ServerObservation;
use pannier_model::group::VolumeRequest;
use pannier_model::ingress::{Ingress, LISTENERS_ATTRIBUTE};
use pannier_model::maintenance::{DepartureError, DepartureFailure, Maintenance, MaintenancePermissions, MaintenancePhase};
use pannier_model::node::{DrainStrategy, MAINTENANCE, NodeEventKind};
use pannier_model::volume::VolumeStatus;
use pannier_model::{Eligibility, Node, Volume, VolumeId};
use pannier_state::objects::Write;

const NODE: NodeId = NodeId(1);

fn set_drain(state: &mut State, meta_key: &str, is_running: bool) {
    set_drain_since(state, meta_key, is_running, at(0));
}

fn set_drain_since(state: &mut State, meta_key: &str, is_running: bool, started_at: Timestamp) {
    let meta = [(meta_key.into(), "true".into())].into();
    let strategy = DrainStrategy { started_at, force_at: Some(at(3600)), ignore_system_jobs: false, meta };
    let (record, drain, eligibility) = (Some(Box::new(strategy.record())), is_running.then_some(strategy), Eligibility::Ineligible);
    state.must(Command::SetNodeDrain { node: NODE, drain, eligibility, evaluations: Vec::new(), at: at(0), event: None, record });
}

fn in_maintenance() -> State {
    let mut state = cluster(&[]);
    set_drain(&mut state, MAINTENANCE, true);
    set_drain(&mut state, MAINTENANCE, false);
    state
}

#[test]
fn maintenance_explains_a_dead_server_for_a_day_or_until_it_is_replaced() {
    let mut state = in_maintenance();
    kill_node(&mut state);
    let name = state.node(NODE).unwrap().name.clone();
    let server = |name: &str, is_alive| ServerObservation { name: name.into(), is_alive, is_voter: true };
    let observations = Observations { servers: vec![server(&name, false), server("b", true), server("c", true)], ..Default::default() };
    assert_eq!(kinds(&state, &observations, 1), ["(node-down)", "(server-down)", "(quorum-at-risk)", "(node-maintenance)"]);
    assert_eq!(kinds(&state, &observations, 86_400), ["(node-down)", "server-down", "quorum-at-risk", "node-maintenance"]);
    state.must(Command::RegisterNode { node: Box::new(Node { name, ..fixtures::node(2) }), evaluations: Vec::new(), at: at(1) });
    assert_eq!(kinds(&state, &observations, 1), ["(node-down)", "server-down", "quorum-at-risk"]);
}

#[test]
fn an_ended_maintenance_does_not_return_when_the_node_becomes_ineligible() {
    let mut state = in_maintenance();
    assert_eq!(kinds(&state, &Observations::default(), 1), ["(node-maintenance)"]);
    for (eligibility, event) in [(Eligibility::Eligible, NodeEventKind::Eligible), (Eligibility::Ineligible, NodeEventKind::Ineligible)] {
        state.must(Command::SetNodeEligibility { node: NODE, eligibility, evaluations: Vec::new(), at: at(1), event: Some(event) });
        assert!(kinds(&state, &Observations::default(), 1).is_empty());
    }
}

#[test]
fn a_drain_is_blocked_only_by_a_service_with_a_volume() {
    for (source, expected) in [(None, ""), (Some("data"), "drain-blocked")] {
        let (mut state, mut job) = (cluster(&[]), fixtures::job("db", JobType::Service, 1));
        let status = VolumeStatus::Ready { path: "/data".into(), size: 0 };
        state.must(Write::put(Volume { status, ..Volume::new(VolumeId(1), "default".into(), "data".into(), NODE, at(0)) }).into());
        if let Some(name) = source {
            let request = VolumeRequest { name: name.into(), kind: "host".into(), source: name.into(), ..VolumeRequest::default() };
            job.groups[0].volumes.insert(name.into(), request);
        }
        let job = state.register(job, at(0));
        place(&mut state, &job);
        set_drain(&mut state, "message", true);
        assert_eq!(kinds(&state, &Observations::default(), 1).concat(), expected);
    }
}

#[test]
fn instances_lost_in_an_earlier_outage_do_not_make_a_maintenance_an_outage() {
    for (down_at, expected) in [(3, "(node-down)"), (1, "node-down")] {
        let mut state = cluster(&["web"]);
        report(&mut state, "web", AllocClientStatus::Lost, TaskState::default());
        set_drain_since(&mut state, MAINTENANCE, true, at(2));
        set_drain_since(&mut state, MAINTENANCE, false, at(2));
        let (status, description, event) = (NodeStatus::Down, "".into(), Some(NodeEventKind::HeartbeatMissed));
        state.must(Command::SetNodeStatus { node: NODE, status, description, evaluations: Vec::new(), at: at(down_at), event });
        assert_eq!(kinds(&state, &Observations::default(), 4)[0], expected, "down at {down_at}");
    }
}

#[test]
fn an_ineligible_node_is_missed_if_it_has_the_last_ingress_of_a_route_or_was_not_drained() {
    for (other_listeners, is_drained, expected) in
        [("public", true, "(node-down)"), ("internal", true, "node-down"), ("public", false, "node-down")]
    {
        let mut state = State::default();
        for (number, listeners) in [(1, "public"), (2, other_listeners)] {
            let mut node = fixtures::node(number);
            node.attributes.insert(LISTENERS_ATTRIBUTE.into(), listeners.into());
            state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: at(0) });
        }
        let mut job = fixtures::served_job("default", "shop", None);
        job.groups[0].services[0].ingress = vec![Ingress { hosts: vec!["shop.test".into()], ..Ingress::default() }];
        state.register(job, at(0));
        if is_drained {
            set_drain(&mut state, "message", true);
            set_drain(&mut state, "message", false);
        } else {
            let eligibility = Eligibility::Ineligible;
            state.must(Command::SetNodeEligibility { node: NODE, eligibility, evaluations: Vec::new(), at: at(0), event: None });
        }
        kill_node(&mut state);
        assert_eq!(kinds(&state, &Observations::default(), 1)[0], expected, "the other node has {other_listeners}");
    }
}

#[test]
fn a_maintenance_is_shown_before_its_drain_and_is_serious_after_a_failure() {
    let mut state = cluster(&[]);
    let started = Maintenance::new(NODE, MaintenancePermissions::default(), at(0));
    state.must(Write::put(started.clone()).into());
    assert_eq!(kinds(&state, &Observations::default(), 1), ["(node-maintenance)"]);
    let failure = DepartureFailure { namespace: "default".into(), name: "data".into(), cause: DepartureError::FailoverAbandoned };
    state.must(Write::put(Maintenance { phase: MaintenancePhase::Failed(failure), ..started }).into());
    assert_eq!(kinds(&state, &Observations::default(), 1), ["node-maintenance"]);
}
