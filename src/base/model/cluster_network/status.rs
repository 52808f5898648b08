//! What a node answers for `network status` and `network check`. Nothing of it is stored.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::{Ipv4Net, ServiceKey};
use crate::{AllocId, NodeId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeNetwork {
    /// `None`: the node has no tunnel.
    pub tunnel: Option<TunnelKind>,
    pub peers: Vec<PeerStatus>,
    pub denied: Vec<Denied>,
    /// The networks that the node's routes and its bridge have, each with its interface. Default routes, routes with a prefix shorter than
    /// 8 bits and those of the cluster network are left out. They are listed while the network is off, too.
    pub routes: Vec<(Ipv4Net, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TunnelKind {
    Kernel,
    UserSpace,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub node: NodeId,
    pub path: Path,
    pub round_trip: Option<Duration>,
    /// The time since the last handshake.
    pub last_handshake: Option<Duration>,
    /// The largest packet that passes inside the tunnel.
    pub mtu: u16,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// No path works yet.
    None,
    Direct(SocketAddr),
    /// Through a server.
    Relay,
}

/// The connections that the rules have refused on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denied {
    /// The address of the allocation that was called. `None`: the count is not kept by address.
    pub target: Option<Ipv4Addr>,
    pub connections: u64,
}

/// Asks a node to open a TCP connection from the network of one of its allocations to the address of a service, and to close it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub allocation: AllocId,
    pub service: ServiceKey,
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The node's table has no such service.
    UnknownService,
    /// The node could not try. Contains the reason.
    NotTried(String),
    Tried(ProbeOutcome),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    Connected(Duration),
    Refused,
    /// No answer within three seconds.
    TimedOut,
    Failed(String),
}
