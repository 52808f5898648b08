//! What Nomad's clients expect of the API beyond its routes: fields, errors and secrets.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use pannier_kit::TestAgent;
use serde_json::{Value, json};

use crate::acl::{ask, has_nomad, start};

const SIDECAR: &str = r#"job "side" {
  constraint {
    attribute = "${node.region}"
    value     = "eu"
  }
  group "g" {
    scaling {
      max = 3
    }
    task "t" {
      driver = "raw_exec"
      lifecycle {
        hook    = "prestart"
        sidecar = true
      }
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
    }
  }
}"#;

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// The code and the reason of the frame that closes a command's WebSocket at once.
fn exec_error(agent: &TestAgent, allocation: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", agent.port)).expect("a connection");
    write!(
        stream,
        "GET /v1/client/allocation/{allocation}/exec?command=%5B%22true%22%5D&task=t HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\n\
         Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    )
    .expect("the request is sent");
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    assert!(head[0].contains(" 101 "), "{head:?}");
    let mut start = [0; 4];
    reader.read_exact(&mut start).expect("a frame");
    assert_eq!(start[0], 0x88, "a close frame");
    let mut reason = vec![0; usize::from(start[1]) - 2];
    reader.read_exact(&mut reason).expect("its reason");
    (u16::from_be_bytes([start[2], start[3]]), String::from_utf8(reason).expect("UTF-8"))
}

#[test]
fn jobs_and_allocations_have_nomads_fields() {
    let agent = TestAgent::start_with(&["-region", "eu"]);
    let mut job = agent.put("/v1/jobs/parse", &json!({"JobHCL": SIDECAR}));
    assert_eq!((&job["Name"], &job["Type"]), (&json!("side"), &Value::Null));
    assert!(text(&agent.put("/v1/jobs", &json!({"Job": job}))["Warnings"]).contains("the sidecars run until"));
    agent.wait_count("side", "running", 1);
    let id = text(&agent.allocations("side")[0]["ID"]).to_owned();
    assert_eq!(agent.cli_ok(&["alloc", "exec", &id, "echo", "runs"]).trim(), "runs");
    assert_eq!(agent.get(&format!("/v1/allocation/{id}"))["NetworkStatus"], json!({"InterfaceName": "", "Address": "", "DNS": null}));

    let stored = agent.get("/v1/job/side");
    let (scaling, policy) = (&stored["TaskGroups"][0]["Scaling"], &agent.get("/v1/scaling/policies?job=&type=")[0]);
    assert_eq!((&scaling["ID"], &scaling["Target"]), (&policy["ID"], &json!({"Namespace": "default", "Job": "side", "Group": "g"})));
    let plan = agent.put("/v1/job/side/plan", &json!({"Job": stored, "Diff": true}));
    assert!(plan["Diff"]["Type"] == "None" && !text(&plan["Warnings"]).contains("is not a field"), "{plan}");
    assert_eq!(agent.count("side", "running"), 1);

    job["NodePool"] = "gpu".into();
    let group = &mut job["TaskGroups"][0];
    group["Volumes"] = json!({"v": {"Type": "host", "Source": "v"}});
    group["Tasks"][0]["VolumeMounts"] = json!([{"Volume": "v", "Destination": "/v"}]);
    group["Tasks"][0]["CSIPluginConfig"] = json!({"ID": "p", "Type": "node", "MountDir": "", "HealthTimeout": 0});
    for path in ["/v1/validate/job", "/v1/job/side/plan", "/v1/jobs"] {
        let reply = agent.put(path, &json!({"Job": job}));
        assert!(text(&reply["Warnings"]).contains("no node pool \"gpu\""), "{path}: {reply}");
        assert!(text(&reply["Warnings"]).contains("the pools are all, default"), "{path}: {reply}");
    }
    let task = &agent.get("/v1/job/side")["TaskGroups"][0]["Tasks"][0];
    assert_eq!((&task["CSIPluginConfig"]["MountDir"], &task["VolumeMounts"][0]["SELinuxLabel"]), (&json!("/csi"), &json!("")));

    let unknown = "0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8";
    assert_eq!(exec_error(&agent, unknown), (1008, format!("Unknown allocation {unknown:?}")));
    let keys = agent.get("/.well-known/jwks.json");
    assert_eq!([&keys["keys"][0]["alg"], &keys["keys"][1]["alg"]], ["EdDSA", "RS256"], "{keys}");
    assert_eq!(agent.get("/.well-known/jwks.json"), keys);
}

#[test]
fn a_node_keeps_its_last_drain() {
    let mut agent = start();
    let token = agent.put("/v1/acl/token", &json!({"Type": "management"}));
    text(&token["SecretID"]).clone_into(&mut agent.token);
    let node = format!("/v1/node/{}", text(&agent.get("/v1/nodes")[0]["ID"]));
    let drain = |spec: Value, message: &str| {
        agent.put(&format!("{node}/drain"), &json!({"DrainSpec": spec, "MarkEligible": true, "Meta": {"message": message}}));
        agent.get(&node)["LastDrain"].clone()
    };
    // A drain waits for a batch job until its deadline.
    let task = json!({"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["600"]}});
    agent.put("/v1/jobs", &json!({"Job": {"ID": "long", "Type": "batch", "TaskGroups": [{"Name": "g", "Tasks": [task]}]}}));
    agent.wait_count("long", "running", 1);
    let (started, changed) = (drain(json!({"Deadline": 0}), "disk"), drain(json!({"Deadline": 0}), "two disks"));
    assert_eq!((&started["Status"], &started["AccessorID"]), (&json!("draining"), &token["AccessorID"]));
    assert_eq!((&changed["StartedAt"], &changed["Meta"]["message"]), (&started["StartedAt"], &json!("two disks")));
    let cancelled = drain(Value::Null, "no disk came");
    assert_eq!((&cancelled["Status"], &cancelled["Meta"]["message"]), (&json!("canceled"), &json!("no disk came")));
    assert_eq!(drain(Value::Null, "again"), cancelled, "there was no drain to cancel");

    drain(json!({"Deadline": -1}), "now");
    agent.wait("the drain to end", || agent.get(&node)["LastDrain"]["Status"] == "complete");
    assert!(!agent.cli_ok(&["node", "status", "-token", &agent.token, "-self"]).contains("Drain Message"));
    agent.kill_agent();
    agent.launch();
    assert_eq!(agent.get("/v1/nodes")[0]["LastDrain"]["Meta"]["message"], "now");
}

#[test]
fn a_secret_is_read_by_its_token_and_by_its_creator() {
    let mut agent = start();
    let operator = agent.token.clone();
    let other = agent.put("/v1/acl/token", &json!({"Type": "management"}));
    agent.put("/v1/acl/policy/empty", &json!({"Rules": ""}));
    assert_eq!(ask(&mut agent, &operator, "PUT", "/v1/acl/policy/empty", r#"{"Rule": "node {}"}"#).0, 400);
    let made = agent.put("/v1/acl/token", &json!({"Policies": ["empty", "read"]}));
    let (accessor, secret) = (text(&made["AccessorID"]), text(&made["SecretID"]));
    let path = format!("/v1/acl/token/{accessor}");
    agent.put(&path, &json!({"Name": "renamed", "Policies": ["empty", "read"]}));
    agent.kill_agent();
    agent.launch();
    for (token, path, is_shown) in [
        (operator.as_str(), path.as_str(), true),
        (secret, path.as_str(), true),
        (secret, "/v1/acl/token/self", true),
        (secret, "/v1/jobs", false),
        (text(&other["SecretID"]), path.as_str(), false),
        (operator.as_str(), "/v1/acl/tokens", false),
    ] {
        let (status, body) = ask(&mut agent, token, "GET", path, "");
        assert_eq!((status, body.contains(secret)), (200, is_shown), "{path}: {body}");
    }
    assert!(!agent.cli_ok(&["acl", "token", "self", "-token", secret]).contains(secret));
    assert!(!agent.cli_ok(&["acl", "token", "info", "-json", "-token", &operator, accessor]).contains(secret));
    assert!(!agent.log().contains(secret));

    // A wrong name must not look like a revoked machine to pannier's command.
    assert_eq!(ask(&mut agent, &operator, "PUT", "/v1/agent/force-leave?node=nope", "").0, 200);
    assert!(!agent.cli(&["server", "force-leave", "-token", &operator, "nope"]).status.success());
    let (_, problem) = ask(&mut agent, &operator, "DELETE", "/v1/operator/raft/peer?id=nope", "");
    assert!(problem.starts_with("id \"nope\" was not found in the Raft configuration"), "{problem}");
    if has_nomad() {
        let mut command = Command::new("nomad");
        command.args(["acl", "token", "info", accessor]).env("NOMAD_ADDR", agent.address()).env("NOMAD_TOKEN", &operator);
        let output = command.stdin(Stdio::null()).output().expect("it starts");
        assert!(String::from_utf8_lossy(&output.stdout).contains(secret), "{output:?}");
    }
}
