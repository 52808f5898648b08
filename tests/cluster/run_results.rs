//! The result of a run that has ended outlasts a power cut, and a sweep outlasts a broken and a dead node.

use std::fs;

use pannier_kit::cluster::Cluster;
use serde_json::{Value, json};

/// Starts a run on `c1` that waits for the file `go`, and then writes its result. Its files are too large for the servers' copy.
fn start(cluster: &mut Cluster, id: &str) {
    let go = cluster.agent("c1").data_dir().join("go");
    let write = "cd $PANNIER_RESULT_DIR; seq 300000 >large; echo answer | tee out";
    let script = format!("until rm {} 2>/dev/null; do sleep 0.1; done; {write}", go.display());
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
    // The output may have come from the servers, before the node was back.
    let archive = cluster.get(&format!("/v1/run/{id}/result"));
    assert!(archive.as_str().is_some_and(|archive| archive.contains("answer") && archive.contains("300000")));
    let allocation = run["Tasks"][0]["AllocID"].as_str().expect("an ID");
    assert_eq!(cluster.cli("s1", &["alloc", "logs", allocation]), "answer\n");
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

/// Registers the job `sweep`, whose runs print their parameter `N`. The run `large` also writes more than the servers copy.
fn register_sweep(cluster: &Cluster, shell: &str) {
    let script = "echo $NOMAD_META_N; cd $PANNIER_RESULT_DIR; echo answer >out; test $NOMAD_META_N != large || seq 300000 >large";
    let task =
        json!({"Name": "t", "Driver": "raw_exec", "Config": {"command": shell, "args": ["-c", script]}, "Resources": {"MemoryMB": 64}});
    let group = json!({"Name": "g", "RestartPolicy": {"Attempts": 0}, "ReschedulePolicy": {"Attempts": 0}, "Tasks": [task]});
    let job = json!({"Job": {"ID": "sweep", "Type": "batch", "ParameterizedJob": {"MetaRequired": ["N"]}, "TaskGroups": [group]}});
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job));
    assert_eq!(status, 200, "{text}");
}

fn send(cluster: &Cluster, path: &str, body: &Value) -> Value {
    let (status, text) = cluster.agent("s1").request("POST", path, Some(body));
    assert!(matches!(status, 200 | 202), "{status}: {text}");
    serde_json::from_str(&text).expect(&text)
}

fn results(cluster: &Cluster, batch: &str) -> Vec<Value> {
    let (status, text) = cluster.agent("s1").request("GET", &format!("{batch}/results"), None);
    assert_eq!(status, 200, "{text}");
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

#[test]
fn a_sweep_is_whole_after_a_broken_node_and_a_dead_one() {
    const VALUES: [&str; 6] = ["large", "1", "2", "3", "4", "5"];
    let Some(mut cluster) = Cluster::new("sweep", &["s1", "c1", "c2"]) else { return };
    cluster.shorten_heartbeats();
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    // Each machine has its own `/run`.
    cluster.machine("c1").shell("ln -s /bin/sh /run/sh");
    register_sweep(&cluster, "/run/sh");
    let entries = VALUES.map(|value| json!({"Meta": {"N": value}}));
    let sent = send(&cluster, "/v1/batches", &json!({"Defaults": {"Job": "sweep"}, "Runs": entries}));
    let batch = format!("/v1/batch/{}", sent["ID"].as_str().expect("an ID"));
    let assert_whole = |cluster: &Cluster| {
        let state = cluster.get(&format!("{batch}?wait=10s"));
        assert_eq!(state["Status"], "succeeded", "{state}");
        let outputs: Vec<Value> = results(cluster, &batch).iter().map(|run| run["Stdout"].clone()).collect();
        assert_eq!(outputs, VALUES.map(|value| json!(format!("{value}\n"))));
    };
    assert_whole(&cluster);
    let broken = cluster.node_id("c2");
    assert_ne!(cluster.get(&format!("/v1/node/{broken}/allocations")), json!([]), "the batch has used both nodes");

    cluster.cut_power("c1");
    cluster.wait("the loss", |cluster| cluster.get(&batch)["LostResults"] == 1);
    assert_whole(&cluster);
    let download = |cluster: &Cluster, position: usize| {
        let run = results(cluster, &batch).remove(position);
        cluster.agent("s1").request("GET", &format!("/v1/run/{}/result", run["ID"].as_str().expect("an ID")), None)
    };
    assert!(download(&cluster, 1).1.contains("answer"));
    assert_eq!(results(&cluster, &batch)[0]["ResultLost"], true);
    assert_ne!(download(&cluster, 0).0, 200);

    register_sweep(&cluster, "/bin/sh");
    assert_eq!(send(&cluster, &format!("{batch}/retry"), &json!({}))["Retried"], 1);
    assert_whole(&cluster);
    assert_eq!(cluster.get(&batch)["LostResults"], 0);
    assert!(download(&cluster, 0).1.contains("300000"));
}
