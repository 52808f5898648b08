//! The question whether the cluster can do without a node, and the request to take it out of service.

use std::sync::Arc;

use pannier_model::maintenance::{Drain, Maintenance, MaintenancePermissions};
use pannier_model::{JobKey, NodeId, Volume};

/// Changes nothing.
#[derive(Clone, Copy, Debug)]
pub struct CheckMaintenance {
    pub node: NodeId,
}

/// Ending the node's drain, or making the node eligible, ends the maintenance.
#[derive(Clone, Debug)]
pub struct StartMaintenance {
    pub node: NodeId,
    pub permissions: MaintenancePermissions,
}

/// Moves a node's volumes, and then drains it. Nothing starts if one of them cannot be moved.
#[derive(Clone, Debug)]
pub struct DrainWithVolumes {
    pub node: NodeId,
    pub drain: Drain,
    pub permissions: MaintenancePermissions,
}

#[derive(Clone, Debug)]
pub enum MaintenanceStart {
    /// The maintenance has started, or was in progress already.
    Accepted(MaintenanceReport),
    /// The report has an obstacle, or a volume that the permissions do not cover.
    Refused(MaintenanceReport),
}

#[derive(Clone, Debug, Default)]
pub struct MaintenanceReport {
    /// What emptying the node, or switching it off, would break.
    pub obstacles: Vec<Finding>,
    /// What users will notice.
    pub warnings: Vec<Finding>,
    /// The warnings about groups that lose some instances for lack of capacity.
    pub shortages: Vec<Finding>,
    /// What has to happen before the machine is switched off.
    pub pending: Vec<Finding>,
    /// The volumes to move, in this order. Each move may take further volumes.
    pub volumes: Vec<Arc<Volume>>,
    pub is_leader: bool,
    /// Whether the gate keeps the users of a moving volume from stopping. `pending` has the reason.
    pub is_move_blocked: bool,
    pub maintenance: Option<Arc<Maintenance>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Decides who may read the text.
    pub job: Option<JobKey>,
    pub text: String,
}

impl MaintenanceReport {
    /// Whether the node is empty, and nothing depends on it.
    pub fn is_ready(&self) -> bool {
        self.obstacles.is_empty() && self.pending.is_empty() && self.volumes.is_empty()
    }
}
