//! Queries about volumes, their claims and their users.

pub mod adoption;
pub mod copies;
mod copy_index;
pub(crate) mod features;
pub mod retention;
pub mod standby_copies;
pub(crate) mod work;

use std::sync::Arc;

use imbl::OrdSet;

use self::copy_index::CopyIndex;
use self::features::VolumesByFeature;
use crate::nodes::sites::SiteIndex;
use crate::{Change, JobFeature, State, visits};
use pannier_model::group::VolumeRequest;
use pannier_model::volume::VolumeClaim;
use pannier_model::volume_access::{NamedVolumes, VolumeWriter, is_exclusive};
use pannier_model::volume_copy::NodeCopies;
use pannier_model::{AllocClientStatus, Allocation, ClaimId, Job, MebiBytes, NodeId, NodeStatus, TaskRunState, Text, Volume, VolumeId};

/// It is updated together with the rows, and no snapshot contains it.
#[derive(Clone, Default, PartialEq)]
pub(super) struct VolumeIndex {
    ids: OrdSet<VolumeId>,
    /// Namespace, name and id.
    by_name: OrdSet<(Text, Text, VolumeId)>,
    by_node: OrdSet<(NodeId, VolumeId)>,
    by_standby: OrdSet<(NodeId, VolumeId)>,
    by_feature: VolumesByFeature,
    claims: OrdSet<(VolumeId, ClaimId)>,
    copies: CopyIndex,
    /// The volumes that have a copy, but no row.
    unknown: OrdSet<VolumeId>,
    pub(super) sites: SiteIndex,
}

impl VolumeIndex {
    /// To be called for each change of an object.
    pub(super) fn note(&mut self, change: &Change) {
        self.sites.note(change);
        if let Some(change) = change.of_object::<Volume>() {
            if let Some(row) = change.before {
                self.ids.remove(&row.id);
                self.by_feature.remove(row);
                self.by_name.remove(&(row.namespace.clone(), row.name.clone(), row.id));
                self.by_node.remove(&(row.node, row.id));
                row.standby_nodes().for_each(|standby| _ = self.by_standby.remove(&(standby.node, row.id)));
                self.settle_unknown(row.id);
            }
            change.after.into_iter().for_each(|row| self.add(row));
        }
        if let Some(change) = change.of_object::<NodeCopies>() {
            self.index_copies(change.before.map(Arc::as_ref), change.after.map(Arc::as_ref));
        }
        if let Some(change) = change.of_object::<VolumeClaim>() {
            if let Some(row) = change.before {
                self.claims.remove(&(row.volume, row.id));
            }
            self.claims.extend(change.after.map(|row| (row.volume, row.id)));
        }
    }

    /// To be called on the index of a restored state, which keeps the reports that the nodes have sent to the `running` one.
    pub(super) fn keep_copies_of(&mut self, running: &Self) {
        self.copies = running.copies.clone();
        self.unknown.clear();
        for (id, _) in &running.copies.by_volume {
            self.settle_unknown(*id);
        }
    }

    fn index_copies(&mut self, before: Option<&NodeCopies>, after: Option<&NodeCopies>) {
        for id in self.copies.index(before, after) {
            self.settle_unknown(id);
        }
    }

    fn settle_unknown(&mut self, id: VolumeId) {
        if self.copies.has_copy(id) && !self.ids.contains(&id) {
            self.unknown.insert(id);
        } else {
            self.unknown.remove(&id);
        }
    }

    fn add(&mut self, row: &Volume) {
        self.ids.insert(row.id);
        self.unknown.remove(&row.id);
        self.by_feature.add(row);
        self.by_name.insert((row.namespace.clone(), row.name.clone(), row.id));
        self.by_node.insert((row.node, row.id));
        self.by_standby.extend(row.standby_nodes().map(|standby| (standby.node, row.id)));
    }
}

impl State {
    pub fn volume(&self, id: VolumeId) -> Option<&Arc<Volume>> {
        self.object(&id)
    }

    /// All volumes by id, deleted ones included.
    pub fn volumes(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.objects::<Volume>()
    }

    /// The volumes of a namespace whose names begin with `prefix`, by name. Deleted ones are included.
    pub fn volumes_with_prefix(&self, namespace: &str, prefix: &str) -> impl Iterator<Item = &Arc<Volume>> + use<'_> {
        let (namespace, prefix) = (Text::from(namespace), Text::from(prefix));
        let rows = self.volume_index.by_name.range((namespace.clone(), prefix.clone(), VolumeId(0))..);
        rows.take_while(move |(of, name, _)| *of == namespace && name.starts_with(&*prefix))
            .inspect(visits::note)
            .filter_map(|(.., id)| self.volume(*id))
    }

    /// The volumes of this name, deleted ones included.
    pub fn volumes_named(&self, namespace: &str, name: &str) -> impl Iterator<Item = &Arc<Volume>> + use<'_> {
        let length = name.len();
        self.volumes_with_prefix(namespace, name).take_while(move |volume| volume.name.len() == length)
    }

    /// The first volume of this name that is not deleted.
    pub fn volume_named(&self, namespace: &str, name: &str) -> Option<&Arc<Volume>> {
        self.volumes_named(namespace, name).find(|volume| !volume.is_deleted())
    }

    /// The volumes that any instance could use for this block, deleted ones included.
    pub fn volumes_for<'a>(&'a self, namespace: &str, request: &'a VolumeRequest) -> impl Iterator<Item = &'a Arc<Volume>> + use<'a> {
        self.volumes_with_prefix(namespace, &request.source).filter(|volume| request.names(&volume.name))
    }

    /// Deleted ones included.
    pub fn volumes_of_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        let rows = self.volume_index.by_node.range((node, VolumeId(0))..=(node, VolumeId(u128::MAX)));
        rows.inspect(visits::note).filter_map(|(_, id)| self.volume(*id))
    }

    /// The volumes for which the node is a standby.
    pub fn standby_volumes(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        let rows = self.volume_index.by_standby.range((node, VolumeId(0))..=(node, VolumeId(u128::MAX)));
        rows.inspect(visits::note).filter_map(|(_, id)| self.volume(*id))
    }

    pub fn claims_of_volume(&self, volume: VolumeId) -> impl Iterator<Item = &Arc<VolumeClaim>> {
        let rows = self.volume_index.claims.range((volume, ClaimId(0))..=(volume, ClaimId(u128::MAX)));
        rows.filter_map(|(_, id)| self.object::<VolumeClaim>(id))
    }

    /// The allocations on the volume's node that name it and may still run, readers too. A lost one counts until its node is back. The
    /// node then stops it, so only the node knows for certain that a volume is unused.
    pub fn volume_users(&self, volume: &Volume) -> Vec<&Arc<Allocation>> {
        let is_away = self.node(volume.node).is_some_and(|node| node.status != NodeStatus::Ready);
        let has_ended = |row: &Allocation| {
            row.task_states.values().next().is_some() && row.task_states.values().all(|task| task.state == TaskRunState::Dead)
        };
        let may_run = |row: &Allocation| row.occupies() || (is_away && row.client_status == AllocClientStatus::Lost && !has_ended(row));
        self.allocations_on_node(volume.node).filter(|row| may_run(row) && self.requests_for(row, volume).next().is_some()).collect()
    }

    /// The volumes that an allocation uses, with the blocks that name them.
    pub fn volumes_of_allocation(&self, allocation: &Allocation) -> Vec<(&VolumeRequest, &Arc<Volume>)> {
        let find = |request: &VolumeRequest| {
            let mut named = self.volumes_named(&allocation.job.key.namespace, &request.source_of(allocation.index));
            named.find(|volume| volume.node == allocation.node_id && !volume.is_deleted())
        };
        self.volume_requests(allocation).filter_map(|request| Some((request, find(request)?))).collect()
    }

    /// A volume without which the allocation cannot run, and that no other node has.
    pub fn volume_that_binds(&self, allocation: &Allocation) -> Option<&Arc<Volume>> {
        let has_twin = |volume: &Volume| {
            self.volumes_named(&volume.namespace, &volume.name).any(|other| other.id != volume.id && !other.is_deleted())
                || self.nodes().any(|node| node.id != volume.node && node.host_volumes.contains_key(&volume.name))
        };
        let mut used = self.volumes_of_allocation(allocation).into_iter();
        used.find(|(request, volume)| request.create || request.sticky || !has_twin(volume)).map(|(_, volume)| volume)
    }

    /// The newest specifications of the jobs that name the volume, stopped jobs and parents included.
    pub fn jobs_of_volume(&self, volume: &Volume) -> Vec<&Arc<Job>> {
        let mut jobs = self.jobs_in_namespace_with(&volume.namespace, JobFeature::Volume);
        jobs.retain(|job| job.groups.iter().flat_map(|group| group.volumes.values()).any(|asked| asked.names(&volume.name)));
        jobs
    }

    /// What decides who may use a volume of this name. With `node`, only the writers on that node are listed.
    pub fn named_volumes(&self, namespace: &str, name: &Text, node: Option<NodeId>) -> NamedVolumes {
        let mut named = NamedVolumes { name: name.clone(), ..NamedVolumes::default() };
        named.waiting_nodes = match node {
            Some(node) => self.is_waiting_for_data(node).then_some(node).into_iter().collect(),
            None => self.volume_index.sites.waiting.iter().copied().collect(),
        };
        for volume in self.volumes_named(namespace, name) {
            named.volumes.push(Arc::clone(volume));
            named.claims.extend(self.claims_of_volume(volume.id).cloned());
            if volume.is_deleted() || node.is_some_and(|node| node != volume.node) {
                continue;
            }
            let is_one_off = |key| self.job(key).is_some_and(|job| job.one_off_of().is_some());
            for row in self.allocations_on_node(volume.node).filter(|row| !row.is_terminal() && !is_one_off(&row.job.key)) {
                named.writers.extend(self.requests_for(row, volume).filter(|request| request.writes()).map(|request| VolumeWriter {
                    allocation: row.id,
                    name: row.name().into(),
                    node: volume.node,
                    is_exclusive: is_exclusive(request, volume),
                }));
            }
        }
        if named.live().next().is_none() {
            named.configured_on = self.nodes().find(|node| node.host_volumes.contains_key(name)).map(|node| node.name.clone());
        }
        named
    }

    /// The `volume` blocks of the specification that an allocation runs.
    pub fn volume_requests(&self, allocation: &Allocation) -> impl Iterator<Item = &VolumeRequest> + use<'_> {
        let group = self.specification(&allocation.job).and_then(|job| job.group(&allocation.group));
        group.into_iter().flat_map(|group| group.volumes.values())
    }

    pub(crate) fn requests_for<'a>(&'a self, allocation: &'a Allocation, volume: &'a Volume) -> impl Iterator<Item = &'a VolumeRequest> {
        let is_near = allocation.job.key.namespace == volume.namespace;
        self.volume_requests(allocation).filter(move |request| is_near && request.source_of(allocation.index) == volume.name)
    }

    /// What volumes take from the disk that a node offers to allocations.
    pub(super) fn disk_of_volumes(&self, node: NodeId) -> MebiBytes {
        self.volumes_of_node(node).map(|volume| volume.reserved_disk()).sum()
    }

    /// To be called after the rows of a snapshot were read.
    pub(super) fn index_volumes(&mut self) {
        let mut index = VolumeIndex { sites: SiteIndex::of(self), ..VolumeIndex::default() };
        self.volumes().for_each(|volume| index.add(volume));
        self.objects::<NodeCopies>().for_each(|row| index.index_copies(None, Some(row)));
        index.claims = self.objects::<VolumeClaim>().map(|claim| (claim.volume, claim.id)).collect();
        let mut nodes: Vec<NodeId> = index.by_node.iter().map(|(node, _)| *node).collect();
        nodes.dedup();
        self.volume_index = index;
        nodes.into_iter().for_each(|node| self.recount_usage(node));
    }
}
