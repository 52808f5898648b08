//! Reconciliation of one group of a service or batch job.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::changes::{GroupChanges, Instance, PredecessorAction};
use super::names::NameIndex;
use super::replace::{self, Replacements};
use super::rollout::Rollout;
use super::sorted::{Sorted, sort};
use super::{Comparison, Context, Difference, Placeability, allocation_state, len, update_order};
use pannier_model::workflow::{Gate, Step};
use pannier_model::{Allocation, NodeStatus, StopReason, TaskGroup};

pub fn reconcile(
    context: &Context<'_>,
    group: &TaskGroup,
    step: Option<&Step>,
    allocations: &[Arc<Allocation>],
    comparison: &mut Comparison<'_>,
    placeability: &dyn Placeability,
) -> GroupChanges {
    let rollout = Rollout::of(context, group, allocations).waiting(step.is_some_and(|step| step.gate != Gate::Open));
    let mut changes = GroupChanges::default();
    let (beside, canaries) = sort_canaries(context, group, allocations, &rollout, comparison, &mut changes);
    let ordinary = allocations.iter().filter(|allocation| !beside || !rollout.is_canary(allocation));
    let mut sorted = sort(context, group, ordinary, &rollout, comparison, &mut changes);
    sorted.stop_reconnected_duplicates(group, comparison, &mut changes);
    if context.job.job_type.is_batch() {
        sorted.stop_unnamed(group.count, &mut changes);
    }
    // A lower count waits with the rest of the update, which may still fail.
    let allowed = if context.awaits_downloads { group.count.max(len(&sorted.kept)) } else { group.count };
    sorted.stop_excess(group, allowed, 0..group.count, comparison, &mut changes);
    sorted.deduplicate_names(group, comparison, &mut changes);

    let mut names = NameIndex::default();
    for allocation in sorted.done.iter().chain(&sorted.kept) {
        names.take(allocation.index);
    }
    sorted.stop_surplus_disconnected(group.count, &names, &mut changes);
    sorted.reserve_names(group.count, &mut names);
    changes.counts.ignore += len(&sorted.done);
    let missing = group.count.saturating_sub(sorted.present());
    let lost = u32::try_from(lost_places(context, allocations)).unwrap_or(u32::MAX);
    let silent = rollout.suspiciously_silent(&sorted.kept, &changes.away);
    let unsettled = stopping(context, allocations) + len(&sorted.now) + missing.min(lost) + silent;
    let outdated =
        update(context, &rollout, group, allocations, &mut sorted, &mut names, unsettled, comparison, placeability, &mut changes);
    changes.keep.append(&mut sorted.returning);

    let holds_back = rollout.holds_back(outdated.len());
    let mut replacements = Replacements { context, group, allocations, rollout: &rollout, comparison, holds_back, canary: false };
    // The missing instances of a step that runs to its end depend on its results.
    let adds_missing = step.is_none() || !context.job.runs_to_end(group);
    replacements.replace(sorted, adds_missing, &mut names, &mut changes);
    if holds_back && changes.counts.destructive == 0 {
        // The newest version must wait, also for an instance that has joined this group only because both lack room.
        let is_own = |place: &Instance| place.previous.as_ref().is_none_or(|previous| previous.group == group.name);
        changes.places.retain(|place| place.spec.is_some() || is_own(place));
    }
    let wanted = rollout.canaries(outdated.len());
    if beside || wanted > 0 {
        replacements.canary = true;
        let preferred = outdated.iter().map(|allocation| allocation.index);
        replacements.replace_canaries(canaries, wanted, preferred, &mut names, &mut changes);
    }
    conclude(context, group, &rollout, allocations, wanted, &mut changes);
    changes
}

/// Separates the canaries that wait for promotion, and stops those of an earlier deployment. Returns `false` if there are no canaries,
/// which is the common case and needs only one pass.
fn sort_canaries(
    context: &Context<'_>,
    group: &TaskGroup,
    allocations: &[Arc<Allocation>],
    rollout: &Rollout<'_>,
    comparison: &mut Comparison<'_>,
    changes: &mut GroupChanges,
) -> (bool, Sorted) {
    if !allocations.iter().any(|allocation| rollout.is_canary(allocation)) {
        return (false, Sorted::default());
    }
    let canaries = || allocations.iter().filter(|allocation| rollout.is_canary(allocation));
    // A canary is an additional instance, so one that has not reached its node can go to another node.
    let is_wanted = |canary: &Allocation| rollout.wants_canary(canary) && !context.is_undelivered(group, canary);
    for stale in canaries().filter(|canary| !is_wanted(canary)) {
        let reason = if rollout.wants_canary(stale) { StopReason::NotNeeded } else { StopReason::CanaryOver };
        // A failed canary of an earlier deployment would count as a failed instance for ever.
        let abandoned = (stale.is_current() && !rollout.owns(stale)).then(|| allocation_state::stop(stale, reason));
        if let Some(stop) = allocation_state::retire_because(context.view, stale, reason).or(abandoned) {
            changes.counts.stop += 1;
            changes.stops.push(stop);
        }
    }
    let wanted = canaries().filter(|canary| is_wanted(canary));
    let mut canaries = sort(context, group, wanted, rollout, comparison, changes);
    canaries.stop_reconnected_duplicates(group, comparison, changes);
    // There are too many if one comes back after its replacement was replaced in turn. Canaries may have names beyond the group's own.
    canaries.stop_excess(group, rollout.canaries(1), 0..u32::MAX, comparison, changes);
    canaries.deduplicate_names(group, comparison, changes);
    changes.keep.append(&mut canaries.returning);
    (true, canaries)
}

/// Updates kept instances to the newest specification, as far as the update strategy allows now. Returns the
/// instances that must be replaced for that.
#[allow(clippy::too_many_arguments, reason = "one call, in one place")]
fn update(
    context: &Context<'_>,
    rollout: &Rollout<'_>,
    group: &TaskGroup,
    allocations: &[Arc<Allocation>],
    sorted: &mut Sorted,
    names: &mut NameIndex,
    mut unsettled: u32,
    comparison: &mut Comparison<'_>,
    placeability: &dyn Placeability,
    changes: &mut GroupChanges,
) -> Vec<Arc<Allocation>> {
    let mut outdated = Vec::new();
    let mut is_unhealthy = false;
    for allocation in &sorted.kept {
        let difference = comparison.difference(&allocation.job, group);
        let is_away = changes.away.contains(&allocation.id);
        // A release in stages must not reach an absent node through the servers' record.
        if (!is_away || context.is_staged()) && context.postpones(allocation, group, difference, placeability, changes) {
            continue;
        }
        match difference {
            // Only the servers' record changes, such as a longer `lost_after`. The node gets it when it returns.
            Difference::InPlace if is_away && placeability.may_stay(allocation) => {
                changes.counts.in_place += 1;
                changes.in_place.push(Arc::clone(allocation));
            }
            _ if is_away => changes.counts.ignore += 1,
            Difference::Same => {
                unsettled += u32::from(!rollout.is_settled(allocation));
                is_unhealthy |= rollout.is_unhealthy(allocation);
                changes.counts.ignore += 1;
            }
            Difference::InPlace if allocation.is_client_terminal() => changes.counts.ignore += 1,
            // In place, its earlier failure would count against the new version.
            Difference::InPlace if allocation.is_retrying() => outdated.push(Arc::clone(allocation)),
            Difference::InPlace if placeability.may_stay(allocation) => {
                // It joins the deployment, whose result for it is open unless an earlier one has found it healthy.
                unsettled += u32::from(allocation.deployment.is_some() && allocation.health() != Some(true));
                changes.counts.in_place += 1;
                changes.in_place.push(Arc::clone(allocation));
            }
            Difference::InPlace | Difference::Destructive => outdated.push(Arc::clone(allocation)),
        }
    }
    changes.capacity = rollout.capacity(outdated.len(), unsettled, is_unhealthy);
    let now = update_order::select(context, rollout, group, allocations, &mut outdated, changes);
    changes.put_off += len(&outdated[now..]);
    changes.counts.ignore += len(&outdated[now..]);
    let replaced: BTreeSet<_> = outdated.iter().take(now).map(|allocation| allocation.id).collect();
    // A failed instance that is replaced now needs no later attempt.
    sorted.later.retain(|waiting| !replaced.contains(&waiting.alloc.id));
    for allocation in outdated.iter().take(now) {
        changes.counts.destructive += 1;
        let predecessor_action = PredecessorAction::StopToFreeCapacity;
        // A name that the group no longer has is not passed on: work done under it would not count.
        let index = if allocation.index < group.count { allocation.index } else { names.take_next() };
        let must_move = comparison.difference(&allocation.job, group) == Difference::InPlace && !placeability.may_stay(allocation);
        // On another node, the new version could reach a later stage.
        let stays = context.is_staged() && placeability.may_stay(allocation) && context.has_same_volumes(allocation, group);
        let only_on = stays.then(|| context.node(allocation.node_id)).flatten().filter(|node| node.is_placeable()).map(|node| node.id);
        let previous = Some(Arc::clone(allocation));
        changes.places.push(Instance { previous, predecessor_action, must_move, only_on, ..Instance::new(index) });
    }
    outdated
}

/// Derives what these changes mean for the group's deployment.
fn conclude(
    context: &Context<'_>,
    group: &TaskGroup,
    rollout: &Rollout<'_>,
    allocations: &[Arc<Allocation>],
    canaries: u32,
    changes: &mut GroupChanges,
) {
    // The allocations of a sleeping group are garbage-collected. Its version needs no second deployment when it wakes.
    let has_policy = context.view.config().autoscaling && group.policy_scaling().is_some();
    let wakes = context.job.stable && (group.scales_on_requests() || has_policy);
    let is_new = || !wakes && !allocations.iter().any(|allocation| allocation.job == context.reference) && !changes.is_all_away();
    let updates = || !changes.in_place.is_empty() || changes.counts.destructive + changes.put_off + changes.counts.canary > 0;
    changes.starts_deployment =
        group.count > 0 && !rollout.is_deployed() && (updates() || (is_new() && !context.versions.has_newest_failed()));
    changes.initial_state = rollout.initial_state(group.count, canaries);
    changes.unfinished = replace::is_unfinished(rollout, canaries, changes);
}

/// Number of places that this deployment emptied and has not filled again. On a full cluster an update stops an instance to make
/// capacity, and another job may take that capacity first. As long as the place is missing, it counts as being replaced. Otherwise the
/// update would stop one instance after the other.
fn lost_places(context: &Context<'_>, allocations: &[Arc<Allocation>]) -> usize {
    let Some(deployment) = context.deployment else { return 0 };
    let is_emptied = |row: &&Arc<Allocation>| {
        StopReason::of(row) == Some(StopReason::Updated)
            && row.is_client_terminal()
            && row.history.next.is_none()
            && row.alloc_modify_index >= deployment.create_index
    };
    let emptied = allocations.iter().filter(is_emptied);
    // Older rows may have been garbage-collected, so only instances created after the oldest remaining row count.
    let Some(first) = emptied.clone().map(|row| row.alloc_modify_index).min() else { return 0 };
    let fills_a_place = |row: &&Arc<Allocation>| row.job == context.reference && row.history.previous.is_none() && row.create_index > first;
    emptied.count().saturating_sub(allocations.iter().filter(fills_a_place).count())
}

/// Number of stopped instances without a successor that have not ended yet. Their replacements may wait for the resources that
/// they hold, so they count as being replaced: an update must not stop more instances meanwhile. Instances on lost nodes do not
/// count, because nobody will report their end.
pub fn stopping(context: &Context<'_>, allocations: &[Arc<Allocation>]) -> u32 {
    let is_in_touch = |row: &Allocation| {
        context.node(row.node_id).is_some_and(|node| !matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected))
    };
    let dying = allocations.iter().filter(|row| row.is_server_terminal() && !row.is_client_terminal() && row.history.next.is_none());
    u32::try_from(dying.filter(|row| is_in_touch(row)).count()).unwrap_or(u32::MAX)
}
