//! The copies of volumes that the nodes have on their disks.
//!
//! The cluster's state can be older than the disks, because a snapshot may have replaced it. So each copy has a record on its disk, and
//! each node reports its copies.
//!
//! The files that an allocation leaves behind are copies, too. Their records name deleted volumes that the state has never had.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{AllocId, NodeId, Text, Volume, VolumeId};
use pannier_util::clock::Timestamp;

/// A volume and the number of one of its copies.
pub type CopyKey = (VolumeId, u32);

/// What a node writes to its disk before a task may use a copy, and when it has received one as a standby.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopyRecord {
    /// The volume as the node last saw it with this copy. For a standby's copy, it names the node and the number of the original.
    pub volume: Arc<Volume>,
    /// The index of the state at that time.
    pub seen_at: u64,
    /// The generation that has taken the place of this copy; 0: the node knows of none.
    pub replaced_by: u32,
    /// A standby's copy has what was written until this time. `None` while the copy is being renewed, because each change of a report
    /// is a write to the state. For the files of an allocation, it is the time at which they were set aside.
    #[serde(default)]
    pub copied_at: Option<Timestamp>,
}

/// One directory with the data of a volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VolumeCopy {
    pub volume: VolumeId,
    pub number: u32,
    pub path: Text,
    /// When it was put aside for its removal.
    pub retired_at: Option<Timestamp>,
    /// `None`: it was never in use, or only before format level 9.
    pub record: Option<CopyRecord>,
}

/// The last report of a node, and what the leader has decided about these copies. A node without copies has no row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeCopies {
    pub node: NodeId,
    /// A restored state may lack the node.
    pub node_name: Text,
    /// Sorted by volume.
    pub copies: Vec<VolumeCopy>,
    /// The copies that an operator has given up, alone or by the purge of their volume.
    pub discarded: Vec<CopyKey>,
    /// The paths of the retired copies whose day is over.
    pub expired: Vec<Text>,
    pub create_index: u64,
    pub modify_index: u64,
}

/// The bits that the id of a volume has in common with the allocation that has left its files. Short ids show only the others.
const BITS_OF_ALLOCATION: u128 = u128::MAX >> 32;

impl VolumeId {
    /// A new id for files that this allocation leaves behind.
    pub fn random_for(allocation: AllocId) -> Self {
        Self((Self::random().0 & !BITS_OF_ALLOCATION) | (allocation.0 & BITS_OF_ALLOCATION))
    }

    pub fn is_left_by(self, allocation: AllocId) -> bool {
        self.0 & BITS_OF_ALLOCATION == allocation.0 & BITS_OF_ALLOCATION
    }
}

impl VolumeCopy {
    pub fn key(&self) -> CopyKey {
        (self.volume, self.number)
    }

    pub fn recorded(&self) -> Option<&Arc<Volume>> {
        self.record.as_ref().map(|record| &record.volume)
    }

    /// Whether it is what a standby has received.
    pub fn is_received(&self) -> bool {
        self.path.strip_suffix(crate::standby::RECEIVED).is_some_and(|rest| rest.ends_with(&format!("/{}/", self.volume)))
    }

    /// Whether a standby has received it, and no task has used it since. It may be retired.
    pub fn is_from_standby(&self) -> bool {
        self.is_received() || self.recorded().is_some_and(|original| original.copy != self.number)
    }

    /// See [`CopyRecord::copied_at`].
    pub fn copied_at(&self) -> Option<Timestamp> {
        self.record.as_ref()?.copied_at
    }

    /// Orders the copies of one volume from the oldest data to the newest. An original is newer than what standbys have of it.
    pub fn recency(&self) -> (u32, bool, Timestamp) {
        (self.generation(), !self.is_from_standby(), self.copied_at().unwrap_or(Timestamp(i64::MAX)))
    }

    /// 0 without a record.
    pub fn generation(&self) -> u32 {
        self.recorded().map_or(0, |volume| volume.generation())
    }

    /// Whether its node knows that another copy was in use after it.
    pub fn is_replaced(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.replaced_by > record.volume.generation())
    }
}

impl CopyRecord {
    /// Whether the volume was in use after the deletion that `volume` shows.
    pub fn outlives(&self, volume: &Volume) -> bool {
        volume.is_deleted() && !self.volume.is_deleted() && self.seen_at > volume.modify_index
    }
}

impl NodeCopies {
    pub fn new(node: NodeId, node_name: Text) -> Self {
        Self { node, node_name, copies: Vec::new(), discarded: Vec::new(), expired: Vec::new(), create_index: 0, modify_index: 0 }
    }

    pub fn of_volume(&self, id: VolumeId) -> impl Iterator<Item = &VolumeCopy> {
        self.copies[self.copies.partition_point(|copy| copy.volume < id)..].iter().take_while(move |copy| copy.volume == id)
    }
}
