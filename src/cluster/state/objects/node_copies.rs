//! The table of the copies of volumes that each node has reported.

use super::Object;
use pannier_model::NodeId;
use pannier_model::volume_copy::NodeCopies;

impl Object for NodeCopies {
    type Key = NodeId;

    const NOUN: &str = "list of volume copies";
    const SINCE: u32 = 9;
    /// The restore of a snapshot does not change the disks. So it keeps what is known about them, also for a node that is down.
    const IN_BACKUPS: bool = false;

    fn key(&self) -> NodeId {
        self.node
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::Volume;
        use pannier_model::volume_copy::{CopyRecord, VolumeCopy};
        let volume = Volume { adopted_generation: 9, conflict: Some("newer data".into()), ..Volume::sample() };
        let copy = VolumeCopy {
            volume: volume.id,
            number: volume.copy,
            path: "/data".into(),
            retired_at: Some(pannier_util::clock::Timestamp(3)),
            record: Some(CopyRecord { volume: volume.into(), seen_at: 4, replaced_by: 10, copied_at: None }),
        };
        Self { discarded: vec![copy.key()], expired: vec![copy.path.clone()], copies: vec![copy], ..Self::new(NodeId(2), "n2".into()) }
    }
}
