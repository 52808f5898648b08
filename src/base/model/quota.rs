//! Quotas limit what the namespaces that name them use together. [`super::quota_usage`] counts what they use.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{DeviceShare, Text, node_pool};

/// In all of its numbers, 0 means no limit, and a negative number allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    pub name: Text,
    pub description: Text,
    /// A cluster is one region.
    pub limit: Option<RegionLimit>,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionLimit {
    pub region: Text,
    /// For all node pools together.
    pub total: TaskLimits,
    /// In MiB.
    pub variables: i64,
    /// In MiB, for the capacities of volumes. Host volumes of a node's configuration do not count.
    pub host_volumes: i64,
    pub node_pools: Vec<(Text, TaskLimits)>,
}

/// Limits for the sums of the `resources` of tasks, in the same units.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskLimits {
    pub cpu: i64,
    pub cores: i64,
    pub memory: i64,
    pub memory_max: i64,
    pub devices: Vec<(Text, i64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QuotaResource {
    Cpu,
    Cores,
    Memory,
    MemoryMax,
    /// `type`, `vendor/type` or `vendor/type/name`.
    Device(Text),
    Variables,
    HostVolumes,
}

/// Something that a quota can limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaDimension {
    pub node_pool: Option<Text>,
    pub resource: QuotaResource,
}

impl Quota {
    /// Every number of the specification, also those that are 0.
    pub fn values(&self) -> Vec<(QuotaDimension, i64)> {
        let Some(limit) = &self.limit else { return Vec::new() };
        let storage = [(QuotaResource::Variables, limit.variables), (QuotaResource::HostVolumes, limit.host_volumes)];
        let total = limit.total.values().chain(storage).map(|(resource, value)| (QuotaDimension::total(resource), value));
        let of_pools = limit.node_pools.iter().flat_map(|(pool, limits)| {
            limits.values().map(move |(resource, value)| (QuotaDimension { node_pool: Some(pool.clone()), resource }, value))
        });
        total.chain(of_pools).collect()
    }

    /// What is limited, with the largest allowed amount. See [`QuotaResource::scale`] for its unit.
    pub fn limits(&self) -> Vec<(QuotaDimension, i128)> {
        let limited = self.values().into_iter().filter(|(_, value)| *value != 0);
        let scaled = |(dimension, value): (QuotaDimension, i64)| {
            let most = i128::from(value.max(0)) * dimension.resource.scale();
            (dimension, most)
        };
        limited.map(scaled).collect()
    }
}

impl TaskLimits {
    fn values(&self) -> impl Iterator<Item = (QuotaResource, i64)> {
        use QuotaResource::{Cores, Cpu, Device, Memory, MemoryMax};
        let devices = self.devices.iter().map(|(name, count)| (Device(name.clone()), *count));
        [(Cpu, self.cpu), (Cores, self.cores), (Memory, self.memory), (MemoryMax, self.memory_max)].into_iter().chain(devices)
    }
}

impl QuotaResource {
    /// Usage is counted in parts of the specification's unit: shares of devices, and bytes.
    pub fn scale(&self) -> i128 {
        match self {
            Self::Cpu | Self::Cores | Self::Memory | Self::MemoryMax => 1,
            Self::Device(_) => DeviceShare::WHOLE.0.into(),
            Self::Variables | Self::HostVolumes => 1 << 20,
        }
    }

    /// An amount of usage as text, with its unit.
    pub fn format(&self, amount: i128) -> String {
        // The `memory_max` of a task can be unlimited.
        if amount >= i128::from(i64::MAX) {
            return "unlimited".to_owned();
        }
        match self {
            Self::Cpu => format!("{amount} MHz"),
            Self::Cores => amount.to_string(),
            Self::Memory | Self::MemoryMax => format!("{amount} MiB"),
            Self::Device(_) => (amount as f64 / self.scale() as f64).to_string(),
            Self::Variables | Self::HostVolumes if amount % self.scale() == 0 => format!("{} MiB", amount / self.scale()),
            Self::Variables | Self::HostVolumes => format!("{amount} bytes"),
        }
    }
}

impl QuotaDimension {
    /// The resource in all node pools.
    pub fn total(resource: QuotaResource) -> Self {
        Self { node_pool: None, resource }
    }

    /// Whether a limit of this dimension counts a request. A request that leaves the choice open, such as the pool `all` or the device
    /// `gpu`, counts for every limit that it could touch. So usage does not depend on where an instance runs.
    pub fn counts(&self, requested: &Self) -> bool {
        let is_in_pool = match (&self.node_pool, &requested.node_pool) {
            (Some(limited), Some(asked)) => limited == asked || **asked == *node_pool::ALL || **limited == *node_pool::ALL,
            (limited, _) => limited.is_none(),
        };
        is_in_pool
            && match (&self.resource, &requested.resource) {
                (QuotaResource::Device(limited), QuotaResource::Device(asked)) => may_be_same_device(limited, asked),
                (limited, asked) => limited == asked,
            }
    }
}

fn may_be_same_device(a: &str, b: &str) -> bool {
    /// Vendor, type and model.
    fn parts(name: &str) -> [Option<&str>; 3] {
        let mut parts = name.splitn(3, '/');
        match [parts.next(), parts.next(), parts.next()] {
            [kind, None, _] => [None, kind, None],
            all => all,
        }
    }
    parts(a).into_iter().zip(parts(b)).all(|(a, b)| a.is_none() || b.is_none() || a == b)
}

/// The name in a specification.
impl fmt::Display for QuotaResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cpu => f.write_str("cpu"),
            Self::Cores => f.write_str("cores"),
            Self::Memory => f.write_str("memory"),
            Self::MemoryMax => f.write_str("memory_max"),
            Self::Device(name) => write!(f, "device {name}"),
            Self::Variables => f.write_str("variables"),
            Self::HostVolumes => f.write_str("host_volumes"),
        }
    }
}

impl fmt::Display for QuotaDimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.node_pool {
            Some(pool) => write!(f, "{} in node pool {pool}", self.resource),
            None => write!(f, "{}", self.resource),
        }
    }
}

/// Why a quota keeps instances of a group from being placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaExhausted {
    pub quota: Text,
    /// The number of instances for which no node was sought.
    pub instances: u32,
    pub limits: Vec<ExceededLimit>,
}

/// A limit that one more instance would exceed. See [`QuotaResource::scale`] for the units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExceededLimit {
    pub dimension: QuotaDimension,
    pub limit: i64,
    /// The usage with that instance.
    pub needed: i64,
    /// What the instance adds. For a replacement this is the difference from its predecessor.
    pub added: i64,
}

impl ExceededLimit {
    pub fn new(dimension: QuotaDimension, limit: i128, needed: i128, added: i128) -> Self {
        let [limit, needed, added] = [limit, needed, added].map(|amount| amount.clamp(i64::MIN.into(), i64::MAX.into()) as i64);
        Self { dimension, limit, needed, added }
    }
}

impl fmt::Display for ExceededLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [needed, limit] = [self.needed, self.limit].map(|amount| self.dimension.resource.format(amount.into()));
        write!(f, "{} exhausted ({needed} needed > {limit} limit)", self.dimension)
    }
}

impl fmt::Display for QuotaExhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limits: Vec<String> = self.limits.iter().map(ToString::to_string).collect();
        write!(f, "quota {:?} is reached: {}", &*self.quota, limits.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_for_every_limit_that_it_could_touch() {
        let device = |pool: &str, name: &str| QuotaDimension {
            node_pool: (!pool.is_empty()).then(|| pool.into()),
            resource: QuotaResource::Device(name.into()),
        };
        for (limit, request, expected) in [
            (device("", "gpu"), device("a", "nvidia/gpu/A100"), true),
            (device("", "nvidia/gpu/A100"), device("a", "gpu"), true),
            (device("", "nvidia/gpu/A100"), device("a", "nvidia/gpu/T4"), false),
            (device("", "nvidia/gpu"), device("a", "amd/gpu"), false),
            (device("", "gpu"), device("a", "fpga"), false),
            (device("a", "gpu"), device("a", "gpu"), true),
            (device("a", "gpu"), device("all", "gpu"), true),
            (device("a", "gpu"), device("b", "gpu"), false),
        ] {
            assert_eq!(limit.counts(&request), expected, "{limit} and {request}");
        }
    }
}
