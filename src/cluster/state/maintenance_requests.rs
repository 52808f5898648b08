//! The question whether the cluster can do without a node, and its answer.

use std::sync::Arc;

use pannier_model::{JobKey, NodeId, Volume};

/// Changes nothing.
#[derive(Clone, Copy, Debug)]
pub struct CheckMaintenance {
    pub node: NodeId,
}

#[derive(Clone, Debug, Default)]
pub struct MaintenanceReport {
    /// What emptying the node, or switching it off, would break.
    pub obstacles: Vec<Finding>,
    /// What users will notice.
    pub warnings: Vec<Finding>,
    /// What has to happen before the machine is switched off.
    pub pending: Vec<Finding>,
    /// The volumes to move, in this order. Each move may take further volumes.
    pub volumes: Vec<Arc<Volume>>,
    pub is_leader: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Decides who may read the text.
    pub job: Option<JobKey>,
    pub text: String,
}
