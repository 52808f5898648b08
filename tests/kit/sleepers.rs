//! Jobs whose tasks sleep, and a count of their running processes.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};

pub fn sleeper(id: &str, count: u32) -> Value {
    json!({"Job": {"ID": id, "Type": "service", "Datacenters": ["*"], "TaskGroups": [{
        "Name": "g", "Count": count, "EphemeralDisk": {"SizeMB": 10}, "Tasks": [{
            "Name": "t", "Driver": "raw_exec",
            "Config": {"command": "/bin/sleep", "args": ["100000"]},
            "Resources": {"CPU": 1, "MemoryMB": 10}, "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
        }],
    }]}})
}

/// The number of running instances by job. Read from the environments of the processes, independently of the agent.
pub fn running_sleeps(prefix: &str) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for entry in fs::read_dir("/proc").expect("/proc").flatten() {
        let is_sleep = fs::read_to_string(entry.path().join("comm")).is_ok_and(|name| name.trim() == "sleep");
        let environment = if is_sleep { fs::read(entry.path().join("environ")).unwrap_or_default() } else { Vec::new() };
        let job = environment.split(|byte| *byte == 0).find_map(|pair| std::str::from_utf8(pair).ok()?.strip_prefix("NOMAD_JOB_ID="));
        if let Some(job) = job.filter(|job| job.starts_with(prefix)) {
            *counts.entry(job.to_owned()).or_default() += 1;
        }
    }
    counts
}
