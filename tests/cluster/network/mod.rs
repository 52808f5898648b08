//! Tests the cluster network. This file has what the tests share.

mod paths;
mod services;

use std::fs;
use std::path::Path;
use std::process::Output;

use pannier_kit::cluster::Cluster;
use pannier_kit::scripts::{CONTAINER, Script};
use pannier_kit::{containers, program};
use serde_json::Value;

/// The default range overlaps the network between the machines of the tests.
pub const RANGE: &str = "10.72.0.0/14";

/// Whether this machine can run the tests. Reports what is missing.
pub fn is_possible() -> bool {
    let has_tun = Path::new("/dev/net/tun").exists();
    if !has_tun {
        pannier::util::skipped::skipped("the cluster network: needs /dev/net/tun");
    }
    has_tun && containers::can_run(&["nft", "busybox"])
}

/// Enables the network, and waits until every node has a path to each other one.
pub fn enable(cluster: &mut Cluster) {
    cluster.cli("s1", &["network", "enable", "-range", RANGE]);
    wait_for_paths(cluster);
}

pub fn wait_for_paths(cluster: &mut Cluster) {
    cluster.wait("a path between all nodes", |cluster| {
        let status = cluster.get("/v1/network");
        let nodes = status["Nodes"].as_array().expect("a list");
        let paths = |node: &Value| node["Peers"].as_array().into_iter().flatten().filter(|peer| peer["Path"] != "none").count();
        nodes.iter().all(|node| node["Status"] == "ready" && paths(node) == nodes.len() - 1)
    });
}

/// A node's part of `network status`.
pub fn status_of(cluster: &Cluster, node: &str) -> Value {
    cluster.get(&format!("/v1/network?node={node}"))["Nodes"][0].clone()
}

/// The blocks of a group in a bridge network whose service has this name and port. `more`: lines of the `service` block.
pub fn service(name: &str, port: u16, more: &str) -> String {
    format!(
        "network {{\n mode = \"bridge\"\n port \"main\" {{\n to = {port}\n }}\n }}\n service {{\n name = \"{name}\"\n port = \"main\"\n {more}\n }}"
    )
}

/// The block of a group in a bridge network without ports.
pub const CLIENT: &str = "network {\n mode = \"bridge\"\n }";

/// A script that serves a page on port 8080.
pub const SITE: &str = "echo hello > /local/index.html; exec busybox httpd -f -p 8080 -h /local";

/// The lines of a `service` block that only the ingress may call, for the host `site.test`.
pub const ROUTED: &str = "allow = []\n ingress {\n hosts = [\"site.test\"]\n tls = \"off\"\n }";

/// Waits until the ingress of `c1` serves that site.
pub fn wait_for_site(cluster: &mut Cluster) {
    let url = format!("http://{}/", cluster.agent("c1").ip);
    cluster.wait("the site", |cluster| cluster.curl("c1", &["-s", "-H", "Host: site.test", &url]) == "hello\n");
}

/// Like [`submit`], and waits until the task runs.
pub fn run(cluster: &mut Cluster, job: &str, node: &str, group: &str, script: &str) {
    submit(cluster, job, node, group, script);
    cluster.wait(&format!("{job} to run"), |cluster| cluster.running(job).len() == 1);
}

/// Submits an isolated task for a node, with the programs of this machine. `group`: lines of that block.
pub fn submit(cluster: &Cluster, job: &str, node: &str, group: &str, script: &str) {
    let group = &format!(
        "constraint {{\n attribute = \"${{node.unique.name}}\"\n value = \"{node}\"\n }}\n update {{\n max_parallel = 0\n }}\n {group}"
    );
    let task = "user = \"nobody\"\n resources {\n cpu = 20\n memory = 150\n }";
    let file = cluster.agent("s1").data_dir().with_file_name(format!("{job}.nomad.hcl"));
    fs::write(&file, Script { kind: "service", driver: "exec", group, task, ..CONTAINER }.job(job, script)).expect("a file");
    cluster.cli("s1", &["job", "run", "-detach", file.to_str().expect("UTF-8")]);
}

/// Runs a shell command in the task of a job.
pub fn exec(cluster: &Cluster, job: &str, script: &str) -> Output {
    let alloc = cluster.running(job)[0]["ID"].as_str().expect("an id").to_owned();
    cluster.agent("s1").within(program()).args(["alloc", "exec", "-i=false", &alloc, "/bin/sh", "-c", script]).output().expect("it runs")
}

/// Repeats a command until it succeeds. Returns its output.
pub fn exec_ok(cluster: &mut Cluster, job: &str, script: &str) -> String {
    let mut text = String::new();
    cluster.wait(&format!("{script:?} to succeed in {job}"), |cluster| {
        let output = exec(cluster, job, script);
        String::from_utf8_lossy(&output.stdout).trim().clone_into(&mut text);
        output.status.success()
    });
    text
}
