//! Volumes that the cluster manages. `pannier_model::volume_access` says who may use one; this module applies that rule to the nodes of the
//! fleet, and to the placements of one decision. A group that names no such volume never gets here.
//!
//! A job creates no volume while a node's configuration has a `host_volume` of that name, because it would start without that data. A
//! change of `plugin_id` or `parameters` does not affect an existing volume. The claim of a `sticky` instance outlives its job.

mod advice;
mod check;
mod left;
mod node_choice;
mod own_writers;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::feasibility::GroupProfile;
use crate::packing::Fleet;
use crate::view::StateView;
use pannier_model::group::VolumeRequest;
use pannier_model::volume_access::{AddedCapacity, NamedVolumes, VolumeUse, VolumeWriter, is_exclusive};
use pannier_model::{AllocId, Allocation, Job, MebiBytes, Node, NodeId, TaskGroup, Text, Volume, VolumeId};
use pannier_util::clock::Timestamp;

pub use advice::explain_absent_node;
pub use check::VolumeCheck;
pub use left::note_left_volumes;
pub use node_choice::node_for_volume;
pub use own_writers::displace_own_writers;

/// Whether the group asks for a volume that the cluster manages.
pub fn is_managed(view: &dyn StateView, job: &Job, group: &TaskGroup) -> bool {
    group.volumes.values().any(|request| request.create || !view.volumes_for(&job.key.namespace, request).is_empty())
}

/// The allocations that must stop because a volume is held, belongs to another site, or is no longer on their node.
pub fn displaced(view: &dyn StateView, allocations: &[Arc<Allocation>]) -> BTreeSet<AllocId> {
    let mut displaced = BTreeSet::new();
    if !view.has_volumes() {
        return displaced;
    }
    let mut specification: Option<Arc<Job>> = None;
    for row in allocations.iter().filter(|row| !row.is_terminal()) {
        if specification.as_ref().is_none_or(|job| job.job_modify_index != row.job.modify_index) {
            specification = view.job_spec(&row.job);
        }
        let namespace = &row.job.key.namespace;
        let is_taken_away = |request: &VolumeRequest| {
            let name = request.source_of(row.index);
            let is_configured = || !request.create && view.node(row.node_id).is_some_and(|node| node.host_volumes.contains_key(&name));
            match volume_on(view, row.node_id, namespace, &name) {
                Some(volume) => volume.is_held || view.node(row.node_id).is_some_and(|node| volume.is_foreign_to(&node)),
                None => !is_configured() && !view.volumes_for(namespace, request).is_empty(),
            }
        };
        if specification.as_ref().and_then(|job| job.group(&row.group)).is_some_and(|group| group.volumes.values().any(is_taken_away)) {
            displaced.insert(row.id);
        }
    }
    displaced
}

/// The volume of this name on a node, unless it is deleted.
fn volume_on(view: &dyn StateView, node: NodeId, namespace: &str, name: &str) -> Option<Arc<Volume>> {
    view.volumes_on_node(node).into_iter().find(|volume| *volume.namespace == *namespace && *volume.name == *name && !volume.is_deleted())
}

/// The volumes that one job names, as they are after the placements that were decided so far.
pub struct JobVolumes<'a> {
    view: &'a dyn StateView,
    /// By name; read on first use.
    named: BTreeMap<Text, NamedVolumes>,
    /// Allocations that the decision stops.
    stopped: BTreeSet<AllocId>,
    /// What the new volumes take from each node.
    disk: BTreeMap<NodeId, MebiBytes>,
    /// What they take from the quota.
    total: MebiBytes,
    /// The profiles of the groups that have managed volumes, by name.
    profiles: BTreeMap<Text, Arc<GroupProfile>>,
}

impl<'a> JobVolumes<'a> {
    pub fn new(view: &'a dyn StateView) -> Self {
        let (named, stopped, disk, profiles) = Default::default();
        Self { view, named, stopped, disk, total: MebiBytes::ZERO, profiles }
    }

    pub fn add_group(&mut self, group: &TaskGroup, profile: &Arc<GroupProfile>) {
        self.profiles.insert(group.name.clone(), Arc::clone(profile));
    }

    /// These allocations are stopped by the plan, so they no longer count as writers.
    pub fn stop(&mut self, allocations: impl Iterator<Item = AllocId>) {
        self.stopped.extend(allocations);
    }

    /// What one instance asks of nodes. It replaces the allocations `replaced`.
    pub fn check<'j>(&mut self, job: &'j Job, group: &'j TaskGroup, instance: u32, replaced: &BTreeSet<AllocId>) -> VolumeCheck<'j> {
        let mut uses = Vec::new();
        for request in group.volumes.values() {
            let mut named = self.named(job, request.source_of(instance)).clone();
            named.writers.retain(|writer| !self.stopped.contains(&writer.allocation) && !replaced.contains(&writer.allocation));
            uses.push((VolumeUse { job, group: &group.name, instance, request }, named));
        }
        let quota = self.view.quota_of(&job.key.namespace).map(|quota| (quota, self.total));
        let sharing = sharing::Sharing::of(self, job, group);
        VolumeCheck { uses, requested_disk: group.requested().disk, disk: self.disk.clone(), quota, sharing }
    }

    /// Records that the instance of `check` is placed on `node`.
    pub fn place(&mut self, check: &VolumeCheck<'_>, node: &Node) {
        let mut added = AddedCapacity::default();
        for (wanted, before) in &check.uses {
            let Ok(grant) = before.admit(wanted, node) else { continue };
            added.add(wanted, &grant);
            // `apply` makes the ids.
            let Some(volume) = wanted.volume_after(&grant, VolumeId(0), node.id, Timestamp(0)) else { continue };
            let named = self.named(wanted.job, volume.name.clone());
            if wanted.request.writes() {
                let name = format!("{}.{}[{}]", wanted.job.key.id, wanted.group, wanted.instance).into();
                let is_exclusive = is_exclusive(wanted.request, &volume);
                named.writers.push(VolumeWriter { allocation: AllocId(0), name, node: node.id, is_exclusive });
            }
            named.volumes.retain(|other| other.node != node.id || other.is_deleted());
            named.volumes.push(Arc::new(volume));
        }
        *self.disk.entry(node.id).or_default() += added.disk;
        self.total += added.total;
    }

    /// The instances that have a volume or a claim of their own. All other instances of the group can run on the same nodes.
    pub fn own_instances(&mut self, fleet: &Fleet, job: &Job, group: &TaskGroup) -> BTreeSet<u32> {
        let mut own = BTreeSet::new();
        for request in group.volumes.values() {
            if request.per_alloc {
                let configured = fleet.placeable().flat_map(|ord| fleet.node(ord).host_volumes.keys());
                own.extend(configured.filter_map(|name| request.instance_of(name)));
                let managed = self.view.volumes_for(&job.key.namespace, request);
                own.extend(managed.iter().filter_map(|volume| request.instance_of(&volume.name)));
            } else {
                own.extend(self.named(job, request.source.clone()).claims.iter().map(|claim| claim.instance));
            }
        }
        own
    }

    /// Whether the place of one instance never changes where another one of the group may run.
    pub fn are_independent(&mut self, job: &Job, group: &TaskGroup) -> bool {
        group.volumes.values().all(|request| {
            let is_own = request.per_alloc || request.sticky || request.create;
            !is_own && !self.named(job, request.source.clone()).live().any(|volume| is_exclusive(request, volume))
        })
    }

    fn named(&mut self, job: &Job, name: Text) -> &mut NamedVolumes {
        let view = self.view;
        self.named.entry(name).or_insert_with_key(|name| view.named_volumes(&job.key.namespace, name))
    }
}
