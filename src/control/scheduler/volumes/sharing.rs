//! Instances that share a volume run on one node, and the first of them chooses it. That choice has to suit the others, too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::JobVolumes;
use crate::StateView;
use crate::feasibility::GroupProfile;
use crate::packing::{Fleet, NodeOrd};
use pannier_model::group::VolumeRequest;
use pannier_model::plan::MIN_PRIORITY_GAP;
use pannier_model::volume::MKDIR_PLUGIN;
use pannier_model::{Allocation, Job, JobType, MebiBytes, NodeId, ResourceRequest, TaskGroup, Text, fit};

/// Where a new volume of a group may be made.
pub enum Sharing {
    /// Another volume of the same instances is on this node already.
    Node(NodeId),
    /// The node must have room for all instances and volumes, and suit all groups.
    Room { requested: ResourceRequest, profiles: Vec<Arc<GroupProfile>>, preemptible: Preemptible },
}

/// The room that a job can make by preemption. It counts only if no node has enough without that.
#[derive(Default)]
pub struct Preemptible {
    /// Empty if the job may not preempt.
    by_node: BTreeMap<NodeId, ResourceRequest>,
    is_needed: OnceLock<bool>,
}

impl Preemptible {
    fn of(view: &dyn StateView, job: &Job) -> Self {
        if !view.config().preempts(job.job_type) {
            return Self::default();
        }
        let Some(limit) = job.priority.checked_sub(MIN_PRIORITY_GAP) else { return Self::default() };
        let yields = |other: &Arc<Allocation>| {
            !other.is_terminal() && other.job.key != job.key && view.job_spec(&other.job).is_none_or(|version| version.priority <= limit)
        };
        let sum_on = |node| {
            view.allocations_on_node(node).into_iter().filter(yields).map(|row| row.requested).fold(ResourceRequest::default(), fit::add)
        };
        Self { by_node: view.nodes().map(|node| (node.id, sum_on(node.id))).collect(), is_needed: OnceLock::new() }
    }
}

impl Sharing {
    /// `None` if the group shares no volume that it makes.
    pub fn of(volumes: &mut JobVolumes<'_>, job: &Job, group: &TaskGroup) -> Option<Self> {
        if matches!(job.job_type, JobType::System | JobType::SysBatch) || shared(group).next().is_none() {
            return None;
        }
        let groups = connected(job, group);
        if groups.iter().map(|group| u64::from(group.count)).sum::<u64>() <= 1 {
            return None;
        }
        let requests: BTreeMap<&Text, &VolumeRequest> =
            groups.iter().flat_map(|group| shared(group)).map(|request| (&request.source, request)).collect();
        let mut requested = ResourceRequest::default();
        for (name, request) in requests {
            if let Some(volume) = volumes.named(job, name.clone()).live().find(|volume| volume.has_unique_name()) {
                return Some(Self::Node(volume.node));
            }
            requested.disk += MebiBytes(if request.plugin() == MKDIR_PLUGIN { request.capacity.div_ceil(1 << 20) } else { 0 });
        }
        let requested = groups.iter().fold(requested, |sum, group| fit::add(sum, fit::times(group.requested(), group.count)));
        let profiles = groups.iter().filter_map(|group| volumes.profiles.get(&group.name)).cloned().collect();
        Some(Self::Room { requested, profiles, preemptible: Preemptible::of(volumes.view, job) })
    }

    /// `has_volumes` says whether a node can give the instance its volumes.
    pub fn allows(&self, fleet: &Fleet, ord: NodeOrd, has_volumes: impl Fn(NodeOrd) -> bool) -> bool {
        match self {
            Self::Node(node) => fleet.node(ord).id == *node,
            Self::Room { requested, profiles, preemptible } => {
                let fits = |ord, freed| {
                    fleet.has_capacity(ord, fit::subtract(fleet.effective_request(ord, *requested), freed))
                        && profiles.iter().all(|profile| profile.allows(fleet, ord, None))
                };
                let has_room = |ord| fleet.node(ord).is_placeable() && has_volumes(ord) && fits(ord, ResourceRequest::default());
                let is_needed =
                    preemptible.is_needed.get_or_init(|| !preemptible.by_node.keys().filter_map(|id| fleet.ord(*id)).any(has_room));
                let freed = if *is_needed { preemptible.by_node.get(&fleet.node(ord).id) } else { None };
                fits(ord, freed.copied().unwrap_or_default())
            }
        }
    }
}

/// The blocks that make one volume for all instances.
fn shared(group: &TaskGroup) -> impl Iterator<Item = &VolumeRequest> {
    group.volumes.values().filter(|request| request.create && !request.per_alloc)
}

/// The group, and the groups that share a volume with it, directly or through others.
fn connected<'a>(job: &'a Job, group: &'a TaskGroup) -> Vec<&'a TaskGroup> {
    let mut groups = vec![group];
    let mut names: BTreeSet<&Text> = shared(group).map(|request| &request.source).collect();
    while let Some(next) = job
        .groups
        .iter()
        .find(|other| groups.iter().all(|known| known.name != other.name) && shared(other).any(|request| names.contains(&request.source)))
    {
        names.extend(shared(next).map(|request| &request.source));
        groups.push(next);
    }
    groups
}
