//! The agent's membership, health and configuration.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::null_as_default;
use super::status::MemberStatus;

/// `GET /v1/agent/self`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AgentSelf {
    /// The configuration in force, without its secrets.
    pub config: serde_json::Map<String, serde_json::Value>,
    pub member: AgentMember,
    #[serde(deserialize_with = "null_as_default")]
    pub stats: BTreeMap<String, BTreeMap<String, String>>,
}

/// One server as its cluster sees it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentMember {
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub addr: String,
    pub port: u16,
    /// `role`, `region`, `dc`, `build`, `id`, ...
    #[serde(deserialize_with = "null_as_default")]
    pub tags: BTreeMap<String, String>,
    /// `alive`, `leaving`, `left` or `failed`.
    pub status: MemberStatus,
    pub protocol_min: u8,
    pub protocol_max: u8,
    pub protocol_cur: u8,
    pub delegate_min: u8,
    pub delegate_max: u8,
    pub delegate_cur: u8,
}

impl AgentMember {
    /// The tag of a failed server that still answers another one. Its value is the name of that one.
    pub const REACHED_BY: &str = "reached_by";

    /// Describes a server that does not answer the server `asker`.
    pub fn describe_failure(&self, asker: &str) -> String {
        let Self { name, addr, port, .. } = self;
        match self.tags.get(Self::REACHED_BY) {
            Some(witness) => format!(
                "the link from server {asker} to {name} at {addr} is broken, although {witness} reaches it: check the network and the \
             firewalls between them (TCP port {port})"
            ),
            None => format!(
                "server {name} at {addr} does not answer: start its agent, or check the network; if it has another address now, restart it \
             with `-join` and the address of {asker}"
            ),
        }
    }
}

/// `GET /v1/agent/host`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentHost {
    #[serde(rename = "AgentID")]
    pub agent_id: String,
    pub host_data: HostData,
}

/// Facts of the machine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostData {
    #[serde(rename = "OS")]
    pub os: String,
    pub arch: String,
    /// The agent's version.
    pub version: String,
}

/// `GET /v1/agent/members`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerMembers {
    #[serde(deserialize_with = "null_as_default")]
    pub server_name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub server_region: String,
    #[serde(rename = "ServerDC", deserialize_with = "null_as_default")]
    pub server_dc: String,
    #[serde(deserialize_with = "null_as_default")]
    pub members: Vec<AgentMember>,
}

/// `GET /v1/agent/health`: a part that the agent does not run is absent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AgentHealth {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<AgentPartHealth>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<AgentPartHealth>,
}

/// Health of one half of an agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AgentPartHealth {
    pub ok: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub message: String,
}

/// `GET /v1/agent/schedulers`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AgentSchedulers {
    pub server_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub schedulers: Vec<AgentScheduler>,
}

/// A scheduler of a server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AgentScheduler {
    pub id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub enabled_schedulers: Vec<String>,
    /// RFC 3339.
    pub started: String,
    /// `Workload`, or `Paused`.
    pub status: String,
    /// `WaitingToDequeue`, or `Paused`.
    pub workload_status: String,
}

/// `GET /v1/agent/schedulers/config`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AgentSchedulersConfig {
    pub server_id: String,
    pub num_schedulers: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub enabled_schedulers: Vec<String>,
}

/// `PUT /v1/agent/join`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AgentJoinResponse {
    pub num_joined: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub error: String,
}
