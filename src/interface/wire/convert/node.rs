//! The API's form of a node.

use super::{nanoseconds, signed, strings};
use crate::types::fleet::NodeHold;
use crate::types::node::{DrainMetadata, DrainStrategy, DriverInfo, HostVolumeInfo, Node, NodeEvent};
use crate::types::resources::Resources;
use crate::types::status::DrainStatus;
use pannier_model::node::{DrainRecord, NodeEventKind};
use pannier_util::clock::Timestamp;
use std::collections::BTreeMap;
use std::net::SocketAddr;

impl From<&pannier_model::Node> for Node {
    fn from(node: &pannier_model::Node) -> Self {
        Self {
            id: node.id.to_string(),
            datacenter: node.datacenter.to_string(),
            name: node.name.to_string(),
            http_addr: http_address(node),
            attributes: strings(&node.attributes),
            node_resources: Some(node.into()),
            reserved_resources: Some((&node.resources).into()),
            resources: Some(amounts(node.resources.cpu, node.resources.memory, node.resources.disk)),
            reserved: Some(amounts(node.resources.reserved_cpu, node.resources.reserved_memory, node.resources.reserved_disk)),
            meta: strings(&node.meta),
            node_class: node.class.to_string(),
            node_pool: node.pool.to_string(),
            drain: node.drain.is_some(),
            drain_strategy: node.drain.as_ref().map(Into::into),
            scheduling_eligibility: node.eligibility.into(),
            status: node.status.into(),
            status_description: node.description().to_owned(),
            suspect: node.is_suspect,
            status_updated_at: node.status_updated_at.seconds(),
            events: node.events.iter().map(|row| event(node, row)).collect(),
            drivers: drivers(node),
            last_drain: node.latest_drain().map(Into::into),
            hold: node.hold_at(Timestamp::now()).map(|hold| NodeHold { reason: hold.reason.to_string(), until: hold.until.rfc3339() }),
            host_volumes: node.host_volumes.iter().map(|(name, volume)| (name.to_string(), host_volume(name, volume))).collect(),
            create_index: node.create_index,
            modify_index: node.modify_index,
            ..Self::default()
        }
    }
}

impl From<&pannier_model::node::DrainStrategy> for DrainStrategy {
    fn from(drain: &pannier_model::node::DrainStrategy) -> Self {
        Self {
            // -1 means immediately, 0 means no deadline.
            deadline: drain.force_at.map_or(0, |at| if at <= drain.started_at { -1 } else { nanoseconds(at.since(drain.started_at)) }),
            ignore_system_jobs: drain.ignore_system_jobs,
            force_deadline: Some(super::time_or_never(drain.force_at)),
            started_at: Some(drain.started_at.rfc3339()),
        }
    }
}

impl From<DrainRecord> for DrainMetadata {
    fn from(record: DrainRecord) -> Self {
        Self {
            started_at: Some(record.started_at.rfc3339()),
            updated_at: Some(record.updated_at.rfc3339()),
            status: match record.status {
                pannier_model::node::DrainStatus::Draining => DrainStatus::Draining,
                pannier_model::node::DrainStatus::Complete => DrainStatus::Complete,
                pannier_model::node::DrainStatus::Cancelled => DrainStatus::Canceled,
            },
            accessor_id: record.accessor.map(|id| id.to_string()).unwrap_or_default(),
            meta: strings(&record.meta),
        }
    }
}

/// The address at which clients can reach the node directly, without TLS. Only an agent that runs alone has one. Without it, Nomad's
/// clients use the agent that they know already, and do not send their token unencrypted.
fn http_address(node: &pannier_model::Node) -> String {
    let is_loopback = node.http_address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    if is_loopback { node.http_address.to_string() } else { String::new() }
}

/// Nomad's texts.
fn event(node: &pannier_model::Node, event: &pannier_model::node::NodeEvent) -> NodeEvent {
    let (subsystem, message) = match event.kind {
        NodeEventKind::Registered if event.index == node.create_index => ("Cluster", "Node registered"),
        NodeEventKind::Registered => ("Cluster", "Node re-registered"),
        NodeEventKind::HeartbeatMissed => ("Cluster", "Node heartbeat missed"),
        NodeEventKind::DrainStarted => ("Drain", "Node drain strategy set"),
        NodeEventKind::DrainStopped => ("Drain", "Node drain disabled"),
        NodeEventKind::DrainCompleted => ("Drain", "Node drain complete"),
        NodeEventKind::Eligible => ("Cluster", "Node marked as eligible for scheduling"),
        NodeEventKind::Ineligible => ("Cluster", "Node marked as ineligible for scheduling"),
    };
    NodeEvent {
        message: message.to_owned(),
        subsystem: subsystem.to_owned(),
        timestamp: Some(event.at.rfc3339()),
        create_index: event.index,
        ..NodeEvent::default()
    }
}

fn amounts(cpu: pannier_model::MegaHertz, memory: pannier_model::MebiBytes, disk: pannier_model::MebiBytes) -> Resources {
    Resources { cpu: signed(cpu.0), memory_mb: signed(memory.0), disk_mb: signed(disk.0), ..Resources::default() }
}

fn host_volume(name: &str, volume: &pannier_model::HostVolume) -> HostVolumeInfo {
    HostVolumeInfo { name: name.to_owned(), path: volume.path.to_string(), read_only: volume.read_only, id: String::new() }
}

pub fn drivers(node: &pannier_model::Node) -> BTreeMap<String, DriverInfo> {
    let shown = node.drivers.iter().map(|(name, info)| {
        let info = DriverInfo {
            attributes: strings(&info.attributes),
            detected: info.detected,
            healthy: info.healthy,
            health_description: info.description.to_string(),
            update_time: Some(node.status_updated_at.rfc3339()),
        };
        (name.to_string(), info)
    });
    shown.collect()
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}
