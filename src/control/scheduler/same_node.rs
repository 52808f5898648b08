//! `same_node`: all instances of a job run on one node, except those of groups with `any_node`. The job's volumes choose it, or else its
//! running instances, or else the first placement. A command of a Compose project follows the project.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::feasibility::{GroupProfile, UnmetRequirement};
use crate::packing::{Fleet, NodeOrd};
use crate::view::StateView;
use crate::volumes::explain_absent_node;
use pannier_model::plan::{Missing, PlacementMetrics};
use pannier_model::{AllocId, Allocation, Job, JobKey, NodeId, NodeStatus, ResourceRequest, TaskGroup, Text, Volume, fit};

/// Where the instances of the job may be placed.
pub enum SameNode {
    /// `volume`: the one that keeps the job there.
    On { node: NodeId, volume: Option<Arc<Volume>> },
    /// On any node that suits the whole job.
    Open(Needs),
    /// Nowhere, because these volumes are on different nodes.
    Split(Arc<Volume>, Arc<Volume>),
}

pub struct Needs {
    requested: ResourceRequest,
    /// Each with the group that asks for it.
    static_ports: Vec<(u16, Text)>,
    profiles: Vec<Arc<GroupProfile>>,
    /// The job's allocations that still hold resources. These become free for their replacements.
    own: Vec<Arc<Allocation>>,
}

impl SameNode {
    /// `profiles`: those of the groups that have instances.
    pub fn of(view: &dyn StateView, fleet: &Fleet, job: &Job, allocations: &[Arc<Allocation>], profiles: Vec<Arc<GroupProfile>>) -> Self {
        let volumes = bound_volumes(view, job);
        if let Some(first) = volumes.first() {
            return match volumes.iter().find(|other| other.node != first.node) {
                Some(other) => Self::Split(Arc::clone(first), Arc::clone(other)),
                None => Self::On { node: first.node, volume: Some(Arc::clone(first)) },
            };
        }
        if let Some(node) = job.one_off_of().and_then(|id| home_of(view, &JobKey::new(job.key.namespace.clone(), id))) {
            return Self::On { node, volume: None };
        }
        let can_stay = |id: NodeId| {
            let is_up = view.node(id).is_some_and(|node| node.status == NodeStatus::Ready && node.drain.is_none());
            is_up && fleet.ord(id).is_some_and(|ord| profiles.iter().all(|profile| profile.allows(fleet, ord, None)))
        };
        // Later steps follow those that have ended, unless an instance runs elsewhere.
        let mut counts: BTreeMap<NodeId, (u32, u32)> = BTreeMap::new();
        for row in allocations {
            if !row.is_terminal() {
                counts.entry(row.node_id).or_default().0 += 1;
            } else if row.ran_successfully() && !row.is_server_terminal() && row.job.modify_index == job.job_modify_index {
                counts.entry(row.node_id).or_default().1 += 1;
            }
        }
        if let Some((node, _)) = counts.into_iter().filter(|(node, _)| can_stay(*node)).max_by_key(|(_, count)| *count) {
            return Self::On { node, volume: None };
        }
        let groups = || groups_on_its_node(job);
        Self::Open(Needs {
            requested: groups().fold(ResourceRequest::default(), |sum, group| fit::add(sum, fit::times(group.requested(), group.count))),
            static_ports: groups()
                .flat_map(|group| group.ports().map(move |port| (port, group)))
                .filter(|(port, _)| !port.ignore_collision)
                .filter_map(|(port, group)| Some((port.static_port?, group.name.clone())))
                .collect(),
            profiles,
            own: allocations.iter().filter(|row| row.holds_capacity()).cloned().collect(),
        })
    }

    /// The running instances that have to follow the others.
    pub fn strays(&self, view: &dyn StateView, job: &Job, allocations: &[Arc<Allocation>]) -> BTreeSet<AllocId> {
        let Self::On { node: home, volume } = self else { return BTreeSet::new() };
        if !view.node(*home).is_some_and(|node| node.is_placeable()) {
            return BTreeSet::new();
        }
        // If every group has replicas, those that are left go on serving, and a drain moves them at the pace of `migrate`.
        let has_replicas = volume.is_none()
            && !job.job_type.is_batch()
            && job.groups.iter().all(|group| group.run_once || group.any_node || group.count != 1);
        let follows_now = |row: &Allocation| {
            view.node(row.node_id).is_some_and(|node| node.status == NodeStatus::Ready && !(has_replicas && node.drain.is_some()))
        };
        // The instances of a group that has lost `any_node` come back at the pace of its update.
        let belongs_home =
            |row: &Allocation| job.keeps_on_its_node(&row.group) && view.job_spec(&row.job).is_none_or(|own| !is_free(&own, row));
        let is_stray = |row: &&Arc<Allocation>| !row.is_terminal() && row.node_id != *home && follows_now(row) && belongs_home(row);
        allocations.iter().filter(is_stray).map(|row| row.id).collect()
    }

    /// The first placement decides for all others.
    pub fn settle(&mut self, node: NodeId) {
        if matches!(self, Self::Open(_)) {
            *self = Self::On { node, volume: None };
        }
    }

    /// Why the job cannot run on this node.
    pub fn unmet(&self, fleet: &Fleet, ord: NodeOrd) -> Option<UnmetRequirement> {
        match self {
            Self::On { node, .. } if fleet.node(ord).id == *node => None,
            Self::On { .. } | Self::Split(..) => Some(for_whole_job("the job is on another node")),
            Self::Open(needs) => needs.lack(fleet, ord),
        }
    }

    /// Completes the metrics of instances that found no place. `has_volumes`: their own volumes have explained a wait for the node.
    pub fn explain(&self, view: &dyn StateView, has_volumes: bool, metrics: &mut PlacementMetrics) {
        let name = |id: NodeId| view.node(id).map_or_else(|| format!("node {}", id.short()), |node| node.name.to_string());
        let missing = |what: String| vec![Missing { class: Text::default(), nodes: 1, what: what.into() }];
        let advice = match self {
            Self::Open(_) => "all groups must fit on one node (`same_node`): ask for less, free the ports, or add a larger node".to_owned(),
            Self::Split(one, other) => {
                if explain_absent_node(view, one, metrics) || explain_absent_node(view, other, metrics) {
                    return;
                }
                let (one, other) = if view.node(one.node).is_some_and(|node| node.is_placeable()) { (one, other) } else { (other, one) };
                let (first, second) = (name(one.node), name(other.node));
                metrics.missing = missing(format!("same_node: volume {:?} is on {first}, and {:?} is on {second}", one.name, other.name));
                metrics.changes.clear();
                format!("bring them together: `pannier volume move {} {first}`", other.name)
            }
            Self::On { volume: Some(_), .. } if has_volumes => return,
            Self::On { node, volume } => {
                if volume.as_ref().is_some_and(|volume| explain_absent_node(view, volume, metrics)) {
                    return;
                }
                if !view.node(*node).is_some_and(|node| node.is_placeable()) {
                    metrics.missing = missing(format!("same_node: the job is on {}, which takes no allocations now", name(*node)));
                    metrics.changes.clear();
                }
                match volume.as_ref().map(|volume| &volume.name) {
                    Some(volume) => format!(
                        "it can only run on {}, with the job's volume {volume:?}: `pannier volume move {volume} NODE` moves the job",
                        name(*node)
                    ),
                    None => format!(
                        "it can only run on {}, with the job's other instances: stop and start the job to choose a node again",
                        name(*node)
                    ),
                }
            }
        };
        metrics.changes.push(advice.into());
    }
}

impl Needs {
    fn lack(&self, fleet: &Fleet, ord: NodeOrd) -> Option<UnmetRequirement> {
        if !self.profiles.iter().all(|profile| profile.allows(fleet, ord, None)) {
            return Some(for_whole_job("the requirements of another group"));
        }
        let own = || self.own.iter().filter(|row| row.node_id == fleet.node(ord).id);
        let is_own = |port: u16| own().any(|row| row.ports.iter().any(|held| held.value == port));
        if let Some((port, group)) = self.static_ports.iter().find(|(port, _)| fleet.usage(ord).ports.contains(port) && !is_own(*port)) {
            return Some(match UnmetRequirement::exhausted(fleet.node(ord), fit::Dimension::Port(*port)) {
                of_ingress @ UnmetRequirement::PortOfIngress(_) => of_ingress,
                _ => for_whole_job(&format!("port {port} of group {group} is taken")),
            });
        }
        let needed = own().fold(fleet.effective_request(ord, self.requested), |needed, row| fit::subtract(needed, row.requested));
        fleet.first_exhausted(ord, needed).map(|dimension| for_whole_job(&format!("{dimension} for all groups")))
    }
}

fn for_whole_job(what: &str) -> UnmetRequirement {
    UnmetRequirement::SameNode(format!("same_node: {what}").into())
}

/// The node of the job beside which a command runs.
fn home_of(view: &dyn StateView, key: &JobKey) -> Option<NodeId> {
    let job = view.job(key)?;
    bound_volumes(view, &job).first().map(|volume| volume.node).or_else(|| {
        let running = view.allocations_of_job(key).into_iter().filter(|row| !row.is_terminal());
        running.max_by_key(|row| (!is_free(&job, row), row.create_index)).map(|row| row.node_id)
    })
}

fn is_free(job: &Job, row: &Allocation) -> bool {
    job.group(&row.group).is_some_and(|group| group.any_node)
}

/// Those that have instances.
pub fn groups_on_its_node(job: &Job) -> impl Iterator<Item = &TaskGroup> {
    job.groups.iter().filter(|group| group.count > 0 && !group.any_node)
}

/// The job's volumes that exist on only one node.
fn bound_volumes(view: &dyn StateView, job: &Job) -> Vec<Arc<Volume>> {
    let requests = job.groups.iter().filter(|group| group.count > 0).flat_map(|group| group.volumes.values());
    let only = requests.filter_map(|request| {
        let named = view.named_volumes(&job.key.namespace, &request.source_of(0));
        named.live().next().filter(|_| named.live().nth(1).is_none()).cloned()
    });
    only.collect()
}
