//! A failover in progress, and the record of what it has lost.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::LEASE_WITH_MARGIN;
use crate::{NodeId, Text};
use pannier_util::clock::Timestamp;

/// A loss is shown for this long, or until the operator has discarded the old copy.
pub const LOSS_SHOWN: Duration = Duration::from_secs(24 * 3600);

/// A failover in progress. The volumes are held meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    pub node: NodeId,
    /// Identifies it.
    pub started_at: Timestamp,
    pub kind: TakeoverKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TakeoverKind {
    /// The primary stops the tasks and sends a last snapshot, so nothing is lost.
    Planned,
    /// The primary is silent. Its return ends the takeover.
    Automatic,
    /// An operator has accepted the loss.
    Forced,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    pub from: NodeId,
    pub from_name: Text,
    /// The number of the copy that was in use there.
    pub from_copy: u32,
    pub at: Timestamp,
    /// `None` after a planned one.
    pub loss: Option<Loss>,
}

/// What was written between these times is only on the old node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub copied_at: Timestamp,
    /// The last contact.
    pub last_seen_at: Timestamp,
    /// See [`Self::until`].
    #[serde(default)]
    pub end: LossEnd,
}

/// When the old node's tasks have stopped writing, at the latest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossEnd {
    /// A server of an earlier release was in the cluster.
    #[default]
    Unrecorded,
    At(Timestamp),
    /// The node needed no lease. If it is only cut off, it writes until it hears of the failover.
    Open,
}

impl Loss {
    /// No write after this time is lost. `None`: see [`LossEnd::Open`].
    pub fn until(&self) -> Option<Timestamp> {
        match self.end {
            LossEnd::Unrecorded => Some(self.last_seen_at + LEASE_WITH_MARGIN),
            LossEnd::At(end) => Some(end),
            LossEnd::Open => None,
        }
    }
}
