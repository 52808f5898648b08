use std::sync::Arc;

use crate::command::Request;
use crate::{Command, Rejection, State, snapshot};
use pannier_model::ingress::{Ingress, Protocol};
use pannier_model::service::{Service, ServiceProvider};
use pannier_model::{Job, JobKey, JobType, fixtures};
use pannier_util::clock::Timestamp;

fn block(host: &str, path: &str) -> Ingress {
    Ingress { hosts: vec![host.into()], path: path.into(), ..Ingress::default() }
}

fn job(namespace: &str, id: &str, block: Ingress) -> Job {
    let mut job = Job { key: JobKey::new(namespace, id), ..fixtures::job(id, JobType::Service, 1) };
    job.groups[0].services = vec![Service {
        name: id.into(),
        provider: ServiceProvider::Consul,
        port_label: "http".into(),
        tags: Vec::new(),
        canary_tags: Vec::new(),
        meta: Default::default(),
        canary_meta: Default::default(),
        address_mode: "".into(),
        address: "".into(),
        task: "".into(),
        on_update: "".into(),
        checks: Vec::new(),
        ingress: vec![block],
        allow: None,
        virtual_port: None,
    }];
    job
}

fn register(state: &mut State, job: Job) -> Result<(), Rejection> {
    let command = Command::RegisterJob { job: Arc::new(job), submission: None, enforce_index: None, evaluation: None, at: Timestamp(1) };
    state.apply(state.index() + 1, &Request { id: 0, command }).0.map(drop)
}

#[test]
fn a_host_belongs_to_one_namespace_and_a_path_to_one_job() {
    let weighted = |host: &str| Ingress { weight: Some(1), ..block(host, "") };
    let port = |protocol| Ingress { protocol, listen: 53, ..Ingress::default() };
    let mut state = State::default();
    let first = [block("shop.a.org", ""), block("*.b.org", ""), weighted("split.a.org"), port(Protocol::Tcp)];
    for (index, block) in first.into_iter().enumerate() {
        register(&mut state, job("default", &format!("first-{index}"), block)).unwrap();
    }
    let restarted = snapshot::decode(&snapshot::encode(&state).unwrap()).unwrap();
    assert!(restarted.routes == state.routes);
    for (namespace, block, clashes) in [
        ("default", block("shop.a.org", ""), true),
        ("default", block("shop.a.org", "/api"), false),
        ("default", Ingress { listener: "internal".into(), ..block("shop.a.org", "") }, false),
        ("default", Ingress { protocol: Protocol::Passthrough, ..block("shop.a.org", "") }, true),
        ("default", block("x.b.org", ""), false),
        ("default", weighted("split.a.org"), false),
        ("default", weighted("shop.a.org"), true),
        ("default", port(Protocol::Tcp), true),
        ("other", port(Protocol::Udp), false),
        ("other", block("shop.a.org", "/api"), true),
        ("other", block("*.a.org", ""), true),
        ("other", block("x.b.org", ""), true),
        ("other", block("x.y.b.org", ""), false),
        ("other", block("blog.a.org", ""), false),
    ] {
        assert_eq!(state.ingress_clash(&job(namespace, "second", block.clone())).is_some(), clashes, "{namespace}: {block:?}");
    }
}

#[test]
fn the_first_registration_wins_until_its_job_is_stopped() {
    let mut state = State::default();
    let (first, second) = (job("default", "first", block("a.org", "")), job("default", "second", block("a.org", "")));
    register(&mut state, first.clone()).unwrap();
    let refused = register(&mut state, second.clone()).unwrap_err().to_string();
    assert!(refused.contains("another job serves the host a.org") && !refused.contains("first"), "{refused}");
    register(&mut state, Job { stop: true, ..first.clone() }).unwrap();
    register(&mut state, second).unwrap();
    assert!(register(&mut state, first).is_err());
    assert_eq!(state.routed_jobs().map(|job| &*job.key.id).collect::<Vec<_>>(), ["second"]);
}
