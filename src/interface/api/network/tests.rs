use std::sync::Arc;

use super::{check, jobs, parse_name, settings, status};
use crate::VisibleState;
use pannier_auth::Principal;
use pannier_model::cluster_network::{ClusterNetwork, NetworkMember, Phase, ServiceAddress, ServiceKey, Settings};
use pannier_model::{NodeId, fixtures};
use pannier_state::objects::Write;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_wire::types::network::{NetworkCheck, NetworkRequest};

fn on() -> Settings {
    Settings { phase: Phase::On, ..Settings::default() }
}

fn enabled() -> State {
    let mut state = State::default();
    state.must(Write::put(ClusterNetwork { settings: on(), create_index: 0, modify_index: 0 }).into());
    state.add_node(1, Timestamp(1));
    let member = NetworkMember {
        node: NodeId(1),
        blocks: on().blocks().take(1).collect(),
        report: Default::default(),
        events: Vec::new(),
        released_at: None,
        create_index: 0,
        modify_index: 0,
    };
    state.must(Write::put(member).into());
    state
}

#[test]
fn a_check_names_the_first_step_that_fails() {
    let mut state = enabled();
    state.serve(fixtures::served_job("default", "web", None), 1, [10, 72, 0, 2]);
    state.serve(fixtures::served_job("default", "db", Some(&["web"])), 1, [10, 72, 0, 3]);
    state.register(fixtures::served_job("default", "idle", None), Timestamp(1));
    for (name, last) in [("db", 1), ("idle", 2)] {
        let (service, address) = (ServiceKey::new("default", name), [10, 79, 0, last].into());
        state.must(Write::put(ServiceAddress { service, address, released_at: None, create_index: 0, modify_index: 0 }).into());
    }
    let failing = |state: &State, from: &str, to: &str| {
        let visible = VisibleState::new(Arc::new(state.clone()), Principal::Root);
        let ((from, _), (to, port)) = (parse_name(from, "default").unwrap(), parse_name(to, "default").unwrap());
        let mut check = NetworkCheck::default();
        let is_tried = check::plan(&visible, &from, &to, port, &mut check).is_some();
        assert_eq!(is_tried, check.failed_step().is_none());
        (check.failed_step().map_or_else(String::new, |step| step.name.clone()), check.allowed)
    };
    assert_eq!(failing(&State::default(), "web", "db"), ("network".to_owned(), None));
    for (from, to, step, allowed) in [
        ("nobody", "db", "caller", None),
        ("team/web", "db", "caller", None),
        ("web", "nothing", "service", None),
        ("web", "db:80", "service", None),
        ("idle", "db", "rule", Some(false)),
        ("web", "idle", "instances", Some(true)),
        ("web", "default/DB:5432", "", Some(true)),
    ] {
        assert_eq!(failing(&state, from, to), (step.to_owned(), allowed), "{from} {to}");
    }
    let steps = |state: &State, from: &str| {
        let (visible, mut check) = (VisibleState::new(Arc::new(state.clone()), Principal::Root), NetworkCheck::default());
        check::plan(&visible, &ServiceKey::new("default", from), &ServiceKey::new("default", "db"), None, &mut check);
        format!("{:?}", check.steps)
    };
    // The address is not in the node's block, so the allocation has no cluster address.
    state.serve(fixtures::served_job("default", "old", None), 1, [172, 26, 64, 2]);
    let text = steps(&state, "old");
    assert!(text.contains("full name") && text.contains("can connect as its node"), "{text}");
    state.must(Command::SetSuspectNodes { suspect: vec![NodeId(1)], recovered: Vec::new() });
    assert!(steps(&state, "web").contains("sends no heartbeats"));
    assert_eq!(status::described(&state, state.node(NodeId(1)).unwrap()).status, "suspect");
    assert!(["", "a/", "a:0", "a:http"].iter().all(|wrong| parse_name(wrong, "default").is_err()));
}

#[test]
fn the_range_changes_only_while_the_network_is_off() {
    let request = NetworkRequest { range: Some("10.200.0.0/16".to_owned()), ..NetworkRequest::default() };
    assert!(settings::changed(on(), &request).unwrap_err().contains("network disable"));
    assert!(!settings::changed(Settings { phase: Phase::Draining, ..on() }, &request).unwrap_err().contains("network disable"));
    let moved = settings::changed(Settings { mtu: 1300, ..Settings::default() }, &request).unwrap();
    assert_eq!((moved.phase, moved.range.to_string(), moved.mtu), (Phase::On, "10.200.0.0/16".to_owned(), 1300));
    let rotation = NetworkRequest { rotate_keys: true, ..NetworkRequest::default() };
    assert!(settings::changed(Settings::default(), &rotation).is_err());
    assert_eq!(settings::changed(on(), &rotation).unwrap().key_generation, 1);
}

fn warnings(state: &State, principal: &Principal, allow: &[&str]) -> Vec<String> {
    jobs::check(principal, state, &fixtures::served_job("default", "db", Some(allow))).unwrap()
}

#[test]
fn a_job_is_warned_where_its_rules_have_no_effect() {
    let mut state = enabled();
    assert_eq!(warnings(&state, &Principal::Root, &[]), [""; 0]);
    state.add_node(2, Timestamp(1));
    assert!(warnings(&state, &Principal::Root, &[])[0].contains("are not placed there"));
}

#[test]
fn a_job_is_refused_where_its_protection_cannot_be_enforced() {
    let refusal = |state: &State, job: &pannier_model::Job| jobs::check(&Principal::Root, state, job).err().unwrap_or_default();
    let mut job = fixtures::served_job("default", "db", Some(&[]));
    assert!(refusal(&State::default(), &job).contains("pannier network enable"));
    assert_eq!(refusal(&State::default(), &pannier_model::Job { stop: true, ..job.clone() }), "");
    job.groups[0].networks[0].mode = pannier_model::NetworkMode::Host;
    assert!(refusal(&enabled(), &job).contains("mode = \"bridge\""));

    let service = &mut job.groups[0].services[0];
    service.allow = None;
    service.ingress.push(pannier_model::ingress::Ingress { allow_from: vec!["10.0.0.0/8".into()], ..Default::default() });
    let mut state = State::default();
    state.add_node(1, Timestamp(1));
    assert_eq!(refusal(&state, &job), "");
    let mut node = pannier_model::Node::clone(state.node(NodeId(1)).unwrap());
    node.attributes.insert(pannier_model::protected_ports::UNFILTERED_ATTRIBUTE.into(), "no root".into());
    node.resources.networks.iter_mut().for_each(|network| network.ip = "10.0.0.1".into());
    state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: Timestamp(2) });
    assert!(refusal(&state, &job).contains("cannot close it: no root"));
    job.groups[0].networks[0].ports[0].host_network = "127.0.0.1".into();
    assert_eq!(refusal(&state, &job), "");
}

#[test]
fn a_caller_that_does_not_exist_gets_a_warning() {
    let mut state = enabled();
    state.register(fixtures::served_job("default", "worker", None), Timestamp(1));
    assert_eq!(warnings(&state, &Principal::Root, &["Worker", "default/worker", "db", "*", "*/*"]), [""; 0]);
    let wrong = ["wroker", "biling/worker", "biling/*"];
    let found = warnings(&state, &Principal::Root, &wrong);
    assert!(found[0].ends_with("has no such service or job; did you mean `worker`?"), "{found:?}");
    assert!(found.len() == 3 && found[1..].iter().all(|warning| warning.contains("no namespace \"biling\"")), "{found:?}");
    assert_eq!(warnings(&state, &Principal::Anonymous, &wrong), [""; 0], "it would learn which jobs exist");
}
