//! Whether the cluster can do without a node.

use serde::{Deserialize, Serialize};

/// The lists have sentences for people. Jobs that the caller may not list are not named.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeMaintenance {
    /// The machine can be switched off now: there is no obstacle, and nothing is pending.
    pub ready: bool,
    /// What emptying the node, or switching it off, would break.
    pub obstacles: Vec<String>,
    /// What users will notice.
    pub warnings: Vec<String>,
    /// What has to happen before the machine is switched off.
    pub pending: Vec<String>,
    /// The volumes to move before the drain, in this order.
    pub volumes: Vec<VolumeToMove>,
    /// The machine's server is the leader.
    pub leader: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeToMove {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
}
