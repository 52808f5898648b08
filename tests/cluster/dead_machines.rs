//! Machines die, or their links fail. Most tests have three, each server and node.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use pannier_kit::cluster::{Cluster, can_filter};
use serde_json::{Value, json};

const MACHINES: [&str; 3] = ["s1", "s2", "s3"];

const MACHINE: &str = r#"
server { enabled = true }
client { enabled = true }
ports { consul = 8500 }
"#;

fn three_machines(test: &str) -> Option<Cluster> {
    let mut cluster = Cluster::new(test, &MACHINES).filter(|_| can_filter())?;
    cluster.configure(MACHINE);
    cluster.form();
    cluster.wait("the nodes to be ready", |cluster| MACHINES.iter().all(|name| cluster.node_status(name) == "ready"));
    Some(cluster)
}

/// Runs a service with one instance on each of `nodes`. Each instance lists the addresses of `web` in `local/web`.
pub fn run_service(cluster: &mut Cluster, name: &str, nodes: &[&str]) {
    let template = "{{ range nomadService \"web\" }}{{ .Address }} {{ end }}";
    let task = json!({
        "Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["1000"]}, "Resources": {"CPU": 20, "MemoryMB": 16},
        "Templates": [{"EmbeddedTmpl": template, "DestPath": "local/web", "ChangeMode": "noop"}],
    });
    let group = json!({
        "Name": "g", "Count": nodes.len(), "Tasks": [task],
        "Constraints": [{"LTarget": "${node.unique.name}", "Operand": "regexp", "RTarget": nodes.join("|")}],
        "Spreads": [{"Attribute": "${node.unique.id}", "Weight": 100}],
        "Networks": [{"DynamicPorts": [{"Label": "http"}]}], "Services": [{"Name": name, "PortLabel": "http", "Provider": "nomad"}],
    });
    let job = json!({"Job": {"ID": name, "Type": "service", "Datacenters": ["*"], "TaskGroups": [group]}});
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job));
    assert_eq!(status, 200, "{text}");
    cluster.wait("an instance on each node", |cluster| in_catalogue(cluster, "s1", name) == addresses(cluster, nodes));
}

pub fn addresses(cluster: &Cluster, names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| cluster.agent(name).ip.clone()).collect()
}

fn texts(rows: &Value, pointer: &str) -> BTreeSet<String> {
    rows.as_array().into_iter().flatten().filter_map(|row| row.pointer(pointer)?.as_str().map(str::to_owned)).collect()
}

fn get(cluster: &Cluster, at: &str, path: &str) -> Value {
    cluster.agent(at).try_get(path).map(|(_, value)| value).unwrap_or_default()
}

pub fn in_catalogue(cluster: &Cluster, at: &str, service: &str) -> BTreeSet<String> {
    texts(&get(cluster, at, &format!("/v1/service/{service}")), "/Address")
}

fn in_consul(cluster: &Cluster, at: &str, service: &str) -> BTreeSet<String> {
    let text = cluster.curl(at, &["-s", &format!("http://127.0.0.1:8500/v1/health/service/{service}?passing")]);
    texts(&serde_json::from_str(&text).unwrap_or_default(), "/Service/Address")
}

/// `None` if the machine has no `dig`.
fn in_dns(cluster: &Cluster, at: &str, service: &str) -> Option<BTreeSet<String>> {
    let output =
        cluster.agent(at).within("dig").args(["@127.0.0.1", "-p", "8600", "+short", &format!("{service}.service.consul")]).output();
    let output = output.ok().filter(|output| output.status.code() != Some(127))?;
    Some(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
}

/// The addresses in the templates of all instances on a machine.
fn in_templates(cluster: &Cluster, at: &str) -> BTreeSet<String> {
    let allocations = fs::read_dir(cluster.agent(at).data_dir().join("alloc")).into_iter().flatten().flatten();
    let rendered: String = allocations.filter_map(|entry| fs::read_to_string(entry.path().join("t/local/web")).ok()).collect();
    rendered.split_whitespace().map(str::to_owned).collect()
}

/// Waits until each of the machines `at` finds `web` on exactly the machines `on`, in every way that it has.
fn wait_for_discovery(cluster: &mut Cluster, at: &[&str], on: &[&str]) {
    let expected = addresses(cluster, on);
    for name in at {
        cluster.wait(&format!("{name} to find web on {on:?}"), |cluster| {
            in_dns(cluster, name, "web").is_none_or(|found| found == expected)
                && in_consul(cluster, name, "web") == expected
                && in_templates(cluster, name) == expected
                // The API of a node without a server needs a token.
                && (!MACHINES.contains(name) || in_catalogue(cluster, name, "web") == expected)
        });
    }
}

fn allocations(cluster: &Cluster, at: &str) -> BTreeSet<String> {
    texts(&get(cluster, at, "/v1/allocations"), "/ID")
}

#[test]
fn the_instance_of_a_dead_leader_leaves_discovery_and_is_then_replaced() {
    let Some(mut cluster) = three_machines("dead") else { return };
    let leader = cluster.leader();
    let survivors: Vec<&str> = MACHINES.into_iter().filter(|name| *name != leader).collect();
    // The node c1 can only connect to the server that will die.
    cluster.add("c1");
    cluster.configure("ports { consul = 8500 }");
    survivors.iter().for_each(|name| cluster.block("c1", name));
    let token = cluster.join_token("client", &[]);
    cluster.rejoin_at(&leader, "c1", &token);
    cluster.wait("c1 to be ready", |cluster| cluster.node_status("c1") == "ready");
    run_service(&mut cluster, "web", &MACHINES);
    run_service(&mut cluster, "proxy", &["c1"]);
    cluster.unblock();
    let observers = [survivors[0], survivors[1], "c1"];
    wait_for_discovery(&mut cluster, &observers, &MACHINES);
    let (before, node) = (allocations(&cluster, survivors[0]), cluster.node_id(&leader));

    cluster.cut_off(&leader);
    cluster.kill(&leader);
    let died = Instant::now();
    wait_for_discovery(&mut cluster, &observers, &survivors);
    let row = get(&cluster, survivors[0], &format!("/v1/node/{node}"));
    assert_eq!((&row["Status"], &row["Suspect"]), (&json!("ready"), &json!(true)), "after {:?}", died.elapsed());
    assert_eq!(allocations(&cluster, survivors[0]), before, "nothing is replaced yet");
    assert!(cluster.cli(survivors[0], &["node", "status"]).lines().any(|line| line.contains(&leader) && line.contains("suspect")));

    cluster.wait("the replacement to run", |cluster| cluster.running("web").iter().filter(|row| row["NodeID"] != *node).count() == 3);
    assert!(died.elapsed() < Duration::from_secs(55), "the dead node got the minute that other nodes have to find a new leader");
    assert_eq!(allocations(&cluster, survivors[0]).len(), before.len() + 1, "the other nodes keep their instances");
}

#[test]
fn a_weak_link_costs_traffic_but_no_instance() {
    let Some(mut cluster) = three_machines("weak") else { return };
    let leader = cluster.leader();
    let weak = cluster.other_servers(&leader).remove(0);
    let others: Vec<&str> = MACHINES.into_iter().filter(|name| *name != weak).collect();
    run_service(&mut cluster, "web", &MACHINES);
    run_service(&mut cluster, "single", &[&weak]);
    let before = allocations(&cluster, &leader);

    others.iter().for_each(|name| cluster.part(name, &weak));
    wait_for_discovery(&mut cluster, &[&leader], &others);
    assert_eq!(in_consul(&cluster, &leader, "single"), addresses(&cluster, &[&weak]), "its only instance stays listed");
    cluster.unblock();
    cluster.lose(&weak, 10);
    wait_for_discovery(&mut cluster, &MACHINES, &MACHINES);
    assert_eq!(allocations(&cluster, &leader), before);
    assert_eq!(cluster.running("web").len(), 3);
}

#[test]
fn instances_that_nothing_replaces_stay_listed_and_go_on_when_the_link_returns() {
    let nodes = ["c1", "c2"];
    let Some(mut cluster) = Cluster::new("kept", &["s1", "c1", "c2"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&nodes);
    run_service(&mut cluster, "web", &nodes);
    let instances = |cluster: &Cluster| (allocations(cluster, "s1"), nodes.map(|name| cluster.agent(name).task_pids()));
    let before = instances(&cluster);

    cluster.cut_off("s1");
    cluster.wait("the nodes to be down", |cluster| {
        nodes.iter().all(|name| cluster.node_status(name) == "down") && cluster.running("web").is_empty()
    });
    assert_eq!(in_catalogue(&cluster, "s1", "web"), addresses(&cluster, &nodes));
    cluster.heal("s1");
    cluster.wait("the reports of the nodes", |cluster| cluster.running("web").len() == 2);
    assert_eq!(instances(&cluster), before);
}

#[test]
fn the_node_of_a_server_works_through_any_other_server() {
    let Some(mut cluster) = three_machines("path") else { return };
    let leader = cluster.leader();
    let walled = if leader == "s3" { "s2" } else { "s3" };
    cluster.agent(walled).drop_packets("tcp dport 4647");
    run_service(&mut cluster, "web", &[walled]);
    let files = format!("/v1/client/fs/ls/{}", cluster.running("web")[0]["ID"].as_str().expect("an id"));
    cluster.wait("its files", |cluster| cluster.agent(&leader).request("GET", &files, None).0 == 200);

    // Only the way through the other follower is left.
    cluster.part(walled, &leader);
    run_service(&mut cluster, "second", &[walled]);
}

#[test]
fn a_server_without_a_link_to_the_leader_serves_requests_and_names_the_link() {
    let Some(mut cluster) = Cluster::of_servers("detour", &MACHINES) else { return };
    let leader = cluster.leader();
    let parted = cluster.other_servers(&leader).remove(0);
    cluster.part(&parted, &leader);
    cluster.wait("a write", |cluster| cluster.agent(&parted).register("later", 0).0 == 200);
    cluster.wait("a read", |cluster| cluster.agent(&parted).request("GET", "/v1/job/later", None).0 == 200);
    for (from, to) in [(&parted, &leader), (&leader, &parted)] {
        let link = format!("the link from server {from}.global to {to}.global");
        cluster.wait(&link, |cluster| cluster.cli(from, &["status"]).contains(&link));
    }
}

#[test]
fn a_multiplier_delays_the_election() {
    let Some(mut cluster) = Cluster::new("slow", &MACHINES) else { return };
    cluster.configure("server { raft_multiplier = 5 }");
    cluster.form();
    let leader = cluster.leader();
    let other = cluster.other_servers(&leader).remove(0);
    let last_write = Instant::now();
    cluster.wait("a write", |cluster| cluster.agent(&other).register("before", 0).0 == 200);
    cluster.kill(&leader);
    cluster.wait("another leader", |cluster| cluster.agent(&other).register("after", 0).0 == 200);
    assert!(last_write.elapsed() >= Duration::from_secs(5), "{:?}", last_write.elapsed());
}

#[test]
fn a_node_with_a_metered_link_gets_work_at_once_and_may_be_silent_for_longer() {
    let Some(mut cluster) = Cluster::new("metered", &["s1", "c1", "c2"]) else { return };
    cluster.shorten_heartbeats();
    cluster.bootstrap("s1");
    cluster.configure("client { metered_link = true }");
    cluster.join_clients(&["c1"]);
    cluster.run_job("web", 1);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 1);
    cluster.configure("");
    cluster.join_clients(&["c2"]);
    let metered = cluster.node_id("c1");
    let status = cluster.cli("s1", &["node", "status", &metered]);
    assert!(status.lines().any(|line| line.starts_with("Link") && line.ends_with("metered")), "{status}");

    cluster.kill("c1");
    cluster.kill("c2");
    cluster.wait("the other node to be down", |cluster| cluster.node_status("c2") == "down");
    let node = cluster.get(&format!("/v1/node/{metered}"));
    assert!(node["Status"] == "ready" && node["Suspect"] != true, "{node}");
}
