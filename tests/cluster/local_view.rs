//! Tests the local view: root on a node without its servers sees and reaches the node's tasks, and nobody takes that for the cluster.

use std::path::Path;

use pannier_kit::cluster::Cluster;
use pannier_kit::{crash, program, request_by_socket};

const MARK: &str = "This is the local view";

const ALWAYS: &str = "X-Pannier-Local-View: always\r\n";

/// Runs a command as root on a machine. Returns its standard output, which must come from the local view.
fn local(cluster: &Cluster, name: &str, arguments: &[&str]) -> String {
    // A token cannot be checked, and must not be in the way.
    let output = crash::output(cluster.agent(name).within(program()).env("NOMAD_TOKEN", "unchecked").args(arguments));
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert!(output.status.success() && stderr.contains(MARK) && !stdout.contains(MARK), "{arguments:?}: {stdout}{stderr}");
    stdout
}

/// Starts `web` with one instance on each of two nodes. Returns the short ids of the allocation on `name`, and of the other one.
fn run_web(cluster: &mut Cluster, name: &str) -> [String; 2] {
    cluster.run_job("web", 2);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 2);
    [true, false].map(|is_own| {
        let row = cluster.running("web").into_iter().find(|row| (row["NodeName"] == name) == is_own).expect("one on each node");
        row["ID"].as_str().expect("an id")[..8].to_owned()
    })
}

fn reaches_its_task(cluster: &Cluster, name: &str, alloc: &str) {
    assert!(local(cluster, name, &["alloc", "status", alloc]).contains("running"));
    assert!(local(cluster, name, &["alloc", "logs", "-job", "web"]).contains("hello"));
    assert!(local(cluster, name, &["alloc", "fs", alloc]).contains("alloc/"));
    assert_eq!(local(cluster, name, &["alloc", "exec", "-i=false", alloc, "/bin/echo", "on site"]), "on site\n");
    assert!(local(cluster, name, &["node", "status", "-self"]).contains(alloc));
}

fn by_socket(socket: &Path, headers: &str, method: &str, path: &str) -> u16 {
    request_by_socket(socket, headers, method, path).map_or(0, |(status, _)| status)
}

#[test]
fn root_on_a_node_without_servers_reaches_its_tasks_and_scripts_get_errors() {
    let Some(mut cluster) = Cluster::new("local", &["s1", "c1", "c2"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    let [own, other] = run_web(&mut cluster, "c1");
    assert!(cluster.cli("c1", &["job", "status", "web"]).contains(&other), "a connected node shows the cluster");

    cluster.cut_off("c1");
    cluster.kill("c1");
    cluster.start("c1");
    let socket = cluster.agent("c1").data_dir().join("api.sock");
    cluster.wait("the restarted agent", |_| by_socket(&socket, ALWAYS, "GET", "/v1/jobs") == 200);
    reaches_its_task(&cluster, "c1", &own);
    let status = local(&cluster, "c1", &["job", "status", "web"]);
    assert!(status.contains(&own) && !status.contains(&other) && status.contains("running: 1 instance"), "{status}");
    assert!(local(&cluster, "c1", &["status"]).contains("web"));
    assert!(local(&cluster, "c1", &["status", &own]).contains("running"));
    let before = cluster.agent("c1").task_pids();
    local(&cluster, "c1", &["alloc", "restart", &own]);
    cluster.wait("the task to restart", |cluster| cluster.agent("c1").task_pids().iter().any(|pid| !before.contains(pid)));

    for (method, path) in [("DELETE", "/v1/job/web"), ("GET", "/v1/vars"), ("GET", "/v1/event/stream")] {
        assert_eq!(by_socket(&socket, ALWAYS, method, path), 503, "{path}");
    }
    assert_eq!(by_socket(&socket, "X-Pannier-Local-View: yes\r\n", "GET", "/v1/jobs"), 400);
    // Each of these waits for the servers in vain, so they run at the same time.
    std::thread::scope(|scope| {
        for arguments in [&["job", "status", "-json", "web"][..], &["job", "stop", "web"]] {
            let mut command = cluster.agent("c1").within(program());
            scope.spawn(move || {
                let output = crash::output(command.args(arguments));
                let text = String::from_utf8_lossy(&output.stderr);
                assert!(!output.status.success() && output.stdout.is_empty() && text.contains("need the servers"), "{arguments:?}: {text}");
            });
        }
        scope.spawn(|| assert_eq!(by_socket(&socket, "", "GET", "/v1/jobs"), 503, "a request must ask for the local view"));
        let over_tcp = cluster.curl("c1", &["-s", "-H", ALWAYS.trim(), "http://127.0.0.1:4646/v1/job/web"]);
        assert!(over_tcp.starts_with("no server can be reached"), "{over_tcp}");
    });
}

#[test]
fn root_on_a_server_without_a_quorum_reaches_its_tasks() {
    let Some(mut cluster) = Cluster::new("quorum", &["s1", "s2"]) else { return };
    cluster.configure("server {\n  enabled = true\n}\nclient {\n  enabled = true\n}\n");
    cluster.bootstrap("s1");
    let token = cluster.join_token("server", &[]);
    cluster.join("s2", &token);
    cluster.wait("both nodes", |cluster| ["s1", "s2"].iter().all(|name| cluster.node_status(name) == "ready"));
    let [own, _] = run_web(&mut cluster, "s2");
    ["s1", "s2"].into_iter().for_each(|name| cluster.kill(name));
    cluster.start("s2");
    let socket = cluster.agent("s2").data_dir().join("api.sock");
    cluster.wait("the restarted agent", |_| by_socket(&socket, ALWAYS, "GET", "/v1/jobs") == 200);
    reaches_its_task(&cluster, "s2", &own);
}
