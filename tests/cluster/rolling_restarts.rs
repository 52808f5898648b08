//! Instances on different nodes restart one after another for a changed variable, also across a change of the leader.

use std::fs;

use pannier_kit::cluster::Cluster;
use serde_json::json;

#[test]
fn instances_on_different_nodes_take_turns_under_any_leader() {
    let Some(mut cluster) = Cluster::of_servers("turns", &["s1", "s2", "s3"]) else { return };
    for name in ["c1", "c2"] {
        cluster.add(name);
    }
    cluster.join_clients(&["c1", "c2"]);
    let dir = tempfile::tempdir().expect("a directory");
    let (order, gate) = (dir.path().join("order"), dir.path().join("open-"));
    // An instance is healthy while the file for its value exists.
    let script = format!("echo $V >>{}; exec sleep 1000", order.display());
    let check = json!({
        "Type": "script", "Command": "/bin/sh", "Args": ["-c", format!("test -e {}$V || exit 2", gate.display())],
        "Interval": 1_000_000_000, "Timeout": 10_000_000_000_u64,
    });
    let data = "V={{ with nomadVar \"nomad/jobs/web\" }}{{ .v }}{{ end }}";
    let task = json!({
        "Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sh", "args": ["-c", script]}, "Resources": {"CPU": 20, "MemoryMB": 16},
        "Templates": [{"EmbeddedTmpl": data, "DestPath": "local/env", "Envvars": true, "Splay": 0}],
        "Services": [{"Name": "web", "Checks": [check]}],
    });
    let group = json!({
        "Name": "g", "Count": 2, "Constraints": [{"Operand": "distinct_hosts", "RTarget": "true"}], "Tasks": [task],
        "Update": {"MaxParallel": 1, "MinHealthyTime": 100_000_000}, "Disconnect": {"LostAfter": 600_000_000_000_u64},
    });
    let open = |value: &str| fs::write(format!("{}{value}", gate.display()), "").expect("a file");
    let starts = || fs::read_to_string(&order).unwrap_or_default();
    open("1");
    cluster.cli("s1", &["var", "put", "nomad/jobs/web", "v=1"]);
    let job = json!({"Job": {"ID": "web", "Type": "service", "Datacenters": ["*"], "TaskGroups": [group]}});
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job));
    assert_eq!(status, 200, "{text}");
    cluster.wait("the deployment", |cluster| cluster.get("/v1/job/web/deployment")["Status"] == "successful");

    cluster.cli("s1", &["var", "put", "-force", "nomad/jobs/web", "v=2"]);
    cluster.wait("one instance to restart", |_| starts().contains('2'));
    let leader = cluster.leader();
    let heir = cluster.other_servers(&leader).remove(0);
    cluster.transfer_leadership(&heir, &heir);
    cluster.wait("the other to wait", |cluster| cluster.get("/v1/job/web/allocations").to_string().contains("waiting for the turn"));
    assert_eq!(starts(), "1\n1\n2\n");
    open("2");
    cluster.wait("the other to restart", |_| starts() == "1\n1\n2\n2\n");
}
