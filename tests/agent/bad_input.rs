//! Sends invalid and hostile input by HTTP and the CLI. Each must result in a clear error, change nothing, and leave the agent working.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use pannier_kit::TestAgent;
use serde_json::{Value, json};

fn job(id: &str) -> Value {
    json!({"Job": {"ID": id, "Type": "batch", "Datacenters": ["*"], "TaskGroups": [{
        "Name": "g", "Count": 1, "Tasks": [{
            "Name": "t", "Driver": "mock_driver", "Config": {"run_for": "1s"},
            "Resources": {"CPU": 20, "MemoryMB": 32},
        }],
    }]}})
}

/// Registers a modified job. Returns the status and the text of the response.
fn register(agent: &TestAgent, change: impl FnOnce(&mut Value)) -> (u16, String) {
    let mut body = job("bad");
    change(&mut body["Job"]);
    agent.try_request("PUT", "/v1/jobs", &body.to_string()).expect("the agent answers")
}

#[test]
fn wrong_registrations_are_refused_and_leave_nothing() {
    let agent = TestAgent::start();
    let (status, text) = agent.try_request("PUT", "/v1/jobs", "").expect("an answer");
    assert_eq!((status, text.trim()), (400, "Request body is empty"));
    let (status, text) = agent.try_request("PUT", "/v1/jobs", "{\"Job\": {\"ID\": }").expect("an answer");
    assert!(status == 400 && text.contains("line 1"), "{status} {text}");

    let (status, text) = register(&agent, |job| job["TaskGroups"][0]["Tasks"][0]["Driver"] = json!("warp_drive"));
    assert!((400..=500).contains(&status) && text.contains("warp_drive"), "{status} {text}");
    let (status, text) = register(&agent, |job| job["TaskGroups"][0]["Tasks"][0]["Resources"]["MemoryMB"] = json!(-5));
    assert!((400..=500).contains(&status) && text.to_lowercase().contains("memory"), "{status} {text}");
    let (status, text) = register(&agent, |job| job["TaskGroups"][0]["Tasks"][0]["Config"]["run_fro"] = json!("1s"));
    assert!((400..=500).contains(&status) && text.contains("run_fro") && text.contains("run_for"), "{status} {text}");
    let (status, text) = register(&agent, |job| job["Priority"] = json!(5000));
    assert!((400..=500).contains(&status) && text.contains("priority"), "{status} {text}");
    let (status, text) = register(&agent, |job| job["TaskGroups"][0]["Count"] = json!(-1));
    assert!((400..=500).contains(&status) && text.to_lowercase().contains("count"), "{status} {text}");
    let (status, text) = register(&agent, |job| job["TaskGroups"][0]["Count"] = json!(60_000));
    assert!(status == 400 && text.contains("50000 is the most (server.job_max_count)"), "{status} {text}");
    assert_eq!(agent.get("/v1/jobs"), json!([]), "nothing was registered");
    assert_eq!(agent.get("/v1/evaluations"), json!([]), "nothing was evaluated");
}

#[test]
fn more_than_any_node_has_is_explained() {
    let agent = TestAgent::start();
    let (status, _) = register(&agent, |job| job["TaskGroups"][0]["Tasks"][0]["Resources"]["MemoryMB"] = json!(900_000_000));
    assert_eq!(status, 200);
    agent.wait("the blocked evaluation", || {
        let evaluations = agent.get("/v1/job/bad/evaluations");
        evaluations.as_array().is_some_and(|rows| rows.iter().any(|row| row["FailedTGAllocs"]["g"]["DimensionExhausted"]["memory"] == 1))
    });
}

#[test]
fn a_huge_body_is_refused_and_the_agent_goes_on() {
    let agent = TestAgent::start();
    let mut stream = TcpStream::connect(("127.0.0.1", agent.port)).expect("connected");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    let length = 100 << 20;
    write!(stream, "PUT /v1/jobs HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n").expect("sent");
    let chunk = vec![b' '; 1 << 20];
    for _ in 0..100 {
        // The agent may close the connection before it has read everything.
        if stream.write_all(&chunk).is_err() {
            break;
        }
    }
    let mut response = String::new();
    let _ = stream.read_to_string(&mut response);
    if !response.is_empty() {
        assert!(response.starts_with("HTTP/1.1 413"), "{}", response.lines().next().unwrap_or_default());
    }
    let (status, text) =
        agent.try_request("PUT", "/v1/jobs", &format!("{{\"Job\": \"{}\"}}", "x".repeat(40 << 20))).unwrap_or((413, String::new()));
    assert_eq!(status, 413, "{text:.200}");
    agent.get("/v1/jobs");
}

#[test]
fn a_wrong_jobspec_is_pointed_at() {
    let agent = TestAgent::start();
    let path = agent.dir.path().join("wrong.nomad.hcl");
    std::fs::write(&path, "job \"x\" {\n  group \"g\" {\n    cuont = 2\n    task \"t\" {\n      driver = \"raw_exec\"\n    }\n  }\n}\n")
        .expect("written");
    for command in [["job", "validate"], ["job", "run"]] {
        let output = agent.cli(&[command[0], command[1], path.to_str().expect("UTF-8")]);
        let text = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains("wrong.nomad.hcl:3:5") && text.contains("count"), "{text}");
    }
    assert_eq!(agent.get("/v1/jobs"), json!([]));
}

#[test]
fn thousands_of_connections_and_slow_readers_do_no_harm() {
    let agent = TestAgent::start();
    // Opens as many connections as this process may have, at most 10,000.
    let limit = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).expect("a limit");
    let _ = nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE, limit.1, limit.1);
    let wanted = usize::try_from(limit.1).unwrap_or(usize::MAX).saturating_sub(200).min(10_000);
    let mut connections = Vec::new();
    // A client of the event stream that never reads.
    let mut slow = TcpStream::connect(("127.0.0.1", agent.port)).expect("connected");
    write!(slow, "GET /v1/event/stream HTTP/1.1\r\nhost: x\r\n\r\n").expect("sent");
    for _ in 0..wanted {
        match TcpStream::connect(("127.0.0.1", agent.port)) {
            Ok(stream) => connections.push(stream),
            Err(error) => {
                println!("{} connections, then: {error}", connections.len());
                break;
            }
        }
    }
    assert!(connections.len() > wanted / 2, "{} of {wanted}", connections.len());
    drop(connections);
    for ordinal in 0..50 {
        agent.wait("an answer under load", || {
            agent.try_request("PUT", "/v1/jobs", &job(&format!("load-{ordinal}")).to_string()).is_ok_and(|(status, _)| status == 200)
        });
    }
    assert_eq!(agent.get("/v1/jobs?prefix=load-").as_array().expect("jobs").len(), 50);
}

const HANGS: &str = r#"
job "hangs" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["1000"]
      }
      service {
        name = "hangs"
        check {
          name     = "stuck"
          type     = "script"
          command  = "/bin/sleep"
          args     = ["1000"]
          interval = "1s"
          timeout  = "1s"
        }
      }
    }
  }
}
"#;

#[test]
fn a_check_that_hangs_fails_and_leaves_nothing_behind() {
    let agent = TestAgent::start();
    agent.run_job(HANGS);
    agent.wait_count("hangs", "running", 1);
    let id = agent.allocations("hangs")[0]["ID"].as_str().expect("an id").to_owned();
    let checks = || agent.get(&format!("/v1/client/allocation/{id}/checks")).to_string();
    agent.wait("the check to fail", || checks().contains("no answer within 1s"));
    // A probe starts as soon as the previous one has timed out, so the task is hardly ever alone.
    let mut seen = BTreeSet::new();
    agent.wait("two probes to have ended", || {
        let running = agent.task_pids();
        seen.extend(running.iter().copied());
        running.len() <= 2 && seen.len() >= running.len() + 2
    });
    assert_eq!(agent.get("/v1/service/hangs"), json!([]), "nobody is sent there");
}

#[test]
fn a_variable_that_is_too_large_is_refused() {
    let agent = TestAgent::start();
    let path = agent.dir.path().join("large");
    std::fs::write(&path, "x".repeat(1 << 20)).expect("a file");
    let refused = agent.cli(&["var", "put", "app/large", &format!("value=@{}", path.display())]);
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && said.contains("limited to 64KiB") && said.len() < 500, "{said}");
    assert_eq!(agent.get("/v1/vars"), json!([]));
    agent.cli_ok(&["var", "put", "app/small", "value=1"]);
}
