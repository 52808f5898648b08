//! Compares the volumes of the state with the copies that the nodes have reported.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::problems::explanation::namespace_flag;
use crate::{State, VolumeFeature, visits};
use pannier_model::volume::VolumeStatus;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::volume_copy::{NodeCopies, VolumeCopy};
use pannier_model::{NodeId, NodeStatus, Text, Volume, VolumeId};

/// A copy with the report that has it.
#[derive(Clone, Copy, Debug)]
pub struct ListedCopy<'a> {
    pub list: &'a NodeCopies,
    pub copy: &'a VolumeCopy,
}

/// How the disks contradict the row of a volume.
#[derive(Clone, Copy, Debug)]
pub enum Conflict<'a> {
    /// This copy was in use after the one that the row names.
    Newer(ListedCopy<'a>),
    /// The row names this copy. Another one has replaced it, but no node reports that one.
    Replaced(ListedCopy<'a>),
    /// This copy belongs to another volume of the same name, which the state lacks.
    Namesake(ListedCopy<'a>),
    /// The row is deleted, but this copy was in use afterwards.
    UsedAfterDeletion(ListedCopy<'a>),
}

impl<'a> ListedCopy<'a> {
    pub fn all_of(list: &'a NodeCopies) -> impl Iterator<Item = Self> {
        list.copies.iter().inspect(visits::note).map(move |copy| Self { list, copy })
    }

    pub fn is_discarded(&self) -> bool {
        self.list.discarded.contains(&self.copy.key())
    }

    pub fn is_named_by(&self, volume: &Volume) -> bool {
        (self.list.node, self.copy.key()) == (volume.node, (volume.id, volume.copy))
    }

    /// Whether it has the live data of its volume, as far as its node knows.
    pub fn is_current(&self) -> bool {
        let is_given_up = self.is_discarded() || self.copy.retired_at.is_some() || self.copy.is_replaced();
        !is_given_up && self.copy.recorded().is_some_and(|volume| !volume.is_deleted())
    }

    /// Identifies the copy in commands. It stays the same when the copy is retired.
    pub fn id(&self) -> String {
        format!("{}-{}-{}", self.copy.volume.short(), self.copy.number, self.list.node.short())
    }

    /// Its path, for an advice to adopt it.
    pub fn place(&self) -> String {
        let caveat = if self.copy.is_from_standby() { " (a standby's copy: the original may be newer, if its node returns)" } else { "" };
        format!("{}{caveat}", self.copy.path)
    }

    /// `verb` is `adopt`, `discard` or `export`.
    pub fn command(&self, verb: &str) -> String {
        let namespace = self.copy.recorded().map(|volume| namespace_flag(&volume.namespace)).unwrap_or_default();
        format!("pannier volume {verb}{namespace} {}", self.id())
    }
}

impl<'a> Conflict<'a> {
    /// The copy with the newest data that is known.
    pub fn copy(self) -> ListedCopy<'a> {
        let (Self::Newer(copy) | Self::Replaced(copy) | Self::Namesake(copy) | Self::UsedAfterDeletion(copy)) = self;
        copy
    }

    pub fn cause(self) -> String {
        let node = &self.copy().list.node_name;
        let path = self.copy().place();
        match self {
            Self::Newer(_) => format!("the cluster's state names an outdated copy; the newest data is on {node}, in {path}"),
            Self::Replaced(_) => format!("its copy on {node} is outdated, and no node reports the newer one; bring its node or disk back"),
            Self::Namesake(_) => format!("the cluster's state lacks another volume of this name, whose data is on {node}, in {path}"),
            Self::UsedAfterDeletion(_) => format!("it is deleted in the cluster's state, but was used afterwards on {node}, in {path}"),
        }
    }

    /// The cause and the way out.
    pub fn message(self) -> String {
        let data = if matches!(self, Self::Replaced(_)) { "the outdated copy" } else { "that data" };
        format!("{}. To use {data}, run `{}`", self.cause(), self.copy().command("adopt"))
    }
}

impl State {
    pub fn listed_copies(&self) -> impl Iterator<Item = ListedCopy<'_>> {
        self.objects::<NodeCopies>().flat_map(|list| ListedCopy::all_of(list))
    }

    /// The reports that have a retired or expired copy, by node.
    pub fn lists_with_retired_copies(&self) -> impl Iterator<Item = &Arc<NodeCopies>> {
        self.volume_index.copies.retiring.iter().inspect(visits::note).filter_map(|node| self.object::<NodeCopies>(node))
    }

    /// The reports that have a copy which a standby has received, by node.
    pub fn lists_with_received_copies(&self) -> impl Iterator<Item = &Arc<NodeCopies>> {
        self.volume_index.copies.receiving.iter().inspect(visits::note).filter_map(|node| self.object::<NodeCopies>(node))
    }

    pub fn copies_of_volume(&self, id: VolumeId) -> impl Iterator<Item = ListedCopy<'_>> {
        let nodes = self.volume_index.copies.by_volume.range((id, NodeId(0))..=(id, NodeId(u128::MAX)));
        nodes.flat_map(move |(_, node)| self.copies_on(*node, id))
    }

    fn copies_on(&self, node: NodeId, id: VolumeId) -> impl Iterator<Item = ListedCopy<'_>> {
        self.object::<NodeCopies>(&node).into_iter().flat_map(move |list| list.of_volume(id).map(move |copy| ListedCopy { list, copy }))
    }

    /// The copies of the volumes of this name that the state lacks.
    pub fn unknown_copies_named(&self, namespace: &Text, name: &Text) -> impl Iterator<Item = ListedCopy<'_>> + use<'_> {
        let bound = |id| (namespace.clone(), name.clone(), VolumeId(id), NodeId(id));
        let keys = self.volume_index.copies.by_name.range(bound(0)..=bound(u128::MAX));
        keys.filter(|(_, _, id, _)| self.volume(*id).is_none()).flat_map(|(_, _, id, node)| self.copies_on(*node, *id))
    }

    /// The volume's own copy as another ready node reports it. That node has its disk, or a clone of it.
    pub fn copy_on_other_node(&self, volume: &Volume) -> Option<ListedCopy<'_>> {
        let is_other = |node| node != volume.node && self.node(node).is_some_and(|node| node.status == NodeStatus::Ready);
        self.copies_of_volume(volume.id)
            .find(|listed| listed.copy.number == volume.copy && listed.is_current() && is_other(listed.list.node))
    }

    /// Whether no other copy of its volume has newer data.
    pub fn is_newest_copy(&self, listed: ListedCopy<'_>) -> bool {
        self.copies_of_volume(listed.copy.volume).all(|other| other.is_discarded() || other.copy.recency() <= listed.copy.recency())
    }

    /// Whether the copy has the newest data of a live volume that the state lacks.
    pub fn is_unknown_volume(&self, listed: ListedCopy<'_>) -> bool {
        self.volume(listed.copy.volume).is_none() && listed.is_current() && self.is_newest_copy(listed)
    }

    /// The highest generation or number that a copy of the volume is known to have had. The index of the log only grows, so it also covers
    /// the copies that no node has reported.
    pub fn last_generation(&self, volume: &Volume) -> u32 {
        let copies = self.copies_of_volume(volume.id).map(|listed| listed.copy);
        let numbers = copies.flat_map(|copy| [copy.number, copy.generation(), copy.record.as_ref().map_or(0, |record| record.replaced_by)]);
        numbers.fold(volume.generation().max(self.index() as u32), u32::max)
    }

    /// The volumes that record a conflict, and the live ones for which [`Self::volume_conflict`] may find one, by id.
    pub fn conflict_candidates(&self) -> impl Iterator<Item = &Arc<Volume>> {
        let index = &self.volume_index;
        let mut ids: BTreeSet<VolumeId> = self.volumes_with(VolumeFeature::Conflict).map(|volume| volume.id).collect();
        ids.extend(index.copies.later_generations.iter().inspect(visits::note).map(|(id, _)| *id));
        let unknown_copies = index.unknown.iter().inspect(visits::note).flat_map(|id| self.copies_of_volume(*id));
        for unknown in unknown_copies.filter_map(|listed| listed.copy.recorded()) {
            ids.extend(self.volumes_named(&unknown.namespace, &unknown.name).map(|volume| volume.id));
        }
        ids.into_iter().filter_map(|id| self.volume(id))
    }

    /// While there is one, no task uses the volume and none of its data is removed. A new kind of conflict also belongs in
    /// [`Self::conflict_candidates`].
    pub fn volume_conflict(&self, volume: &Volume) -> Option<Conflict<'_>> {
        if volume.is_deleted() {
            return self.conflict_with_own_copies(volume);
        }
        if let Some(namesake) = self.namesake(volume) {
            return Some(Conflict::Namesake(namesake));
        }
        if self.volume_index.copies.has_later_generation(volume.id) {
            return self.conflict_with_own_copies(volume);
        }
        debug_assert!(self.conflict_with_own_copies(volume).is_none(), "only a later generation contradicts a live volume");
        None
    }

    fn conflict_with_own_copies(&self, volume: &Volume) -> Option<Conflict<'_>> {
        let named = self.copies_on(volume.node, volume.id).find(|listed| listed.is_named_by(volume));
        let generation = volume.generation().max(named.map_or(0, |named| named.copy.generation()));
        let newer = self.copies_of_volume(volume.id).filter(|other| !other.is_discarded() && other.copy.generation() > generation);
        let newer = newer.max_by_key(|other| (other.copy.recency(), other.copy.retired_at.is_none())).map(Conflict::Newer);
        let record = named.and_then(|named| named.copy.record.as_ref());
        if volume.is_deleted() {
            return newer.or(named.filter(|_| record.is_some_and(|record| record.outlives(volume))).map(Conflict::UsedAfterDeletion));
        }
        let replaced = named.zip(record.filter(|record| record.replaced_by > generation)).map(|(named, record)| {
            // The successor has no record if its node has not heard of the switch.
            let mut originals = self.copies_of_volume(volume.id).filter(|other| !other.copy.is_from_standby());
            let successor = originals.find(|other| other.copy.number == record.replaced_by && !other.is_discarded());
            successor.map_or(Conflict::Replaced(named), Conflict::Newer)
        });
        newer.or(replaced)
    }

    /// An unknown volume keeps an empty one from being made, and an earlier one from being used. It does not stop a later one: a node
    /// that was given up may return after months.
    fn namesake(&self, volume: &Volume) -> Option<ListedCopy<'_>> {
        let is_restored = || self.object::<Backups>(&BackupSubject::Volume(volume.id)).is_some_and(|row| row.awaits_restore);
        let is_empty = || volume.path().is_none() && volume.registered_path.is_none() && !is_restored();
        let goes_first = |other: &Arc<Volume>| {
            let is_later = other.create_index > volume.create_index && other.create_time > volume.create_time;
            match other.node == volume.node || other.has_unique_name() || volume.has_unique_name() {
                true => is_later || is_empty(),
                false => !volume.is_per_node() && is_empty(),
            }
        };
        let copies = self.unknown_copies_named(&volume.namespace, &volume.name);
        let rivals = copies.filter(|listed| self.is_unknown_volume(*listed) && listed.copy.recorded().is_some_and(goes_first));
        rivals.max_by_key(|listed| listed.copy.recorded().map(|other| other.create_index))
    }

    /// Whether a retired copy may be removed. It stays while it could be the last good data of its volume, and on a replaced box.
    pub fn is_expendable(&self, listed: ListedCopy<'_>) -> bool {
        let Some(volume) = self.volume(listed.copy.volume) else { return listed.is_discarded() };
        let has_data = || self.copies_on(volume.node, volume.id).any(|own| own.is_named_by(volume) && own.copy.retired_at.is_none());
        let is_reachable = self.node(volume.node).is_some_and(|node| node.status == NodeStatus::Ready);
        let works =
            || is_reachable && matches!(volume.status, VolumeStatus::Ready { .. }) && has_data() && self.volume_conflict(volume).is_none();
        // The leader discards the copies of former standbys by itself, so that is not an operator's decision.
        let is_given_up = listed.is_discarded() && !listed.is_named_by(volume) && !listed.copy.is_from_standby();
        is_given_up || (works() && !self.is_retired(listed.list.node))
    }

    /// Whether the node has live data, whether the state has its volume or not.
    pub fn has_current_copies(&self, node: NodeId) -> bool {
        let mut copies = self.object::<NodeCopies>(&node).into_iter().flat_map(|list| ListedCopy::all_of(list));
        copies.any(|listed| listed.is_current() && self.is_newest_copy(listed))
    }
}
