//! Tests an agent that is configured by a file and restarted while its tasks continue. It must reject settings that it does not support.

use std::process::Command;

use pannier::auth::Secret;
use pannier_kit::{TestAgent, free_port, is_alive, is_root, program};
use serde_json::Value;

pub const CONFIGURATION: &str = r#"
datacenter = "edge-1"
server {
  enabled          = true
  bootstrap_expect = 1
}
client {
  enabled    = true
  node_class = "small"
  meta {
    rack = "r7"
  }
  reserved {
    memory         = 64
    reserved_ports = "22,8500-8502"
  }
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
"#;

const JOB: &str = r#"
job "lasts" {
  datacenters = ["edge-*"]
  constraint {
    attribute = "${meta.rack}"
    value     = "r7"
  }
  group "g" {
    count = 2
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["100000"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

#[test]
fn an_orderly_restart_leaves_tasks_alone() {
    let mut agent = TestAgent::start_persistent(CONFIGURATION);
    let node = agent.get("/v1/nodes")[0].clone();
    assert_eq!((&node["Datacenter"], &node["NodeClass"]), (&"edge-1".into(), &"small".into()));
    if is_root() {
        agent.cli_ok(&["var", "put", "app/db", "password=hidden"]);
        let (status, response) = agent.try_request("GET", "/v1/var/app/db", "").expect("an answer");
        assert_eq!((status, response.contains("hidden")), (403, false), "only root reads variables on loopback");
        assert!(agent.cli_ok(&["var", "get", "app/db"]).contains("hidden"));
    }
    agent.run_job(JOB);
    agent.wait_count("lasts", "running", 2);
    let before = agent.task_pids();
    let status = agent.interrupt();
    assert!(status.success(), "{status}");
    assert!(before.iter().all(|pid| is_alive(*pid)), "a stop is not the end of its tasks");
    agent.launch();
    assert_eq!(agent.get("/v1/nodes")[0]["ID"], node["ID"], "the node keeps its id");
    agent.wait_count("lasts", "running", 2);
    if is_root() {
        assert_eq!(agent.task_pids(), before);
    }
    agent.cli_ok(&["job", "stop", "-purge", "lasts"]);
    agent.wait("the tasks to end", || !before.iter().any(|pid| is_alive(*pid)));
}

/// Most configurations of Nomad's clusters have this setting.
#[test]
fn with_acl_enabled_this_machine_needs_a_token_too() {
    let configuration = format!("{CONFIGURATION}acl {{\n  enabled = true\n}}\n");
    let mut agent = TestAgent::persistent(&configuration, &["-rpc-port", &free_port().to_string()]);
    // A new cluster takes over a token that is already there.
    let token = Secret::generate().reveal();
    let directory = agent.data_dir().join("server");
    std::fs::create_dir_all(&directory).expect("a directory");
    std::fs::write(directory.join("operator-token"), &token).expect("written");
    agent.token.clone_from(&token);
    agent.launch();
    agent.token.clear();
    let status = |path: &str| agent.try_get(path).expect("an answer").0;
    assert_eq!(["/v1/jobs", "/v1/agent/self", "/v1/client/stats", "/v1/vars"].map(status), [403; 4]);
    assert_eq!(["/v1/agent/health", "/v1/metrics", "/v1/status/leader", "/v1/regions"].map(status), [200; 4]);
    let (_, page) = agent.try_request("GET", "/ui/", "").expect("an answer");
    assert!(page.contains("/ui/login"), "{page}");
    if is_root() {
        assert!(agent.cli_ok(&["node", "status"]).contains("ready"));
        let made: Value = serde_json::from_str(&agent.cli_ok(&["acl", "bootstrap", "-json"])).expect("JSON");
        assert!(!agent.cli(&["acl", "bootstrap"]).status.success(), "it works once");
        made["SecretID"].as_str().expect("a secret").clone_into(&mut agent.token);
        assert_eq!(agent.get("/v1/agent/self")["config"]["ACL"]["Enabled"], true);
    }
}

/// Runs `pannier agent` with arguments that it must reject. Returns its output.
fn rejection(arguments: &[&str]) -> String {
    let output = Command::new(program()).arg("agent").args(arguments).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{text}");
    text
}

#[test]
fn what_it_cannot_honour_it_refuses_with_a_way_out() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("written");
        path.to_str().expect("UTF-8").to_owned()
    };
    let unknown = rejection(&["-config", &file("unknown.hcl", "datacentre = \"x\"\n")]);
    assert!(unknown.contains("unknown.hcl") && unknown.contains("datacentre") && unknown.contains("datacenter"), "{unknown}");
    let syntax = rejection(&["-config", &file("syntax.hcl", "server {\n  enabled = \n}\n")]);
    assert!(syntax.contains("syntax.hcl:2"), "{syntax}");
    assert!(rejection(&[]).contains("-dev"));
    assert!(rejection(&["-server", "-client", "-data-dir", "/proc/pannier"]).contains("data directory /proc/pannier"));
    assert!(rejection(&["-dev", "-bootstrap-expect", "3"]).contains("-bootstrap-expect"));
    let lookup =
        file("lookup.hcl", "server {\n  enabled = true\n  retry_join = [\"provider=aws tag_key=a secret_access_key=hidden\"]\n}\n");
    let [http, rpc] = [free_port(), free_port()].map(|port| port.to_string());
    let data = dir.path().join("data").to_str().expect("UTF-8").to_owned();
    let ports = ["-bind", "127.0.0.1", "-http-port", &http, "-rpc-port", &rpc, "-data-dir", &data];
    let error = rejection(&[&["-config", lookup.as_str()][..], &ports[..]].concat());
    assert!(error.contains("give their addresses or a DNS name") && !error.contains("hidden"), "{error}");
}

#[test]
fn jobs_run_where_their_volumes_are() {
    let volumes = "host_volume \"scratch\" {\n path = \"/tmp\"\n }\n host_volume \"certs\" {\n path = \"/etc\"\n read_only = true\n }\n";
    let agent = TestAgent::start_persistent(&CONFIGURATION.replace("  meta {", &format!("{volumes}  meta {{")));
    let id = agent.get("/v1/nodes")[0]["ID"].as_str().expect("an id").to_owned();
    let offered = &agent.get(&format!("/v1/node/{id}"))["HostVolumes"];
    assert_eq!(offered["certs"], serde_json::json!({"Name": "certs", "Path": "/etc", "ReadOnly": true, "ID": ""}));
    assert!(agent.cli_ok(&["node", "status", "-self", "-verbose"]).contains("scratch  false     /tmp"));

    let asking = |id: &str, source: &str| {
        let volume = format!("count = 1\n    volume \"v\" {{\n      type   = \"host\"\n      source = \"{source}\"\n    }}");
        JOB.replace("\"lasts\"", &format!("\"{id}\"")).replace("count = 2", &volume)
    };
    agent.run_job(&asking("writes", "scratch"));
    agent.wait_count("writes", "running", 1);
    agent.run_job(&asking("waits", "certs"));
    agent.wait("an answer", || agent.cli(&["job", "explain", "waits"]).status.success());
    let said = agent.cli_ok(&["job", "explain", "waits"]);
    assert!(said.contains("host volume certs for writing") && said.contains("read_only"), "{said}");
    let plan = agent.get("/v1/job/waits/evaluations");
    let reasons: Vec<_> = plan.as_array().into_iter().flatten().map(|row| &row["FailedTGAllocs"]["g"]["ConstraintFiltered"]).collect();
    assert!(reasons.iter().any(|reason| reason["missing compatible host volumes"] == 1), "{reasons:?}");
}

#[test]
fn node_pools_are_kept_from_the_command_line() {
    let agent = TestAgent::start_persistent(&CONFIGURATION.replace("node_class = \"small\"", "node_pool = \"edge\""));
    let file = agent.dir.path().join("pool.hcl").to_str().expect("UTF-8").to_owned();
    agent.cli_ok(&["node", "pool", "init", &file]);
    agent.cli_ok(&["node", "pool", "apply", &file]);
    assert!(agent.cli_ok(&["node", "pool", "info", "exam"]).contains("Scheduler Algorithm     = spread"));
    let json = agent.dir.path().join("pool.json").to_str().expect("UTF-8").to_owned();
    let changed = agent.cli_ok(&["node", "pool", "info", "-json", "example"]).replace("Nodes for examples.", "Changed.");
    std::fs::write(&json, changed).expect("written");
    agent.cli_ok(&["node", "pool", "apply", "-json", &json]);
    assert!(agent.cli_ok(&["node", "pool", "list", "-filter", "Name == \"example\""]).ends_with("example  Changed.\n"));
    let first = agent.cli(&["node", "pool", "list", "-per-page", "1"]);
    assert!(String::from_utf8_lossy(&first.stderr).contains("-page-token default"), "{first:?}");

    agent.run_job(&JOB.replace("  datacenters", "  node_pool = \"edge\"\n  datacenters"));
    agent.wait_count("lasts", "running", 2);
    assert!(agent.cli_ok(&["node", "pool", "jobs", "edge"]).contains("lasts"));
    assert!(agent.cli_ok(&["node", "pool", "nodes", "edge"]).contains("ready"));
    assert!(agent.cli_ok(&["node", "pool", "nodes", "example"]).contains("No nodes"));
    let refused = agent.cli(&["node", "pool", "delete", "edge"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    agent.cli_ok(&["node", "pool", "delete", "example"]);
    assert!(!agent.cli_ok(&["node", "pool", "list"]).contains("example"));
}

#[test]
fn a_namespace_forbids_the_drivers_of_its_specification() {
    let agent = TestAgent::start();
    let path = |name: &str| agent.dir.path().join(name).to_str().expect("UTF-8").to_owned();
    let apply = |file: &str, text: &str| {
        std::fs::write(path(file), text).expect("written");
        agent.cli(&["namespace", "apply", if file.ends_with("json") { "-json" } else { "-description=Team A" }, &path(file)])
    };
    let specification = "name = \"team-a\"\nmeta {\n  owner = \"ada\"\n}\ncapabilities {\n  disabled_task_drivers = [\"raw_exec\"]\n}\n";
    assert!(apply("team.hcl", specification).status.success());
    // Other changes keep the capabilities.
    agent.cli_ok(&["namespace", "apply", "-meta", "floor=2", "team-a"]);
    let status = agent.cli_ok(&["namespace", "status", "team-a"]);
    assert!(["Team A", "floor=2, owner=ada", "raw_exec"].iter().all(|text| status.contains(text)), "{status}");

    std::fs::write(path("job.hcl"), JOB.replace("  datacenters", "  namespace = \"team-a\"\n  datacenters")).expect("written");
    let refused = agent.cli(&["job", "run", &path("job.hcl")]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is not allowed in namespace \"team-a\""), "{refused:?}");
    let json = agent.cli_ok(&["namespace", "inspect", "team-a"]).replace("raw_exec", "docker");
    assert!(apply("team.json", &json).status.success());
    agent.cli_ok(&["job", "run", "-detach", &path("job.hcl")]);
    // The namespace of the command line is for files that name none.
    std::fs::write(path("job.hcl"), JOB).expect("written");
    agent.cli_ok(&["namespace", "apply", "team-b"]);
    agent.cli_ok(&["job", "run", "-detach", "-namespace", "team-b", &path("job.hcl")]);
    assert!(agent.cli_ok(&["job", "status", "-namespace", "team-b"]).contains("lasts"));

    for (text, reason) in [("description = \"x\"", "name"), ("name = \"a\"\nquota = \"q\"", "quota"), ("name = ", "wrong.hcl:1")] {
        let refused = apply("wrong.hcl", text);
        assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains(reason), "{refused:?}");
    }
}
