//! The cluster network. Nomad has none.

use serde::{Deserialize, Serialize};

/// The body of `PUT /v1/network`. A setting that is left out keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkRequest {
    /// Such as `10.72.0.0/13`. It changes only while the network is off.
    pub range: Option<String>,
    #[serde(rename = "MTU")]
    pub mtu: Option<u16>,
    pub port: Option<u16>,
    pub deny_by_default: Option<bool>,
    /// Enable the network although its range overlaps a route of a node.
    pub force: bool,
    /// Have every node replace its key. The network must be on.
    pub rotate_keys: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkStatus {
    /// `off`, `on` or `draining`.
    pub phase: String,
    pub range: String,
    #[serde(rename = "MTU")]
    pub mtu: u16,
    /// The UDP port of the tunnels.
    pub port: u16,
    pub deny_by_default: bool,
    /// The number of allocations that use the network.
    pub allocations: usize,
    /// Empty in the response to a change.
    pub nodes: Vec<NetworkNode>,
    /// One in each line.
    pub warnings: String,
}

/// A node itself knows only the fields from `Tunnel` on.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkNode {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// `ready`, `waiting` if it has not joined the network, `unavailable` if it cannot, or the status of a node that is not ready.
    pub status: String,
    pub blocks: Vec<String>,
    /// In base64, as `wg` shows it.
    pub public_key: String,
    /// Each with a way out.
    pub problems: Vec<String>,
    /// The last ones, oldest first, each after its time in RFC 3339 and a space.
    pub events: Vec<String>,
    /// `kernel` or `user space`. Empty if the node has no tunnel.
    pub tunnel: String,
    pub peers: Vec<NetworkPeer>,
    pub denied: Vec<DeniedConnections>,
    /// The node's other networks, such as `192.168.1.0/24 on eth0`.
    pub routes: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkPeer {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// `direct`, `relay` or `none`.
    pub path: String,
    /// The `ip:port` of a direct path.
    pub endpoint: String,
    /// In nanoseconds.
    pub round_trip: Option<u64>,
    /// Nanoseconds since the last handshake.
    pub handshake_age: Option<u64>,
    #[serde(rename = "MTU")]
    pub mtu: u16,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct DeniedConnections {
    /// The address that was called. Empty for the rest of the node.
    pub address: String,
    /// The name of the allocation with this address, if the caller may read its job.
    pub allocation: String,
    pub connections: u64,
}

/// The response of `GET /v1/network/check`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkCheck {
    /// Whether the rules allow the connection. Null if an earlier step has failed.
    pub allowed: Option<bool>,
    /// Whether a connection was made. Null if none was tried.
    pub connected: Option<bool>,
    /// They end with the first one that has failed.
    pub steps: Vec<NetworkCheckStep>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkCheckStep {
    /// `network`, `caller`, `service`, `rule`, `instances`, `path` or `connection`.
    pub name: String,
    /// `passing`, `warning` or `failed`. A warning means that the step could not be completed.
    pub status: String,
    pub detail: String,
}

impl NetworkCheckStep {
    pub const PASSING: &str = "passing";
    pub const WARNING: &str = "warning";
    pub const FAILED: &str = "failed";

    pub fn new(name: &str, status: &str, detail: String) -> Self {
        Self { name: name.to_owned(), status: status.to_owned(), detail }
    }
}

impl NetworkCheck {
    pub fn failed_step(&self) -> Option<&NetworkCheckStep> {
        self.steps.last().filter(|step| step.status == NetworkCheckStep::FAILED)
    }
}

impl NetworkPeer {
    pub const NO_PATH: &str = "none";
}

impl NetworkCheck {
    pub fn pass(&mut self, name: &str, detail: String) {
        self.steps.push(NetworkCheckStep::new(name, NetworkCheckStep::PASSING, detail));
    }

    pub fn warn(&mut self, name: &str, detail: String) {
        self.steps.push(NetworkCheckStep::new(name, NetworkCheckStep::WARNING, detail));
    }

    pub fn fail<T>(&mut self, name: &str, detail: String) -> Option<T> {
        self.steps.push(NetworkCheckStep::new(name, NetworkCheckStep::FAILED, detail));
        None
    }
}
