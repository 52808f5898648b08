//! The state of one allocation, derived from its node, its status and the policies of its group.

use std::sync::Arc;

use super::changes::StopOrder;
use super::reschedule::{self, RescheduleDecision};
use super::{Comparison, Context};
use crate::tied::is_tied;
use crate::view::StateView;
use pannier_model::{AllocClientStatus, Allocation, Node, NodeId, NodeStatus, StopReason, TaskGroup};
use pannier_util::clock::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllocationState {
    /// Ended, or already replaced: it does not count.
    Ignored,
    /// Finished its work. It keeps its name, and nothing has to be done.
    Done,
    /// Wanted, and on a suitable node.
    Live,
    /// Failed and not replaced yet.
    Failed(RescheduleDecision),
    /// Its node has reconnected but has not reported on it yet. Its replacement runs meanwhile.
    Returning,
    /// Must leave its node.
    Migrating,
    /// Its node is gone; `wanted` unless it was stopped before.
    Lost { wanted: bool, why: StopReason },
    /// Its node is disconnected until `lost_at`, or until it comes back (`None`). `marked`: the allocation is recorded as unknown, and an
    /// evaluation waits for that time. `replaced`: a replacement has a place. `holds`: there must be no replacement meanwhile.
    Away { lost_at: Option<Timestamp>, marked: bool, replaced: bool, holds: bool },
}

/// The state of a service or batch allocation of a group that the job still has.
pub fn of(context: &Context<'_>, group: &TaskGroup, allocation: &Allocation, comparison: &mut Comparison<'_>) -> AllocationState {
    if context.repeated_starts.contains(&allocation.id) {
        return AllocationState::Failed(RescheduleDecision::Now);
    }
    let node = context.node(allocation.node_id);
    if allocation.is_server_terminal() {
        let vanished = !allocation.is_client_terminal() && is_down(node.as_deref());
        return if vanished { AllocationState::Lost { wanted: false, why: StopReason::NodeLost } } else { AllocationState::Ignored };
    }
    match allocation.client_status {
        AllocClientStatus::Complete => completed(context, group, allocation, comparison),
        AllocClientStatus::Lost => AllocationState::Ignored,
        AllocClientStatus::Failed => failed(context, group, allocation, comparison),
        AllocClientStatus::Pending | AllocClientStatus::Running | AllocClientStatus::Unknown => {
            running(context, group, allocation, node.as_deref())
        }
    }
}

/// A service that ended successfully is started again. Batch work that ended successfully is done until it changes.
fn completed(context: &Context<'_>, group: &TaskGroup, allocation: &Allocation, comparison: &mut Comparison<'_>) -> AllocationState {
    if !context.job.job_type.is_batch() || allocation.history.next.is_some() || comparison.must_run_again(&allocation.job, group) {
        return AllocationState::Ignored;
    }
    AllocationState::Done
}

/// When a stopped job is started again, all of its instances run again, even those that had used up their attempts.
fn failed(context: &Context<'_>, group: &TaskGroup, allocation: &Allocation, comparison: &mut Comparison<'_>) -> AllocationState {
    if allocation.history.next.is_some() || comparison.was_restarted(&allocation.job, group) {
        return AllocationState::Ignored;
    }
    let transition = allocation.desired_transition;
    if transition.reschedule || transition.force_reschedule {
        return AllocationState::Failed(RescheduleDecision::Now);
    }
    let reschedule_decision = reschedule::reschedule_decision(allocation, &group.reschedule, context.now);
    let its_time_has_come = allocation.history.follow_up_eval.is_some_and(|eval| context.due.contains(&eval));
    if (its_time_has_come || returned_node(context, allocation).is_some()) && reschedule_decision != RescheduleDecision::Never {
        return AllocationState::Failed(RescheduleDecision::Now);
    }
    AllocationState::Failed(reschedule_decision)
}

/// The node on which the instance has run until that was lost, if no replacement could start, and the node has returned since. The
/// failures say nothing about that node, so the instance goes back there without its delay.
pub fn returned_node(context: &Context<'_>, failed: &Allocation) -> Option<NodeId> {
    failed.failed_start()?;
    let mut earlier = context.view.allocation(failed.history.previous?)?;
    while earlier.failed_start().is_some() {
        earlier = context.view.allocation(earlier.history.previous?)?;
    }
    if earlier.client_status != AllocClientStatus::Lost {
        return None;
    }
    let node = context.node(earlier.node_id)?;
    (node.is_placeable() && node.status_updated_at > failed.modify_time).then_some(node.id)
}

fn running(context: &Context<'_>, group: &TaskGroup, allocation: &Allocation, node: Option<&Node>) -> AllocationState {
    let transition = allocation.desired_transition;
    let is_displaced = context.displaced.contains(&allocation.id);
    let must_leave = (transition.migrate || transition.reschedule || is_displaced) && !context.staying.contains(&allocation.id);
    let is_given_up =
        |node: &Node| (must_leave && node.status == NodeStatus::Down) || (is_displaced && node.status == NodeStatus::Disconnected);
    let Some(node) = node.filter(|node| !is_given_up(node)) else {
        return AllocationState::Lost { wanted: allocation.history.next.is_none(), why: StopReason::NodeLost };
    };
    if matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected) {
        return disconnected(context, group, allocation, node);
    }
    // Its node ends it, and it then counts as failed.
    if has_started(allocation) && !is_displaced && allocation.is_drained_single_attempt(context.job, node) {
        return AllocationState::Live;
    }
    // An instance that its node keeps trying holds its ports, so it has to stop before its replacement starts.
    if must_leave || (transition.force_reschedule && allocation.is_retrying()) {
        return AllocationState::Migrating;
    }
    if allocation.client_status == AllocClientStatus::Unknown && has_live_replacement(context, allocation) {
        return AllocationState::Returning;
    }
    AllocationState::Live
}

fn has_live_replacement(context: &Context<'_>, allocation: &Allocation) -> bool {
    allocation.history.next.and_then(|next| context.view.allocation(next)).is_some_and(|next| !next.is_terminal())
}

/// Decides how long to wait for an allocation on an unreachable node.
///
/// - With `lost_after`: until that time has passed since the allocation was marked.
/// - With `stop_on_client_after`: until the node must have stopped the allocation by itself. Only then may another one take its name.
/// - With neither, and `replace = false`: until the node is back or somebody stops the allocation.
/// - Otherwise: not at all, but see [`may_still_work`].
fn disconnected(context: &Context<'_>, group: &TaskGroup, allocation: &Allocation, node: &Node) -> AllocationState {
    let replaced = allocation.history.next.is_some();
    let unknown = allocation.client_status == AllocClientStatus::Unknown;
    // An allocation that was marked a second time has a modify time later than the disconnect. Its
    // follow-up evaluation has the right time.
    let timer = allocation.history.follow_up_eval.filter(|_| unknown);
    let policy = &group.disconnect;
    let is_down = node.status == NodeStatus::Down;
    let (lost_at, holds, why) = match (policy.lost_after, policy.stop_on_client_after) {
        (Some(_), _) if is_down => return AllocationState::Lost { wanted: !replaced, why: StopReason::NodeLost },
        (Some(lost_after), _) => {
            // The mark was the last change of the allocation: nobody else can write to it while its node is disconnected.
            let since = if unknown { allocation.modify_time } else { context.now };
            (since + lost_after, waits_for_nodes(group), StopReason::DisconnectedTooLong)
        }
        (None, Some(stopped_after)) => (node.status_updated_at + stopped_after, true, StopReason::NodeLost),
        (None, None) if policy.replace => return AllocationState::Lost { wanted: !replaced, why: StopReason::NodeLost },
        (None, None) => return AllocationState::Away { lost_at: None, marked: unknown, replaced, holds: true },
    };
    if lost_at <= context.now || timer.is_some_and(|timer| context.due.contains(&timer)) {
        return AllocationState::Lost { wanted: !replaced, why };
    }
    let marked = timer.is_some_and(|timer| context.waiting.contains_key(&timer));
    AllocationState::Away { lost_at: Some(lost_at), marked, replaced, holds }
}

/// Whether an allocation that counts as lost is kept as long as nothing replaces it. A canary is only an additional instance.
pub fn may_still_work(context: &Context<'_>, group: &TaskGroup, allocation: &Allocation) -> bool {
    let transition = allocation.desired_transition;
    let is_tried_by_node =
        || allocation.task_states.values().any(|task| task.restarts > 0 || task.is_downloading()) && is_tied(context.view, allocation);
    group.disconnect.lasts_until_replaced()
        && is_away(context.view, allocation)
        && (allocation.client_status != AllocClientStatus::Pending || is_tried_by_node())
        && !(transition.migrate || transition.reschedule || allocation.is_canary() || context.displaced.contains(&allocation.id))
}

/// Whether the group's allocations keep their place, without a replacement, while their node is away.
pub fn waits_for_nodes(group: &TaskGroup) -> bool {
    let policy = &group.disconnect;
    !policy.replace || policy.stop_on_client_after.is_some() || (policy.lost_after.is_some() && group.reschedule.is_off())
}

/// Whether the allocation should run, and its node is down or disconnected.
pub fn is_away(view: &dyn StateView, allocation: &Allocation) -> bool {
    !allocation.is_terminal()
        && view.node(allocation.node_id).is_some_and(|node| matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected))
}

/// Whether its node has reported the start of a task.
pub fn has_started(allocation: &Allocation) -> bool {
    allocation.task_states.values().any(|state| state.started_at.is_some())
}

fn is_down(node: Option<&Node>) -> bool {
    node.is_none_or(|node| node.status == NodeStatus::Down)
}

/// The stop of an allocation that is not wanted any more, if it needs one.
pub fn retire(view: &dyn StateView, allocation: &Arc<Allocation>) -> Option<StopOrder> {
    retire_because(view, allocation, StopReason::NotNeeded)
}

pub fn retire_because(view: &dyn StateView, allocation: &Arc<Allocation>, why: StopReason) -> Option<StopOrder> {
    if allocation.is_client_terminal() {
        return None;
    }
    let node = view.node(allocation.node_id);
    // A cancelled run does not wait for `lost_after`, because its end may hold up a schedule or a batch.
    let is_run = || view.job_spec(&allocation.job).is_some_and(|job| job.job_type.is_batch());
    if is_down(node.as_deref()) || (node.is_some_and(|node| node.status == NodeStatus::Disconnected) && is_run()) {
        return Some(lost(allocation, StopReason::NodeLost));
    }
    (!allocation.is_server_terminal()).then(|| stop(allocation, why))
}

pub fn stop(allocation: &Allocation, reason: StopReason) -> StopOrder {
    StopOrder { alloc: allocation.id, reason, client_status: None }
}

pub fn lost(allocation: &Allocation, reason: StopReason) -> StopOrder {
    // Only this reason records that the node must not get the version again.
    let reason = if allocation.is_reverted() { StopReason::Reverted } else { reason };
    StopOrder { alloc: allocation.id, reason, client_status: Some(AllocClientStatus::Lost) }
}
