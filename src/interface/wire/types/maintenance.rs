//! Whether the cluster can do without a node, and how far its maintenance is.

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
    /// The warnings about groups that lose some instances for lack of capacity. Absent before version 0.18.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortages: Option<Vec<String>>,
    /// What has to happen before the machine is switched off.
    pub pending: Vec<String>,
    /// The volumes to move before the drain, in this order.
    pub volumes: Vec<VolumeToMove>,
    /// The machine's server is the leader.
    pub leader: bool,
    /// The maintenance that the servers carry out. A failed one is kept for a day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<MaintenanceProgress>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeToMove {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MaintenanceProgress {
    pub phase: MaintenancePhase,
    /// The volumes that have begun to leave the node, in that order.
    pub departures: Vec<VolumeDeparture>,
    /// The users of the moving volume may not stop now. `Pending` has the reason.
    pub move_blocked: bool,
    /// Why the maintenance has failed.
    pub error: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MaintenancePhase {
    #[default]
    MovingVolumes,
    Draining,
    HandingOver,
    Ready,
    Failed,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeDeparture {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    /// The number of its move; null for a failover to its standby.
    pub move_number: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MaintenanceCancellation {
    /// False if no maintenance was in progress. Nothing was changed then.
    pub cancelled: bool,
}

impl NodeMaintenance {
    /// Whether the servers have steps left to take.
    pub fn is_active(&self) -> bool {
        self.progress.as_ref().is_some_and(|progress| !matches!(progress.phase, MaintenancePhase::Ready | MaintenancePhase::Failed))
    }

    /// The first warning about a group that loses some instances for lack of capacity.
    pub fn first_shortage(&self) -> Option<&String> {
        match &self.shortages {
            Some(shortages) => shortages.first(),
            // Servers up to 0.17 say it only with these words.
            None => self.warnings.iter().find(|warning| warning.contains(" runs with ")),
        }
    }

    /// Why the last maintenance has failed.
    pub fn failure(&self) -> Option<&str> {
        self.progress.as_ref().filter(|progress| progress.phase == MaintenancePhase::Failed).map(|progress| progress.error.as_str())
    }
}
