//! What tasks ask for and what nodes have.

use serde::{Deserialize, Serialize};

use super::{DeviceGroup, DeviceRequest, MebiBytes, MegaHertz, Text};

/// `resources` of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskResources {
    /// Shares of compute; zero when `cores` are asked for.
    pub cpu: MegaHertz,
    /// Whole cores reserved through a cpuset.
    pub cores: u16,
    pub memory: MebiBytes,
    /// The hard limit if it is above `memory`. Zero: `memory` is the limit. [`MebiBytes::UNLIMITED`]: there is no limit.
    pub memory_max: MebiBytes,
    pub devices: Vec<DeviceRequest>,
    pub numa: NumaRequest,
}

/// Where the cores of a task must be. Only has an effect together with `cores`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumaRequest {
    pub affinity: NumaAffinity,
    /// Names of devices that the task asks for and that must be on the NUMA node of its cores.
    pub devices: Vec<Text>,
}

/// Ordered from the weakest to the strongest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NumaAffinity {
    #[default]
    None,
    /// All cores on one NUMA node if one has capacity, else anywhere.
    Prefer,
    /// All cores on one NUMA node, or the task does not run on this machine.
    Require,
}

impl Default for TaskResources {
    fn default() -> Self {
        Self {
            cpu: MegaHertz(100),
            cores: 0,
            memory: MebiBytes(300),
            memory_max: MebiBytes(0),
            devices: Vec::new(),
            numa: NumaRequest::default(),
        }
    }
}

/// The resources that one instance of a group takes from a node, summed over its tasks (see [`super::TaskGroup::requested`]).
/// [`super::fit`] compares only values of this type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ResourceRequest {
    pub cpu: MegaHertz,
    pub cores: u16,
    pub memory: MebiBytes,
    pub disk: MebiBytes,
}

/// The resources of a node, and what its operator has reserved of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeResources {
    pub cpu: MegaHertz,
    /// Number of cores, and which of them may be reserved whole (ids as the kernel numbers them).
    pub total_cores: u16,
    pub reservable_cores: Vec<u16>,
    pub memory: MebiBytes,
    pub disk: MebiBytes,
    pub reserved_cpu: MegaHertz,
    pub reserved_memory: MebiBytes,
    pub reserved_disk: MebiBytes,
    pub reserved_ports: Vec<u16>,
    pub networks: Vec<NodeNetwork>,
    pub devices: Vec<DeviceGroup>,
    /// Ascending by id. Empty if unknown; the node then counts as a single NUMA node.
    pub numa: Vec<NumaNode>,
}

/// Cores that share a path to memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumaNode {
    pub id: u16,
    pub cores: Vec<u16>,
}

impl NodeResources {
    /// The address for a port whose `host_network` is the name of a network or an address. `None` if the node has no such network.
    pub fn address_for(&self, host_network: &str) -> Option<Text> {
        let address = host_network.parse::<std::net::IpAddr>().ok();
        if let Some(loopback) = address.filter(std::net::IpAddr::is_loopback) {
            return Some(loopback.to_string().into());
        }
        let is_named =
            |network: &&NodeNetwork| *network.device == *host_network || (address.is_some() && network.ip.parse().ok() == address);
        self.networks.iter().find(is_named).map(|network| network.ip.clone())
    }

    /// What may be given to allocations.
    pub fn available(&self) -> ResourceRequest {
        ResourceRequest {
            cpu: self.cpu - self.reserved_cpu,
            cores: u16::try_from(self.reservable_cores.len()).unwrap_or(u16::MAX),
            memory: self.memory - self.reserved_memory,
            disk: self.disk - self.reserved_disk,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeNetwork {
    pub device: Text,
    pub ip: Text,
    pub cidr: Text,
}
