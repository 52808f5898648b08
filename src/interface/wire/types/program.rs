//! The program that an agent runs.

use serde::{Deserialize, Serialize};

use super::null_as_default;

/// `GET /v1/agent/program`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentProgram {
    /// The file that is replaced.
    #[serde(deserialize_with = "null_as_default")]
    pub path: String,
    #[serde(deserialize_with = "null_as_default")]
    pub version: String,
    /// The checksum of the running program, in hexadecimal.
    #[serde(rename = "SHA256", deserialize_with = "null_as_default")]
    pub sha256: String,
    /// The processor architecture, as `uname -m` prints it.
    #[serde(deserialize_with = "null_as_default")]
    pub processor: String,
    /// The agent's own node; empty: it has none.
    #[serde(rename = "NodeID", deserialize_with = "null_as_default")]
    pub node_id: String,
    /// Whether the agent has joined the cluster since it was started.
    pub ready: bool,
    /// Why the program cannot be replaced by a request; empty: it can.
    #[serde(deserialize_with = "null_as_default")]
    pub problem: String,
    /// Why the last replacement was rolled back. Empty if it was not.
    #[serde(deserialize_with = "null_as_default")]
    pub taken_back: String,
}
