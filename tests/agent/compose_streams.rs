//! Tests the streams and processes of `compose run`, `exec` and `up`.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use pannier_kit::containers::can_run;
use pannier_kit::{program, signal};
use serde_json::json;

use crate::compose_up::{PROGRAMS, Project};

/// The command is process 1 and owns its terminal, also as another user. It gets typed lines and Ctrl-C.
fn check_run_in_terminal(project: &Project) {
    let terminal = nix::pty::openpty(None, None).expect("a terminal");
    let script = "trap 'exit 6' INT; read word </dev/tty; echo got $$ $TERM $(busybox tty) $word >/dev/stderr; sleep 30 & wait";
    let mut run = Command::new(program())
        .args(["compose", "run", "-it", "-u", "1000", "idle", "sh", "-c", script])
        .current_dir(project.path(""))
        .env("NOMAD_ADDR", project.agent.address())
        .stdin(terminal.slave.try_clone().expect("a descriptor"))
        .stdout(terminal.slave)
        .spawn()
        .expect("the CLI runs");
    let mut user = File::from(terminal.master);
    user.write_all(b"tea\n").expect("a line");
    let answer = BufReader::new(&user).lines().map_while(Result::ok).find(|line| line.starts_with("got "));
    assert_eq!(answer.as_deref(), Some("got 1 xterm /dev/pts/0 tea"));
    user.write_all(b"\x03").expect("Ctrl-C");
    assert_eq!(run.wait().expect("it ends").code(), Some(6));
}

#[test]
fn commands_have_their_streams_from_start_to_end() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let hook = json!({"command": ["sh", "-c", "sleep 603 &"]});
    let idle = json!({"image": image, "post_start": [hook], "command": "sleep 600", "stop_signal": "SIGKILL"});
    let report = json!({"image": image, "command": ["sh", "-c", "busybox seq 3000; echo -n end"]});
    project.write("compose.yaml", &json!({"name": "shop", "services": {"idle": idle, "report": report}}).to_string());

    for run in 1..=2 {
        let output = project.ok(&["up", "--no-log-prefix", "report"]);
        assert_eq!(output.lines().filter(|line| line.parse::<u32>().is_ok()).count(), 3000, "run {run}");
        assert!(output.contains("\nend\n") && output.ends_with("exited with code 0\n"), "run {run}");
    }

    project.write(".env", "COLOUR=green\n");
    let script = "trap 'exit 5' TERM; read word; echo $$ $COLOUR $word; sleep 600 & wait";
    let mut command = Command::new(program());
    command.args(["compose", "run", "--name", "only", "-e", "COLOUR", "idle", "sh", "-c", script]);
    command.current_dir(project.path("")).env("NOMAD_ADDR", project.agent.address());
    let mut run = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the CLI runs");
    run.stdin.take().expect("a pipe").write_all(b"tea\n").expect("room in the pipe");
    let mut lines = BufReader::new(run.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    assert_eq!(lines.next().as_deref(), Some("1 green tea"));
    assert!(project.fails(&["run", "--name", "only", "idle", "id"]).contains("is in use"));
    signal(run.id(), "TERM");
    assert_eq!(run.wait().expect("it ends").code(), Some(5));
    assert_eq!(project.run(&["run", "idle", "absent"]).status.code(), Some(127));
    check_run_in_terminal(&project);

    project.ok(&["up", "-d", "idle"]);
    let links = "for link in exe fd/0; do busybox readlink /proc/$PPID/$link; done; cat /proc/$PPID/comm";
    assert_eq!(project.ok(&["exec", "idle", "sh", "-c", links]), "(reaper)\n", "the node's binary and descriptors are hidden");
    project.ok(&["exec", "-d", "idle", "sh", "-c", "sleep 601 &"]);
    project.agent.wait("the detached command", || project.ok(&["top", "idle"]).contains("sleep 601"));
    assert_eq!(project.run(&["exec", "idle", "sh", "-c", "sleep 602 & exit 3"]).status.code(), Some(3));
    project.ok(&["exec", "idle", "sh", "-c", "(busybox seq 1000000 && exec sleep 604) &"]);
    project.agent.wait("the writer that outlives its session", || {
        project.ok(&["top", "idle"]).lines().any(|line| line.trim_end().ends_with("sleep 604"))
    });
    let processes = project.ok(&["top", "idle"]);
    assert!(processes.contains("sleep 602") && processes.contains("sleep 603"), "{processes}");
    assert_eq!(project.ok(&["exec", "idle", "sh", "-c", "grep -l '^PPid:.1$' /proc/[0-9]*/status; :"]), "");
}
