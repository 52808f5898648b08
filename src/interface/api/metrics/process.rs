//! Metrics of the agent's process, with the names that all exporters of Prometheus use.

use std::fs;

use pannier_util::metrics::MetricKey;

/// Linux counts processor time in hundredths of a second on all architectures.
const TICKS: f64 = 100.0;

/// Values that `/proc` does not have are left out.
pub fn gauges() -> Vec<(MetricKey, f64)> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // In KiB. `statm` counts pages, whose size depends on the kernel.
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse::<f64>().ok());
    // The name is in parentheses, and can contain spaces.
    let fields: Vec<&str> = stat.rsplit_once(") ").map(|(_, rest)| rest.split(' ').collect()).unwrap_or_default();
    let field = |at: usize| fields.get(at).and_then(|text| text.parse::<f64>().ok());
    let files = fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as f64);
    let found = [
        ("process.resident_memory_bytes", memory.map(|memory| memory * 1024.0)),
        ("process.cpu_seconds_total", field(11).zip(field(12)).map(|(user, system)| (user + system) / TICKS)),
        ("process.threads", field(17)),
        ("process.open_fds", files),
        ("nomad.runtime.alloc_bytes", pannier_util::heap::allocated_bytes().map(|bytes| bytes as f64)),
    ];
    found.into_iter().filter_map(|(name, value)| Some((MetricKey::new(name, &[]), value?))).collect()
}
