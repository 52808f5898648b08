//! Tests that a task on the node's network gains no rights through the API on loopback.

use std::fs;
use std::net::TcpListener;

use pannier_kit::TestAgent;
use pannier_kit::containers::{can_run, write_image};
use pannier_kit::namespace::enter_own_network;
use serde_json::json;

const CONFIGURATION: &str = r#"
server { enabled = true }
client { enabled = true }
ports { consul = 8500 }
plugin "raw_exec" {
  config { enabled = true }
}
"#;

/// Defines `ask HOST PORT METHOD PATH HEADER`, which prints the status of the response.
const ASK: &str = r#"ask() {
  printf '%s %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 0\r\n%s\r\n\r\n' "$3" "$4" "$5" >"$NOMAD_TASK_DIR/request"
  busybox nc "$1" "$2" -e busybox sh -c 'busybox cat "$NOMAD_TASK_DIR/request"; busybox cat >"$NOMAD_TASK_DIR/response"'
  busybox head -n 1 "$NOMAD_TASK_DIR/response" | busybox cut -d ' ' -f 2
}
"#;

/// Drivers, each with a user.
const TASKS: [(&str, &str); 5] = [("docker", "root"), ("docker", "web"), ("exec", "nobody"), ("raw_exec", "nobody"), ("raw_exec", "root")];

fn start(configuration: &str, extra: &[&str]) -> TestAgent {
    let mut agent = TestAgent::persistent(&format!("{CONFIGURATION}{configuration}"), extra);
    fs::set_permissions(agent.dir.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).expect("tasks can enter");
    agent.launch();
    let image = agent.dir.path().join("box.tar");
    write_image(&image, "box:1", &json!({"Env": ["PATH=/bin"]}));
    agent.cli_ok(&["image", "import", image.to_str().expect("UTF-8")]);
    agent
}

/// Runs the script in a task, and returns the words of its output.
fn output(agent: &TestAgent, id: &str, (driver, user): (&str, &str), script: &str) -> Vec<String> {
    let mut config = json!({"command": "/bin/sh", "args": ["-c", format!("exec 2>&1\n{ASK}{script}")]});
    if driver == "docker" {
        (config["image"], config["network_mode"]) = (json!("box:1"), json!("host"));
    }
    let task = json!({"Name": "t", "Driver": driver, "User": user, "Config": config, "Identity": {"Env": true}, "Resources": {"CPU": 20, "MemoryMB": 32}});
    let group = json!({"Name": "g", "RestartPolicy": {"Attempts": 0, "Mode": "fail"}, "Tasks": [task]});
    agent.put("/v1/jobs", &json!({"Job": {"ID": id, "Type": "batch", "TaskGroups": [group]}}));
    agent.wait(&format!("{id} to end"), || agent.count(id, "complete") + agent.count(id, "failed") > 0);
    let allocations = agent.allocations(id);
    let logs = agent.cli_ok(&["alloc", "logs", allocations[0]["ID"].as_str().expect("an id")]);
    logs.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn a_task_has_only_the_rights_of_its_token() {
    if !can_run(&["busybox", "ip"]) {
        return;
    }
    enter_own_network();
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    let agent = start(if has_ipv6 { "addresses { http = \"127.0.0.1 ::1\" }" } else { "" }, &["-bootstrap"]);
    let (port, second) = (agent.port, if has_ipv6 { "::1" } else { "127.0.0.1" });
    let token = fs::read_to_string(agent.data_dir().join("server/operator-token")).unwrap();
    let script = format!(
        "ask 127.0.0.1 {port} GET /v1/jobs A:a
         ask 127.0.0.1 {port} PUT /v1/system/reconcile/summaries A:a
         ask {second} {port} PUT /v1/system/reconcile/summaries A:a
         ask {second} {port} DELETE /v1/job/other A:a
         ask {second} {port} PUT /v1/system/reconcile/summaries X-Nomad-Token:{}",
        token.trim()
    );
    for (number, task) in TASKS.into_iter().enumerate() {
        assert_eq!(output(&agent, &format!("j{number}"), task, &script), ["403", "403", "403", "403", "200"], "{task:?}");
    }
    assert_eq!(agent.try_request("PUT", "/v1/system/reconcile/summaries", "").unwrap().0, 200, "the operator needs no token");
    pages_and_consul_are_limited(&agent);
}

#[test]
fn a_task_of_an_agent_without_tokens_has_only_its_identity() {
    if !can_run(&["busybox", "ip"]) {
        return;
    }
    enter_own_network();
    let agent = start("", &[]);
    let script = format!(
        "ask 127.0.0.1 {0} GET /v1/jobs A:a
         ask 127.0.0.1 {0} GET /v1/services A:a
         ask 127.0.0.1 {0} GET /v1/services X-Nomad-Token:$NOMAD_TOKEN",
        agent.port
    );
    assert_eq!(output(&agent, "j", TASKS[0], &script), ["403", "403", "200"]);
    pages_and_consul_are_limited(&agent);
}

#[test]
fn a_task_of_an_upgraded_agent_may_still_read() {
    if !can_run(&["busybox", "ip"]) {
        return;
    }
    enter_own_network();
    let mut agent = start("", &[]);
    agent.kill_agent();
    // Versions before 0.18 have not written this file.
    fs::remove_file(agent.data_dir().join("local-users-restricted")).unwrap();
    agent.launch();
    let script = format!("ask 127.0.0.1 {0} GET /v1/jobs A:a; ask 127.0.0.1 {0} PUT /v1/system/gc A:a", agent.port);
    assert_eq!(output(&agent, "j", TASKS[0], &script), ["200", "403"]);
}

fn pages_and_consul_are_limited(agent: &TestAgent) {
    let (_, page) = agent.try_request("GET", "/ui/jobs/run", "").expect("the agent answers");
    let proof = page.split("name=\"proof\" value=\"").nth(1).and_then(|rest| rest.split('"').next()).expect("a form");
    let mut consul = std::net::TcpStream::connect("127.0.0.1:8500").expect("Consul's API");
    let request = "PUT /v1/agent/service/register HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 12\r\n\r\n{\"Name\":\"a\"}";
    std::io::Write::write_all(&mut consul, request.as_bytes()).expect("sent");
    assert!(std::io::read_to_string(consul).expect("a response").starts_with("HTTP/1.1 200"));
    let script = format!(
        "wget -qO- http://127.0.0.1:{0}/ui/jobs 2>&1 | grep -c '403 Forbidden\\|action=./ui/login'
         wget -qO- --post-data 'proof={proof}&form=1' http://127.0.0.1:{0}/ui/do/collect-garbage 2>&1 | grep -c '401 Unauthorized\\|403 Forbidden'
         ask 127.0.0.1 8500 GET /v1/catalog/services A:a
         ask 127.0.0.1 8500 PUT /v1/agent/service/deregister/a A:a",
        agent.port
    );
    assert_eq!(output(agent, "pages", TASKS[0], &script), ["1", "1", "200", "403"]);
    let (status, _) = agent.try_request("POST", "/ui/do/collect-garbage", &format!("proof={proof}&form=1")).expect("the agent answers");
    assert_eq!(status, 303, "the operator may send the same form");
}
