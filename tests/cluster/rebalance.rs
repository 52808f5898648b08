//! Instances move to a node that has joined, one at a time and across a change of the leader, and back when the cluster is packed.

use std::fs;

use pannier_kit::cluster::Cluster;
use serde_json::{Value, json};

fn rebalance(cluster: &Cluster, flags: &[&str]) -> Value {
    serde_json::from_str(&cluster.cli("s1", &[&["cluster", "rebalance", "-json"], flags].concat())).expect("JSON")
}

fn statuses(cluster: &Cluster) -> Vec<String> {
    let run = cluster.get("/v1/operator/rebalance");
    run["Moves"].as_array().into_iter().flatten().map(|row| row["Status"].as_str().unwrap_or_default().to_owned()).collect()
}

fn on_new_node(cluster: &Cluster) -> usize {
    cluster.running("web").iter().filter(|row| row["NodeName"] == "c2").count()
}

#[test]
fn instances_move_within_their_limit_under_any_leader_and_a_second_run_moves_nothing() {
    let Some(mut cluster) = Cluster::of_servers("rebal", &["s1", "s2", "s3"]) else { return };
    cluster.add("c1");
    cluster.join_clients(&["c1"]);
    let dir = tempfile::tempdir().expect("a directory");
    // An instance is healthy while the file for its node exists.
    let open = |node: &str| fs::write(dir.path().join(node), "").expect("a file");
    let check = json!({
        "Type": "script", "Command": "/bin/sh", "Args": ["-c", format!("test -e {}/${{node.unique.name}} || exit 2", dir.path().display())],
        "Interval": 1_000_000_000, "Timeout": 10_000_000_000_u64,
    });
    let task = json!({
        "Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["1000"]}, "Resources": {"CPU": 20, "MemoryMB": 16},
        "Services": [{"Name": "web", "Checks": [check]}],
    });
    let group = json!({
        "Name": "g", "Count": 4, "Tasks": [task], "Update": {"MinHealthyTime": 100_000_000}, "Migrate": {"MinHealthyTime": 100_000_000},
    });
    open("c1");
    let job = json!({"Job": {"ID": "web", "Type": "service", "Datacenters": ["*"], "TaskGroups": [group]}});
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job));
    assert_eq!(status, 200, "{text}");
    cluster.wait("the deployment", |cluster| cluster.get("/v1/job/web/deployment")["Status"] == "successful");
    cluster.add("c2");
    cluster.join_clients(&["c2"]);

    let planned = cluster.cli("s1", &["cluster", "rebalance", "-dry-run"]);
    assert!(planned.contains("2 instances would move") && planned.contains("c1    c2"), "{planned}");
    assert_eq!(rebalance(&cluster, &["-detach"])["Status"], "running");
    cluster.wait("the first move", |cluster| on_new_node(cluster) == 1);
    assert!(cluster.cli_refused("s1", &["cluster", "rebalance", "-pack"]).contains("in progress"));
    let heir = cluster.other_servers(&cluster.leader()).remove(0);
    cluster.transfer_leadership(&heir, &heir);
    assert_eq!(statuses(&cluster), ["moving", "waiting"]);
    open("c2");
    let followed = cluster.cli("s1", &["cluster", "rebalance", "-monitor"]);
    assert!(followed.contains("[2/2]") && followed.contains("Moved 2 of 2 instances"), "{followed}");
    assert_eq!((on_new_node(&cluster), &rebalance(&cluster, &[])["Moves"]), (2, &json!([])));

    // The first new instance does not become healthy, so the cancellation comes before the second move.
    let target = rebalance(&cluster, &["-pack", "-dry-run"])["Moves"][0]["TargetNodeName"].as_str().expect("a name").to_owned();
    fs::remove_file(dir.path().join(&target)).expect("the file");
    rebalance(&cluster, &["-pack", "-detach"]);
    rebalance(&cluster, &["-cancel"]);
    open(&target);
    cluster.wait("the end", |cluster| cluster.get("/v1/operator/rebalance")["Status"] == "cancelled");
    assert_eq!(statuses(&cluster)[1], "skipped");
    cluster.wait("all to run", |cluster| cluster.running("web").len() == 4);
    assert_eq!(rebalance(&cluster, &["-pack"])["Status"], "complete");
    assert_eq!(on_new_node(&cluster), if target == "c2" { 4 } else { 0 });
}
