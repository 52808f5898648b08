//! What the instances of a group cost in their quota, before their nodes are known.

use super::GroupRequest;
use crate::packing::{Fleet, NodeOrd};
use crate::quota::Budget;
use crate::reconcile::{Instance, PredecessorAction};
use pannier_model::{Allocation, ResourceRequest};

/// The most that an instance takes on any suitable node. Only the compute of whole cores depends on the node.
pub fn largest_request(fleet: &Fleet, request: &GroupRequest<'_>, budget: &Budget<'_>) -> ResourceRequest {
    let requested = request.group.requested();
    if requested.cores == 0 || !budget.is_limited() {
        return requested;
    }
    let suitable = fleet.placeable().filter(|ord| request.allows(fleet, *ord));
    suitable.map(|ord| fleet.effective_request(ord, requested)).max_by_key(|effective| effective.cpu).unwrap_or(requested)
}

/// The allocation that is stopped when the instance is placed.
pub fn predecessor(instance: &Instance) -> Option<&Allocation> {
    instance.previous.as_deref().filter(|_| instance.predecessor_action != PredecessorAction::Settled)
}

/// The request by which an instance with a history or a node of its own is admitted. A replacement counts with the speed of its
/// predecessor's node. Otherwise a faster node in the cluster would block the update of a job that fills its quota.
pub fn special_request(fleet: &Fleet, request: &GroupRequest<'_>, instance: &Instance, largest: ResourceRequest) -> ResourceRequest {
    let node = instance.only_on.or(instance.previous.as_ref().map(|previous| previous.node_id));
    let on = |ord: NodeOrd| fleet.effective_request(ord, request.group.requested());
    node.filter(|_| largest.cores > 0).and_then(|node| fleet.ord(node)).map_or(largest, on)
}

/// Refuses all instances if they are equal and none fits. No node has to be looked at then.
pub fn refuse_all(fleet: &Fleet, request: &GroupRequest<'_>, instances: &[Instance], budget: &mut Budget<'_>) -> bool {
    if !budget.is_limited() || !instances.iter().all(Instance::is_plain) {
        return false;
    }
    let each = budget.cost(request.job, request.group, largest_request(fleet, request, budget), None);
    let is_full = budget.room(&each) == 0;
    if is_full {
        budget.refuse(&each, Instance::number(instances));
    }
    is_full
}
