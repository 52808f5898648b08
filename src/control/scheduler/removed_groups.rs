//! Decides when the instances of a group stop that the job no longer has.
//!
//! A version that removes one group and adds another may have renamed it. So the old instances serve until the deployment has succeeded,
//! unless a new instance needs their data, their static port or their room. The node starts it only after their end. Replicas that
//! cannot run beside their successors are replaced as in any update.
//!
//! The instances that a lower count removes serve in the same way, if the version also replaces the others.
//!
//! Old instances keep their aliases, and get requests for the job's remaining hosts. They stop at once if they have no port, service or
//! alias and do not start first, or if the update has no deployment. A group counts as their successor if it is the only new one with the
//! same data, static port or task names.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::budget::Judge;
use super::decision::{Decision, Reconciled};
use super::packing::{Fleet, NodeOrd};
use super::reconcile::{self, Context, Difference, Instance, StopOrder, WaitingAllocation};
use super::versions::is_proved;
use super::view::StateView;
use pannier_model::{
    AllocClientStatus, Allocation, DeploymentStatus, Job, JobType, NodeId, NodeStatus, ResourceRequest, StopReason, TaskGroup, fit,
};

/// Gives the allocations of each renamed group to its successor, if they have to be replaced one by one. `lacks_room`: the new instances do
/// not fit beside the old ones.
pub fn adopt_renamed<'a>(view: &dyn StateView, job: &'a Job, by_group: &mut BTreeMap<&'a str, Vec<Arc<Allocation>>>, lacks_room: bool) {
    let mut renamed = Vec::new();
    for (name, allocations) in by_group.iter() {
        let older = allocations.iter().find(|allocation| allocation.occupies() && allocation.job.modify_index != job.job_modify_index);
        let Some(earlier) = older.and_then(|allocation| view.job_spec(&allocation.job)) else { continue };
        if job.group(name).is_none() && earlier.create_index == job.create_index {
            renamed.extend(successor(job, &earlier, name, lacks_room).map(|group| (*name, &*group.name)));
        }
    }
    for (old_name, new_name) in renamed {
        let allocations = by_group.remove(old_name).unwrap_or_default();
        by_group.entry(new_name).or_default().extend(allocations);
    }
}

/// The group that replaces the instances of a group of the `earlier` version one by one. Both share one budget.
pub fn renamed_group<'a>(job: &'a Job, earlier: &Job, name: &str) -> Option<&'a TaskGroup> {
    successor(job, earlier, name, false)
}

/// What `group` is in the `earlier` version, under the same name or a former one.
pub fn former_group<'a>(job: &Job, earlier: &'a Job, group: &TaskGroup) -> Option<&'a TaskGroup> {
    let was_renamed = |old: &&TaskGroup| {
        job.group(&old.name).is_none() && renamed_group(job, earlier, &old.name).is_some_and(|new| new.name == group.name)
    };
    earlier.group(&group.name).or_else(|| earlier.groups.iter().find(was_renamed))
}

fn successor<'a>(job: &'a Job, earlier: &Job, name: &str, lacks_room: bool) -> Option<&'a TaskGroup> {
    let removed = earlier.group(name)?;
    let has_replicas = removed.count > 1 || job.job_type == JobType::System;
    if !has_replicas || earlier.runs_to_end(removed) {
        return None;
    }
    let may_overlap = has_clients(removed) && !lacks_room;
    let takes_over = |old: &TaskGroup, new: &TaskGroup| {
        let has_same_tasks = old.tasks.iter().map(|task| &task.name).eq(new.tasks.iter().map(|task| &task.name));
        new.takes_data_of(earlier, &old.name) || share_static_port(new, old) || (has_same_tasks && !may_overlap)
    };
    let added = job.groups.iter().filter(|group| group.count > 0 && !group.run_once && earlier.group(&group.name).is_none());
    let [successor] = added.filter(|group| takes_over(removed, group)).collect::<Vec<_>>()[..] else { return None };
    let predecessors = earlier.groups.iter().filter(|old| job.group(&old.name).is_none() && takes_over(old, successor));
    (predecessors.count() == 1).then_some(successor)
}

/// Takes the working instances out of `own` whose names an unproved version has removed, together with a change of their tasks. In a
/// release in stages, each stays until its node has its turn.
pub fn take_surplus(context: &Context<'_>, group: &TaskGroup, own: &mut Vec<Arc<Allocation>>) -> Vec<Arc<Allocation>> {
    let has_deployments = group.update.as_ref().is_some_and(|update| update.max_parallel > 0) && !context.job.runs_to_end(group);
    if context.job.job_type != JobType::Service || !has_deployments || group.count == 0 {
        return Vec::new();
    }
    let versions = LazyCell::new(|| {
        // The view of a plan does not list the planned version.
        let mut versions = context.view.job_versions(&context.job.key);
        versions.retain(|version| version.job_modify_index < context.job.job_modify_index);
        versions.insert(0, Arc::clone(context.job));
        versions
    });
    let is_surplus = |row: &mut Arc<Allocation>| {
        row.index >= group.count
            && works(row)
            && !(context.is_staged() && context.has_turn(row))
            && reconcile::difference(context.view, context.job, &row.job, group) == Difference::Destructive
            && is_removed_by_release(context.view, &versions, group, row)
    };
    own.extract_if(.., is_surplus).collect()
}

/// A change of the count alone applies at once, also during a deployment. `versions` begin with the newest.
fn is_removed_by_release(view: &dyn StateView, versions: &[Arc<Job>], group: &TaskGroup, row: &Allocation) -> bool {
    let has_name = |job: &Job| job.group(&group.name).or_else(|| job.group(&row.group)).is_some_and(|own| row.index < own.count);
    let Some([remover, earlier]) = versions.windows(2).find(|pair| has_name(&pair[1])) else { return false };
    let replaces = |new: &TaskGroup| reconcile::difference(view, remover, &earlier.reference(), new) == Difference::Destructive;
    remover.group(&group.name).is_none_or(replaces) && !is_proved(view, remover)
}

fn works(row: &Allocation) -> bool {
    let runs = !row.is_terminal() && row.client_status == AllocClientStatus::Running && !row.is_retrying();
    runs && row.health() != Some(false) && !row.is_canary()
}

/// Whether an instance that the job no longer has goes on for now. It is of a removed group, or else among the surplus of the group `name`.
pub fn still_serves(context: &Context<'_>, decision: &Decision, groups: &[Reconciled<'_>], name: &str, row: &Allocation) -> bool {
    let has_succeeded = decision.deployment_updates.iter().any(|update| update.status == DeploymentStatus::Successful);
    if decision.deployment.is_none() || has_succeeded || !works(row) || is_superseded(context, groups, row.node_id) {
        return false;
    }
    let is_node_ready = context.view.node(row.node_id).is_some_and(|node| node.status == NodeStatus::Ready);
    if row.desired_transition.migrate || context.displaced.contains(&row.id) || !is_node_ready {
        return false;
    }
    if groups.iter().any(|own| *own.group.name == *name) {
        return true;
    }
    let Some(earlier) = context.view.job_spec(&row.job) else { return false };
    let may_overlap = |group: &&TaskGroup| !group.run_once && (has_clients(group) || earlier.starts_first(group));
    let Some(removed) = earlier.group(&row.group).filter(may_overlap) else { return false };
    let has_successor = context.job.groups.iter().any(|group| group.count > 0 && !group.run_once && earlier.group(&group.name).is_none());
    let mut starting = groups.iter().filter(|new| new.changes.places.iter().any(|place| place.spec.is_none()));
    has_successor && !starting.any(|new| new.group.takes_data_of(&earlier, &row.group) || share_static_port(new.group, removed))
}

/// Stops the failed ones of the `removed` instances. Nothing replaces them, so they would count as failed instances for ever.
pub fn settle_failures(job: &Job, removed: &[Arc<Allocation>]) -> Vec<StopOrder> {
    let failed = removed.iter().filter(|row| !job.job_type.is_batch() && row.is_client_terminal() && row.is_current());
    failed.map(|row| StopOrder { alloc: row.id, reason: StopReason::NotNeeded, client_status: None }).collect()
}

/// Corrects the status of the `postponed` instances of a removed group whose nodes are away. No reconciliation looks at them.
pub fn note_absent_nodes(view: &dyn StateView, postponed: Vec<Arc<Allocation>>, decision: &mut Decision) {
    for alloc in postponed {
        if alloc.is_server_terminal() || view.node(alloc.node_id).is_none() {
            decision.stops.extend(reconcile::stop_all(view, &[alloc]));
        } else if reconcile::is_away(view, &alloc) && alloc.client_status != AllocClientStatus::Unknown {
            // The instance may still work, and nothing would replace it.
            decision.waiting_allocations.push(WaitingAllocation { alloc, at: None, disconnected: true });
        }
    }
}

/// A stage ends only when its nodes run nothing older. So there, an instance serves until the new ones on its own node are healthy.
fn is_superseded(context: &Context<'_>, groups: &[Reconciled<'_>], node: NodeId) -> bool {
    let judge = Judge::new(context.view, context.job, context.now);
    let is_ready = |Reconciled { changes, .. }: &Reconciled<'_>| {
        let mut local = changes.keep.iter().filter(|row| row.node_id == node);
        changes.places.iter().all(|place| place.only_on != Some(node))
            && local.all(|new| new.job == context.reference && judge.health(new).is_healthy())
    };
    let has_instance = |group: &Reconciled<'_>| group.changes.keep.iter().any(|row| row.node_id == node);
    let has_failed = |new: &Arc<Allocation>| new.job == context.reference && new.is_current() && new.is_terminal();
    context.is_staged()
        && context.job.job_type == JobType::System
        && groups.iter().any(has_instance)
        && groups.iter().all(is_ready)
        && !context.view.allocations_on_node(node).iter().any(has_failed)
}

fn has_clients(group: &TaskGroup) -> bool {
    let has_services = !group.services.is_empty() || group.tasks.iter().any(|task| !task.services.is_empty());
    has_services || group.ports().next().is_some() || group.aliases().next().is_some()
}

fn share_static_port(one: &TaskGroup, other: &TaskGroup) -> bool {
    let mut own = one.ports().filter_map(pannier_model::Port::declared);
    own.any(|range| other.ports().filter_map(pannier_model::Port::declared).any(|theirs| theirs.overlaps(range)))
}

/// While an update waits for downloads, the removed groups run on. So no group may start that is new, or that takes their data.
pub fn postpone_successors(view: &dyn StateView, job: &Job, allocations: &[Arc<Allocation>], groups: &mut [Reconciled<'_>]) {
    let running: BTreeMap<_, _> = allocations.iter().filter(|row| !row.is_terminal()).map(|row| ((&row.job, &row.group), row)).collect();
    for (earlier, row) in running.into_values().filter_map(|row| Some((view.job_spec(&row.job)?, row))) {
        for Reconciled { group, changes, .. } in groups.iter_mut() {
            let is_new = earlier.group(&group.name).is_none() && changes.keep.is_empty();
            let takes_data = job.group(&row.group).is_none() && group.takes_data_of(&earlier, &row.group);
            let waits = |place: &Instance| place.spec.is_none() && (takes_data || (is_new && place.previous.is_none()));
            changes.places.retain(|place| !waits(place));
        }
    }
}

/// The nodes on which an instance of `group` has enough resources once the `serving` instances have ended, and its own predecessor.
pub fn nodes_with_room(view: &dyn StateView, fleet: &Fleet, serving: &[Arc<Allocation>], job: &Job, group: &TaskGroup) -> Vec<NodeOrd> {
    let nodes: BTreeSet<NodeId> = serving.iter().map(|row| row.node_id).collect();
    let newest = job.reference();
    let is_predecessor = |row: &Allocation| row.group == group.name && row.index < group.count && row.job != newest && !row.is_terminal();
    let mut predecessors = view.allocations_of_job(&job.key);
    predecessors.retain(|row| is_predecessor(row) && nodes.contains(&row.node_id));
    let mut held: BTreeMap<NodeId, ResourceRequest> = BTreeMap::new();
    for row in serving.iter().chain(&predecessors) {
        let sum = held.entry(row.node_id).or_default();
        *sum = fit::add(*sum, row.requested);
    }
    let fits = |ord, held| fleet.has_capacity(ord, fit::subtract(fleet.effective_request(ord, group.requested()), held));
    held.into_iter().filter_map(|(node, held)| fleet.ord(node).filter(|ord| fits(*ord, held))).collect()
}
