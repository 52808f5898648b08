//! The phases of a planned change of the primary.

use serde::{Deserialize, Serialize};

use crate::{JobKey, NodeId, Text};
use pannier_util::clock::Timestamp;

/// A planned change of the primary, which loses nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    pub from: NodeId,
    pub to: NodeId,
    /// Identifies it.
    pub requested_at: Timestamp,
    pub phase: SwitchPhase,
    pub phase_since: Timestamp,
    /// Why it returns, or has failed.
    pub reason: Option<Text>,
    pub cause: SwitchCause,
    /// The groups that worked until it stopped them. It goes back if one of them does not start.
    pub awaited: Vec<(JobKey, Text)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchCause {
    Request,
    /// An operator has accepted a loss. A forced [`super::Takeover`] replaces the switch if the last copy fails.
    Forced,
    Drain,
    Maintenance,
    Shutdown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchPhase {
    /// The tasks run, while the standby verifies and renews its copy.
    CatchingUp,
    /// A planned [`super::Takeover`] is in progress.
    Stopping,
    /// The volumes are on the new node, where their tasks are not healthy yet.
    Starting,
    /// The tasks have not started there, so the volumes go back.
    Returning,
    Done,
    Failed,
    Cancelled,
}

impl Switch {
    pub fn new(from: NodeId, to: NodeId, cause: SwitchCause, now: Timestamp) -> Self {
        Self { from, to, requested_at: now, phase: SwitchPhase::CatchingUp, phase_since: now, reason: None, cause, awaited: Vec::new() }
    }

    pub fn in_phase(&self, phase: SwitchPhase, now: Timestamp) -> Self {
        Self { phase, phase_since: now, ..self.clone() }
    }
}

impl SwitchPhase {
    pub fn is_active(self) -> bool {
        !matches!(self, Self::Done | Self::Failed | Self::Cancelled)
    }
}
