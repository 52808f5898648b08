//! The index of the copies that nodes have reported. It is updated together with the rows, and no snapshot contains it.

use std::collections::BTreeSet;

use imbl::OrdSet;

use pannier_model::volume_copy::{NodeCopies, VolumeCopy};
use pannier_model::{NodeId, Text, VolumeId};

#[derive(Clone, Default, PartialEq)]
pub(crate) struct CopyIndex {
    pub(super) by_volume: OrdSet<(VolumeId, NodeId)>,
    /// The namespace and the name in the copy's record.
    pub(super) by_name: OrdSet<(Text, Text, VolumeId, NodeId)>,
    /// The part of `by_volume` that tells of a generation after the first one. Most volumes were never moved or restored.
    pub(super) later_generations: OrdSet<(VolumeId, NodeId)>,
    /// The nodes that have a retired copy, or the order to remove one.
    pub(super) retiring: OrdSet<NodeId>,
    /// The nodes that have received a copy as a standby.
    pub(super) receiving: OrdSet<NodeId>,
}

impl CopyIndex {
    /// To be called when the list of a node was inserted, replaced or removed. Returns the volumes that may have got their first copy,
    /// or lost their last one.
    pub(super) fn index(&mut self, before: Option<&NodeCopies>, after: Option<&NodeCopies>) -> Vec<VolumeId> {
        let changed = replace_keys(&mut self.by_volume, before, after, volumes);
        replace_keys(&mut self.by_name, before, after, names);
        replace_keys(&mut self.later_generations, before, after, with_later_generation);
        if let Some(list) = before {
            self.retiring.remove(&list.node);
            self.receiving.remove(&list.node);
        }
        if let Some(list) = after {
            if !list.expired.is_empty() || list.copies.iter().any(|copy| copy.retired_at.is_some()) {
                self.retiring.insert(list.node);
            }
            if list.copies.iter().any(VolumeCopy::is_received) {
                self.receiving.insert(list.node);
            }
        }
        changed.into_iter().map(|(id, _)| id).collect()
    }

    pub(super) fn has_copy(&self, id: VolumeId) -> bool {
        self.by_volume.range((id, NodeId(0))..=(id, NodeId(u128::MAX))).next().is_some()
    }

    pub(super) fn has_later_generation(&self, id: VolumeId) -> bool {
        self.later_generations.range((id, NodeId(0))..=(id, NodeId(u128::MAX))).next().is_some()
    }
}

/// Replaces the keys of one list with those of its successor, and returns the keys that it has touched.
///
/// A report repeats all copies of its node, and usually only one is new. So the keys that begin or end both lists stay in the set.
fn replace_keys<Key: Ord + Clone>(
    set: &mut OrdSet<Key>,
    before: Option<&NodeCopies>,
    after: Option<&NodeCopies>,
    keys_of: fn(&NodeCopies) -> Vec<Key>,
) -> BTreeSet<Key> {
    let old = before.map(keys_of).unwrap_or_default();
    let new = after.map(keys_of).unwrap_or_default();
    let same_start = old.iter().zip(&new).take_while(|(one, other)| one == other).count();
    let same_end = old[same_start..].iter().rev().zip(new[same_start..].iter().rev()).take_while(|(one, other)| one == other).count();
    let differing = old[same_start..old.len() - same_end].iter().chain(&new[same_start..new.len() - same_end]);
    let touched: BTreeSet<Key> = differing.cloned().collect();
    for key in &touched {
        set.remove(key);
    }
    // Two copies of a volume have the same key, so a touched key may also be among the unchanged ones.
    set.extend(new.into_iter().filter(|key| touched.contains(key)));
    touched
}

fn volumes(list: &NodeCopies) -> Vec<(VolumeId, NodeId)> {
    list.copies.iter().map(|copy| (copy.volume, list.node)).collect()
}

fn names(list: &NodeCopies) -> Vec<(Text, Text, VolumeId, NodeId)> {
    let recorded = list.copies.iter().filter_map(VolumeCopy::recorded);
    recorded.map(|volume| (volume.namespace.clone(), volume.name.clone(), volume.id, list.node)).collect()
}

fn with_later_generation(list: &NodeCopies) -> Vec<(VolumeId, NodeId)> {
    list.copies.iter().filter(|copy| copy.generation() > 0 || copy.is_replaced()).map(|copy| (copy.volume, list.node)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use pannier_model::Volume;
    use pannier_model::volume_copy::CopyRecord;
    use pannier_util::clock::Timestamp;

    #[test]
    fn the_index_knows_the_volumes_with_a_later_generation() {
        let id = VolumeId(1);
        let first = Volume::new(id, "default".into(), "data".into(), NodeId(1), Timestamp(1));
        for (number, adopted_generation, replaced_by, is_later) in [(0, 0, 0, false), (2, 0, 0, true), (0, 2, 0, true), (0, 0, 2, true)] {
            let volume = Arc::new(Volume { copy: number, adopted_generation, ..first.clone() });
            let record = CopyRecord { volume, seen_at: 1, replaced_by, copied_at: None };
            let copy = VolumeCopy { volume: id, number, path: "/data".into(), retired_at: None, record: Some(record) };
            let row = NodeCopies { copies: vec![copy], ..NodeCopies::new(NodeId(2), "other".into()) };
            let mut index = CopyIndex::default();
            index.index(None, Some(&row));
            assert_eq!(index.has_later_generation(id), is_later);
            assert!(!index.has_later_generation(VolumeId(2)));
            index.index(Some(&row), None);
            assert!(!index.has_later_generation(id));
        }
    }
}
