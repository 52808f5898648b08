//! Dynamic host volumes and their claims.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::allocation::AllocationListStub;
use super::null_as_default;
use pannier_util::byte_size::human_size;

/// A volume. Sizes are in bytes. Nomad does not have the fields from `NodeName` on.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostVolume {
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub namespace: String,
    /// Empty for a registered volume.
    #[serde(rename = "PluginID", deserialize_with = "null_as_default")]
    pub plugin_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub node_pool: String,
    #[serde(rename = "NodeID", deserialize_with = "null_as_default")]
    pub node_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub constraints: Vec<HostVolumeConstraint>,
    pub requested_capacity_min_bytes: u64,
    pub requested_capacity_max_bytes: u64,
    /// 0: it has no limit.
    pub capacity_bytes: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub requested_capabilities: Vec<HostVolumeCapability>,
    #[serde(deserialize_with = "null_as_default")]
    pub parameters: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    pub host_path: String,
    /// `pending`, `ready`, `unavailable` or `deleted`.
    #[serde(deserialize_with = "null_as_default")]
    pub state: String,
    /// The `backup` block of its specification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<pannier_jobspec::json::types::ApiBackup>,
    pub create_index: u64,
    pub create_time: i64,
    pub modify_index: u64,
    pub modify_time: i64,
    /// Those that use it. Empty in lists.
    #[serde(deserialize_with = "null_as_default")]
    #[cfg_attr(feature = "schema", schemars(skip_deserializing))]
    pub allocations: Vec<AllocationListStub>,
    #[serde(deserialize_with = "null_as_default")]
    pub node_name: String,
    /// Why it is unavailable.
    #[serde(deserialize_with = "null_as_default")]
    pub problem: String,
    /// `null` until its node has measured it.
    pub used_bytes: Option<u64>,
    /// `move`, `backup`, `restore`, `failover` or `purge`, while that is in progress.
    #[serde(deserialize_with = "null_as_default")]
    pub operation: String,
    /// The ids of the jobs that name it.
    #[serde(deserialize_with = "null_as_default")]
    pub jobs: Vec<String>,
    /// A system job has made it for its node. It can only be moved between the nodes of a site.
    pub per_node: bool,
    /// When the data of a deleted volume is removed.
    pub recoverable_until: Option<String>,
    /// Its copies that are not in use, and those of unknown volumes of its name.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub other_copies: Vec<super::volume_copy::VolumeCopy>,
    /// While the volume is unavailable: the advice to wait for a standby, or to use its copy unless a backup is known to be newer.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub fallback: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<super::standby::VolumeStandby>,
    /// The site to which it belongs.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub site: String,
}

/// A condition for the node of a new volume.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostVolumeConstraint {
    #[serde(deserialize_with = "null_as_default")]
    pub l_target: String,
    #[serde(deserialize_with = "null_as_default")]
    pub r_target: String,
    #[serde(deserialize_with = "null_as_default")]
    pub operand: String,
}

/// A way in which jobs may use a volume.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostVolumeCapability {
    #[serde(deserialize_with = "null_as_default")]
    pub access_mode: String,
    #[serde(deserialize_with = "null_as_default")]
    pub attachment_mode: String,
}

/// The body of a request that creates or registers a volume, and of its response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Volume"])))]
pub struct HostVolumeMessage {
    pub volume: HostVolume,
    /// Without effect: it is for the Sentinel policies of Nomad Enterprise.
    pub policy_override: bool,
    /// In a response.
    #[serde(deserialize_with = "null_as_default")]
    pub warnings: String,
}

/// Binds an instance of a group to a volume.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostVolumeClaim {
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub namespace: String,
    #[serde(rename = "JobID", deserialize_with = "null_as_default")]
    pub job_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub task_group_name: String,
    #[serde(rename = "AllocID", deserialize_with = "null_as_default")]
    pub alloc_id: String,
    #[serde(rename = "VolumeID", deserialize_with = "null_as_default")]
    pub volume_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub volume_name: String,
    pub create_index: u64,
    pub modify_index: u64,
}

impl HostVolume {
    /// What a user has to know before a restore, if a standby has newer data than the backups.
    pub fn restore_warning(&self) -> Option<String> {
        if self.fallback.is_empty() {
            return None;
        }
        Some(format!(
            "A standby has more recent data. Instead of a restore, {}. After a restore that copy is retired, and removed a day \
             later; `pannier volume copies` lists it.",
            self.fallback
        ))
    }

    /// Whether a standby is taking it over, or is about to do so by itself.
    pub fn awaits_standby(&self) -> bool {
        self.standby.as_ref().is_some_and(|standby| {
            // Servers of an earlier release do not say whether a failover is due.
            let is_automatic = standby.policy.failover.as_deref() == Some("auto") && !standby.unleased && standby.problem.is_empty();
            let has_copy = standby.copies.iter().any(super::standby::StandbyCopy::can_take_over);
            standby.failover_due || !standby.takeover.is_empty() || (self.state == "unavailable" && is_automatic && has_copy)
        })
    }

    /// The usage for people, such as `1.5 GiB of 10.0 GiB`.
    pub fn usage(&self) -> String {
        let used = self.used_bytes.map_or_else(|| "?".to_owned(), human_size);
        if self.capacity_bytes == 0 { used } else { format!("{used} of {}", human_size(self.capacity_bytes)) }
    }
}
