//! The ingress on one node, and the instances on others.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pannier_kit::api_host::{self, ApiHost};
use pannier_kit::cluster::{Cluster, can_filter};
use pannier_kit::comes_true;
use pannier_kit::site::{Visitor, plain, request, serves, site};
use pannier_kit::wait::observe;

const HOST: &str = "shop.test";

#[test]
fn an_update_and_a_node_drain_lose_no_request_and_the_table_outlasts_the_servers() {
    let Some(mut cluster) = Cluster::new("ingress", &["s1", "c1", "c2", "c3"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c2", "c3"]);
    cluster.configure("ingress { enabled = true }");
    cluster.join_clients(&["c1"]);
    let dir = tempfile::tempdir().expect("a directory");
    let deploy = |cluster: &Cluster, version: &str| {
        let elsewhere = "constraint {\nattribute = \"${attr.ingress.listeners}\"\noperator = \"is_not_set\"\n}";
        let path = dir.path().join("shop.hcl");
        fs::write(&path, site("shop", version, &plain(HOST), elsewhere)).expect("the job is written");
        cluster.cli("s1", &["job", "run", path.to_str().expect("UTF-8")]);
        assert!(comes_true(|| cluster.running("shop").len() == 1 && cluster.agent("c1").inside(|| serves(80, HOST, version))));
    };
    deploy(&cluster, "one");

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            cluster.agent("c1").inside(|| {
                let mut responses = Vec::new();
                while !is_done.load(Ordering::Relaxed) {
                    responses.push(request(80, "POST", HOST, "/").unwrap_or_else(|error| (0, error.to_string())));
                }
                responses
            })
        });
        let operator = scope.spawn(|| {
            deploy(&cluster, "two");
            let node = cluster.running("shop")[0]["NodeID"].as_str().expect("an ID").to_owned();
            cluster.cli("s1", &["node", "drain", "-enable", "-yes", &node]);
            assert!(comes_true(|| cluster.running("shop").first().is_some_and(|row| row["NodeID"] != node.as_str())));
            assert!(comes_true(|| cluster.agent("c1").inside(|| serves(80, HOST, "two"))));
        });
        let result = operator.join();
        is_done.store(true, Ordering::Relaxed);
        let responses = client.join().expect("the responses");
        assert!(result.is_ok());
        assert_eq!(responses.iter().find(|(status, _)| *status != 200), None, "of {}", responses.len());
    });

    cluster.kill("s1");
    cluster.kill("c1");
    cluster.start("c1");
    cluster.wait("the agent to answer", |cluster| cluster.agent("c1").try_get("/v1/agent/health").is_some());
    assert!(cluster.agent("c1").inside(|| serves(80, HOST, "two")));
}

#[test]
fn a_machine_that_has_lost_its_agent_and_its_disk_refuses_visitors() {
    let Some(mut cluster) = Cluster::new("dead-disk", &["s1", "c1", "c2"]) else { return };
    cluster.bootstrap("s1");
    cluster.configure("ingress { enabled = true }");
    cluster.join_clients(&["c1", "c2"]);
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("shop.hcl");
    let on_c2 = "constraint {\nattribute = \"${node.unique.name}\"\nvalue = \"c2\"\n}";
    fs::write(&path, site("shop", "one", &plain(HOST), on_c2)).expect("the job is written");
    cluster.cli("s1", &["job", "run", path.to_str().expect("UTF-8")]);
    assert!(comes_true(|| cluster.agent("c1").inside(|| serves(80, HOST, "one"))));

    cluster.kill("c1");
    assert!(cluster.agent("c1").inside(|| serves(80, HOST, "one")));
    cluster.agent("c1").fail_disk();
    let is_refused = || Visitor::connect(80).is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused);
    assert!(comes_true(|| cluster.agent("c1").inside(is_refused)));
    assert!(cluster.agent("c2").inside(|| serves(80, HOST, "one")));
}

#[test]
fn a_node_without_a_server_serves_the_api_and_the_pages_under_their_host() {
    let Some(mut cluster) = Cluster::new("api-host", &["s1", "c1"]) else { return };
    cluster.configure(&format!("ingress {{ api_hosts = [\"{}\"] }}", api_host::HOST));
    cluster.bootstrap("s1");
    cluster.configure("ingress { enabled = true }");
    cluster.join_clients(&["c1"]);
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("shop.hcl");
    fs::write(&path, site("shop", "one", &plain(HOST), "")).expect("the job is written");
    cluster.cli("s1", &["job", "run", path.to_str().expect("UTF-8")]);
    assert!(comes_true(|| cluster.agent("c1").inside(|| serves(80, HOST, "one"))));

    let (root, header) = (cluster.cli("s1", &["ingress", "root"]), cluster.token_header());
    let token = header.trim_start_matches("X-Nomad-Token: ");
    ApiHost { port: 443, root: &root, token, command: &|program| cluster.agent("c1").within(program) }.check("shop");
}

#[test]
fn an_instance_that_one_ingress_cannot_reach_is_named() {
    let Some(mut cluster) = Cluster::new("unreachable", &["s1", "c1", "c2"]).filter(|_| can_filter()) else { return };
    cluster.bootstrap("s1");
    cluster.configure("ingress { enabled = true }");
    cluster.join_clients(&["c1", "c2"]);
    let dir = tempfile::tempdir().expect("a directory");
    let (path, on_c2) = (dir.path().join("shop.hcl"), "constraint {\nattribute = \"${node.unique.name}\"\nvalue = \"c2\"\n}");
    fs::write(&path, site("shop", "one", &plain(HOST), on_c2)).expect("the job is written");
    cluster.cli("s1", &["job", "run", path.to_str().expect("UTF-8")]);
    assert!(comes_true(|| cluster.agent("c1").inside(|| serves(80, HOST, "one"))));

    cluster.part("c1", "c2");
    cluster.wait("the condition", |cluster| {
        let mut impatient = cluster.agent("c1").inside(|| Visitor::connect(80)).expect("a connection");
        impatient.send("GET", HOST, "/").expect("a request");
        observe(Duration::from_secs(1));
        let status = cluster.cli("s1", &["status"]);
        status.contains("failed on node c1: the ingress cannot connect to the instance") && status.contains("on node c2)")
    });
    assert!(cluster.agent("c2").inside(|| serves(80, HOST, "one")));
}
