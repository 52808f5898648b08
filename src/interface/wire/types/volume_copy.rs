//! The copies of volumes on the nodes' disks.

use serde::{Deserialize, Serialize};

/// A directory with data of a volume, as its node has last reported it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeCopy {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    /// Empty if neither the cluster nor the disk knows the volume's name.
    pub name: String,
    pub namespace: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
    pub path: String,
    /// Tells the copies of one volume on one node apart. Servers of an earlier version leave it out.
    pub number: Option<u32>,
    /// Of two copies of one volume, the one with the higher generation was in use later.
    pub generation: u32,
    pub state: CopyState,
    /// Whether it is the copy of a current standby. Its state is `unused` then.
    pub standby: bool,
    /// A standby's copy that is no longer renewed has what was written until this time, in RFC 3339. The files of an allocation
    /// were set aside at this time. `null` for other copies.
    pub copied_at: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum CopyState {
    InUse,
    /// It has the newest data, but the cluster's state does not use it.
    Newest,
    /// It stays until it is discarded, or its volume is purged.
    #[default]
    Unused,
    /// It is removed after a day.
    Retired,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AdoptRequest {
    /// Another name for a volume that the cluster does not know.
    pub name: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AdoptResponse {
    pub volume: super::volume::HostVolume,
    /// The new names of the volumes that had its name. They keep their data.
    pub renamed: Vec<String>,
}

impl VolumeCopy {
    /// The state, for people.
    pub fn state_name(&self) -> &'static str {
        if self.standby { "standby" } else { self.state.name() }
    }
}

impl CopyState {
    pub fn name(self) -> &'static str {
        match self {
            Self::InUse => "in use",
            Self::Newest => "newest",
            Self::Unused => "unused",
            Self::Retired => "retired",
        }
    }
}
