//! Takes single nodes back to their last healthy version, with all their groups, in the order of `depends_on`.
//!
//! The reconciliation sees neither the instances that go back nor the places that they leave. This module adds the stops and placements.
//! They wait for no window and no budget, because the node has failed already.
//!
//! Such a rollback applies to system jobs and to pinned instances. Old `run_once` steps do not run again. A node that has no instance when
//! the deployment succeeds, as during a drain, later gets the version as a new node does, and keeps it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::Scheduler;
use crate::budget::Judge;
use crate::decision::{Decision, Reconciled};
use crate::feasibility::suitable_nodes;
use crate::reconcile::{Context, GroupChanges, Instance, PredecessorAction, StopOrder};
use crate::tied::is_tied;
use crate::versions::{Versions, has_been_stable};
use crate::view::StateView;
use pannier_model::node_revert::{NodeHistory, NodeRevert, describe_reverts};
use pannier_model::{AllocId, Allocation, Deployment, DeploymentStatus, Job, JobType, NodeId, StopReason, TaskGroup, Text};
use pannier_util::clock::Timestamp;

pub type NodeReverts = BTreeMap<NodeId, NodeRevert>;

/// The nodes that go back now or have done so, also from an older version. `crashed` are the instances that failed their stage's
/// observation.
pub fn find(view: &dyn StateView, job: &Job, allocations: &[Arc<Allocation>], crashed: &BTreeSet<AllocId>, now: Timestamp) -> NodeReverts {
    let mut reverts = NodeReverts::new();
    if !job.reverts_nodes() {
        return reverts;
    }
    let failures = failures(view, job, allocations, crashed, now);
    let affected = allocations.iter().filter(|allocation| failures.contains(&allocation.id) || allocation.is_reverted());
    let nodes: BTreeSet<NodeId> = affected.map(|allocation| allocation.node_id).collect();
    if nodes.is_empty() {
        return reverts;
    }
    let versions = view.job_versions(&job.key);
    for (node, history) in NodeHistory::by_node(&versions, allocations.iter().filter(|allocation| nodes.contains(&allocation.node_id))) {
        let Some(mut revert) = history.revert(&failures) else { continue };
        if !is_placeable(view, node) {
            revert.leaving.clear();
        }
        reverts.insert(node, revert);
    }
    reverts
}

/// The instances that have failed before they proved their version, on nodes that can get others.
fn failures(
    view: &dyn StateView,
    job: &Job,
    allocations: &[Arc<Allocation>],
    crashed: &BTreeSet<AllocId>,
    now: Timestamp,
) -> BTreeSet<AllocId> {
    let mut failures = BTreeSet::new();
    if goes_back_as_a_whole(view, job) {
        return failures;
    }
    let judge = Judge::new(view, job, now);
    for allocation in allocations.iter().filter(|allocation| allocation.is_current()) {
        let is_step = job.group(&allocation.group).is_some_and(|group| group.run_once);
        let has_failed = match allocation.health() {
            _ if allocation.is_abandoned_by_node() => true,
            Some(true) => crashed.contains(&allocation.id),
            Some(false) => !judge.health(allocation).is_healthy(),
            None => allocation.has_failed() && (allocation.deployment.is_some() || is_step),
        };
        let goes_back_with_job = job.is_automatic_revert() && allocation.job.version != job.version;
        if !has_failed || goes_back_with_job || !is_placeable(view, allocation.node_id) {
            continue;
        }
        if job.job_type == JobType::System || (!allocation.is_canary() && is_tied(view, allocation)) {
            failures.insert(allocation.id);
        }
    }
    failures
}

/// Without stages, a failure takes a service or a project back on all nodes, unless the version has succeeded on others.
fn goes_back_as_a_whole(view: &dyn StateView, job: &Job) -> bool {
    if job.staging.is_some() || job.stable {
        return false;
    }
    view.is_guarded_by_release(job) || (job.job_type == JobType::Service && !has_been_stable(job))
}

/// Whether a deployment for late nodes has failed only on nodes that have gone back since. The other late nodes then get their own.
/// With stages, they wait for the pause of `late_nodes.rs`.
pub fn has_contained_failure(job: &Job, failed: &Deployment, allocations: &[Arc<Allocation>]) -> bool {
    if !job.stable || failed.progress.is_some() || failed.is_failed_by_user() {
        return false;
    }
    let reverted = allocations.iter().filter(|row| row.is_reverted() && row.alloc_modify_index >= failed.create_index);
    let nodes: BTreeSet<NodeId> = reverted.map(|row| row.node_id).collect();
    let mut members = allocations.iter().filter(|row| row.deployment == Some(failed.id) && row.is_current());
    !nodes.is_empty() && members.all(|row| row.health() != Some(false) || nodes.contains(&row.node_id))
}

/// Whether the job no longer wants the instance of this ended allocation on its node. The scheduler stops no ended allocation, but the
/// node may run the last healthy version in its place.
pub fn has_lost_its_place(view: &dyn StateView, ended: &Allocation) -> bool {
    let Some((job, node)) = view.job(&ended.job.key).zip(view.node(ended.node_id)) else { return true };
    let was_drained = !node.is_placeable() && node.last_drain.as_ref().is_some_and(|drain| drain.started_at > ended.create_time);
    if job.stop || ended.job.modify_index < job.create_index || ended.desired_transition.migrate || was_drained {
        return true;
    }
    let suits = |group: &TaskGroup| !node.is_placeable() || !suitable_nodes(&job, group, &mut std::iter::once(&*node)).is_empty();
    let is_settled_change = job.version > ended.job.version && (job.stable || job.staging.is_none());
    is_settled_change && !job.group(&ended.group).is_some_and(|group| ended.index < group.count && suits(group))
}

pub fn is_placeable(view: &dyn StateView, node: NodeId) -> bool {
    view.node(node).is_some_and(|node| node.is_placeable())
}

/// Adds the nodes that go back from the newest version to the description of its deployment.
pub fn with_nodes(view: &dyn StateView, job: &Job, reverts: &NodeReverts, description: &str) -> Text {
    let mut own = reverts.clone();
    own.retain(|_, revert| revert.failed.version == job.version);
    match describe_reverts(&own, |id| view.node(id), |revert| view.revert_detail(revert)) {
        Some(nodes) => format!("{description} - {nodes}").into(),
        None => description.into(),
    }
}

impl Scheduler {
    /// Adds the changes of the nodes that go back. A group that only their version has is appended to `groups`.
    pub(super) fn revert_nodes<'a>(
        &mut self,
        context: &Context<'_>,
        reverts: &'a NodeReverts,
        allocations: &[Arc<Allocation>],
        groups: &mut Vec<Reconciled<'a>>,
        decision: &mut Decision,
    ) {
        if reverts.is_empty() {
            return;
        }
        for update in decision.deployment_updates.iter_mut().filter(|update| update.status == DeploymentStatus::Failed) {
            update.description = with_nodes(context.view, context.job, reverts, &update.description);
        }
        for alloc in reverts.values().flat_map(|revert| &revert.leaving) {
            decision.stops.push(StopOrder { alloc: *alloc, reason: StopReason::Reverted, client_status: None });
        }
        let stops = decision.stops.iter().chain(groups.iter().flat_map(|group| &group.changes.stops));
        let stopped: BTreeSet<AllocId> = stops.map(|stop| stop.alloc).collect();
        let is_system = context.job.job_type == JobType::System;
        if is_system {
            for group in groups.iter_mut() {
                group.changes.places.retain(|place| place.only_on.is_none_or(|node| !reverts.contains_key(&node)));
            }
        }
        for (node, revert) in reverts.iter().filter(|(node, _)| is_placeable(context.view, **node)) {
            let mut vacant = vacancies(context.job, *node, revert, allocations, &stopped);
            vacant.retain(|last| revert.groups.contains_key(&last.group));
            decision.continues_reverts |= !revert.leaving.is_empty();
            for &last in &vacant {
                let Some(version) = revert.groups.get(&last.group) else { continue };
                let Some(group) = version.group(&last.group) else { continue };
                let position = groups.iter().position(|known| known.group.name == group.name).unwrap_or(groups.len());
                if position == groups.len() {
                    let profile = self.profile(context.view, version, group);
                    groups.push(Reconciled { group, profile, changes: GroupChanges::default() });
                }
                let changes = &mut groups[position].changes;
                if !is_system {
                    changes.places = changes.places.iter().flat_map(|run| without_index(run, last.index)).collect();
                }
                if needs_any(group, &vacant) {
                    decision.continues_reverts = true;
                    continue;
                }
                changes.counts.place += u32::from(is_system);
                let needs_stop = last.is_current() && !stopped.contains(&last.id);
                changes.places.push(Instance {
                    previous: Some(Arc::clone(last)),
                    predecessor_action: if needs_stop { PredecessorAction::StopWhenPlaced } else { PredecessorAction::Settled },
                    only_on: Some(*node),
                    spec: Some(version.reference()),
                    ..Instance::new(last.index)
                });
            }
        }
    }
}

/// The last allocation of each instance that the node lacks. The reconciliation of a service fills the places that no revert has emptied.
fn vacancies<'a>(
    job: &Job,
    node: NodeId,
    revert: &NodeRevert,
    allocations: &'a [Arc<Allocation>],
    stopped: &BTreeSet<AllocId>,
) -> Vec<&'a Arc<Allocation>> {
    let is_system = job.job_type == JobType::System;
    let mut candidates: Vec<_> = allocations.iter().filter(|allocation| !is_system || allocation.node_id == node).collect();
    let stays = |allocation: &Allocation| allocation.is_current() && !stopped.contains(&allocation.id);
    candidates.sort_by_key(|allocation| (stays(allocation), allocation.create_index));
    let latest: BTreeMap<_, _> = candidates.into_iter().map(|allocation| ((&allocation.group, allocation.index), allocation)).collect();
    let is_vacant = |last: &Allocation| {
        if is_system {
            return !stays(last) || (last.is_client_terminal() && last.desired_transition.force_reschedule);
        }
        let is_wanted = job.group(&last.group).is_some_and(|group| last.index < group.count);
        is_wanted && last.node_id == node && (last.is_reverted() || revert.leaving.contains(&last.id))
    };
    latest.into_values().filter(|last| is_vacant(last)).collect()
}

/// Whether the group depends on one of the `vacant` instances. Its node waits only for dependencies that it already has.
fn needs_any(group: &TaskGroup, vacant: &[&Arc<Allocation>]) -> bool {
    let mut required = group.depends_on.iter().filter(|needed| needed.job.is_none() && !needed.is_optional);
    required.any(|needed| vacant.iter().any(|last| last.group == needed.group))
}

fn without_index(run: &Instance, index: u32) -> Vec<Instance> {
    let end = run.index.saturating_add(run.count);
    let before = run.between(run.index, end.min(index));
    let after = run.between(run.index.max(index + 1), end);
    before.into_iter().chain(after).collect()
}

/// Gives the restored instances the images that their version has run. Its tags may stand for the failed images by now.
pub fn restore_images(job: &Job, versions: &Versions<'_>, allocations: &[Arc<Allocation>], decision: &mut Decision) {
    if job.release.is_none() || versions.reverts.is_empty() {
        return;
    }
    for placement in &mut decision.placements {
        let Some(node) = placement.runs.iter().map(|run| run.node).find(|node| versions.has_gone_back(*node)) else { continue };
        let earlier = allocations.iter().filter(|old| old.node_id == node && old.job == placement.job && old.group == placement.group);
        if let Some(source) = earlier.filter(|old| !old.endpoints.digests.is_empty()).max_by_key(|old| old.create_index) {
            placement.digests.clone_from(&source.endpoints.digests);
        }
    }
}
