//! The result of a run that has ended outlasts a power cut.

use std::fs;

use pannier_kit::cluster::Cluster;
use serde_json::{Value, json};

/// Starts a run on `c1` that waits for the file `go`, and then writes its result.
fn start(cluster: &mut Cluster, id: &str) {
    let go = cluster.agent("c1").data_dir().join("go");
    let script = format!("until rm {} 2>/dev/null; do sleep 0.1; done; echo answer | tee $PANNIER_RESULT_DIR/out", go.display());
    let task = json!({"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sh", "args": ["-c", script]}});
    let job = json!({"Job": {"ID": id, "Type": "batch", "TaskGroups": [{"Name": "g", "Tasks": [task]}]}});
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job));
    assert_eq!(status, 200, "{text}");
    cluster.wait("the start", |cluster| cluster.running(id).len() == 1);
}

fn finish(cluster: &Cluster) {
    fs::write(cluster.agent("c1").data_dir().join("go"), "").expect("the file is written");
}

fn record(cluster: &Cluster, id: &str) -> Value {
    cluster.get(&format!("/v1/run/{id}"))
}

fn assert_whole_after_a_power_cut(cluster: &mut Cluster, id: &str) {
    cluster.cut_power("c1");
    cluster.start("c1");
    cluster.wait("the output", |cluster| record(cluster, id)["Stdout"].is_string());
    let run = record(cluster, id);
    assert_eq!(run["Status"], "succeeded", "{run}");
    assert_eq!(run["Stdout"], "answer\n", "{run}");
    let (status, archive) = cluster.agent("s1").request("GET", &format!("/v1/run/{id}/result"), None);
    assert_eq!(status, 200, "{archive}");
    assert!(archive.contains("answer"));
}

fn cluster(test: &str) -> Option<Cluster> {
    let mut cluster = Cluster::new(test, &["s1", "c1"])?;
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    Some(cluster)
}

#[test]
fn a_run_that_has_succeeded_has_its_result_after_a_power_cut() {
    let Some(mut cluster) = cluster("result") else { return };
    start(&mut cluster, "reported");
    finish(&cluster);
    cluster.wait("the end", |cluster| record(cluster, "reported")["Status"] == "succeeded");
    assert_whole_after_a_power_cut(&mut cluster, "reported");
}

#[test]
fn a_run_that_ended_without_its_agent_has_its_result_after_a_power_cut() {
    let Some(mut cluster) = cluster("alone") else { return };
    start(&mut cluster, "alone");
    cluster.kill("c1");
    finish(&cluster);
    let run_root = cluster.agent("c1").data_dir().join("client/run");
    let run_dir = fs::read_dir(run_root).expect("the run directories").flatten().next().expect("a run directory").path();
    cluster.wait("the exit record", |_| run_dir.join("exit.json").exists());
    // The shim is about to do the same.
    for name in ["plan.json", "exit.json", "."] {
        fs::File::open(run_dir.join(name)).and_then(|file| file.sync_all()).expect("a sync");
    }
    assert_whole_after_a_power_cut(&mut cluster, "alone");
}
