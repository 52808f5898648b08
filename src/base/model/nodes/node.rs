//! A node: a machine that runs allocations.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{NodeId, NodeResources, Text, TokenId};
use pannier_util::clock::Timestamp;
use pannier_util::version::Release;

/// The default port of an agent's HTTP API, as in Nomad.
pub const DEFAULT_HTTP_PORT: u16 = 4646;

/// The attribute that describes a problem with the node's disk. It is missing if there is none.
pub const DISK_PROBLEM: &str = "unique.storage.problem";

/// The attributes that are on the label of a machine. They tell apart the nodes from one image, which have one name.
pub const MAC_ADDRESS: &str = "unique.network.mac-address";
pub const SERIAL_NUMBER: &str = "unique.platform.serial-number";

/// The attribute that names the sticky disks which a node keeps for allocations that the servers do not know.
pub const KEPT_DISKS: &str = "unique.storage.kept_disks";

/// The attribute that names the directory with the files of allocations that neither the node's journal nor the servers know.
pub const UNCLAIMED_FILES: &str = "unique.storage.unclaimed_files";

/// The attribute of a node on whose machine every user may use the API without a token.
pub const OPEN_TO_LOCAL_USERS: &str = "unique.acl.open_to_local_users";

/// This key in the metadata of a drain says that the machine may be switched off at any time.
pub const MAINTENANCE: &str = "maintenance";

/// The attribute that describes a problem with the networks of the node's allocations, and its remedy. It is missing if there is none.
pub const NETWORK_PROBLEM: &str = "unique.network.problem";

/// The attribute with the version of the node's agent. Every release sets it.
pub const VERSION_ATTRIBUTE: &str = "pannier.version";

/// The attribute with a node's processor architecture.
pub const PROCESSOR_ATTRIBUTE: &str = "kernel.arch";

/// The attribute that lists all addresses of the machine, separated by commas. Nodes of earlier releases lack it.
pub const ADDRESSES: &str = "unique.network.addresses";

/// The attribute of a node whose allocations get cluster addresses while the cluster network is on.
pub const CLUSTER_NETWORK: &str = "network.cluster";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub name: Text,
    pub datacenter: Text,
    pub class: Text,
    pub pool: Text,
    /// `ip:port` of the node's HTTP API.
    pub http_address: Text,
    pub version: Text,
    /// Fingerprinted facts, `cpu.arch`, `driver.raw_exec`, ...; names with a `unique.` part differ on every node.
    pub attributes: BTreeMap<Text, Text>,
    pub meta: BTreeMap<Text, Text>,
    pub resources: NodeResources,
    pub drivers: BTreeMap<Text, DriverInfo>,
    pub host_volumes: BTreeMap<Text, HostVolume>,

    pub status: NodeStatus,
    pub status_description: Text,
    pub eligibility: Eligibility,
    pub drain: Option<DrainStrategy>,
    pub status_updated_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
    /// The last [`Self::MAX_EVENTS`], oldest first. A registration contains the event to add if the node is new or was not ready.
    #[serde(default)]
    pub events: Vec<NodeEvent>,
    /// Whether the node sends heartbeats at the short interval that the leader requests. Only such a node can become suspect.
    #[serde(default)]
    pub follows_heartbeat_interval: bool,
    /// The node is ready, but its last heartbeats are missing. Its service instances get no new traffic; nothing is replaced yet.
    #[serde(default)]
    pub is_suspect: bool,
    /// Missing for a drain that began or ended while a server of the cluster did not know this field.
    #[serde(default)]
    pub last_drain: Option<Box<DrainRecord>>,
    /// Whether the times of [`crate::metered_link`] apply. It is only stored when all servers know it, so every leader waits that long.
    #[serde(default)]
    pub is_metered: bool,
    /// An operator sets it. It stays after its end, so use [`Self::hold_at`].
    #[serde(default)]
    pub hold: Option<Box<crate::fleet::Hold>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEvent {
    pub kind: NodeEventKind,
    pub at: Timestamp,
    pub index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeEventKind {
    /// The first registration, or one after the node was down or disconnected.
    Registered,
    HeartbeatMissed,
    DrainStarted,
    /// An operator ended the drain.
    DrainStopped,
    DrainCompleted,
    Eligible,
    Ineligible,
}

impl Node {
    pub const MAX_EVENTS: usize = 10;

    pub fn add_event(&mut self, event: NodeEvent) {
        self.events.push(event);
        let surplus = self.events.len().saturating_sub(Self::MAX_EVENTS);
        self.events.drain(..surplus);
    }

    /// The drain that is in progress, or else the last one.
    pub fn latest_drain(&self) -> Option<DrainRecord> {
        self.last_drain.as_deref().cloned().or_else(|| self.drain.as_ref().map(DrainStrategy::record))
    }

    /// The record of the drain that is in progress, if it ends now.
    pub fn ended_drain(&self, status: DrainStatus, now: Timestamp) -> Option<DrainRecord> {
        self.drain.as_ref().and(self.latest_drain()).map(|record| DrainRecord { status, updated_at: now, ..record })
    }

    /// Whether new allocations may be placed here.
    pub fn is_placeable(&self) -> bool {
        self.is_in_service() && !self.is_outdated()
    }

    /// As [`Self::is_placeable`], but for a node of any release. The replay of an old log must not depend on the program that does it.
    pub fn is_in_service(&self) -> bool {
        self.status == NodeStatus::Ready && self.eligibility == Eligibility::Eligible && self.drain.is_none()
    }

    /// `None` if the node does not tell it.
    pub fn release(&self) -> Option<Release> {
        Release::parse(self.attributes.get(VERSION_ATTRIBUTE)?)
    }

    /// Whether its agent is older than the previous release. Such a node keeps its tasks, and gets no new ones.
    pub fn is_outdated(&self) -> bool {
        self.release().is_some_and(|release| release < Release::PREVIOUS)
    }

    /// Whether its disk is nearly full. It is then the last choice for new instances and volumes.
    pub fn is_short_of_disk(&self) -> bool {
        self.attributes.contains_key(DISK_PROBLEM)
    }

    /// Whether it came with the state of a lost cluster, and has neither joined nor gone down since. No other ready node has a reason for
    /// its status.
    pub fn is_awaited(&self) -> bool {
        self.status == NodeStatus::Ready && !self.status_description.is_empty()
    }

    /// The reason for its status, or the problem that it has although it is ready.
    pub fn description(&self) -> &str {
        if self.is_suspect && !self.is_awaited() {
            "heartbeats are missing: its service instances get no new traffic, but are not replaced yet"
        } else if self.status_description.is_empty() {
            self.attributes.get(DISK_PROBLEM).or_else(|| self.attributes.get(NETWORK_PROBLEM)).map_or("", |problem| problem)
        } else {
            &self.status_description
        }
    }

    /// Whether another registration contains the same data. If so, an unchanged agent that registers again writes nothing.
    pub fn same_registration(&self, other: &Self) -> bool {
        self.name == other.name
            && self.datacenter == other.datacenter
            && self.class == other.class
            && self.pool == other.pool
            && self.http_address == other.http_address
            && self.version == other.version
            && self.attributes == other.attributes
            && self.meta == other.meta
            && self.resources == other.resources
            && self.drivers == other.drivers
            && self.host_volumes == other.host_volumes
            && self.follows_heartbeat_interval == other.follows_heartbeat_interval
            && self.is_metered == other.is_metered
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriverInfo {
    pub detected: bool,
    pub healthy: bool,
    /// Why it is not healthy, or "Healthy".
    pub description: Text,
    pub attributes: BTreeMap<Text, Text>,
}

/// A directory, file or socket of the machine that its operator offers to jobs by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostVolume {
    pub path: Text,
    pub read_only: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeStatus {
    Initializing,
    Ready,
    Down,
    Disconnected,
}

impl NodeStatus {
    pub fn name(self) -> &'static str {
        match self {
            Self::Initializing => "initializing",
            Self::Ready => "ready",
            Self::Down => "down",
            Self::Disconnected => "disconnected",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Eligibility {
    Eligible,
    Ineligible,
}

impl Eligibility {
    pub fn name(self) -> &'static str {
        match self {
            Self::Eligible => "eligible",
            Self::Ineligible => "ineligible",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainStrategy {
    pub started_at: Timestamp,
    /// `None`: no deadline.
    pub force_at: Option<Timestamp>,
    pub ignore_system_jobs: bool,
    /// Data from whoever started the drain, such as `message`.
    #[serde(default)]
    pub meta: BTreeMap<Text, Text>,
}

impl DrainStrategy {
    /// The record of a drain that starts with this strategy.
    pub fn record(&self) -> DrainRecord {
        let at = self.started_at;
        DrainRecord { started_at: at, updated_at: at, status: DrainStatus::Draining, accessor: None, meta: self.meta.clone() }
    }
}

/// What a node keeps of a drain, also after its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainRecord {
    pub started_at: Timestamp,
    pub updated_at: Timestamp,
    pub status: DrainStatus,
    /// The token that last started, changed or cancelled it.
    pub accessor: Option<TokenId>,
    pub meta: BTreeMap<Text, Text>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainStatus {
    Draining,
    Complete,
    Cancelled,
}
