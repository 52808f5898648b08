//! Resource usage of a group, from the v2 files if they exist, else from those of v1.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use super::paths::field;
use super::{CgroupPaths, Controller};
use crate::driver::TaskStats;
use pannier_model::memory_limit::MemoryLimit;
use pannier_model::run::RunUsage;
use pannier_util::clock::Timestamp;

/// Ticks per second in `cpuacct.stat`. Linux reports 100 to user space on every architecture.
const USER_HZ: u64 = 100;

/// The current usage. Fields that no mounted controller measures stay zero.
pub fn read(paths: &CgroupPaths) -> TaskStats {
    let mut stats = TaskStats { at: Timestamp::now(), memory_used: used_memory(paths).unwrap_or(0), ..TaskStats::default() };
    if let Some(dir) = &paths.v2 {
        read_v2(dir, &mut stats);
    }
    for (controller, dir) in &paths.v1 {
        read_v1(*controller, dir, &mut stats);
    }
    stats
}

/// The two values that the history needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BriefStats {
    pub cpu_total: Option<Duration>,
    /// As [`TaskStats::memory_used`].
    pub memory: Option<u64>,
}

/// Reads two files, where [`read`] reads up to fifteen. `None` stands for a value that no mounted controller measures.
pub fn read_brief(paths: &CgroupPaths) -> BriefStats {
    BriefStats { cpu_total: cpu_time(paths), memory: used_memory(paths) }
}

fn used_memory(paths: &CgroupPaths) -> Option<u64> {
    let (dir, names) = match paths.v1.get(&Controller::Memory) {
        Some(dir) => (Some(dir), ["total_rss", "total_shmem", "total_mapped_file"]),
        None => (paths.v2.as_ref(), ["anon", "shmem", "file_mapped"]),
    };
    let memory = dir.map(|dir| small_text(dir, "memory.stat")).unwrap_or_default();
    let [anonymous, shared, mapped] = names.map(|name| field(&memory, name));
    // Shared memory that is mapped counts as both.
    anonymous.map(|anonymous| anonymous + shared.max(mapped).unwrap_or(0))
}

/// What a group has used since its creation. The kernel keeps both values after the last process has ended. The peak includes cached
/// files, and v2 has it since Linux 5.19.
pub fn total_usage(paths: &CgroupPaths) -> RunUsage {
    let peak = match paths.v1.get(&Controller::Memory) {
        Some(dir) => Some(small_text(dir, "memory.max_usage_in_bytes")),
        None => paths.v2.as_ref().map(|dir| small_text(dir, "memory.peak")),
    };
    RunUsage {
        cpu_micros: cpu_time(paths).and_then(|time| u64::try_from(time.as_micros()).ok()),
        peak_memory_bytes: peak.and_then(|bytes| bytes.trim().parse().ok()),
    }
}

fn cpu_time(paths: &CgroupPaths) -> Option<Duration> {
    match paths.v1.get(&Controller::Cpuacct) {
        Some(dir) => small_text(dir, "cpuacct.usage").trim().parse().ok().map(Duration::from_nanos),
        None => paths.v2.as_ref().and_then(|dir| field(&small_text(dir, "cpu.stat"), "usage_usec")).map(Duration::from_micros),
    }
}

/// The bytes that the kernel cannot free without swap. Mapped files do not count, because a database may fill any limit with them.
pub(super) fn unreclaimable_memory(paths: &CgroupPaths) -> Option<u64> {
    let (dir, [anonymous, shared]) = match paths.v1.get(&Controller::Memory) {
        Some(dir) => (dir, ["total_rss", "total_shmem"]),
        None => (paths.v2.as_ref()?, ["anon", "shmem"]),
    };
    let memory = small_text(dir, "memory.stat");
    Some(field(&memory, anonymous)? + field(&memory, shared).unwrap_or(0))
}

/// Why processes of the group were killed. The kernel counts a kill in the victim's group, whichever limit was reached.
pub fn reached_limit(paths: &CgroupPaths) -> MemoryLimit {
    let is_own = match paths.v1.get(&Controller::Memory) {
        // v1 does not count the events, and its peak can stay some pages below the limit.
        Some(dir) => number(dir, "memory.max_usage_in_bytes") + (1 << 20) >= number(dir, "memory.limit_in_bytes"),
        None => paths.v2.as_ref().and_then(|dir| field(&text(dir, "memory.events"), "oom")) != Some(0),
    };
    if is_own { MemoryLimit::Task } else { MemoryLimit::Node }
}

/// The beginning of a file. `fs::read_to_string` needs several system calls for a file whose size is unknown.
fn small_text(dir: &Path, file: &str) -> String {
    let mut buffer = [0; 2048];
    let length = fs::File::open(dir.join(file)).and_then(|mut file| file.read(&mut buffer)).unwrap_or(0);
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

fn read_v2(dir: &Path, stats: &mut TaskStats) {
    let cpu = text(dir, "cpu.stat");
    let micros = |name| Duration::from_micros(field(&cpu, name).unwrap_or(0));
    stats.cpu_total = micros("usage_usec");
    stats.cpu_user = micros("user_usec");
    stats.cpu_system = micros("system_usec");
    stats.throttled_periods = field(&cpu, "nr_throttled").unwrap_or(0);
    stats.throttled_time = micros("throttled_usec");
    let memory = text(dir, "memory.stat");
    stats.memory_usage = number(dir, "memory.current");
    stats.memory_max_usage = number(dir, "memory.peak");
    stats.memory_rss = field(&memory, "anon").unwrap_or(0);
    stats.memory_cache = field(&memory, "file").unwrap_or(0);
    stats.memory_swap = number(dir, "memory.swap.current");
    stats.pids = number(dir, "pids.current");
}

fn read_v1(controller: Controller, dir: &Path, stats: &mut TaskStats) {
    match controller {
        Controller::Cpu => {
            let cpu = text(dir, "cpu.stat");
            stats.throttled_periods = field(&cpu, "nr_throttled").unwrap_or(0);
            stats.throttled_time = Duration::from_nanos(field(&cpu, "throttled_time").unwrap_or(0));
        }
        Controller::Cpuacct => {
            let split = text(dir, "cpuacct.stat");
            let ticks = |name| Duration::from_millis(field(&split, name).unwrap_or(0) * (1000 / USER_HZ));
            stats.cpu_total = Duration::from_nanos(number(dir, "cpuacct.usage"));
            stats.cpu_user = ticks("user");
            stats.cpu_system = ticks("system");
        }
        Controller::Memory => {
            let memory = text(dir, "memory.stat");
            stats.memory_usage = number(dir, "memory.usage_in_bytes");
            stats.memory_max_usage = number(dir, "memory.max_usage_in_bytes");
            stats.memory_rss = field(&memory, "total_rss").unwrap_or(0);
            stats.memory_cache = field(&memory, "total_cache").unwrap_or(0);
            stats.memory_swap = field(&memory, "total_swap").unwrap_or(0);
        }
        Controller::Pids => stats.pids = number(dir, "pids.current"),
        Controller::Cpuset | Controller::Io | Controller::Devices | Controller::Freezer => {}
    }
}

fn text(dir: &Path, file: &str) -> String {
    fs::read_to_string(dir.join(file)).unwrap_or_default()
}

fn number(dir: &Path, file: &str) -> u64 {
    text(dir, file).trim().parse().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn v2_files_are_understood() {
        let dir = tempfile::tempdir().unwrap();
        for (file, content) in [
            ("cpu.stat", "usage_usec 300\nuser_usec 200\nsystem_usec 100\nnr_periods 9\nnr_throttled 2\nthrottled_usec 50\n"),
            ("memory.current", "4096\n"),
            ("memory.stat", "anon 1000\nfile 2000\n"),
            ("pids.current", "3\n"),
        ] {
            fs::write(dir.path().join(file), content).unwrap();
        }
        let stats = read(&CgroupPaths { v2: Some(dir.path().to_path_buf()), v1: BTreeMap::new() });
        assert_eq!(stats.cpu_total, Duration::from_micros(300));
        assert_eq!((stats.throttled_periods, stats.throttled_time), (2, Duration::from_micros(50)));
        assert_eq!((stats.memory_usage, stats.memory_rss, stats.memory_cache, stats.pids), (4096, 1000, 2000, 3));
        assert_eq!(stats.memory_max_usage, 0, "memory.peak is newer than this host");
        let brief = read_brief(&CgroupPaths { v2: Some(dir.path().to_path_buf()), v1: BTreeMap::new() });
        assert_eq!(brief, BriefStats { cpu_total: Some(Duration::from_micros(300)), memory: Some(1000) });
    }

    #[test]
    fn the_total_usage_is_read_from_both_versions() {
        let dir = tempfile::tempdir().unwrap();
        let v2 = CgroupPaths { v2: Some(dir.path().to_owned()), v1: BTreeMap::new() };
        let v1 = CgroupPaths { v2: None, v1: [Controller::Cpuacct, Controller::Memory].map(|name| (name, dir.path().to_owned())).into() };
        assert_eq!(total_usage(&v2), RunUsage::default());
        for (file, content) in
            [("cpu.stat", "usage_usec 3\n"), ("memory.peak", "4\n"), ("cpuacct.usage", "5000\n"), ("memory.max_usage_in_bytes", "6\n")]
        {
            fs::write(dir.path().join(file), content).unwrap();
        }
        assert_eq!(total_usage(&v2), RunUsage { cpu_micros: Some(3), peak_memory_bytes: Some(4) });
        assert_eq!(total_usage(&v1), RunUsage { cpu_micros: Some(5), peak_memory_bytes: Some(6) });
    }

    #[test]
    fn a_kill_without_an_event_of_the_group_is_due_to_the_node() {
        let dir = tempfile::tempdir().unwrap();
        for (events, limit) in [("max 7\noom 0\noom_kill 1\n", MemoryLimit::Node), ("max 7\noom 1\noom_kill 1\n", MemoryLimit::Task)] {
            fs::write(dir.path().join("memory.events"), events).unwrap();
            assert_eq!(reached_limit(&CgroupPaths { v2: Some(dir.path().to_owned()), v1: BTreeMap::new() }), limit);
        }
    }
}
