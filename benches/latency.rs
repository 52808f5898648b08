//! Measures the time from `POST /v1/jobs` to the task's first instruction, on a dev agent with a durable log and for one job at a time. For
//! comparison, the same run measures a plain fork and exec of the same program, and one fsync. Prints a table and one JSON line.
//!
//! The task is a small program (`shared/beacon.rs`) that sends a byte to a socket. The measured time ends when the byte arrives.

use std::fs::File;
use std::io::Write;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use pannier_kit::TestAgent;
use serde_json::json;

const JOBS: usize = 200;

fn main() {
    let agent = TestAgent::start();
    let socket_path = agent.dir.path().join("beacon");
    let socket = UnixDatagram::bind(&socket_path).expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    let program = beacon(agent.dir.path());
    let target = socket_path.to_str().expect("UTF-8").to_owned();

    let mut spawned = Vec::new();
    let mut synced = Vec::new();
    let mut submitted = Vec::new();
    let mut acknowledged = Vec::new();
    let mut file = File::create(agent.dir.path().join("fsync")).expect("a file");
    for ordinal in 0..JOBS {
        let start = Instant::now();
        let mut child = Command::new(&program).arg(&target).spawn().expect("fork and exec");
        wait_for_beacon(&socket);
        spawned.push(start.elapsed());
        child.wait().expect("reaped");

        let start = Instant::now();
        file.write_all(&[0; 256]).expect("written");
        file.sync_data().expect("synced");
        synced.push(start.elapsed());

        let job = json!({"Job": {"ID": format!("bench-{ordinal}"), "Type": "batch", "Datacenters": ["*"], "TaskGroups": [{
            "Name": "g", "Count": 1, "Tasks": [{
                "Name": "t", "Driver": "raw_exec",
                "Config": {"command": program, "args": [target]},
                "Resources": {"CPU": 20, "MemoryMB": 32},
            }],
        }]}});
        let start = Instant::now();
        agent.put("/v1/jobs", &job);
        acknowledged.push(start.elapsed());
        wait_for_beacon(&socket);
        submitted.push(start.elapsed());
        agent.wait_count(&format!("bench-{ordinal}"), "complete", 1);
    }
    let rows =
        [("submit_to_first_instruction", submitted), ("submit_acknowledged", acknowledged), ("fork_exec", spawned), ("fsync", synced)];
    println!("{:<30} {:>9} {:>9} {:>9}", "case (milliseconds)", "p50", "p99", "max");
    for (name, mut samples) in rows {
        samples.sort_unstable();
        let at = |percent: usize| samples[(samples.len() * percent / 100).min(samples.len() - 1)].as_secs_f64() * 1e3;
        println!("{name:<30} {:>9.3} {:>9.3} {:>9.3}", at(50), at(99), at(100));
        println!("{}", json!({"bench": "latency", "case": name, "jobs": JOBS, "p50_ms": at(50), "p99_ms": at(99), "max_ms": at(100)}));
    }
}

/// Compiles the task's program.
fn beacon(directory: &Path) -> PathBuf {
    let program = directory.join("beacon.program");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/shared/beacon.rs");
    let compiled = Command::new("rustc").args(["-O", "--edition=2024", source, "-o"]).arg(&program).status();
    assert!(compiled.expect("the compiler runs").success());
    program
}

fn wait_for_beacon(socket: &UnixDatagram) {
    socket.recv(&mut [0]).expect("the task starts");
}
