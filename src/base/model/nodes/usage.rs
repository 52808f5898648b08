//! What a node's machine uses at the moment. Nodes report it to the leader, which keeps it in memory only.

use std::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUsage {
    /// In MHz.
    pub cpu: Utilization,
    /// In bytes.
    pub memory: Utilization,
    /// In bytes, of the file system that holds the allocations.
    pub disk: Utilization,
    /// Of the same file system. The total is 0 if it has no limit.
    #[serde(default)]
    pub inodes: Utilization,
    /// In bytes, of the limit for all tasks together. The total is 0 if there is none.
    #[serde(default)]
    pub task_memory: Utilization,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Utilization {
    pub used: u64,
    pub total: u64,
}

impl NodeUsage {
    /// With less available memory, in per cent, a node has a condition, and reports each of its samples.
    pub const MEMORY_NOTICE: u64 = 15;

    /// A node reports at least about this often.
    pub const REPORT_INTERVAL: Duration = Duration::from_secs(60);

    /// Whether less than this share of the memory is available, to the machine or to its tasks.
    pub fn has_less_memory_than(&self, percent: u64) -> bool {
        self.memory.has_less_memory_than(percent) || self.task_memory.has_less_memory_than(percent)
    }
}

impl Utilization {
    /// Whether less than this share of the bytes is available. On a large machine it is the share of 10 GiB, which is still enough.
    pub fn has_less_memory_than(self, percent: u64) -> bool {
        self.total.saturating_sub(self.used) < self.total.min(10 << 30) * percent / 100
    }

    /// Rounded down; 0 if the total is unknown.
    pub fn percent(self) -> u64 {
        self.used.saturating_mul(100).checked_div(self.total).unwrap_or(0)
    }
}
