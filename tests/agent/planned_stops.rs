//! What precedes a planned stop: the downloads of the new version, and the drain of the old instance.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use pannier_kit::TestAgent;
use pannier_kit::containers::can_run;
use serde_json::json;

use crate::compose_up::{PROGRAMS, Project};

const WITH_ARTIFACT: &str = r#"
job "app" {
  group "g" {
    count = 2
    update {
      min_healthy_time = "0s"
    }
    task "t" {
      driver = "raw_exec"
      secret "login" {
        provider = "nomad"
        path     = "nomad/jobs/app"
      }
      ARTIFACT
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
    }
  }
}"#;

#[test]
fn instances_run_until_the_new_artifact_is_there_and_it_is_downloaded_once() {
    let agent = TestAgent::start();
    agent.cli_ok(&["var", "put", "nomad/jobs/app", "key=sesame"]);
    let is_stable = || agent.get("/v1/job/app")["Stable"] == true;
    agent.run_job(&WITH_ARTIFACT.replace("ARTIFACT", ""));
    agent.wait("the first version", is_stable);

    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let source = format!("http://{}/${{secret.login.key}}/page", server.local_addr().expect("an address"));
    agent.run_job(&WITH_ARTIFACT.replace("ARTIFACT", &format!("artifact {{\n source = \"{source}\"\n }}")));
    let (mut stream, _) = server.accept().expect("a request");
    drop(server);
    let head: Vec<String> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    assert_eq!(head[0], "GET /sesame/page HTTP/1.1");
    assert_eq!(agent.allocations("app").iter().map(|row| &row["DesiredStatus"]).collect::<Vec<_>>(), ["run", "run"]);
    assert!(agent.cli_ok(&["job", "deployments", "app"]).contains("downloading for g"));

    stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 3\r\n\r\nnew").expect("a response");
    agent.wait("the second version", is_stable);
    for row in agent.allocations("app").iter().filter(|row| row["JobVersion"] == 1) {
        assert_eq!(agent.cli_ok(&["alloc", "fs", row["ID"].as_str().expect("an ID"), "t/local/page"]).trim(), "new");
    }
    let downloads = agent.data_dir().join("client/artifacts");
    agent.wait("the removal of the download", || downloads.read_dir().expect("a directory").next().is_none());
}

#[test]
fn a_wrong_source_with_another_count_stops_nothing() {
    let agent = TestAgent::start();
    agent.cli_ok(&["var", "put", "nomad/jobs/app", "key=sesame"]);
    let until_stable = |version: u64| {
        agent.wait("a stable version", || {
            let job = agent.get("/v1/job/app");
            job["Version"] == version && job["Stable"] == true
        });
    };
    let wanted = || {
        let rows = agent.allocations("app").into_iter().filter(|row| row["DesiredStatus"] == "run");
        rows.map(|row| row["ID"].to_string()).collect::<BTreeSet<_>>()
    };
    agent.run_job(&WITH_ARTIFACT.replace("ARTIFACT", ""));
    until_stable(0);
    let before = wanted();
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let artifact = format!("artifact {{\n source = \"http://{}/typo\"\n }}", server.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in server.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ = stream.write_all(b"HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
        }
    });
    for (count, version) in [("count = 1", 2), ("count = 3", 4)] {
        agent.run_job(&WITH_ARTIFACT.replace("ARTIFACT", &artifact).replace("count = 2", count));
        until_stable(version);
        assert_eq!(wanted(), before, "{count}");
    }
}

/// It listens only after a second, and each response takes another one.
const SLOW_SERVER: &str = "busybox mkdir -p /tmp/cgi-bin; (echo '#!/bin/sh'; echo 'sleep 1; echo; echo served') > /tmp/cgi-bin/slow; \
     busybox chmod +x /tmp/cgi-bin/slow; echo > /tmp/up; sleep 1; exec httpd -f -p 80 -h /tmp";

fn caller(image: &str, host: &str) -> serde_json::Value {
    let script = format!("while sleep 0.3; do (wget -qO- http://{host}/cgi-bin/slow | grep served || echo FAILED) & done");
    json!({"image": image, "stop_signal": "SIGKILL", "command": ["sh", "-c", script]})
}

fn assert_all_served(project: &Project, act: &str) {
    let log = || project.ok(&["logs", "caller"]);
    let before = log().matches("served").count();
    project.agent.wait("further calls", || log().matches("served").count() > before + 3);
    assert!(!log().contains("FAILED"), "{act}: {}", log());
}

#[test]
fn no_call_to_a_service_address_fails() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let (agent, image) = (&project.agent, project.registry.push("app:1", &json!({})));
    let run = |version: &str| {
        let config = json!({"image": image, "args": ["sh", "-c", SLOW_SERVER, version]});
        let check = json!({"Type": "tcp", "Interval": 1_000_000_000, "Timeout": 5_000_000_000_u64});
        let group = json!({
            "Name": "g", "Count": 2, "Update": {"MaxParallel": 1, "MinHealthyTime": 1},
            "Networks": [{"Mode": "bridge", "DynamicPorts": [{"Label": "http", "To": 80}]}],
            "Services": [{"Name": "api", "PortLabel": "http", "Checks": [check]}],
            "Tasks": [{"Name": "t", "Driver": "docker", "KillSignal": "SIGKILL", "Config": config}],
        });
        agent.put("/v1/jobs", &json!({"Job": {"ID": "api", "TaskGroups": [group]}}));
        agent.wait(version, || agent.get("/v1/job/api")["Stable"] == true);
    };
    run("first");
    project
        .write("compose.yaml", &json!({"name": "shop", "services": {"caller": caller(&image, "api.default.virtual.pannier")}}).to_string());
    project.ok(&["up", "--wait"]);
    assert_all_served(&project, "the start");
    run("second");
    assert_all_served(&project, "an update");
    for act in ["job restart api", "job restart -reschedule api", "job scale api 1"] {
        agent.cli_ok(&act.split(' ').collect::<Vec<_>>());
        assert_all_served(&project, act);
    }
}

#[test]
fn no_call_to_the_replicas_of_a_project_fails() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    for version in ["first", "second"] {
        let api = json!({
            "image": image, "stop_signal": "SIGKILL", "command": ["sh", "-c", SLOW_SERVER, version], "deploy": {"replicas": 2},
            "healthcheck": {"test": "wget -qO- http://127.0.0.1/up", "interval": "500ms", "retries": 100},
        });
        let mut caller = caller(&image, "api");
        caller["depends_on"] = json!({"api": {"condition": "service_healthy"}});
        project.write("compose.yaml", &json!({"name": "shop", "services": {"api": api, "caller": caller}}).to_string());
        project.ok(&["up", "--wait"]);
        assert_all_served(&project, version);
    }
    project.ok(&["restart", "api"]);
    assert_all_served(&project, "a restart");
}
