//! Whether something fits onto a node. The scheduler, `apply` and the node share this function, so no committed state oversubscribes a node
//! (rule 4 of `src/ARCHITECTURE.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::device::{self, DeviceUsage};
use crate::{Allocation, MebiBytes, MegaHertz, Node, ResourceRequest};

/// Which dimension of a node ran out; displayed with Nomad's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dimension {
    Cpu,
    Cores,
    /// There are enough cores, but not on one NUMA node, or not on that of the device.
    Numa,
    Memory,
    Disk,
    Port(u16),
    Devices,
}

impl fmt::Display for Dimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cpu => f.write_str("cpu"),
            Self::Cores => f.write_str("cores"),
            Self::Numa => f.write_str("cores: no NUMA node has what is asked"),
            Self::Memory => f.write_str("memory"),
            Self::Disk => f.write_str("disk"),
            Self::Port(port) => write!(f, "network: reserved port collision {port}"),
            Self::Devices => f.write_str("devices: no devices match request"),
        }
    }
}

/// The first dimension in which `used + ask` exceeds `available`, if any.
pub fn first_exhausted(available: ResourceRequest, used: ResourceRequest, requested: ResourceRequest) -> Option<Dimension> {
    if used.cpu + requested.cpu > available.cpu {
        return Some(Dimension::Cpu);
    }
    if u32::from(used.cores) + u32::from(requested.cores) > u32::from(available.cores) {
        return Some(Dimension::Cores);
    }
    if used.memory + requested.memory > available.memory {
        return Some(Dimension::Memory);
    }
    if used.disk + requested.disk > available.disk {
        return Some(Dimension::Disk);
    }
    None
}

/// What a set of allocations holds on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub requested: ResourceRequest,
    pub ports: BTreeSet<u16>,
    /// Shared ports, each with the number of allocations that hold it.
    pub shared_ports: BTreeMap<u16, u32>,
    pub cores: BTreeSet<u16>,
    pub devices: DeviceUsage,
}

impl Usage {
    /// The usage of those allocations that still occupy the node.
    pub fn of(node: &Node, allocations: &[Arc<Allocation>]) -> Self {
        let mut usage = Self::default();
        allocations.iter().filter(|allocation| allocation.holds_capacity()).for_each(|allocation| usage.add(node, allocation));
        usage
    }

    /// Whether `allocation` fits beside what is counted already; adds it when it does.
    pub fn try_add(&mut self, node: &Node, allocation: &Allocation) -> Result<(), Dimension> {
        let available = node.resources.available();
        if let Some(dimension) = first_exhausted(available, self.requested, allocation.requested) {
            return Err(dimension);
        }
        for port in &allocation.ports {
            let held_alone = self.ports.contains(&port.value) || node.resources.reserved_ports.contains(&port.value);
            if held_alone || (!port.shared && self.shared_ports.contains_key(&port.value)) {
                return Err(Dimension::Port(port.value));
            }
        }
        if allocation.cores.iter().any(|core| self.cores.contains(core) || !node.resources.reservable_cores.contains(core)) {
            return Err(Dimension::Cores);
        }
        if !self.devices_fit(node, allocation) {
            return Err(Dimension::Devices);
        }
        self.add(node, allocation);
        Ok(())
    }

    fn devices_fit(&self, node: &Node, allocation: &Allocation) -> bool {
        if allocation.devices.is_empty() {
            return true;
        }
        // Devices are counted one by one, because an allocation may ask for two shares of one device.
        let mut held = self.devices.clone();
        allocation.devices.iter().all(|assigned| {
            let Some((position, instance)) = device::find(&node.resources.devices, assigned) else {
                return false;
            };
            let fits = instance.healthy && held.taken(position).checked_add(assigned.share).is_some();
            held.add(position, assigned.share);
            fits
        })
    }

    /// Adds `allocation` without checking whether it fits, because it already runs.
    pub fn add(&mut self, node: &Node, allocation: &Allocation) {
        self.requested = add(self.requested, allocation.requested);
        for port in &allocation.ports {
            self.hold_port(port.value, port.shared);
        }
        self.cores.extend(allocation.cores.iter().copied());
        for assigned in &allocation.devices {
            // A device that the node no longer has is not counted.
            if let Some((position, _)) = device::find(&node.resources.devices, assigned) {
                self.devices.add(position, assigned.share);
            }
        }
    }

    /// Removes `allocation` from the usage.
    pub fn remove(&mut self, node: &Node, allocation: &Allocation) {
        self.requested = subtract(self.requested, allocation.requested);
        for port in &allocation.ports {
            self.release_port(port.value, port.shared);
        }
        for core in &allocation.cores {
            self.cores.remove(core);
        }
        for assigned in &allocation.devices {
            if let Some((position, _)) = device::find(&node.resources.devices, assigned) {
                self.devices.remove(position, assigned.share);
            }
        }
    }

    /// Like [`Self::remove`], but the node's reserved ports stay held, even a port that the operator reserved while `allocation` had it.
    pub fn remove_beside_reserved(&mut self, node: &Node, allocation: &Allocation) {
        self.remove(node, allocation);
        let ports = allocation.ports.iter().map(|port| port.value);
        self.ports.extend(ports.filter(|port| node.resources.reserved_ports.contains(port)));
    }

    pub fn hold_port(&mut self, port: u16, shared: bool) {
        if shared {
            *self.shared_ports.entry(port).or_default() += 1;
        } else {
            self.ports.insert(port);
        }
    }

    pub fn release_port(&mut self, port: u16, shared: bool) {
        if !shared {
            self.ports.remove(&port);
        } else if let Some(holders) = self.shared_ports.get_mut(&port) {
            *holders -= 1;
            if *holders == 0 {
                self.shared_ports.remove(&port);
            }
        }
    }
}

/// Sum of two asks, dimension by dimension.
pub fn add(a: ResourceRequest, b: ResourceRequest) -> ResourceRequest {
    ResourceRequest { cpu: a.cpu + b.cpu, cores: a.cores.saturating_add(b.cores), memory: a.memory + b.memory, disk: a.disk + b.disk }
}

/// Multiplies a resource request by `count`.
pub fn times(requested: ResourceRequest, count: u32) -> ResourceRequest {
    let count = u64::from(count);
    ResourceRequest {
        cpu: MegaHertz(requested.cpu.0.saturating_mul(count)),
        cores: u16::try_from(u64::from(requested.cores).saturating_mul(count)).unwrap_or(u16::MAX),
        memory: MebiBytes(requested.memory.0.saturating_mul(count)),
        disk: MebiBytes(requested.disk.0.saturating_mul(count)),
    }
}

/// Difference of two asks, zero where it would be negative.
pub fn subtract(a: ResourceRequest, b: ResourceRequest) -> ResourceRequest {
    ResourceRequest { cpu: a.cpu - b.cpu, cores: a.cores.saturating_sub(b.cores), memory: a.memory - b.memory, disk: a.disk - b.disk }
}

/// The compute of `cores` whole cores of this node.
pub fn compute_of_cores(node: &Node, cores: u16) -> MegaHertz {
    let total = u64::from(node.resources.total_cores.max(1));
    MegaHertz(node.resources.cpu.0 * u64::from(cores) / total)
}

#[cfg(test)]
mod tests {
    use crate::fit::*;

    #[test]
    fn names_the_dimension_that_ran_out() {
        let requested =
            |cpu, memory, disk| ResourceRequest { cpu: MegaHertz(cpu), cores: 0, memory: MebiBytes(memory), disk: MebiBytes(disk) };
        let available = requested(1000, 1000, 1000);
        assert_eq!(first_exhausted(available, requested(500, 0, 0), requested(500, 1000, 1000)), None);
        assert_eq!(first_exhausted(available, requested(501, 0, 0), requested(500, 0, 0)), Some(Dimension::Cpu));
        assert_eq!(first_exhausted(available, requested(0, 1000, 0), requested(0, 1, 0)), Some(Dimension::Memory));
        assert_eq!(first_exhausted(available, requested(0, 0, 0), requested(0, 0, 1001)), Some(Dimension::Disk));
    }
}
