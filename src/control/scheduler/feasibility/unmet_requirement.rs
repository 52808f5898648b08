//! What a node lacks that a group asks for.

use std::fmt;

use pannier_model::fit::Dimension;
use pannier_model::ingress::LISTENERS_ATTRIBUTE;
use pannier_model::{Node, Operand, Text};

/// One missing requirement. `Display` writes the text for users.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnmetRequirement {
    /// A constraint on the node's facts, as it is written.
    Constraint(Text),
    /// A condition on the instances of another job nearby, as it is written.
    Nearby(Text),
    /// The node's datacenter, which the job does not list.
    Datacenter(Text),
    Device(Text),
    DistinctHosts,
    /// The constraint as it is written.
    DistinctProperty(Text),
    Driver(Text),
    /// The node is outside the cluster network.
    ClusterNetwork,
    HostNetwork(Text),
    HostVolume(Text),
    /// The node has the volume, but read-only.
    WritableVolume(Text),
    /// What keeps the node from giving the instance a volume that the cluster manages.
    ManagedVolume(Text),
    /// What keeps the node from running the whole job.
    SameNode(Text),
    /// The node is suspect, or has only just returned.
    SteadyHeartbeats,
    /// The node has failed to start the same work, and another one has not.
    SuccessfulStarts,
    EndOfHold,
    /// The node's disk is nearly full, and other nodes may have room.
    FreeDisk,
    /// The node has not enough left of an amount, a port or devices.
    Exhausted(Dimension),
    /// The node's ingress listens at a static port of the group.
    PortOfIngress(u16),
    NoDynamicPort,
    /// The node has room, but holds it for another job.
    UnreservedRoom,
}

impl UnmetRequirement {
    /// What a node lacks if this dimension is exhausted there.
    pub fn exhausted(node: &Node, dimension: Dimension) -> Self {
        let listeners = node.attributes.get(LISTENERS_ATTRIBUTE).into_iter().flat_map(|names| names.split(','));
        let mut addresses = listeners.flat_map(|name| [false, true].map(|is_tls| node.listener_address(name, is_tls))).flatten();
        match dimension {
            Dimension::Port(port) if addresses.any(|address| address.port() == port) => Self::PortOfIngress(port),
            _ => Self::Exhausted(dimension),
        }
    }
}

impl fmt::Display for UnmetRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Constraint(text)
            | Self::Nearby(text)
            | Self::DistinctProperty(text)
            | Self::ManagedVolume(text)
            | Self::SameNode(text) => f.write_str(text),
            Self::Datacenter(name) => write!(f, "datacenter {name}"),
            Self::Device(name) => write!(f, "device {name}"),
            Self::DistinctHosts => f.write_str(Operand::DistinctHosts.name()),
            Self::Driver(name) => write!(f, "driver.{name}"),
            Self::ClusterNetwork => f.write_str("cluster network, for `allow` or `transparent_proxy`"),
            Self::HostNetwork(name) => write!(f, "host network {name}"),
            Self::HostVolume(name) => write!(f, "host volume {name}"),
            Self::WritableVolume(name) => write!(f, "host volume {name} for writing"),
            Self::SteadyHeartbeats => f.write_str("steady heartbeats, to replace an instance that may still run"),
            Self::SuccessfulStarts => f.write_str("successful starts: such runs have failed to start there"),
            Self::FreeDisk => f.write_str("a disk that is not nearly full"),
            Self::EndOfHold => f.write_str("the end of its hold, to get this version"),
            Self::Exhausted(dimension) => dimension.fmt(f),
            Self::PortOfIngress(port) => write!(f, "network: the ingress holds port {port}"),
            Self::NoDynamicPort => f.write_str("network: no free dynamic port"),
            Self::UnreservedRoom => f.write_str("capacity: held for a job ahead in the queue"),
        }
    }
}
