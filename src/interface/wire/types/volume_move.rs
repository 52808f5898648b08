//! Moves of volumes between nodes. Nomad has none.

use serde::{Deserialize, Serialize};

/// The body of `PUT /v1/volume/host/{id}/move`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeMoveRequest {
    /// The target. If it is empty, the servers choose one.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Only checks whether the move could start.
    pub dry_run: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeMove {
    /// Identifies the move. A later one has a higher number.
    pub number: u32,
    pub namespace: String,
    /// Volumes that one instance uses move together.
    #[serde(rename = "VolumeIDs")]
    pub volume_ids: Vec<String>,
    pub volume_names: Vec<String>,
    #[serde(rename = "SourceNodeID")]
    pub source_node_id: String,
    pub source_node_name: String,
    #[serde(rename = "TargetNodeID")]
    pub target_node_id: String,
    pub target_node_name: String,
    pub phase: MovePhase,
    /// Why it failed.
    pub error: String,
    /// The number of the current pass over the data, from 1.
    pub pass: u32,
    /// What this pass has sent or found unchanged.
    pub done_bytes: u64,
    pub total_bytes: u64,
    /// The sockets and devices that were left out.
    pub skipped: u64,
    pub start_time: i64,
    /// When the users of the volumes were told to stop; 0 before that.
    pub hold_time: i64,
    pub modify_time: i64,
    pub modify_index: u64,
    /// The job whose run has to finish before the users of the volumes stop.
    #[serde(rename = "AwaitedJobID", skip_serializing_if = "String::is_empty")]
    pub awaited_job_id: String,
    /// After `done`: what has become of the services that worked on the source. It is missing if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<MovedServices>,
}

/// `Error` has the cause for each of the last three.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum MovedServices {
    Starting,
    Working,
    /// A new move takes the volumes back to the source.
    Returning,
    Returned,
    /// They do not work on the target, and the volumes cannot move back.
    Failed,
}

impl VolumeMove {
    /// Whether the volumes stay where they are now.
    pub fn is_settled(&self) -> bool {
        self.phase.has_ended() && !matches!(self.services, Some(MovedServices::Starting | MovedServices::Returning))
    }
}

/// Only `done` means that the volumes are on the target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum MovePhase {
    #[default]
    Copying,
    Stopping,
    Finishing,
    Done,
    Failed,
    Cancelled,
}

impl MovePhase {
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Done | Self::Failed | Self::Cancelled)
    }
}
