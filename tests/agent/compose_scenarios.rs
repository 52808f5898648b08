//! Compares `compose` with the results that Docker gave for the scenarios in `tests/compose`. Each test runs one shard on one agent.

use std::path::Path;
use std::process::Command;

use pannier_kit::containers::can_run;
use pannier_kit::program;

fn assert_shard_matches_docker(host_paths: &str, shard: &str) {
    if !can_run(&["busybox", "ip", "nft", "nsenter", "python3", "unshare"]) {
        return;
    }
    let mut python = Command::new("python3");
    python.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compose/run_scenarios.py"));
    let output = python.args(["--host-paths", host_paths, "--shard", shard]).env("PANNIER_PROGRAM", program()).output().expect("it runs");
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
}

#[test]
fn shard_1_matches_docker_with_host_paths() {
    assert_shard_matches_docker("allowed", "1/3");
}

#[test]
fn shard_2_matches_docker_with_host_paths() {
    assert_shard_matches_docker("allowed", "2/3");
}

#[test]
fn shard_3_matches_docker_with_host_paths() {
    assert_shard_matches_docker("allowed", "3/3");
}

#[test]
fn shard_1_matches_docker_without_host_paths() {
    assert_shard_matches_docker("denied", "1/3");
}

#[test]
fn shard_2_matches_docker_without_host_paths() {
    assert_shard_matches_docker("denied", "2/3");
}

#[test]
fn shard_3_matches_docker_without_host_paths() {
    assert_shard_matches_docker("denied", "3/3");
}
