//! Resource usage of a node and of an allocation, as measured.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::null_as_default;
use pannier_util::byte_size::human_size;

/// `GET /v1/client/stats`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostStats {
    pub memory: HostMemoryStats,
    #[serde(rename = "CPU", deserialize_with = "null_as_default")]
    pub cpu: Vec<HostCpuStats>,
    #[serde(deserialize_with = "null_as_default")]
    pub disk_stats: Vec<HostDiskStats>,
    pub alloc_dir_stats: Option<HostDiskStats>,
    #[serde(deserialize_with = "null_as_default")]
    pub device_stats: Vec<serde_json::Value>,
    /// Seconds.
    pub uptime: u64,
    /// Megahertz in use over all cores.
    #[serde(rename = "CPUTicksConsumed")]
    pub cpu_ticks_consumed: f64,
    /// Unix time in nanoseconds.
    pub timestamp: i64,
}

/// An entry of `GET /v1/client/disks`: a file system that has files of a node. The sizes are in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDisk {
    pub mountpoint: String,
    pub size: u64,
    pub available: u64,
    /// This much of `Available` is left to the tasks.
    pub floor: u64,
    /// The largest first.
    pub contents: Vec<DiskContent>,
    /// RFC 3339. A disk with many files is measured less often.
    pub measured_at: String,
}

/// One kind of files on a disk.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct DiskContent {
    /// `caches`, `unused images`, `unused inputs`, `unfinished downloads`, `ended allocations`, `archived logs`, `results`,
    /// `needed images`, `allocations`, `volumes`, `cluster state`, `agent files` or `other files`.
    pub kind: String,
    pub bytes: u64,
    pub deleted_for_room: bool,
}

impl NodeDisk {
    pub fn free_space(&self) -> String {
        let floor = human_size(self.floor);
        format!("{} of {} free; downloads leave {floor} to the tasks", human_size(self.available), human_size(self.size))
    }
}

/// Memory of a host, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostMemoryStats {
    pub total: u64,
    pub available: u64,
    pub used: u64,
    pub free: u64,
}

/// One core, in per cent of its time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostCpuStats {
    #[serde(rename = "CPU", deserialize_with = "null_as_default")]
    pub cpu: String,
    pub user: f64,
    pub system: f64,
    pub idle: f64,
    pub total_percent: f64,
    pub total_ticks: f64,
}

/// One file system, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostDiskStats {
    #[serde(deserialize_with = "null_as_default")]
    pub device: String,
    #[serde(deserialize_with = "null_as_default")]
    pub mountpoint: String,
    pub size: u64,
    pub used: u64,
    pub available: u64,
    pub used_percent: f64,
    pub inodes_used_percent: f64,
}

/// `GET /v1/client/allocation/:id/stats`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocResourceUsage {
    pub resource_usage: ResourceUsage,
    #[serde(deserialize_with = "null_as_default")]
    pub tasks: BTreeMap<String, TaskResourceUsage>,
    /// Unix time in nanoseconds.
    pub timestamp: i64,
}

/// Usage of one task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskResourceUsage {
    pub resource_usage: ResourceUsage,
    /// Unix time in nanoseconds.
    pub timestamp: i64,
    /// Usage per process id, where a driver knows it.
    #[serde(deserialize_with = "null_as_default")]
    pub pids: BTreeMap<String, ResourceUsage>,
}

/// Memory and compute in use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ResourceUsage {
    pub memory_stats: MemoryStats,
    pub cpu_stats: CpuStats,
    #[serde(deserialize_with = "null_as_default")]
    pub device_stats: Vec<serde_json::Value>,
}

/// Memory in use, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MemoryStats {
    #[serde(rename = "RSS")]
    pub rss: u64,
    pub cache: u64,
    pub swap: u64,
    pub mapped_file: u64,
    pub usage: u64,
    pub max_usage: u64,
    pub kernel_usage: u64,
    pub kernel_max_usage: u64,
    /// What the commands and the charts show: `RSS`, and shared memory or mapped files. `Usage` also has cached files (pannier's own).
    pub used: u64,
    /// Which of the fields the driver measures.
    #[serde(deserialize_with = "null_as_default")]
    pub measured: Vec<String>,
}

impl MemoryStats {
    /// The used memory in bytes. A node of 0.18 reports only `RSS`.
    pub fn shown(&self) -> u64 {
        self.used.max(self.rss)
    }
}

/// Compute in use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CpuStats {
    /// Per cent of one core.
    pub system_mode: f64,
    pub user_mode: f64,
    pub percent: f64,
    /// Megahertz.
    pub total_ticks: f64,
    pub throttled_periods: u64,
    /// Nanoseconds.
    pub throttled_time: u64,
    /// Which of the fields the driver measures.
    #[serde(deserialize_with = "null_as_default")]
    pub measured: Vec<String>,
}
