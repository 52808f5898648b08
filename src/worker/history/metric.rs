//! What is measured, and how values of several times, tasks and nodes are combined.

use serde::{Deserialize, Serialize};

/// Values of several instances or nodes are added up, unless a variant says otherwise. A point is the mean over its step, or for a
/// peak, the highest sample. Files and messages contain the position of a variant, so new ones go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub enum Metric {
    /// In MHz, as the next three.
    Cpu,
    CpuPeak,
    CpuReserved,
    /// Only of nodes, as all capacities.
    CpuCapacity,
    /// In bytes, as all memory and disk. Caches that the kernel can drop are not counted.
    Memory,
    MemoryPeak,
    MemoryReserved,
    MemoryCapacity,
    /// The peak of the largest single task. It is not added up, and is kept only per hour.
    TaskMemoryPeak,
    Disk,
    DiskReserved,
    DiskCapacity,
    /// Bytes per second. Instances are measured if they have a network of their own.
    NetworkIn,
    NetworkOut,
    /// Running instances.
    Instances,
    /// Running tasks.
    Tasks,
    /// The number of restarts of tasks during the step.
    Restarts,
    /// The number of tasks that were killed for their memory during the step. It has no value if there was none.
    MemoryKills,
    /// Requests per second through the ingress.
    Requests,
    /// Responses with 5xx per second.
    Errors,
    /// In milliseconds: the mean of the samples' medians, weighted by their requests.
    LatencyMedian,
    /// The same for the 95th percentile.
    LatencyP95,
}

/// How the samples of one step become a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aggregate {
    Mean,
    Highest,
    Total,
}

const NAMES: [(Metric, &str); 22] = [
    (Metric::Cpu, "cpu"),
    (Metric::CpuPeak, "cpu_peak"),
    (Metric::CpuReserved, "cpu_reserved"),
    (Metric::CpuCapacity, "cpu_capacity"),
    (Metric::Memory, "memory"),
    (Metric::MemoryPeak, "memory_peak"),
    (Metric::MemoryReserved, "memory_reserved"),
    (Metric::MemoryCapacity, "memory_capacity"),
    (Metric::TaskMemoryPeak, "task_memory_peak"),
    (Metric::Disk, "disk"),
    (Metric::DiskReserved, "disk_reserved"),
    (Metric::DiskCapacity, "disk_capacity"),
    (Metric::NetworkIn, "network_in"),
    (Metric::NetworkOut, "network_out"),
    (Metric::Instances, "instances"),
    (Metric::Tasks, "tasks"),
    (Metric::Restarts, "restarts"),
    (Metric::MemoryKills, "memory_kills"),
    (Metric::Requests, "requests"),
    (Metric::Errors, "errors"),
    (Metric::LatencyMedian, "latency_median"),
    (Metric::LatencyP95, "latency_p95"),
];

impl Metric {
    pub(crate) const COUNT: usize = NAMES.len();

    pub fn all() -> impl Iterator<Item = Self> {
        NAMES.iter().map(|(metric, _)| *metric)
    }

    /// The name in the API.
    pub fn name(self) -> &'static str {
        NAMES[self as usize].1
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::all().find(|metric| metric.name() == name)
    }

    pub(crate) fn aggregate(self) -> Aggregate {
        match self {
            Self::CpuPeak | Self::MemoryPeak | Self::TaskMemoryPeak => Aggregate::Highest,
            Self::Restarts | Self::MemoryKills => Aggregate::Total,
            _ => Aggregate::Mean,
        }
    }

    /// The metric with the same samples.
    pub(crate) fn sampled_as(self) -> Self {
        match self {
            Self::CpuPeak => Self::Cpu,
            Self::MemoryPeak => Self::Memory,
            other => other,
        }
    }

    /// The finest tier that has a ring for it. A peak needs no ring of single samples, because its mean has the same one.
    pub(crate) fn first_tier(self) -> usize {
        match self {
            Self::CpuPeak | Self::MemoryPeak => 1,
            Self::TaskMemoryPeak => 2,
            _ => 0,
        }
    }

    /// Whether nodes keep it multiplied by [`Self::Requests`]. Sums of such values give a weighted mean.
    pub(crate) fn is_weighted(self) -> bool {
        matches!(self, Self::LatencyMedian | Self::LatencyP95)
    }

    /// Combines the values of two tasks, instances or nodes.
    pub(crate) fn combine(self, first: Option<f32>, second: f32) -> f32 {
        match first {
            Some(first) if self == Self::TaskMemoryPeak => first.max(second),
            _ => first.unwrap_or(0.0) + second,
        }
    }
}

impl From<Metric> for u8 {
    fn from(metric: Metric) -> Self {
        metric as Self
    }
}

impl TryFrom<u8> for Metric {
    type Error = &'static str;

    fn try_from(position: u8) -> Result<Self, Self::Error> {
        NAMES.get(usize::from(position)).map(|(metric, _)| *metric).ok_or("unknown metric")
    }
}
