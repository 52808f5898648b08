//! Reconciliation of one group of a system or sysbatch job: one instance on every suitable node.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::allocation_state::{self, AllocationState};
use super::changes::{GroupChanges, Instance, PredecessorAction, WaitingAllocation};
use super::group::stopping;
use super::replace::is_unfinished;
use super::reschedule::RescheduleDecision;
use super::rollout::Rollout;
use super::{Comparison, Context, Difference, Placeability, len, update_order};
use crate::node_steps::Gate;
use crate::removed_groups::former_group;
use pannier_model::{Allocation, Job, JobType, NodeId, StopReason, TaskGroup};

/// Instances of system jobs differ in their node; all have the same index.
const INDEX: u32 = 0;

pub fn reconcile(
    context: &Context<'_>,
    group: &TaskGroup,
    allocations: &[Arc<Allocation>],
    comparison: &mut Comparison<'_>,
    placeability: &dyn Placeability,
) -> GroupChanges {
    if group.count == 0 {
        let mut changes = GroupChanges { stops: super::stop_all(context.view, allocations), ..GroupChanges::default() };
        changes.counts.stop = len(&changes.stops);
        return changes;
    }
    let rollout = Rollout::of(context, group, allocations);
    let mut nodes = Nodes { unsettled: stopping(context, allocations), ..Nodes::default() };
    for allocation in allocations {
        let state = allocation_state::of(context, group, allocation, comparison);
        if matches!(state, AllocationState::Failed(_)) && has_new_chance(context, allocation) {
            // The stop settles the failed instance. A new one is placed, as on a new node.
            nodes.changes.stops.push(allocation_state::stop(allocation, StopReason::Rescheduled));
            continue;
        }
        // A run of a sysbatch job would never end if it waited for a dead node.
        if context.job.job_type == JobType::System && allocation_state::may_still_work(context, group, allocation) {
            nodes.changes.silent.push(Arc::clone(allocation));
        }
        nodes.sort_in(context, allocation, state, group, &rollout, comparison, placeability);
    }
    let Nodes { mut changes, mut served, mut outdated, unsettled, is_unhealthy } = nodes;

    let canaries = rollout.canaries(outdated.len());
    // A node holds one instance, so a canary replaces an outdated instance.
    let running_canaries = allocations.iter().filter(|row| rollout.is_canary(row) && rollout.wants_canary(row) && !row.is_terminal());
    let running_canaries = running_canaries.filter(|row| !changes.away.contains(&row.id) || allocation_state::has_started(row));
    let missing_canaries =
        if rollout.is_paused() || context.awaits_downloads { 0 } else { (canaries as usize).saturating_sub(running_canaries.count()) };
    let unsettled = unsettled + rollout.suspiciously_silent(allocations, &changes.away);
    let mut capacity = rollout.capacity(outdated.len(), unsettled, is_unhealthy);
    let next_set = rollout.next_set(allocations, context).filter(|_| capacity > 0 && canaries == 0 && !outdated.is_empty());
    if next_set.is_some() {
        capacity = 0;
    }
    changes.capacity = if canaries > 0 { missing_canaries } else { capacity };
    let now = update_order::select(context, &rollout, group, allocations, &mut outdated, &mut changes);
    changes.next_set = next_set;
    changes.put_off += len(&outdated[now..]);
    changes.counts.ignore += len(&outdated[now..]);
    for (position, allocation) in outdated.iter().enumerate() {
        if position < now {
            changes.counts.destructive += 1;
            changes.counts.canary += u32::from(canaries > 0);
            changes.places.push(Instance {
                previous: Some(Arc::clone(allocation)),
                predecessor_action: PredecessorAction::StopToFreeCapacity,
                only_on: Some(allocation.node_id),
                canary: canaries > 0,
                ..Instance::new(INDEX)
            });
        }
        if !allocation.is_client_terminal() {
            changes.keep.push(Arc::clone(allocation));
        }
    }
    for node in placeability.eligible_nodes() {
        if served.insert(node)
            && let Some(instance) = new_instance(context, group, node)
        {
            match gate(context, group, node) {
                Gate::Open => {
                    changes.counts.place += 1;
                    changes.places.push(instance);
                }
                Gate::Waiting => {
                    changes.counts.place += 1;
                    changes.waits |= instance.spec.is_none();
                }
                // A deployment does not wait for a broken node, unless the group runs nowhere else.
                Gate::Blocked => changes.waits |= changes.keep.is_empty(),
            }
        }
    }
    let is_new = || !allocations.iter().any(|allocation| allocation.job == context.reference) && !changes.is_all_away();
    let updates = || !outdated.is_empty() || changes.put_off > 0 || !changes.in_place.is_empty();
    let is_first_attempt = || is_new() && !context.versions.has_newest_failed();
    let follows_other_group = || changes.places.iter().any(|place| follows_removed_group(context, place));
    changes.starts_deployment = !served.is_empty() && !rollout.is_deployed() && (updates() || is_first_attempt() || follows_other_group());
    changes.initial_state = rollout.initial_state(u32::try_from(served.len()).unwrap_or(u32::MAX), canaries);
    changes.unfinished = is_unfinished(&rollout, canaries, &changes);
    // Success marks the version as stable, and silent or lost instances prove nothing. Stages have their own rule for that.
    let needs_proof = rollout.is_deployed() && !context.job.stable && context.job.staging.is_none();
    let deployed = context.deployment.and_then(|deployment| deployment.groups.get(&group.name));
    let had_instances = !changes.silent.is_empty() || deployed.is_some_and(|state| state.placed > 0);
    let is_all_gone = had_instances && changes.keep.is_empty();
    changes.unfinished |= needs_proof && is_all_gone && rollout.healthy_in_all_groups() == 0;
    changes
}

/// Whether a late node gets the newest version while it still runs a group that the job no longer has. That is an update, too.
fn follows_removed_group(context: &Context<'_>, place: &Instance) -> bool {
    let Some(node) = place.only_on else { return false };
    let is_removed =
        |row: &Arc<Allocation>| row.job.key == context.job.key && !row.is_terminal() && context.job.group(&row.group).is_none();
    context.job.stable && place.spec.is_none() && context.view.allocations_on_node(node).iter().any(is_removed)
}

fn takes_work(context: &Context<'_>, allocation: &Allocation) -> bool {
    context.node(allocation.node_id).is_some_and(|node| node.is_placeable())
}

fn gate(context: &Context<'_>, group: &TaskGroup, node: NodeId) -> Gate {
    context.node_steps.map_or(Gate::Open, |steps| steps.gate(group, node))
}

/// An instance in the version that the node may run. `None` if that version lacks the group, also under a former name.
fn new_instance(context: &Context<'_>, group: &TaskGroup, node: NodeId) -> Option<Instance> {
    let spec = context.node(node).and_then(|node| context.versions.older_for(&node, group));
    let spec = spec.or_else(|| context.node_steps?.version_while_queued(group, node));
    let has_group = |older: Arc<Job>| former_group(context.job, &older, group).is_some_and(|own| own.count > 0);
    let is_missing = |older| !context.view.job_spec(older).is_some_and(has_group);
    (!spec.as_ref().is_some_and(is_missing)).then(|| Instance { only_on: Some(node), spec, ..Instance::new(INDEX) })
}

/// Whether a failed instance gets another chance because its node came back or changed since. Sysbatch work is not repeated for that.
fn has_new_chance(context: &Context<'_>, allocation: &Allocation) -> bool {
    context.job.job_type == JobType::System
        && context.node(allocation.node_id).is_some_and(|node| node.status_updated_at > allocation.modify_time)
}

#[derive(Default)]
struct Nodes {
    changes: GroupChanges,
    /// Nodes that have their instance, or get none now.
    served: BTreeSet<NodeId>,
    outdated: Vec<Arc<Allocation>>,
    unsettled: u32,
    is_unhealthy: bool,
}

impl Nodes {
    #[allow(clippy::too_many_arguments, reason = "one call, in one place")]
    fn sort_in(
        &mut self,
        context: &Context<'_>,
        allocation: &Arc<Allocation>,
        state: AllocationState,
        group: &TaskGroup,
        rollout: &Rollout<'_>,
        comparison: &mut Comparison<'_>,
        placeability: &dyn Placeability,
    ) {
        let changes = &mut self.changes;
        match state {
            AllocationState::Ignored => {}
            AllocationState::Done => {
                changes.counts.ignore += 1;
                self.served.insert(allocation.node_id);
            }
            AllocationState::Lost { why, .. } => changes.stops.push(allocation_state::lost(allocation, why)),
            AllocationState::Away { lost_at, marked, .. } => {
                changes.away.insert(allocation.id);
                if !marked {
                    changes.counts.disconnect += 1;
                    changes.waiting_allocations.push(WaitingAllocation { alloc: Arc::clone(allocation), at: lost_at, disconnected: true });
                }
                self.served.insert(allocation.node_id);
            }
            AllocationState::Migrating => {
                changes.counts.migrate += 1;
                changes.stops.push(allocation_state::stop(allocation, StopReason::Migrating));
            }
            AllocationState::Live | AllocationState::Returning | AllocationState::Failed(_) if !self.served.insert(allocation.node_id) => {
                changes.counts.stop += 1;
                changes.stops.push(allocation_state::stop(allocation, StopReason::Duplicate));
            }
            // A mistake in a constraint must not stop the instances of later stages.
            AllocationState::Live | AllocationState::Returning if !placeability.may_stay(allocation) && context.has_turn(allocation) => {
                changes.counts.stop += 1;
                changes.stops.push(allocation_state::stop(allocation, StopReason::NodeUnfit));
            }
            // A user asked for this. Otherwise a failed instance is not started again on the same node, where it would only fail again.
            AllocationState::Failed(RescheduleDecision::Now)
                if allocation.desired_transition.force_reschedule && gate(context, group, allocation.node_id) == Gate::Open =>
            {
                let Some(instance) = new_instance(context, group, allocation.node_id) else { return };
                changes.counts.place += 1;
                changes.counts.reschedule_now += 1;
                changes.places.push(Instance {
                    previous: Some(Arc::clone(allocation)),
                    predecessor_action: PredecessorAction::StopWhenPlaced,
                    ..instance
                });
            }
            AllocationState::Live | AllocationState::Returning | AllocationState::Failed(_) => {
                match comparison.difference(&allocation.job, group) {
                    difference if context.postpones(allocation, group, difference, placeability, changes) => {
                        changes.keep.extend((!allocation.is_client_terminal()).then(|| Arc::clone(allocation)));
                    }
                    // Its replacement could not be placed, and would hold up the other nodes. It follows when the node takes work again.
                    Difference::Destructive if context.job.job_type == JobType::System && !takes_work(context, allocation) => {
                        changes.away.insert(allocation.id);
                        changes.counts.ignore += 1;
                        changes.keep.extend((!allocation.is_client_terminal()).then(|| Arc::clone(allocation)));
                    }
                    Difference::Destructive => self.outdated.push(Arc::clone(allocation)),
                    // In place, its earlier failure would count against the new version.
                    Difference::InPlace if allocation.is_retrying() => self.outdated.push(Arc::clone(allocation)),
                    Difference::InPlace if !allocation.is_client_terminal() => {
                        changes.counts.in_place += 1;
                        changes.in_place.push(Arc::clone(allocation));
                        changes.keep.push(Arc::clone(allocation));
                    }
                    Difference::Same | Difference::InPlace => {
                        self.unsettled += u32::from(!allocation.is_client_terminal() && !rollout.is_settled(allocation));
                        self.is_unhealthy |= rollout.is_unhealthy(allocation);
                        changes.counts.ignore += 1;
                        if !allocation.is_client_terminal() {
                            changes.keep.push(Arc::clone(allocation));
                        }
                    }
                }
            }
        }
    }
}
