//! Runs the examples in `jobspecs/` and those of `job init` as they are, on a dev agent and on one with default settings.

use std::fs;
use std::path::Path;

use pannier::util::skipped::skipped;
use pannier_kit::TestAgent;
use pannier_kit::is_root;
use serde_json::Value;

/// Examples that show something which an operator has to provide, with the words in which `job plan` names it.
const NEEDS_OPERATOR: [(&str, &str); 4] =
    [("postgres", "pannier var put"), ("device", "device nvidia/gpu"), ("patroni", "consul"), ("volumes", "volume postgres")];

/// The same for features that only a dev agent has on.
const NEEDS_FEATURE: [(&str, &str); 4] = [
    ("ingress", "ingress { enabled = true }"),
    ("scale-to-zero", "ingress { enabled = true }"),
    ("cluster-network", "pannier network enable"),
    ("mock-batch", "driver.mock_driver"),
];

/// These examples use a registry or a guest, so they are only planned here. `containers.rs` and the tests of guests run such examples with
/// their own images.
const NEEDS_IMAGE: [&str; 8] = [
    "bridge-sidecar",
    "cloud-image",
    "cluster-network",
    "container",
    "load-balancer",
    "load-balancer-caddy",
    "load-balancer-nginx",
    "virtual-machine",
];

#[test]
fn every_example_runs_on_a_dev_agent() {
    try_all(&TestAgent::start(), &[]);
}

#[test]
fn every_example_runs_on_an_agent_with_default_settings() {
    if !is_root() {
        return skipped("root, which the `exec` driver needs");
    }
    try_all(&TestAgent::start_persistent("server { enabled = true }\nclient { enabled = true }"), &NEEDS_FEATURE);
}

fn try_all(agent: &TestAgent, features_that_are_off: &[(&str, &str)]) {
    agent.wait("the node", || agent.get("/v1/nodes")[0]["Status"] == "ready");
    for path in files(agent) {
        let name = path.rsplit('/').next().unwrap_or_default().trim_end_matches(".nomad.hcl");
        agent.cli_ok(&["fmt", "-check", &path]);
        let plan = agent.cli(&["job", "plan", &path]);
        let said = format!("{}{}", String::from_utf8_lossy(&plan.stdout), String::from_utf8_lossy(&plan.stderr));
        if let Some((_, missing)) = NEEDS_OPERATOR.iter().chain(features_that_are_off).find(|(example, _)| *example == name) {
            assert!(said.contains(missing), "{name}: {said}");
            continue;
        }
        assert!(matches!(plan.status.code(), Some(0 | 1)) && !said.contains("arning"), "{name}: {said}");
        if !NEEDS_IMAGE.contains(&name) {
            run(agent, &path);
        }
    }
}

fn files(agent: &TestAgent) -> Vec<String> {
    let written = agent.dir.path().join("examples");
    fs::create_dir(&written).expect("a directory");
    let path_of = |name: &str| format!("{}/init-{name}.nomad.hcl", written.display());
    agent.cli_ok(&["job", "init", &path_of("example")]);
    for template in agent.cli_ok(&["job", "init", "-list-templates"]).lines() {
        agent.cli_ok(&["job", "init", "-template", template, &path_of(template)]);
    }
    let directories = [Path::new(env!("CARGO_MANIFEST_DIR")).join("jobspecs"), written];
    let entries = directories.iter().flat_map(|directory| fs::read_dir(directory).expect("the examples"));
    let paths = entries.map(|entry| entry.expect("an entry").path().to_str().expect("UTF-8").to_owned());
    let mut paths: Vec<String> = paths.filter(|path| path.ends_with(".hcl")).collect();
    paths.sort();
    paths
}

fn run(agent: &TestAgent, path: &str) {
    let text = agent.cli_ok(&["job", "run", "-output", path]);
    let spec = serde_json::from_str::<Value>(&text).expect("JSON")["Job"].clone();
    let id = spec["ID"].as_str().expect("an id");
    agent.cli_ok(&["job", "run", "-detach", path]);
    if !spec["ParameterizedJob"].is_null() {
        let payload = agent.dir.path().join("payload.txt");
        fs::write(&payload, "a line").expect("the payload is written");
        let required = spec["ParameterizedJob"]["MetaRequired"].as_array().into_iter().flatten();
        let meta: Vec<String> = required.map(|key| format!("-meta={}=/etc/passwd", key.as_str().expect("a key"))).collect();
        let mut command = vec!["job", "dispatch", "-detach"];
        command.extend(meta.iter().map(String::as_str));
        command.push(id);
        if spec["ParameterizedJob"]["Payload"] != "forbidden" {
            command.push(payload.to_str().expect("UTF-8"));
        }
        agent.cli_ok(&command);
        settled(agent, &child(agent, id), 1);
    } else if !spec["Periodic"].is_null() {
        agent.cli_ok(&["job", "periodic", "force", id]);
        settled(agent, &child(agent, id), 1);
    } else {
        let groups = spec["TaskGroups"].as_array().expect("groups");
        let count: u64 = groups.iter().map(|group| group["Count"].as_u64().unwrap_or_default()).sum();
        settled(agent, id, usize::try_from(count).expect("a small number").max(1));
    }
    agent.cli_ok(&["job", "stop", "-purge", "-detach", id]);
}

/// The id of the job that this job launched.
fn child(agent: &TestAgent, id: &str) -> String {
    let jobs = agent.get(&format!("/v1/jobs?prefix={id}/"));
    jobs[0]["ID"].as_str().expect("a launched job").to_owned()
}

fn settled(agent: &TestAgent, id: &str, count: usize) {
    agent.wait(&format!("{count} instances of {id} to run or to have run"), || {
        agent.count(id, "running") + agent.count(id, "complete") >= count
    });
}
