//! The upgrades of nodes that the leader carries out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::fleet::Transfer;
use super::status::{AgentUpgradeStatus, NodeUpgradeStatus};

/// `GET /v1/operator/upgrades`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentUpgrades {
    /// The latest one for each processor architecture.
    pub upgrades: Vec<AgentUpgrade>,
    /// The reason and the end of each hold, by the id of its node.
    pub held_nodes: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentUpgrade {
    pub processor: String,
    #[serde(rename = "SHA256")]
    pub sha256: String,
    pub status: AgentUpgradeStatus,
    pub status_description: String,
    /// The last stage that has started.
    pub stage: String,
    /// Whether the next stage waits for an approval, or for nodes of the stage before it. A promotion starts it.
    pub needs_promotion: bool,
    /// When the observation of the stage ends, in RFC 3339. Absent if it is not observed. A promotion ends it at once.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub observed_until: String,
    pub skip_windows: bool,
    pub nodes: Vec<NodeUpgrade>,
    /// In nanoseconds since the epoch.
    pub start_time: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeUpgrade {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub site: String,
    pub stage: String,
    pub status: NodeUpgradeStatus,
    pub status_description: String,
    /// While the node downloads. A stale or blocking read may lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfer: Option<Transfer>,
}

/// `PUT /v1/operator/upgrades`. It replaces the upgrade for the same processor.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Processor", "SHA256", "Parallel", "TimeoutSeconds"])))]
pub struct AgentUpgradeRequest {
    /// The processor architecture of the program, as `uname -m` prints it.
    pub processor: String,
    /// The checksum of the program. Each server must run it, or get a copy after this request.
    #[serde(rename = "SHA256")]
    pub sha256: String,
    /// The job whose stages and windows apply. Empty: there are none.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// The ids of the nodes to upgrade.
    pub nodes: Vec<String>,
    /// The ids of nodes that already run the program. They count as healthy in their stages.
    pub upgraded_nodes: Vec<String>,
    /// The number of nodes to upgrade at a time.
    pub parallel: u32,
    /// How long an agent may take until it is ready again.
    pub timeout_seconds: u32,
    pub skip_windows: bool,
    /// Only checks the request.
    pub dry_run: bool,
}

/// `PUT /v1/operator/upgrade/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentUpgradeChange {
    /// Starts the stage that waits for an approval or for nodes, or ends an observation.
    pub promote: bool,
    pub skip_windows: bool,
}
