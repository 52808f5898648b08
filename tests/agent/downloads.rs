//! Tests from end to end what tasks get from registries and from artifacts.

use pannier_kit::containers::{Registry, can_run, serve};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, is_root};
use serde_json::{Value, json};

/// Runs a batch job with one task, which must succeed. Returns its output and its events.
fn run(agent: &TestAgent, id: &str, mut task: Value) -> (String, String) {
    task["Name"] = "t".into();
    task["Resources"] = json!({"CPU": 20, "MemoryMB": 32});
    let group = json!({"Name": "g", "RestartPolicy": {"Attempts": 0, "Mode": "fail"}, "Tasks": [task]});
    agent.put("/v1/jobs", &json!({"Job": {"ID": id, "Type": "batch", "TaskGroups": [group]}}));
    agent.wait(&format!("{id} to end"), || agent.count(id, "complete") + agent.count(id, "failed") > 0);
    let allocation = &agent.allocations(id)[0];
    let state = &allocation["TaskStates"]["t"];
    assert_eq!(state["Failed"], false, "{id}: {state:#}");
    (agent.cli_ok(&["alloc", "logs", allocation["ID"].as_str().expect("an id")]), state["Events"].to_string())
}

#[test]
fn latest_starts_from_the_node_with_an_event_when_its_registry_is_away() {
    if !can_run(&["busybox", "docker-registry", "skopeo"]) {
        return;
    }
    enter_own_network();
    let mut registry = Registry::start();
    let image = registry.push("tools/busybox:latest", &json!({"Cmd": ["echo", "ran"]}));
    let agent = TestAgent::start();
    let task = json!({"Driver": "docker", "Config": {"image": image, "network_mode": "host"}});
    let falls_back = |id: &str| {
        let (output, events) = run(&agent, id, task.clone());
        assert_eq!(output, "ran\n");
        events.contains("Using the image that is already on this node")
    };
    assert!(!falls_back("first") && !falls_back("unchanged"));
    registry.stop();
    assert!(falls_back("away"));
}

#[test]
fn the_last_artifact_of_a_path_counts_and_runs_as_the_tasks_user() {
    let agent = TestAgent::start();
    // The larger download ends later.
    let first = serve([&b"#!/bin/sh\necho first; exit\n"[..], &vec![b'#'; 8 << 20]].concat());
    let last = serve(b"#!/bin/sh\necho last\n".to_vec());
    let artifacts = [first, last].map(|server| json!({"GetterSource": format!("http://{server}/tool"), "RelativeDest": "local/bin"}));
    let user = if is_root() { "nobody" } else { "" };
    let task = json!({"Driver": "raw_exec", "User": user, "Config": {"command": "local/bin/tool"}, "Artifacts": artifacts});
    assert_eq!(run(&agent, "tool", task).0, "last\n");
}
