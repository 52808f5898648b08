//! Servers and nodes are upgraded one after the other, while jobs run and writes go on.
//!
//! `scripts/test --from COMMIT` builds an earlier release and names it in `PANNIER_RELEASE`.

mod returning_box;
mod writers;

use std::fs;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use pannier_kit::cluster::{Cluster, Load};

use writers::Writers;

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const NODES: [&str; 2] = ["c1", "c2"];

/// One node is newer than all servers for a while, the other older.
const ORDER: [&str; 5] = ["c1", "s1", "s2", "s3", "c2"];

#[test]
fn a_cluster_of_the_previous_release_is_upgraded_one_agent_at_a_time() {
    let Some(release) = std::env::var_os("PANNIER_RELEASE").map(PathBuf::from) else {
        return pannier::util::skipped::skipped("an upgrade from the previous release: `scripts/test --from COMMIT` builds it");
    };
    let Some(mut cluster) = Cluster::new("mixed", &ORDER) else { return };
    ORDER.iter().for_each(|name| cluster.use_binary(name, Some(release.clone())));
    cluster.form();
    cluster.join_clients(&["c1", "c2"]);
    run_on_each_node(&mut cluster);
    assert_dry_run_lists_steps(&cluster);
    let writers = Writers::start(&mut cluster);
    let tasks = NODES.map(|node| cluster.agent(node).task_pids());

    let mut acknowledged = Vec::new();
    for (step, name) in ORDER.into_iter().enumerate() {
        let others: Vec<String> = SERVERS.iter().filter(|other| **other != name).map(|other| (*other).to_owned()).collect();
        let load = Load::start(&format!("upgrade-{step}"), cluster.remotes(&others));
        cluster.kill(name);
        cluster.use_binary(name, None);
        cluster.start(name);
        // Old and new lead in turn.
        for leader in SERVERS {
            lead(&mut cluster, leader);
            let marker = format!("with-{name}-upgraded-under-{leader}");
            cluster.wait("writes by way of every server", |cluster| {
                SERVERS.iter().all(|server| cluster.agent(server).register(&marker, 0).0 == 200)
            });
            acknowledged.push(marker);
            cluster.wait("the nodes to be ready", |cluster| ["c1", "c2"].iter().all(|node| cluster.node_status(node) == "ready"));
        }
        acknowledged.extend(load.stop());
        if let Some(writers) = &writers {
            writers.check(&mut cluster);
        }
    }
    assert_eq!(["c1", "c2"].map(|node| cluster.agent(node).task_pids()), tasks, "the tasks did not notice");
    let mut jobs = vec![("first", 2), ("second", 2)];
    if writers.is_some() {
        jobs.extend(Writers::JOBS);
    }
    cluster.verify(&acknowledged, &jobs);
    SERVERS.iter().for_each(|server| cluster.kill(server));
    SERVERS.iter().for_each(|server| cluster.start(server));
    cluster.verify(&acknowledged, &jobs);
}

/// The command of this build asks the servers of the previous release, which have no project.
fn assert_dry_run_lists_steps(cluster: &Cluster) {
    let arguments = ["operator", "upgrade", "-dry-run", "/bin/true"];
    let output = cluster.agent("s1").within(pannier_kit::program()).args(arguments).output().expect("the command runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("pannier operator resume"), "{output:?}");
    assert!(!text.contains("Compose:"), "{output:?}");
}

/// The processes of two jobs, each on a node of its own.
fn run_on_each_node(cluster: &mut Cluster) -> [Vec<u32>; 2] {
    for (job, node) in [("first", "c1"), ("second", "c2")] {
        run_only_on(cluster, node, |cluster| {
            cluster.run_job(job, 2);
            cluster.wait("the job to run", |cluster| cluster.agent(node).task_pids().len() == 2);
        });
    }
    NODES.map(|node| cluster.agent(node).task_pids())
}

/// The other node takes no work during `run`.
fn run_only_on(cluster: &mut Cluster, node: &str, run: impl FnOnce(&mut Cluster)) {
    let other = cluster.node_id(if node == "c1" { "c2" } else { "c1" });
    cluster.cli("s1", &["node", "eligibility", "-disable", &other]);
    run(cluster);
    cluster.cli("s1", &["node", "eligibility", "-enable", &other]);
}

/// Repeats the request, because a server may still be starting.
fn lead(cluster: &mut Cluster, server: &str) {
    cluster.wait(&format!("{server} to lead"), |cluster| {
        let leads = cluster.leader() == server;
        if !leads {
            let address = &cluster.agent(server).ip;
            cluster.agent("s1").request("PUT", &format!("/v1/operator/raft/transfer-leadership?address={address}:4647"), None);
        }
        leads
    });
}

#[test]
fn members_replace_their_programs_one_after_the_other() {
    let Some(mut cluster) = Cluster::new("upgrade", &ORDER) else { return };
    let programs = tempfile::tempdir().expect("a directory");
    let [old, new, other_files, other_flags, other_program, for_arm] =
        ["old", "new", "other-files", "other-flags", "other-program", "for-arm"].map(|name| programs.path().join(name));
    if !strip_into(&old) {
        return;
    }
    let content = fs::read(&old).expect("a program");
    fs::write(&new, [&content[..], b"another build"].concat()).expect("a file");
    fs::write(&other_files, with_another_name(&content, b"seal.key")).expect("a file");
    fs::write(&other_flags, with_another_name(&content, b"memory-total-mb")).expect("a file");
    fs::copy("/bin/true", &other_program).expect("a file");
    fs::write(&for_arm, [&content[..18], b"\xb7", &content[19..100]].concat()).expect("a file");
    for file in [&new, &other_files, &other_flags] {
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).expect("its rights are set");
    }
    install(&mut cluster, &old);
    cluster.form();
    cluster.join_clients(&["c1", "c2"]);
    let tasks = run_on_each_node(&mut cluster);
    let upgrade = |file: &Path| ["operator".to_owned(), "upgrade".to_owned(), file.to_str().expect("UTF-8").to_owned()];
    let refused = |cluster: &Cluster, agent: &str, file: &Path, more: &[&str]| {
        let arguments = upgrade(file);
        cluster.cli_refused(agent, &[&arguments.each_ref().map(String::as_str), more].concat())
    };

    for (agent, file, more, expected) in [
        ("s1", &for_arm, &[][..], "the program is for aarch64, and no member has that processor"),
        ("s1", &other_program, &[], "it is no pannier that knows `operator upgrade`"),
        ("s1", &new, &["-token", "11111111-2222-3333-4444-555555555555"], "Permission denied"),
        ("c1", &new, &[], "Permission denied"),
        ("s1", &other_files, &[], "because the new one failed: the sealing key is missing"),
        ("s1", &other_flags, &[], "because the new one failed: it does not know the arguments"),
    ] {
        let message = refused(&cluster, agent, file, more);
        assert!(message.contains(expected), "{message}");
    }

    let arguments = upgrade(&new);
    let output = cluster.cli("s1", &arguments.each_ref().map(String::as_str));
    assert_eq!(output.lines().filter(|line| line.contains(": ready after ")).count(), ORDER.len(), "{output}");
    for name in ORDER {
        let directory = programs.path().join(name);
        assert!(fs::read(directory.join("pannier")).expect("a program").ends_with(b"another build"), "{name}");
        assert_eq!(fs::read_dir(directory).expect("a directory").count(), 1, "nothing is left beside the program of {name}");
    }
    assert_eq!(["c1", "c2"].map(|node| cluster.agent(node).task_pids()), tasks, "the tasks did not notice");
    let output = cluster.cli("s1", &arguments.each_ref().map(String::as_str));
    assert_eq!(output.lines().filter(|line| line.ends_with("runs this program")).count(), ORDER.len(), "{output}");
    cluster.verify(&[], &[("first", 2), ("second", 2)]);
}

#[test]
fn an_interrupted_upgrade_is_rolled_back_and_can_be_repeated() {
    let Some(mut cluster) = Cluster::new("interrupted", &["s1", "c1"]) else { return };
    let programs = tempfile::tempdir().expect("a directory");
    let [old, new, installed] = ["old", "new", "c1/pannier"].map(|name| programs.path().join(name));
    if !strip_into(&old) {
        return;
    }
    let size = |file: &Path| file.metadata().expect("a program").len();
    fs::write(&new, [&fs::read(&old).expect("a program")[..], b"another build"].concat()).expect("a file");
    install(&mut cluster, &old);
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    cluster.run_job("first", 2);
    cluster.wait("the job to run", |cluster| cluster.agent("c1").task_pids().len() == 2);
    let tasks = cluster.agent("c1").task_pids();

    // The node's new program stays unconfirmed, because it waits for the content of a configuration file.
    let configuration = cluster.agent("c1").data_dir().with_file_name("more.hcl");
    fs::remove_file(&configuration).expect("the file is removed");
    nix::unistd::mkfifo(&configuration, nix::sys::stat::Mode::S_IRWXU).expect("a named pipe");
    let arguments = ["operator", "upgrade", new.to_str().expect("UTF-8")];
    let mut command = cluster.agent("s1").within(pannier_kit::program()).args(arguments).spawn().expect("the command starts");
    let mut pipe = None;
    cluster.wait("the node's new program to start", |_| {
        pipe = fs::File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&configuration).ok();
        pipe.is_some()
    });
    command.kill().and_then(|()| command.wait()).expect("the command is killed");
    cluster.kill("c1");
    assert_eq!(size(&installed), size(&new));

    fs::remove_file(&configuration).expect("the pipe is removed");
    fs::write(installed.with_file_name(".pannier.arriving"), "a partial upload").expect("a file");
    cluster.start("c1");
    let program = format!("/v1/agent/program?node_id={}", cluster.node_id("c1"));
    cluster.wait("the node to be ready", |cluster| cluster.get(&program)["Ready"] == true);
    assert_eq!(cluster.get(&program)["TakenBack"], "the upgrade was interrupted before the agent was ready");
    assert_eq!(size(&installed), size(&old));
    assert_eq!(fs::read_dir(programs.path().join("c1")).expect("a directory").count(), 1, "nothing is left beside the program");

    let output = cluster.cli("s1", &arguments);
    assert!(output.contains("server s1 runs this program") && output.contains("node c1: ready after"), "{output}");
    assert_eq!(size(&installed), size(&new));
    assert_eq!(cluster.agent("c1").task_pids(), tasks);
}

#[test]
fn a_node_is_upgraded_when_it_returns_and_in_the_stages_of_a_job() {
    let Some(mut cluster) = Cluster::new("returning", &["s1", "c1"]) else { return };
    let programs = tempfile::tempdir().expect("a directory");
    let [old, new, installed] = ["old", "new", "c1/pannier"].map(|name| programs.path().join(name));
    if !strip_into(&old) {
        return;
    }
    fs::write(&new, [&fs::read(&old).expect("a program")[..], b"another build"].concat()).expect("a file");
    install(&mut cluster, &old);
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let file = new.to_str().expect("UTF-8");
    let message = cluster.cli_refused("s1", &["operator", "upgrade", "-stages", "missing", file]);
    assert!(message.contains("there is no job \"missing\""), "{message}");

    cluster.kill("c1");
    let output = cluster.agent("s1").within(pannier_kit::program()).args(["operator", "upgrade", file]).output().expect("the command runs");
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("the servers will upgrade the remaining node"), "{output:?}");

    // The restarted server finds the upgrade in its state.
    cluster.kill("s1");
    cluster.start("s1");
    cluster.start("c1");
    cluster.wait("the node to return", |cluster| cluster.node_status("c1") == "ready");
    cluster.wait("the node to be upgraded", |cluster| cluster.cli("s1", &["operator", "upgrade", "-status"]).contains("= complete"));
    assert!(fs::read(&installed).expect("a program").ends_with(b"another build"));

    let job = programs.path().join("till.hcl");
    fs::write(&job, STAGED_JOB).expect("a file");
    cluster.cli("s1", &["job", "run", "-detach", job.to_str().expect("UTF-8")]);
    let output = cluster.cli("s1", &["operator", "upgrade", "-stages", "till", old.to_str().expect("UTF-8")]);
    assert!(output.contains("the servers will upgrade the remaining node"), "{output}");
    cluster.wait("the observation", |cluster| cluster.cli("s1", &["operator", "upgrade", "-status"]).contains("observing until 2"));
    cluster.cli("s1", &["operator", "upgrade", "-promote"]);
    cluster.wait("the stages to pass", |cluster| cluster.cli("s1", &["operator", "upgrade", "-status"]).contains("= complete"));
    let status = cluster.cli("s1", &["operator", "upgrade", "-status"]);
    assert!(status.lines().any(|line| ["c1", "pilot", "upgraded"].iter().all(|word| line.contains(word))), "{status}");
    assert!(!fs::read(&installed).expect("a program").ends_with(b"another build"));
}

#[test]
fn a_download_goes_on_after_the_node_and_the_leader_have_died() {
    let Some(mut cluster) = Cluster::new("unconfirmed", &["s1", "c1"]) else { return };
    let programs = tempfile::tempdir().expect("a directory");
    let [old, new, installed] = ["old", "new", "c1/pannier"].map(|name| programs.path().join(name));
    if !strip_into(&old) {
        return;
    }
    fs::write(&new, [&fs::read(&old).expect("a program")[..], b"another build"].concat()).expect("a file");
    install(&mut cluster, &old);
    cluster.use_binary("s1", Some(new.clone()));
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).expect("its rights are set");
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    cluster.cli("s1", &["node", "hold", "-for", "1h", "-reason", "sale", "c1"]);
    cluster.cli_refused("s1", &["operator", "upgrade", "-timeout", "1h", new.to_str().expect("UTF-8")]);
    let status = |cluster: &Cluster| cluster.cli("s1", &["operator", "upgrade", "-status"]);
    let size = |file: &Path| file.metadata().expect("a program").len();
    let is_installed = || size(&installed) == size(&new);

    cluster.cli("s1", &["node", "hold", "-end", "c1"]);
    cluster.wait("the transfer", |cluster| status(cluster).contains("downloading"));
    ["s1", "c1"].iter().for_each(|name| cluster.kill(name));
    cluster.start("s1");
    cluster.wait_voters(1);
    cluster.start("c1");
    cluster.wait("the next transfer", |_| installed.with_file_name(".pannier.arriving").exists() || is_installed());
    cluster.wait("the node to be upgraded", |cluster| status(cluster).contains("= complete"));
    assert!(fs::read(&installed).expect("a program").ends_with(b"another build"));
}

const STAGED_JOB: &str = r#"job "till" {
  type = "system"
  update {
    max_parallel = 1
    stage "pilot" {
      sites   = ["c1"]
      observe = "1h"
    }
  }
  group "till" {
    task "till" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
    }
  }
}"#;

/// Copies this build without its symbols. Returns false if that is impossible, which is reported.
fn strip_into(file: &Path) -> bool {
    let is_done = Command::new("strip").args([pannier_kit::program(), "-o"]).arg(file).status().is_ok_and(|status| status.success());
    if !is_done {
        pannier::util::skipped::skipped("an upgrade by `operator upgrade`: `strip` is missing");
    }
    is_done
}

/// Gives each agent its own link to `program`: `NAME/pannier` in the same directory.
fn install(cluster: &mut Cluster, program: &Path) {
    for name in cluster.names() {
        let directory = program.with_file_name(&name);
        fs::create_dir(&directory).expect("a directory");
        fs::hard_link(program, directory.join("pannier")).expect("a link");
        cluster.use_binary(&name, Some(directory.join("pannier")));
    }
}

/// The program of a release that does not know a name which the agents use.
fn with_another_name(program: &[u8], name: &[u8]) -> Vec<u8> {
    with_replacement(program, name, &name.to_ascii_uppercase())
}

/// Both texts have the same length.
fn with_replacement(program: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    // A loop in this unoptimised crate would take minutes on a busy machine.
    let places: Vec<usize> = memchr::memmem::find_iter(program, old).collect();
    let mut program = program.to_vec();
    for at in places {
        program[at..at + old.len()].copy_from_slice(new);
    }
    program
}
