//! Reads from `/proc` what the processes of an agent use.

use std::collections::BTreeMap;
use std::fs;

use crate::TestAgent;
use crate::process::parent_of;

/// The agent's helper processes: the shims, and the name server if there is one.
pub fn helpers(agent: &TestAgent) -> Vec<u32> {
    let pids = fs::read_dir("/proc").expect("/proc").flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| parent_of(*pid) == Some(agent.pid())).collect()
}

/// The number after `key` in a file of a process, such as `Pss:` in `smaps_rollup`.
pub fn figure(pid: u32, file: &str, key: &str) -> u64 {
    try_figure(pid, file, key).unwrap_or_else(|| panic!("/proc/{pid}/{file} has no {key}"))
}

fn try_figure(pid: u32, file: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next()?.parse().ok())
}

/// Counts how often the threads of some processes go to sleep, which they do once for each wake-up. Threads that end are not counted.
pub struct WakeUps {
    pids: Vec<u32>,
    before: BTreeMap<String, u64>,
}

impl WakeUps {
    pub fn start(pids: &[u32]) -> Self {
        Self { pids: pids.to_vec(), before: switches_by_thread(pids) }
    }

    pub fn count(&self) -> u64 {
        switches_by_thread(&self.pids).iter().map(|(thread, now)| now.saturating_sub(*self.before.get(thread).unwrap_or(&0))).sum()
    }
}

fn switches_by_thread(pids: &[u32]) -> BTreeMap<String, u64> {
    let mut switches = BTreeMap::new();
    for pid in pids {
        for thread in fs::read_dir(format!("/proc/{pid}/task")).expect("the process lives").flatten() {
            let status = format!("task/{}/status", thread.file_name().display());
            switches.extend(try_figure(*pid, &status, "voluntary_ctxt_switches:").map(|count| (status, count)));
        }
    }
    switches
}
