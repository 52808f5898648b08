//! Measures an idle dev agent beside ten idle tasks, after 150 others have run: the memory of all its processes, and what they use during a
//! period. Memory is the proportional share, so no other process may run the same program file. Prints a table and one JSON line.
//!
//! The measurement begins after a waiting time. `PANNIER_IDLE_SECONDS` sets the length of the waiting time and of the period (60 s each by
//! default).

use std::fs;
use std::time::Duration;

use pannier_kit::footprint::{WakeUps, figure, helpers};
use pannier_kit::sleepers::sleeper;
use pannier_kit::wait::observe;
use pannier_kit::{TestAgent, program};
use serde_json::{Value, json};

const FINISHED_JOBS: usize = 150;
const IDLE_TASKS: u32 = 10;

fn main() {
    let seconds = std::env::var("PANNIER_IDLE_SECONDS").ok().and_then(|text| text.parse().ok()).unwrap_or(60);
    let period = Duration::from_secs(seconds);
    let agent = TestAgent::start();
    for ordinal in 0..FINISHED_JOBS {
        let id = format!("finished-{ordinal}");
        agent.put("/v1/jobs", &short_job(&id));
        agent.wait_count(&id, "complete", 1);
    }
    agent.put("/v1/jobs", &sleeper("idle", IDLE_TASKS));
    agent.wait_count("idle", "running", IDLE_TASKS as usize);
    observe(period);

    let mut processes = helpers(&agent);
    processes.push(agent.pid());
    let used = || (cpu_ticks(agent.pid()), figure(agent.pid(), "io", "write_bytes:"));
    let (wake_ups, (ticks_before, written_before)) = (WakeUps::start(&processes), used());
    observe(period);
    let (wake_ups, (ticks, written)) = (wake_ups.count(), used());

    let megabytes = |pids: &[u32], key| pids.iter().map(|pid| figure(*pid, "smaps_rollup", key)).sum::<u64>() as f64 * 1024.0 / 1e6;
    let (shims, main_process) = processes.split_at(processes.len() - 1);
    let rows = [
        ("all_mb", "memory of all processes, MB", megabytes(&processes, "Pss:")),
        ("anonymous_mb", "anonymous memory, MB", megabytes(&processes, "Anonymous:")),
        ("agent_mb", "memory of the agent alone, MB", megabytes(main_process, "Pss:")),
        ("shim_mb", "memory of a shim, MB", megabytes(shims, "Pss:") / shims.len() as f64),
        ("threads", "threads of the agent", figure(agent.pid(), "status", "Threads:") as f64),
        ("wake_ups_per_second", "wake-ups per second", wake_ups as f64 / period.as_secs_f64()),
        ("cpu_percent", "processor of the agent, % of a core", (ticks - ticks_before) as f64 / period.as_secs_f64()),
        ("bytes_written", "bytes written by the agent", (written - written_before) as f64),
        ("program_mb", "program, MB", fs::metadata(program()).expect("the program exists").len() as f64 / 1e6),
    ];
    let mut line = json!({"bench": "footprint", "idle_seconds": seconds, "shims": shims.len()});
    for (key, label, value) in rows {
        println!("{label:<40} {value:>10.2}");
        line[key] = value.into();
    }
    println!("{line}");
}

fn short_job(id: &str) -> Value {
    let mut job = sleeper(id, 1);
    job["Job"]["Type"] = "batch".into();
    job["Job"]["TaskGroups"][0]["Tasks"][0]["Config"]["args"] = json!(["0"]);
    job
}

/// The user and system time in ticks of 10 ms.
fn cpu_ticks(pid: u32) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("the agent lives");
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    [11, 12].iter().filter_map(|field| fields.get(*field)?.parse::<u64>().ok()).sum()
}
