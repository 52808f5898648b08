//! The steps that take a machine out of service.
//!
//! ```text
//!  MovingVolumes ──> Draining ──> HandingOver ──> Ready
//!        └──────────────┴───────> Failed: a volume has not moved
//! ```
//!
//! The volumes move before the drain, so that a job can start on the node again if its move fails. The end of a maintenance deletes it.
//!
//! `node drain -move-volumes` uses only the first phase; see [`Maintenance::drain`].

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{NodeId, Text, TokenId, VolumeId};
use pannier_util::clock::Timestamp;

/// The format level that added [`Maintenance`].
pub const SINCE: u32 = 17;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    pub node: NodeId,
    pub phase: MaintenancePhase,
    /// Only the last departure can be in progress.
    pub departures: Vec<Departure>,
    pub permissions: MaintenancePermissions,
    /// When the phase began.
    pub updated_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
    /// The drain that a user has asked for. The maintenance then heeds no obstacle, and ends by starting it when all volumes have moved.
    #[serde(default)]
    pub drain: Option<Drain>,
}

/// How a node is drained.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Allocations that are left after this time are stopped. Zero: at once; `None`: no deadline.
    pub deadline: Option<Duration>,
    pub ignore_system_jobs: bool,
    /// Shown to operators who look at the node.
    pub meta: BTreeMap<Text, Text>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MaintenancePhase {
    MovingVolumes,
    /// Volumes that jobs have created just before the drain move in this phase.
    Draining,
    /// The machine's server has asked another one to lead.
    HandingOver {
        attempts: u32,
    },
    Ready,
    Failed(DepartureFailure),
}

/// The move or the failover that takes a volume off the node, with the volumes that are used together with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub volume: VolumeId,
    pub namespace: Text,
    /// `None` for a failover.
    pub move_number: Option<u32>,
}

/// What the token that has started the maintenance may do. The leader does no more than that in its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintenancePermissions {
    pub accessor: Option<TokenId>,
    /// The namespaces whose volumes may be moved.
    pub namespaces: Vec<Text>,
    pub may_hand_over: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepartureFailure {
    pub namespace: Text,
    pub name: Text,
    pub cause: DepartureError,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DepartureError {
    #[error("its move has failed: {0}")]
    MoveFailed(Text),
    #[error("its move was cancelled")]
    MoveCancelled,
    #[error("its failover was given up; see `pannier volume status`")]
    FailoverAbandoned,
    #[error("the token may not move it; start the maintenance with one that has host-volume-write in its namespace")]
    Denied,
    /// With the cause, as in [`crate::volume_move::TrialStatus`].
    #[error("{0}. It has moved back with its newest data")]
    Returned(Text),
    #[error("{cause}. It cannot move back: {obstacle}")]
    CannotReturn { cause: Text, obstacle: Text },
}

impl fmt::Display for DepartureFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, cause, .. } = self;
        match cause {
            DepartureError::CannotReturn { .. } => write!(f, "volume {name:?} has moved, but {cause}"),
            _ => write!(f, "volume {name:?} stays on the node, because {cause}"),
        }
    }
}

impl Maintenance {
    pub fn new(node: NodeId, permissions: MaintenancePermissions, now: Timestamp) -> Self {
        let phase = MaintenancePhase::MovingVolumes;
        Self { node, phase, departures: Vec::new(), permissions, updated_at: now, create_index: 0, modify_index: 0, drain: None }
    }

    /// Whether the moves have lasted as long as the deadline of the user's drain. They then wait for no budget.
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        self.drain.as_ref().and_then(|drain| drain.deadline).is_some_and(|deadline| now.since(self.updated_at) >= deadline)
    }

    /// Whether the leader has steps left to take.
    pub fn is_active(&self) -> bool {
        !matches!(self.phase, MaintenancePhase::Ready | MaintenancePhase::Failed(_))
    }
}
