//! A backup and a restore outlast their leader, and a volume is restored on another node when its own is lost.

use std::fs;
use std::path::PathBuf;

use pannier_kit::cluster::Cluster;
use serde_json::json;

const MACHINES: [&str; 3] = ["s1", "s2", "s3"];

fn data(cluster: &Cluster) -> PathBuf {
    cluster.get("/v1/volume/host/db")["HostPath"].as_str().unwrap_or_default().into()
}

#[test]
fn a_backup_outlasts_its_leader_and_is_restored_when_its_node_is_lost() {
    let Some(mut cluster) = Cluster::new("backups", &MACHINES) else { return };
    let target = tempfile::tempdir().unwrap();
    cluster.configure(&format!("server {{ enabled = true }}\nclient {{\n enabled = true\n backup_dirs = [{:?}]\n}}\n", target.path()));
    cluster.form();
    cluster.wait("the nodes to be ready", |cluster| MACHINES.iter().all(|name| cluster.node_status(name) == "ready"));
    let leader = cluster.leader();
    cluster.cli(&leader, &["var", "put", "backup", "password=correct-horse"]);
    let [node, other] = <[String; 2]>::try_from(cluster.other_servers(&leader)).unwrap();

    // The action keeps the backup waiting until the leader is dead.
    let action = json!({"Name": "wait", "Command": "/bin/sh", "Args": ["-c", "until test -e /data/go; do sleep 0.1; done"]});
    let task = json!({
        "Name": "t", "Driver": "exec", "Config": {"command": "/bin/sleep", "args": ["1000"]}, "Resources": {"CPU": 20, "MemoryMB": 32},
        "VolumeMounts": [{"Volume": "v", "Destination": "/data"}], "Actions": [action],
    });
    let volume = json!({"Type": "host", "Source": "db", "Create": true, "Backup": {"Target": target.path(), "Action": "wait"}});
    let affinity = json!({"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": node, "Weight": 100});
    let group = json!({"Name": "g", "Tasks": [task], "Volumes": {"v": volume}, "Affinities": [affinity]});
    let job = json!({"Job": {"ID": "shop", "Datacenters": ["*"], "TaskGroups": [group]}});
    let (status, text) = cluster.agent(&leader).request("PUT", "/v1/jobs", Some(&job));
    assert_eq!(status, 200, "{text}");
    cluster.wait("the instance", |cluster| cluster.running("shop").len() == 1 && data(cluster).is_dir());
    assert_eq!(cluster.running("shop")[0]["NodeID"], cluster.node_id(&node));
    let first = data(&cluster);

    cluster.cli(&leader, &["volume", "backup", "-detach", "db"]);
    cluster.kill(&leader);
    fs::write(first.join("go"), "").unwrap();
    cluster.wait("the backup", |cluster| cluster.get("/v1/volume/host/db/backups")["Backups"][0].is_object());
    cluster.start(&leader);
    cluster.wait_voters(3);

    cluster.kill(&node);
    cluster.wait("the node to be down", |cluster| cluster.node_status(&node) == "down");
    let (leader, other) = if cluster.leader() == leader { (leader, other) } else { (other, leader) };
    cluster.wait("the target to be ready", |cluster| cluster.node_status(&other) == "ready");
    cluster.wait("the advice", |cluster| cluster.cli(&other, &["status"]).contains("\n  pannier volume restore db\n"));
    cluster.cli(&other, &["volume", "restore", "-yes", "-detach", "-node", &other, "db"]);
    cluster.kill(&leader);
    cluster.start(&leader);
    let restored_on = cluster.node_id(&other);
    cluster.wait("the instance on the other node", |cluster| cluster.running("shop").iter().any(|row| row["NodeID"] == restored_on));
    assert!(data(&cluster) != first && data(&cluster).join("go").exists());

    cluster.start(&node);
    cluster.wait("the old instance to end", |cluster| cluster.agent(&node).task_pids().is_empty());
    let status = cluster.cli(&other, &["status"]);
    assert!(status.contains(&format!("stays in {} on {node}.", first.display())) && first.join("go").exists(), "{status}");
}
