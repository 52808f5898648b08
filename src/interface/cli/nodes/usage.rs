//! Formats the resource usage that a node measures.

use crate::table::Pairs;
use crate::time;
use pannier_util::byte_size::human_size;
use pannier_wire::types::stats::HostStats;

/// The average load of all cores, such as `12%`.
pub fn cpu(host: &HostStats) -> String {
    let busy = host.cpu.iter().map(|core| core.total_percent).sum::<f64>() / host.cpu.len().max(1) as f64;
    format!("{busy:.0}%")
}

pub fn facts(host: &HostStats) -> Pairs {
    let mut facts = Pairs::default();
    facts.add("CPU", cpu(host));
    facts.add("Memory", format!("{}/{}", human_size(host.memory.used), human_size(host.memory.total)));
    if let Some(disk) = &host.alloc_dir_stats {
        facts.add("Disk", format!("{}/{}", human_size(disk.used), human_size(disk.size)));
    }
    facts.add("Uptime", time::span(host.uptime));
    facts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::style::Style;

    #[test]
    fn usage_is_shown_with_totals() {
        let host: HostStats = serde_json::from_value(serde_json::json!({
            "CPU": [{"TotalPercent": 100.0}, {"TotalPercent": 0.0}], "Uptime": 3700,
            "Memory": {"Used": 1_073_741_824_u64, "Total": 4_294_967_296_u64}, "AllocDirStats": {"Size": 2048, "Used": 1024},
        }))
        .unwrap();
        let text = facts(&host).render(Style::PLAIN);
        assert_eq!(text, "CPU    = 50%\nMemory = 1.0 GiB/4.0 GiB\nDisk   = 1.0 KiB/2.0 KiB\nUptime = 1h1m");
    }
}
