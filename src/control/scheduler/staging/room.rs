//! Finds the nodes that have no room for the newest version of a system job. They would take a turn, and never end it.
//!
//! Such a node keeps its old instances, and counts as failed in its own stage from the start. So the release fails before any node changes,
//! unless `max_failures` allows for it. The node is then checked again at least once an hour.

use std::collections::{BTreeMap, BTreeSet};

use super::survey::{FleetInstance, InstanceState, Release};
use super::warnings::meets_constraints;
use crate::group_placement::{AMOUNTS, amount, quantity};
use pannier_model::plan::MIN_PRIORITY_GAP;
use pannier_model::{Allocation, JobType, Node, NodeId, ResourceRequest, TaskGroup, Text, fit};

/// What each node lacks that has yet to change.
pub(super) fn lacks(release: &Release<'_>, instances: &[FleetInstance]) -> BTreeMap<NodeId, Text> {
    if release.job.job_type != JobType::System {
        return BTreeMap::new();
    }
    let mut by_node: BTreeMap<NodeId, Vec<&FleetInstance>> = BTreeMap::new();
    for instance in instances {
        by_node.entry(instance.node.id).or_default().push(instance);
    }
    by_node.into_iter().filter_map(|(id, local)| Some((id, lack(release, &local)?))).collect()
}

/// Whether the release means to change the instance, now or later.
pub(super) fn is_due(instance: &FleetInstance) -> bool {
    matches!(
        instance.state,
        InstanceState::Next | InstanceState::Downloading | InstanceState::WaitingForStage | InstanceState::WaitingForWindow(_)
    )
}

/// Only a lack that the version causes, and that neither waiting nor preemption ends.
fn lack(release: &Release<'_>, local: &[&FleetInstance]) -> Option<Text> {
    let node = &*local.iter().find(|instance| is_due(instance))?.node;
    let wanted = wanted_groups(release, node, local)?;
    let live: Vec<&Allocation> = local.iter().map(|instance| &*instance.allocation).filter(|row| row.holds_capacity()).collect();
    let reason = lacking_amount(release, node, &wanted, &live).or_else(|| lacking_port(release, node, &wanted, &live))?;
    if !node.is_placeable() || release.view.lacks_site_data(release.job, node) {
        return None;
    }
    let place = node.site().map_or_else(|| "the node".to_owned(), |site| format!("the node of site {site}"));
    Some(
        format!("the new version does not fit on {place} ({reason}); change the request, free resources there, or raise `max_failures`")
            .into(),
    )
}

fn lacking_amount(release: &Release<'_>, node: &Node, wanted: &[&TaskGroup], live: &[&Allocation]) -> Option<String> {
    let sum = wanted.iter().map(|group| group.requested()).fold(ResourceRequest::default(), fit::add);
    let asked = ResourceRequest { cpu: sum.cpu + fit::compute_of_cores(node, sum.cores), ..sum };
    let held = live.iter().map(|row| row.requested).fold(ResourceRequest::default(), fit::add);
    let grown: Vec<_> = AMOUNTS.into_iter().filter(|dimension| amount(asked, *dimension) > amount(held, *dimension)).collect();
    if grown.is_empty() {
        return None;
    }
    let residents = release.view.allocations_on_node(node.id);
    let leaving = residents.iter().filter(|row| row.holds_capacity() && gives_way(release, row));
    let staying = leaving.map(|row| row.requested).fold(release.view.usage_on_node(node).requested, fit::subtract);
    let room = fit::subtract(node.resources.available(), staying);
    let dimension = grown.into_iter().find(|dimension| amount(asked, *dimension) > amount(room, *dimension))?;
    let [asked, room] = [asked, room].map(|request| quantity(dimension, amount(request, dimension)));
    Some(format!("{dimension}: it asks for {asked}, and {room} is free"))
}

fn lacking_port(release: &Release<'_>, node: &Node, wanted: &[&TaskGroup], live: &[&Allocation]) -> Option<String> {
    let is_own = |number: u16| live.iter().flat_map(|row| row.ports.iter()).any(|held| held.value == number);
    let is_taken = |number: u16, may_share: bool| {
        let collides = |row: &Allocation| row.ports.iter().any(|held| held.value == number && !(may_share && held.shared));
        let residents = release.view.allocations_on_node(node.id);
        node.resources.reserved_ports.contains(&number)
            || residents.iter().any(|row| row.holds_capacity() && collides(row) && !gives_way(release, row))
    };
    let mut fixed = wanted.iter().flat_map(|group| group.ports()).filter_map(|port| Some((port.static_port?, port.ignore_collision)));
    let (number, _) = fixed.find(|(number, may_share)| !is_own(*number) && is_taken(*number, *may_share))?;
    Some(format!("port {number} is reserved, or another job has it"))
}

/// The groups that certainly run on the node. `None` if the version may be meant for other nodes.
fn wanted_groups<'a>(release: &Release<'a>, node: &Node, local: &[&FleetInstance]) -> Option<Vec<&'a TaskGroup>> {
    let job = release.job;
    let earlier = release.view.job_spec(&local.iter().find(|instance| instance.is_outdated)?.allocation.job)?;
    if earlier.datacenters != job.datacenters || earlier.node_pool != job.node_pool {
        return None;
    }
    let present: BTreeSet<&Text> = local.iter().map(|instance| &instance.allocation.group).collect();
    // A new group of another job may need a driver or a host volume that the node lacks.
    let is_added = |group: &TaskGroup| job.project().is_some() && earlier.group(&group.name).is_none();
    let is_allowed = |group: &TaskGroup| {
        let of_tasks = group.tasks.iter().flat_map(|task| &task.constraints);
        meets_constraints(job, job.constraints.iter().chain(&group.constraints).chain(of_tasks), node)
    };
    let lasting = job.groups.iter().filter(|group| group.count > 0 && !group.run_once);
    Some(lasting.filter(|group| (present.contains(&group.name) || is_added(group)) && is_allowed(group)).collect())
}

/// Whether the allocation is replaced, ends by itself, or can be preempted.
fn gives_way(release: &Release<'_>, row: &Allocation) -> bool {
    let view = release.view;
    let job = release.job;
    // Two jobs that are released together may pass a port or memory from one to the other.
    let is_outdated = view.job(&row.job.key).is_some_and(|other| other.version != row.job.version);
    if row.job.key == job.key || is_outdated || row.is_server_terminal() {
        return true;
    }
    let limit = if view.config().preempts(job.job_type) { job.priority.checked_sub(MIN_PRIORITY_GAP) } else { None };
    view.job_spec(&row.job).is_none_or(|other| {
        let ends = other.group(&row.group).is_none_or(|group| other.runs_to_end(group));
        ends || limit.is_some_and(|limit| other.priority <= limit)
    })
}
