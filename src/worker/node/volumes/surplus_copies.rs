//! Limits the copies that the instances of a job file leave of their image's `VOLUME`.
//!
//! Such an instance begins with a new `VOLUME`, so each update leaves a copy, and nobody may want any of them. If one is wanted, it is
//! the newest, or the largest: an instance that has started empty by mistake has had little time to write.

use std::cmp::Reverse;
use std::io;

use crate::shared::Shared;
use pannier_model::volume_copy::CopyRecord;
use pannier_model::{Volume, VolumeId};
use pannier_util::clock::Timestamp;
use pannier_volumes::usage;

/// The parameter of a copy that may be deleted. Its value says which directory of the group it is a copy of.
pub(super) const SERIES: &str = "series";

/// Small copies would otherwise fill the node's report.
const MAX_COPIES: usize = 10;

#[derive(Clone, Copy)]
struct LeftCopy {
    id: VolumeId,
    set_aside_at: Timestamp,
    bytes: u64,
}

/// Deletes the surplus among the copies in the series of the `newest` one. Blocks.
pub(super) fn remove(shared: &Shared, newest: &Volume, max_bytes: u64) -> io::Result<()> {
    // Only the servers know whether a copy has been adopted.
    let Some(work) = shared.volumes.work.borrow().clone() else { return Ok(()) };
    let store = shared.config.volume_store();
    let mut copies = Vec::new();
    for id in store.volumes().into_iter().filter(|id| work.volume(*id).is_none()) {
        let Some(CopyRecord { volume, copied_at: Some(set_aside_at), .. }) = shared.volumes.records.get((id, 0)) else { continue };
        let is_of_same_group = volume.namespace == newest.namespace && volume.creator == newest.creator;
        if is_of_same_group
            && volume.parameters.get(SERIES) == newest.parameters.get(SERIES)
            && volume.is_deleted()
            && let Some(bytes) = usage::measure(&store.path(id, 0))
        {
            copies.push(LeftCopy { id, set_aside_at, bytes });
        }
    }
    for id in surplus(copies, max_bytes) {
        // The record goes first, so that a part of the copy is never listed under its name.
        shared.volumes.records.remove((id, 0));
        store.purge(id).map_err(io::Error::other)?;
        tracing::info!(name = %newest.name, copy = %id.short(), "an earlier copy of an image's VOLUME is deleted");
    }
    Ok(())
}

/// The newest and the largest copy stay. The others stay while they fit into `max_bytes` with these, the newer ones first.
fn surplus(mut copies: Vec<LeftCopy>, max_bytes: u64) -> Vec<VolumeId> {
    copies.sort_by_key(|copy| Reverse(copy.set_aside_at));
    let newest = copies.first().map(|copy| copy.id);
    let largest = copies.iter().max_by_key(|copy| copy.bytes).map(|copy| copy.id);
    let (mut kept, others): (Vec<_>, Vec<_>) = copies.into_iter().partition(|copy| [newest, largest].contains(&Some(copy.id)));
    let mut surplus = Vec::new();
    for copy in others {
        let kept_bytes: u64 = kept.iter().map(|copy| copy.bytes).sum();
        if kept.len() < MAX_COPIES && kept_bytes + copy.bytes <= max_bytes {
            kept.push(copy);
        } else {
            surplus.push(copy.id);
        }
    }
    surplus
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The positions of the surplus among copies of these sizes, which are listed from the oldest to the newest.
    fn surplus_of(sizes: &[u64], max_bytes: u64) -> Vec<u128> {
        let copy = |(position, bytes): (u32, &u64)| LeftCopy {
            id: VolumeId(position.into()),
            set_aside_at: Timestamp(position.into()),
            bytes: *bytes,
        };
        surplus((0..).zip(sizes).map(copy).collect(), max_bytes).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn the_newest_and_the_largest_copy_stay_at_any_size() {
        assert_eq!(surplus_of(&[10, 900, 20, 400], 300), [2, 0]);
    }

    #[test]
    fn newer_copies_get_the_remaining_room_first() {
        assert_eq!(surplus_of(&[100, 50, 50, 50, 50], 250), [1]);
    }

    #[test]
    fn the_number_of_small_copies_is_limited() {
        assert_eq!(surplus_of(&[1; MAX_COPIES + 2], 300), [2, 1]);
    }
}
