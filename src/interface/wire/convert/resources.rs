//! The resources of nodes and allocations.

use std::collections::BTreeMap;

use super::signed;
use crate::types::resources::{
    AllocatedCpuResources, AllocatedMemoryResources, AllocatedPort, AllocatedResources, AllocatedSharedResources, AllocatedTaskResources,
    NetworkPort, NetworkResource, NodeCpuResources, NodeDiskResources, NodeMemoryResources, NodeReservedCpu, NodeReservedNetworks,
    NodeReservedResources, NodeResources, Resources,
};
use pannier_model::{Allocation, AssignedPort, Task, TaskGroup};

impl From<&pannier_model::Node> for NodeResources {
    fn from(node: &pannier_model::Node) -> Self {
        let resources = &node.resources;
        let (min_dynamic_port, max_dynamic_port) = node.dynamic_ports().into_inner();
        Self {
            cpu: NodeCpuResources {
                cpu_shares: signed(resources.cpu.0),
                total_cpu_cores: resources.total_cores,
                reservable_cpu_cores: resources.reservable_cores.clone(),
            },
            memory: NodeMemoryResources { memory_mb: signed(resources.memory.0) },
            disk: NodeDiskResources { disk_mb: signed(resources.disk.0) },
            networks: resources
                .networks
                .iter()
                .map(|network| NetworkResource {
                    mode: "host".to_owned(),
                    device: network.device.to_string(),
                    cidr: network.cidr.to_string(),
                    ip: network.ip.to_string(),
                    ..NetworkResource::default()
                })
                .collect(),
            devices: resources.devices.iter().map(Into::into).collect(),
            min_dynamic_port,
            max_dynamic_port,
        }
    }
}

impl From<&pannier_model::NodeResources> for NodeReservedResources {
    fn from(resources: &pannier_model::NodeResources) -> Self {
        let ports: Vec<_> = resources.reserved_ports.iter().map(u16::to_string).collect();
        Self {
            cpu: NodeReservedCpu { cpu_shares: resources.reserved_cpu.0 },
            memory: NodeMemoryResources { memory_mb: signed(resources.reserved_memory.0) },
            disk: NodeDiskResources { disk_mb: signed(resources.reserved_disk.0) },
            networks: NodeReservedNetworks { reserved_host_ports: ports.join(",") },
        }
    }
}

/// The resources of an allocation: those of each task, and the ports and the disk space that all tasks share.
pub fn allocated(allocation: &Allocation, group: Option<&TaskGroup>) -> AllocatedResources {
    let mut tasks = BTreeMap::new();
    for (group, task) in group.into_iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task))) {
        let asked = &task.resources;
        let given = AllocatedTaskResources {
            cpu: AllocatedCpuResources {
                cpu_shares: signed(cpu_of(task, group, allocation)),
                reserved_cores: group.cores_of(&task.name, &allocation.cores),
            },
            memory: AllocatedMemoryResources { memory_mb: signed(asked.memory.0), memory_max_mb: signed(asked.memory_max.0) },
            devices: super::devices::of_task(allocation, &task.name),
            ..AllocatedTaskResources::default()
        };
        tasks.insert(task.name.to_string(), given);
    }
    AllocatedResources {
        tasks,
        shared: AllocatedSharedResources {
            disk_mb: signed(allocation.requested.disk.0),
            networks: networks(allocation, group),
            ports: allocation.ports.iter().map(AllocatedPort::from).collect(),
        },
    }
}

/// The megahertz of a task. A task with reserved cores requests none, and gets those of its cores.
fn cpu_of(task: &Task, group: &TaskGroup, allocation: &Allocation) -> u64 {
    if task.resources.cores == 0 {
        return task.resources.cpu.0;
    }
    let asked = group.requested();
    allocation.requested.cpu.0.saturating_sub(asked.cpu.0) * u64::from(task.resources.cores) / u64::from(asked.cores.max(1))
}

/// The resources of the whole allocation, in Nomad's older form.
pub fn flat(allocation: &Allocation, group: Option<&TaskGroup>) -> Resources {
    Resources {
        cpu: signed(allocation.requested.cpu.0),
        cores: allocation.requested.cores.into(),
        memory_mb: signed(allocation.requested.memory.0),
        disk_mb: signed(allocation.requested.disk.0),
        networks: networks(allocation, group),
        ..Resources::default()
    }
}

/// The resources of each task, in Nomad's older form.
pub fn flat_tasks(group: Option<&TaskGroup>) -> BTreeMap<String, Resources> {
    let tasks = group.into_iter().flat_map(|group| &group.tasks);
    tasks
        .map(|task| {
            let asked = &task.resources;
            let flat = Resources {
                cpu: signed(asked.cpu.0),
                cores: asked.cores.into(),
                memory_mb: signed(asked.memory.0),
                memory_max_mb: signed(asked.memory_max.0),
                ..Resources::default()
            };
            (task.name.to_string(), flat)
        })
        .collect()
}

impl From<&AssignedPort> for AllocatedPort {
    fn from(port: &AssignedPort) -> Self {
        Self { label: port.label.to_string(), value: port.value, to: port.to.into(), host_ip: port.host_ip.to_string() }
    }
}

fn networks(allocation: &Allocation, group: Option<&TaskGroup>) -> Vec<NetworkResource> {
    let assigned = |label: &str| allocation.ports.iter().find(|port| &*port.label == label);
    let networks = group.into_iter().flat_map(|group| &group.networks);
    networks
        .map(|network| {
            let mut shown = NetworkResource {
                mode: network.mode.name(),
                hostname: network.hostname.as_deref().unwrap_or_default().to_owned(),
                ..NetworkResource::default()
            };
            for port in &network.ports {
                let Some(given) = assigned(&port.label) else { continue };
                shown.ip = given.host_ip.to_string();
                let list = if port.static_port.is_some() { &mut shown.reserved_ports } else { &mut shown.dynamic_ports };
                list.push(NetworkPort {
                    label: port.label.to_string(),
                    value: given.value,
                    to: given.to.into(),
                    host_network: port.host_network.to_string(),
                });
            }
            shown
        })
        .collect()
}
