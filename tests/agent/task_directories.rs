//! Tests the directories and the user of a task: who can read secrets, where they are stored, and what a strict umask changes.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use pannier_kit::containers::{can_run, serve};
use pannier_kit::leftovers::leftovers;
use pannier_kit::scripts::{CONTAINER, Script, first_output, import_image};
use pannier_kit::{TestAgent, signal};
use serde_json::json;

const ISOLATED: Script<'_> = Script { config: "network_mode = \"none\"", ..CONTAINER };
const KEY: &str = "template {\n destination = \"secrets/deep/key\"\n data = \"key\\n\"\n }\n identity {\n file = true\n }\n";

/// An agent whose directory other users can pass, as they can on a real node.
fn reachable_agent() -> TestAgent {
    let agent = TestAgent::new(&[]);
    fs::set_permissions(agent.dir.path(), fs::Permissions::from_mode(0o755)).expect("a mode");
    agent
}

fn nobody_can_read(path: &Path) -> bool {
    Command::new("cat").arg(path).uid(65_534).gid(65_534).output().expect("cat runs").status.success()
}

#[test]
fn secrets_are_in_memory_and_open_to_the_users_of_a_container_only() {
    if !can_run(&["busybox"]) {
        return;
    }
    let mut agent = reachable_agent();
    agent.launch();
    import_image(&agent, &json!({}));
    let task = &format!("{KEY} resources {{\n secrets = 2\n }}");
    let script = "echo $(busybox su web -c 'cat /secrets/deep/key; test -r /secrets/nomad_token && echo > /secrets/own && echo writes') \
        $(busybox stat -f -c '%T' /secrets) $(( $(busybox stat -f -c '%b * %S' /secrets) )); exec sleep 1000";
    agent.run_job(&Script { kind: "service", task, ..ISOLATED }.job("db", script));
    let (alloc, output) = first_output(&agent, "db");
    assert_eq!(output, "key writes tmpfs 2097152\n");
    let dir = agent.data_dir().join("alloc").join(alloc);
    assert!(nobody_can_read(&agent.data_dir().join("version")));
    let log = dir.join("alloc/logs/t.stdout.0");
    assert!(log.exists() && !nobody_can_read(&log));
    let key = dir.join("t/secrets/deep/key");
    assert!(key.exists() && !nobody_can_read(&key));

    agent.kill_agent();
    agent.launch();
    agent.cli_ok(&["job", "stop", "-detach", "db"]);
    agent.wait("the secrets to be removed", || !leftovers(&agent).contains_key("mounts"));
    assert_eq!(fs::read_dir(dir.join("t/secrets")).expect("the mount point").count(), 0, "nothing was written to the disk");
}

#[test]
fn a_container_without_task_directories_gets_only_those_in_use() {
    if !can_run(&["busybox"]) {
        return;
    }
    let agent = TestAgent::start();
    import_image(&agent, &json!({}));
    let start = |id: &str, task: &str| {
        let config = "network_mode = \"none\"\n task_directories = false";
        agent.run_job(&Script { kind: "service", config, task, ..CONTAINER }.job(id, "echo started; exec sleep 1000"));
        agent.data_dir().join("alloc").join(first_output(&agent, id).0)
    };
    let plain = start("plain", "");
    for unused in ["alloc/data", "alloc/tmp", "t/local", "t/secrets", "t/tmp"] {
        assert!(!plain.join(unused).exists(), "{unused}");
    }
    let with_key = start("with-key", "template {\n destination = \"secrets/key\"\n data = \"key\"\n }");
    let device = |path: &str| with_key.join(path).metadata().expect("a file").dev();
    assert_ne!(device("t/secrets/key"), device("t"));
}

#[test]
fn secrets_are_written_again_after_a_reboot() {
    if !can_run(&[]) {
        return;
    }
    let mut agent = TestAgent::start();
    let address = serve(b"fetched\n".to_vec());
    let task = &format!("{KEY} artifact {{\n source = \"http://{address}/file\"\n destination = \"secrets\"\n }}");
    let script = "test -s secrets/nomad_token && echo $(cat secrets/deep/key secrets/file); exec sleep 1000";
    let job = Script { kind: "service", driver: "raw_exec", task, ..CONTAINER }.job("db", script);
    agent.run_job(&job.replacen("attempts = 0", "attempts = 3\n delay = \"10ms\"", 1));
    let (alloc, _) = first_output(&agent, "db");
    agent.kill_agent();
    agent.task_pids().into_iter().for_each(|pid| signal(pid, "KILL"));
    umount2(&agent.data_dir().join("alloc").join(&alloc).join("t/secrets"), MntFlags::MNT_DETACH).expect("a tmpfs is mounted");
    agent.launch();
    agent.wait("the second start", || agent.cli(&["alloc", "logs", &alloc]).stdout == b"key fetched\nkey fetched\n");
}

#[test]
fn an_agent_in_a_new_mount_namespace_reaches_the_secrets_of_running_tasks() {
    if !can_run(&[]) {
        return;
    }
    let mut agent = TestAgent::new(&[]);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
            mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>).expect("separate mounts");
            agent.launch();
        });
    });
    let script = "echo own > secrets/own; echo ready; exec sleep 1000";
    agent.run_job(&Script { kind: "service", driver: "raw_exec", ..CONTAINER }.job("db", script));
    let own = agent.data_dir().join("alloc").join(first_output(&agent, "db").0).join("t/secrets/own");
    assert!(!own.exists());
    agent.kill_agent();
    agent.launch();
    agent.wait("the task's file", || own.exists());
}

#[test]
fn tasks_of_other_users_work_under_a_strict_umask() {
    if !can_run(&["busybox"]) {
        return;
    }
    // Threads share their umask otherwise.
    unshare(CloneFlags::CLONE_FS).expect("a umask of its own");
    umask(Mode::from_bits_truncate(0o027));
    let mut agent = reachable_agent();
    agent.env.extend([("HOME", "/root"), ("USER", "root")].map(|(name, value)| (name.to_owned(), value.to_owned())));
    agent.launch();
    import_image(&agent, &json!({"User": "web"}));
    let home = nix::unistd::User::from_name("nobody").expect("a look-up").expect("nobody").dir.display().to_string();
    let script = "echo $(cat $NOMAD_SECRETS_DIR/deep/key) $(umask) $HOME $USER";
    let task = &format!("{KEY} user = \"nobody\"");
    assert_eq!(Script { driver: "raw_exec", task, ..CONTAINER }.output(&agent, "raw", script), format!("key 0027 {home} nobody\n"));
    assert_eq!(Script { driver: "exec", task: KEY, ..CONTAINER }.output(&agent, "exec", script), format!("key 0022 {home} nobody\n"));
    assert_eq!(Script { task: KEY, ..ISOLATED }.output(&agent, "container", script), "key 0022 /data\n");
    let task = "user = \"nobody\"\n env {\n HOME = \"${HOME}/own\"\n }";
    assert_eq!(Script { driver: "raw_exec", task, ..CONTAINER }.output(&agent, "own", "echo $HOME"), format!("{home}/own\n"));
}

#[test]
fn users_of_a_directory_service_are_found_with_getent() {
    if !can_run(&[]) {
        return;
    }
    let mut agent = reachable_agent();
    let getent = agent.dir.path().join("getent");
    let script = r#"#!/bin/sh
        case "$1 $2" in
        "passwd ada@corp") echo 'ada@corp:*:70001:70000:Ada:/home/ada:/bin/sh' ;;
        "initgroups ada@corp") echo 'ada@corp              70002 70003' ;;
        *) exit 2 ;;
        esac"#;
    fs::write(&getent, script).and_then(|()| fs::set_permissions(&getent, fs::Permissions::from_mode(0o755))).expect("a program");
    agent.env.push(("PATH".to_owned(), format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", agent.dir.path().display())));
    agent.launch();
    let as_user = |task| Script { driver: "raw_exec", task, ..CONTAINER };
    let found = as_user("user = \"ada@corp\"").output(&agent, "ada", "echo $(id -u) $(id -G) $HOME");
    assert_eq!(found, "70001 70000 70002 70003 /home/ada\n");
    assert!(as_user("user = \"eve@corp\"").run(&agent, "eve", "true").unwrap_err().contains("unknown user"));
}
