//! Tests machines at remote sites: wrong clocks, a full disk, restarts without flags, and bundles that are made without a network.

use std::fs;
use std::process::Output;

use pannier_kit::cluster::Cluster;
use pannier_kit::containers::{can_run, write_image};
use pannier_kit::disk::SmallDisk;
use pannier_kit::{crash, program, program_for, signal};
use serde_json::json;

const DAY: i64 = 86_400;

const NODE_FILE: &str = "client {\n  enabled = true\n}\n";

/// Runs `doctor` with the clock of the agent `name`. Returns the line about the clock, and the whole output.
fn doctor(cluster: &Cluster, name: &str, arguments: &[&str]) -> (String, String) {
    let (agent, env) = (cluster.agent(name), cluster.preload_env(name));
    let mut command = agent.within(program_for(&env));
    let Output { stdout, .. } = crash::output(command.envs(env).args(["doctor", "-data-dir"]).arg(agent.data_dir()).args(arguments));
    let text = String::from_utf8_lossy(&stdout).into_owned();
    (text.lines().find(|line| line.contains(" clock  ")).expect("a line about the clock").to_owned(), text)
}

fn wait_for_log(cluster: &mut Cluster, name: &str, text: &str) {
    cluster.wait(&format!("{text:?} in the log of {name}"), |cluster| cluster.agent(name).log().contains(text));
}

/// Waits until the agent has registered its node once more than `before` times.
fn wait_for_registration(cluster: &mut Cluster, name: &str, before: usize) {
    cluster.wait(&format!("{name} to register"), |cluster| registrations(cluster, name) > before);
}

fn registrations(cluster: &Cluster, name: &str) -> usize {
    cluster.agent(name).log().lines().filter(|line| line.contains("registered") && line.contains("ttl")).count()
}

#[test]
fn a_wrong_clock_is_named_and_nodes_recover_when_it_is_set() {
    let Some(mut cluster) = Cluster::new("clock", &["s1", "c1", "c2", "c3"]) else { return };
    cluster.preload();
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    let (server, token) = (cluster.agent("s1").ip.clone(), cluster.join_token("client", &[]));
    let nodes = [("c1", -365 * DAY, "365 days", "behind"), ("c2", 5 * DAY, "5 days", "ahead")];
    for (name, offset, _, _) in nodes {
        cluster.kill(name);
        cluster.set_clock(name, offset);
        cluster.start(name);
    }
    // By the clock of the new machine, its token has expired.
    cluster.set_clock("c3", 5 * DAY);
    cluster.launch("c3", &["-join", &server, "-token", &token]);

    for (name, _, difference, direction) in nodes {
        let message = format!("this machine's clock differs by {difference} from the server's (it is {direction}");
        wait_for_log(&mut cluster, name, &message);
        let (clock, all) = doctor(&cluster, name, &[]);
        assert!(clock.starts_with("broken") && clock.contains(&message) && !all.contains("join token"), "{all}");
    }
    wait_for_log(&mut cluster, "c3", "this machine's clock differs by about 5 days");
    assert!(doctor(&cluster, "c3", &["-join", &server]).0.contains("differs by 5 days"));
    cluster.cut_off("c1");
    assert!(doctor(&cluster, "c1", &[]).0.contains("differs by at least 365 days"), "its certificate shows it without a server");
    cluster.heal("c1");

    let before = ["c1", "c2", "c3"].map(|name| (name, registrations(&cluster, name)));
    before.iter().for_each(|(name, _)| cluster.set_clock(name, 0));
    for (name, count) in before {
        wait_for_registration(&mut cluster, name, count);
        let log = cluster.agent(name).log();
        assert!(!log.contains("(UNIX)") && !log.contains("join token"), "{log}");
    }
}

#[test]
fn certificates_that_were_issued_under_a_wrong_clock_are_replaced() {
    let Some(mut cluster) = Cluster::new("future", &["s1", "c1"]) else { return };
    cluster.preload();
    let set_clocks = |cluster: &Cluster, offset| ["s1", "c1"].into_iter().for_each(|name| cluster.set_clock(name, offset));
    set_clocks(&cluster, 365 * DAY);
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    wait_for_registration(&mut cluster, "c1", 0);
    ["s1", "c1"].into_iter().for_each(|name| cluster.kill(name));
    set_clocks(&cluster, 0);
    let before = registrations(&cluster, "c1");
    ["s1", "c1"].into_iter().for_each(|name| cluster.start(name));
    wait_for_registration(&mut cluster, "c1", before);
}

#[test]
fn a_machine_that_boots_with_a_full_disk_runs_its_tasks() {
    let Some(mut cluster) = Cluster::new("reserve", &["s1"]) else { return };
    let data_dir = cluster.agent("s1").data_dir();
    let disk = SmallDisk::at(data_dir.clone());
    let reserved_files = || fs::read_dir(data_dir.join("reserve")).map_or(0, Iterator::count);
    // The job requests more space than this disk has.
    cluster.configure("client {\n  enabled = true\n  disk_total_mb = 4096\n}\n");
    cluster.bootstrap("s1");
    cluster.run_job("web", 1);
    cluster.wait("the task and the reserve", |cluster| cluster.running("web").len() == 1 && reserved_files() == 64);

    let old_tasks = cluster.agent("s1").task_pids();
    cluster.kill("s1");
    old_tasks.iter().for_each(|pid| signal(*pid, "KILL"));
    let filler = disk.fill();
    cluster.start("s1");
    wait_for_log(&mut cluster, "s1", "the agent starts with its reserved space. Free at least 32.0 MiB");
    cluster.wait("the task to run again", |cluster| cluster.agent("s1").task_pids().iter().any(|pid| !old_tasks.contains(pid)));

    fs::remove_file(filler).expect("the filler is removed");
    wait_for_log(&mut cluster, "s1", "the reserve is restored");
    assert_eq!(reserved_files(), 64);
}

#[test]
fn a_server_remembers_its_role_and_a_server_token_names_the_missing_flag() {
    let Some(mut cluster) = Cluster::new("role", &["s1", "s2"]) else { return };
    cluster.configure(NODE_FILE);
    cluster.bootstrap("s1");
    cluster.kill("s1");
    cluster.launch("s1", &[]);
    cluster.wait("a write", |cluster| cluster.agent("s1").register("web", 1).0 == 200);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 1);

    let (server, token) = (cluster.agent("s1").ip.clone(), cluster.join_token("server", &[]));
    let log = cluster.refused_again("s2", &token);
    assert!(log.contains("add `-server`"), "{log}");
    cluster.launch("s2", &["-server", "-join", &server, "-token", &token]);
    cluster.wait("the second machine's node", |cluster| cluster.node_status("s2") == "ready");
}

#[test]
fn a_bundle_takes_images_from_archives_without_a_network() {
    let Some(cluster) = Cluster::new("bundle", &["c1"]).filter(|_| can_run(&["busybox"])) else { return };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let job = |image: &str| {
        let text = format!("job \"web\" {{\n task \"web\" {{\n driver = \"docker\"\n config {{\n image = \"{image}\"\n }}\n }}\n}}\n");
        fs::write(dir.path().join("web.hcl"), text).expect("the job is written");
    };
    // The namespace has no route to a registry.
    let bundle = |archive: &str| {
        let output = crash::output(cluster.agent("c1").within(program()).current_dir(&dir).args(["bundle", "-image", archive, "web.hcl"]));
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    for (in_archive, in_job) in [("web:1", "web:1"), ("docker.io/library/web:latest", "web")] {
        write_image(&dir.path().join("web.tar"), in_archive, &json!({}));
        job(in_job);
        let (is_written, text) = bundle("web.tar");
        assert!(is_written && text.contains("1 images, 1 jobs"), "{text}");
    }
    for (archive, problem) in [("wbe.tar", "there is no such file"), ("web.hcl", "cannot load images from web.hcl")] {
        let (is_written, text) = bundle(archive);
        assert!(!is_written && text.contains(problem), "{text}");
    }
}
