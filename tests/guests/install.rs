//! Tests `pannier install` and the packages in an emulated Debian guest with systemd and without a network.
//! The scripts in `tests/guests/scripts/` run in the guest.
//!
//! `PANNIER_PROGRAM=dist/pannier` tests a released program instead of this build.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use pannier::util::skipped::skipped;
use pannier_kit::containers::write_image;
use pannier_kit::scripts::{CONTAINER, Script};
use pannier_kit::{must, program};
use serde_json::json;

/// The time limit in seconds for each start of the guest. One takes about a minute on two cores.
const TIME_LIMIT: &str = "600";

/// The task records its process id, its start and its stop.
const JOB: &str = r#"
job "example" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap 'echo stopped >>/var/lib/task; exit' INT; echo $$ >/var/lib/task.pid; echo started >>/var/lib/task; while :; do sleep 1; done"]
      }
    }
  }
}
"#;

const NODE: &str = r#"
plugin "raw_exec" {
  config {
    enabled = true
  }
}
"#;

#[test]
fn an_installed_agent_is_ready_again_after_a_restart_of_the_machine() {
    run_in_guest("bundle", |work| {
        write_image(&work.join("tool.tar"), "tool:1", &json!({}));
        let bundle = ["bundle", "-o", "files/edge.tar", "-image", "tool.tar", "files/job.nomad.hcl"];
        must(Command::new(work.join("pannier")).args(bundle).current_dir(work));
    });
}

#[test]
fn a_node_joins_after_refused_attempts() {
    run_in_guest("join", add_program);
}

#[test]
fn the_first_release_is_upgraded_while_its_task_runs() {
    let Some(release) = std::env::var_os("PANNIER_RELEASE") else {
        return skipped("an upgrade from the first release: `scripts/test --from ef82540` builds it");
    };
    run_in_guest("first-release", |work| {
        fs::copy(release, work.join("files/first-release")).expect("the first release is copied");
        add_program(work);
    });
}

#[test]
fn an_upgrade_of_a_package_restarts_the_agent_and_no_task() {
    if Command::new("rpmbuild").arg("--help").output().is_err() {
        return skipped("the packages: rpmbuild is missing");
    }
    run_in_guest("package", |work| {
        must(Command::new("scripts/internal/package").arg(work.join("pannier")).arg(work).env("PANNIER_COMPRESSION", "none"));
        for path in fs::read_dir(work).expect("a directory").map(|entry| entry.expect("an entry").path()) {
            if let Some(kind) = path.extension().filter(|kind| *kind == "deb" || *kind == "rpm") {
                fs::rename(&path, work.join("files/pannier").with_extension(kind)).expect("the package is moved");
            }
        }
    });
}

#[test]
fn apparmor_confines_containers_with_their_checks_and_exec_sessions() {
    run_in_guest("apparmor", |work| {
        let check = json!({"Test": ["CMD-SHELL", "cat /proc/self/attr/current >/tmp/check"], "Interval": 5_000_000_000_u64});
        write_image(&work.join("files/shell.tar"), "example/shell:1", &json!({"Healthcheck": check}));
        // Only the profile keeps a container from writing to this mount.
        let mount = "mount {\n type = \"tmpfs\"\n target = \"/sys/kernel/security\"\n }";
        for (id, option) in [("confined", "no-new-privileges"), ("free", "apparmor=unconfined"), ("later", "seccomp=builtin")] {
            let config = format!("network_mode = \"host\"\n init = true\n security_opt = [{option:?}]\n {mount}");
            let job = Script { config: &config, task: "resources {\n memory = 64\n }", ..CONTAINER }
                .job(id, "cat /proc/self/attr/current >/tmp/task; sleep 3600");
            fs::write(work.join(format!("files/{id}.hcl")), job).expect("a job file");
        }
        add_program(work);
    });
}

fn add_program(work: &Path) {
    fs::rename(work.join("pannier"), work.join("files/pannier")).expect("the program is moved");
}

/// Runs a script at two starts of a new guest. `prepare` gets a directory with the program `pannier`, and with `files`, the guest's `/test`.
fn run_in_guest(script: &str, prepare: impl FnOnce(&Path)) {
    for program in ["qemu-system-x86_64", "mke2fs", "strip", "dpkg-deb", "busybox"] {
        if Command::new(program).arg("--help").output().is_err() {
            return skipped(format_args!("`pannier install` under systemd: {program} is missing"));
        }
    }
    let work = tempfile::tempdir().expect("a temporary directory");
    let files = work.path().join("files");
    fs::create_dir(&files).expect("a directory");
    for (from, to) in [(script, "run"), ("common", "common")] {
        fs::copy(Path::new("tests/guests/scripts").join(from), files.join(to)).expect("the guest's script is copied");
    }
    fs::write(files.join("node.hcl"), NODE).expect("a configuration file");
    fs::write(files.join("job.nomad.hcl"), JOB).expect("a job file");
    must(Command::new("strip").arg(program()).arg("-o").arg(work.path().join("pannier")));
    prepare(work.path());

    if crate::build_guest(Command::new("scripts/internal/build-systemd-guest").arg(&files).arg(work.path())).is_none() {
        return;
    }
    for expected in ["Restarting system", "TEST PASSED"] {
        let console = start_guest(work.path());
        println!("{console}");
        assert!(console.contains(expected), "{expected:?} is missing on the guest's console");
    }
}

/// Runs the guest until it restarts or turns itself off, and returns what it writes to its console.
fn start_guest(directory: &Path) -> String {
    let guest = output(
        Command::new("timeout")
            .args([TIME_LIMIT, "qemu-system-x86_64", "-accel", "tcg,thread=multi", "-cpu", "max", "-M", "q35", "-m", "1024", "-smp", "2"])
            .args(["-nodefaults", "-no-reboot", "-nographic", "-serial", "stdio", "-kernel", "kernel"])
            .args(["-drive", "file=disk,format=raw,if=none,id=disk,cache=unsafe", "-device", "nvme,drive=disk,serial=disk"])
            .args(["-append", "console=ttyS0 root=/dev/nvme0n1 rw quiet audit=0 systemd.show_status=0"])
            .current_dir(directory),
    );
    format!("{}{}", String::from_utf8_lossy(&guest.stdout), String::from_utf8_lossy(&guest.stderr))
}

fn output(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).output().expect("the command starts")
}
