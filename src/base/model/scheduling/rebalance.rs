//! A run of `cluster rebalance`: the instances that move to other nodes, and how far each has come. Only the latest run is stored.

use serde::{Deserialize, Serialize};

use crate::{AllocId, JobKey, NodeId, Text};
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rebalance {
    /// The goal is to empty nodes, and not to load them evenly.
    pub packs: bool,
    pub moves: Vec<Move>,
    pub pinned: Vec<PinnedGroup>,
    /// The search for moves has ended at a limit, so another run may find more.
    pub is_partial: bool,
    pub is_cancelled: bool,
    pub started_at: Timestamp,
    /// The last change of a move.
    pub updated_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Move {
    pub alloc: AllocId,
    pub job: JobKey,
    pub group: Text,
    pub index: u32,
    pub source: NodeId,
    pub target: NodeId,
    pub gain: Gain,
    pub stage: Stage,
    /// The cause of [`Skip::DownloadFailed`].
    #[serde(default)]
    pub download_error: Text,
}

/// Why the target is the better place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gain {
    Spread,
    Affinity,
    /// It has fewer instances of the group.
    Apart,
    Load,
    EmptiesNode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    Waiting,
    /// Since this time.
    Moving(Timestamp),
    Done,
    Skipped(Skip),
    /// The new instance has failed, or was not healthy in time.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Skip {
    /// The job or the instance has changed.
    Outdated,
    NoRoom,
    /// The group has too few healthy instances for its `migrate` block.
    Unhealthy,
    /// The run was cancelled, or another move has failed.
    Stopped,
    /// The target cannot get an image or an artifact.
    DownloadFailed,
}

/// A group of a service job whose instances stay where they are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PinnedGroup {
    pub job: JobKey,
    pub group: Text,
    pub reason: Pin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pin {
    Volume,
    StickyDisk,
    SameNode,
    /// A constraint or affinity relates it to the instances of a job.
    Neighbours,
    CoresOrDevices,
    Deployment,
    NotRunning,
    OverQuota,
    OnlyInstance,
}

impl Move {
    pub fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Waiting | Stage::Moving(_))
    }
}

impl Rebalance {
    pub fn is_running(&self) -> bool {
        self.moves.iter().any(Move::is_open)
    }

    pub fn has_failed(&self) -> bool {
        self.moves.iter().any(|row| row.stage == Stage::Failed)
    }

    /// The node for the replacement of this allocation.
    pub fn target_of(&self, alloc: AllocId) -> Option<NodeId> {
        self.moves.iter().find(|row| row.alloc == alloc && matches!(row.stage, Stage::Moving(_))).map(|row| row.target)
    }

    /// Whether the allocation is to move to this node, or is moving there.
    pub fn plans(&self, alloc: AllocId, target: NodeId) -> bool {
        self.moves.iter().any(|row| row.alloc == alloc && row.target == target && row.is_open())
    }

    /// No further move starts. Those that have started go on.
    pub fn stop(&mut self) {
        self.moves.iter_mut().filter(|row| row.stage == Stage::Waiting).for_each(|row| row.stage = Stage::Skipped(Skip::Stopped));
    }
}
