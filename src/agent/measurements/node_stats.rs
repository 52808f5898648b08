//! Converts a node's measurements to the types of the API.

use std::collections::BTreeMap;
use std::time::Duration;

use pannier_files::room::{Contents, Kind};
use pannier_model::MegaHertz;
use pannier_node::DiskMeasurement;
use pannier_node::stats;
use pannier_runtime::driver::{GuestMemory, TaskStats};
use pannier_wire::types::stats::{
    AllocResourceUsage, CpuStats, DiskContent, HostCpuStats, HostDiskStats, HostMemoryStats, HostStats, MemoryStats, NodeDisk,
};
use pannier_wire::types::stats::{ResourceUsage, TaskResourceUsage};

pub fn usage_of(tasks: BTreeMap<String, TaskResourceUsage>) -> AllocResourceUsage {
    let mut total = AllocResourceUsage::default();
    for task in tasks.values() {
        let (usage, sum) = (&task.resource_usage, &mut total.resource_usage);
        sum.memory_stats.rss += usage.memory_stats.rss;
        sum.memory_stats.used += usage.memory_stats.used;
        sum.memory_stats.cache += usage.memory_stats.cache;
        sum.memory_stats.swap += usage.memory_stats.swap;
        sum.memory_stats.usage += usage.memory_stats.usage;
        sum.memory_stats.max_usage += usage.memory_stats.max_usage;
        sum.cpu_stats.system_mode += usage.cpu_stats.system_mode;
        sum.cpu_stats.user_mode += usage.cpu_stats.user_mode;
        sum.cpu_stats.percent += usage.cpu_stats.percent;
        sum.cpu_stats.total_ticks += usage.cpu_stats.total_ticks;
        sum.cpu_stats.throttled_periods += usage.cpu_stats.throttled_periods;
        sum.cpu_stats.throttled_time += usage.cpu_stats.throttled_time;
        sum.memory_stats.measured.clone_from(&usage.memory_stats.measured);
        sum.cpu_stats.measured.clone_from(&usage.cpu_stats.measured);
        sum.device_stats.extend(usage.device_stats.iter().cloned());
        total.timestamp = total.timestamp.max(task.timestamp);
    }
    AllocResourceUsage { tasks, ..total }
}

/// The resources that a task uses. CPU time is the difference between two measurements. `rate` is the clock rate of one core.
pub fn resource_usage(before: &TaskStats, stats: &TaskStats, rate: MegaHertz) -> ResourceUsage {
    let window = stats.at.since(before.at).as_secs_f64().max(f64::MIN_POSITIVE);
    let percent = |before: Duration, now: Duration| 100.0 * now.saturating_sub(before).as_secs_f64() / window;
    let busy = percent(before.cpu_total, stats.cpu_total);
    let measured = ["RSS", "Cache", "Swap", "Usage", "Max Usage"].map(str::to_owned).to_vec();
    ResourceUsage {
        memory_stats: MemoryStats {
            rss: stats.memory_rss,
            used: stats.memory_used,
            cache: stats.memory_cache,
            swap: stats.memory_swap,
            usage: stats.memory_usage,
            max_usage: stats.memory_max_usage,
            measured,
            ..MemoryStats::default()
        },
        cpu_stats: CpuStats {
            throttled_periods: stats.throttled_periods,
            throttled_time: u64::try_from(stats.throttled_time.as_nanos()).unwrap_or(u64::MAX),
            system_mode: percent(before.cpu_system, stats.cpu_system),
            user_mode: percent(before.cpu_user, stats.cpu_user),
            percent: busy,
            total_ticks: busy / 100.0 * rate.0 as f64,
            measured: ["System Mode", "User Mode", "Percent", "Throttled Periods", "Throttled Time"].map(str::to_owned).to_vec(),
        },
        device_stats: stats.guest_memory.iter().map(guest_memory).collect(),
    }
}

/// In the format of Nomad's device statistics.
fn guest_memory(memory: &GuestMemory) -> serde_json::Value {
    let used = memory.total.saturating_sub(memory.available);
    let summary = serde_json::json!({
        "Desc": "Memory that the guest uses, of what it has",
        "Unit": "MiB",
        "IntNumeratorVal": used >> 20,
        "IntDenominatorVal": memory.total >> 20,
    });
    serde_json::json!({"Vendor": "qemu", "Type": "vm", "Name": "guest", "InstanceStats": {"memory": {"Summary": summary}}})
}

pub fn disks_of(measurement: &DiskMeasurement) -> Vec<NodeDisk> {
    let content =
        |(kind, bytes): &(Kind, u64)| DiskContent { kind: kind.name().to_owned(), bytes: *bytes, deleted_for_room: !kind.is_data() };
    let describe = |disk: &Contents| NodeDisk {
        mountpoint: disk.mount_point.display().to_string(),
        size: disk.total_bytes,
        available: disk.free_bytes,
        floor: disk.floor_bytes,
        contents: disk.kinds.iter().map(content).collect(),
        measured_at: measurement.at.rfc3339(),
    };
    measurement.disks.iter().map(describe).collect()
}

/// The resources that the machine uses. CPU time is the difference between two measurements. `rate` is the total clock rate of all cores.
pub fn host_stats_of(before: &stats::HostStats, stats: &stats::HostStats, rate: MegaHertz) -> HostStats {
    let spent = stats.cpu.since(before.cpu);
    let total = (spent.user + spent.system + spent.idle).as_secs_f64().max(f64::MIN_POSITIVE);
    let percent = |part: Duration| 100.0 * part.as_secs_f64() / total;
    let ticks = percent(spent.user + spent.system) / 100.0 * rate.0 as f64;
    let used = stats.disk_used;
    let disk = HostDiskStats {
        size: stats.disk_total,
        used,
        available: stats.disk_available,
        used_percent: 100.0 * used as f64 / (used + stats.disk_available).max(1) as f64,
        inodes_used_percent: 100.0 * stats.inodes_used as f64 / stats.inodes_total.max(1) as f64,
        ..HostDiskStats::default()
    };
    HostStats {
        memory: HostMemoryStats {
            total: stats.memory.total,
            available: stats.memory.available,
            used: stats.memory.total.saturating_sub(stats.memory.available),
            free: stats.memory.free,
        },
        cpu: vec![HostCpuStats {
            cpu: "cpu".to_owned(),
            user: percent(spent.user),
            system: percent(spent.system),
            idle: percent(spent.idle),
            total_percent: percent(spent.user + spent.system),
            total_ticks: ticks,
        }],
        cpu_ticks_consumed: ticks,
        disk_stats: vec![disk.clone()],
        alloc_dir_stats: Some(disk),
        uptime: stats.uptime.as_secs(),
        timestamp: stats.at.0,
        ..HostStats::default()
    }
}
