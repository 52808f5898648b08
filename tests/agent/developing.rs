//! Tests `alloc cp`, `alloc port-forward` and `compose watch` with real containers.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use pannier_kit::containers::{Registry, can_run};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, program};
use serde_json::json;

const PROGRAMS: [&str; 3] = ["busybox", "docker-registry", "skopeo"];

/// A command that runs until it is dropped.
struct Background(Child);

impl Background {
    fn start(agent: &TestAgent, arguments: &[&str]) -> Self {
        let mut command = Command::new(program());
        command.args(arguments).env("NOMAD_ADDR", agent.address()).stdin(Stdio::null()).stdout(Stdio::piped());
        Self(command.spawn().expect("the command starts"))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn error_of(agent: &TestAgent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    assert!(!output.status.success(), "{arguments:?} succeeded");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn files_and_connections_reach_a_container_with_the_rights_of_its_user() {
    if !can_run(&PROGRAMS) {
        return;
    }
    enter_own_network();
    let registry = Registry::start();
    let image = registry
        .push("web:1", &json!({"User": "web", "Cmd": ["httpd", "-f", "-p", "127.0.0.1:8080", "-h", "/data"], "Volumes": {"/data": {}}}));
    let agent = TestAgent::start();
    let config = format!("config {{\nimage = \"{image}\"\nnetwork_mode = \"none\"\nkeep_rootfs = true\n}}");
    agent.run_job(&format!(
        "job \"web\" {{\ngroup \"g\" {{\ntask \"t\" {{\ndriver = \"docker\"\nkill_timeout = \"1s\"\n{config}\n}}\n}}\n}}"
    ));
    agent.wait_count("web", "running", 1);

    let dir = tempfile::tempdir().unwrap();
    let local = |name: &str| dir.path().join(name).display().to_string();
    let large: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
    fs::create_dir_all(local("site/sub")).unwrap();
    fs::write(local("site/sub/large"), &large).unwrap();
    agent.cli_ok(&["alloc", "cp", "-job", &local("site"), "web:/data"]);
    assert!(agent.cli_ok(&["alloc", "exec", "-job", "web", "ls", "-ln", "/data/site/sub"]).contains(" 1000 "));
    assert!(error_of(&agent, &["alloc", "cp", "-job", &local("site"), "web:/etc"]).contains("the task's user needs this right"));
    assert!(error_of(&agent, &["alloc", "cp", "-job", "web:/none", &local("none")]).contains("\"/none\": No such file"));
    assert!(error_of(&agent, &["alloc", "cp", "-job", "web:/proc/self/exe", &local("none")]).contains("/proc/self/exe"));
    let generated = agent.cli(&["alloc", "cp", "-job", "web:/tmp/../proc/meminfo", &local("none")]);
    assert!(String::from_utf8_lossy(&generated.stderr).contains("was left out") && !dir.path().join("none").exists());

    let id = agent.allocations("web")[0]["ID"].as_str().unwrap().to_owned();
    assert!(agent.cli_ok(&["alloc", "status", &id]).contains("VOLUME /data"));
    agent.cli_ok(&["alloc", "restart", &id]);
    agent.wait("the restart", || {
        let task = &agent.allocations("web")[0]["TaskStates"]["t"];
        task["Restarts"] == 1 && task["State"] == "running"
    });
    agent.cli_ok(&["alloc", "cp", &format!("{id}:/data/site/."), &local("back")]);
    assert!(fs::read(local("back/sub/large")).unwrap() == large, "the files outlive the restart");

    let mut forward = Background::start(&agent, &["alloc", "port-forward", "-job", "web", ":8080"]);
    let line = BufReader::new(forward.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    let address = line.split(' ').nth(1).unwrap();
    let fetch = || -> std::io::Result<Vec<u8>> {
        let (mut connection, mut response) = (TcpStream::connect(address)?, Vec::new());
        connection.write_all(b"GET /site/sub/large HTTP/1.0\r\n\r\n")?;
        connection.read_to_end(&mut response).map(|_| response)
    };
    let _idle = TcpStream::connect(address).unwrap();
    agent.wait("the file through the forwarded port", || fetch().is_ok_and(|response| response.ends_with(&large)));
    assert!(error_of(&agent, &["alloc", "port-forward", &id, "http"]).contains("labels []"));
}

#[test]
fn watch_sends_saved_files_and_restarts_with_them() {
    if !can_run(&[&PROGRAMS[..], &["nft"]].concat()) {
        return;
    }
    enter_own_network();
    let registry = Registry::start();
    let image = registry.push("app:1", &json!({"Cmd": ["sh", "-c", "cat /etc/app.conf > /tmp/read; exec sleep 600"]}));
    let (mut agent, dir) = (TestAgent::start(), tempfile::tempdir().unwrap());
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    fs::create_dir(dir.path().join("src")).unwrap();
    let rules = [
        "{action: sync, path: src, target: /app, ignore: ['*.log']}",
        "{action: sync+restart, path: app.conf, target: /etc/app.conf}",
        "{action: sync+exec, path: list, target: /list, exec: {command: [sh, -c, 'cat /list > /tmp/seen']}}",
    ];
    write(
        "compose.yaml",
        &format!("services:\n  app:\n    image: {image}\n    init: true\n    develop:\n      watch: [{}]\n", rules.join(", ")),
    );
    for (name, text) in [("src/old", "old"), ("src/debug.log", "ignored"), ("app.conf", "first"), ("list", "a")] {
        write(name, text);
    }
    let _watch = Background::start(&agent, &["compose", "-p", "dev", "--project-directory", dir.path().to_str().unwrap(), "watch"]);
    let wait_output = |agent: &TestAgent, command: &[&str], expected: &str| {
        let arguments = [&["alloc", "exec", "-job", "dev"], command].concat();
        agent.wait(&format!("{command:?} to print {expected:?}"), || agent.cli(&arguments).stdout == expected.as_bytes());
    };
    wait_output(&agent, &["cat", "/tmp/read", "/app/old", "/tmp/seen"], "firstolda");

    write("src/new", "new");
    fs::remove_file(dir.path().join("src/old")).unwrap();
    write("list", "b");
    wait_output(&agent, &["ls", "/app"], "new\n");
    wait_output(&agent, &["cat", "/tmp/seen"], "b");
    agent.cli_ok(&["alloc", "exec", "-job", "dev", "busybox", "chown", "77:77", "/etc/app.conf"]);
    write("app.conf", "second");
    wait_output(&agent, &["cat", "/tmp/read", "/app/new"], "secondnew");
    wait_output(&agent, &["busybox", "stat", "-c", "%u", "/etc/app.conf"], "77\n");

    agent.kill_agent();
    write("src/new", "saved meanwhile");
    agent.launch();
    wait_output(&agent, &["cat", "/app/new"], "saved meanwhile");
}
