//! Decides when it is enough to look at a few nodes.

use super::GroupRequest;
use crate::feasibility::Verdict;
use crate::packing::{Fleet, NodeOrd};
use crate::reconcile::Instance;
use pannier_model::Operand;
use pannier_model::scheduler_config::SchedulerAlgorithm;

/// With more instances, a look at every node is as fast.
const MAX_SHORTLIST_INSTANCES: usize = 16;
/// The search is worth its cost only if the fleet has this many nodes per instance.
const NODES_PER_INSTANCE: usize = 16;

/// The nodes with the best places for a few equal instances, ascending; at least `shown` if there are as many. Returns `None` if every
/// node must be considered: there are too many instances, or the choice depends on more than how full a node is.
pub fn shortlist(fleet: &mut Fleet, request: &GroupRequest<'_>, instances: &[Instance], shown: usize) -> Option<Vec<NodeOrd>> {
    let number = Instance::number(instances) as usize;
    let few = number <= MAX_SHORTLIST_INSTANCES && number * NODES_PER_INSTANCE <= fleet.len();
    let packs = request.algorithm == SchedulerAlgorithm::Binpack;
    if !few || !packs || !request.is_first || !instances.iter().all(Instance::is_plain) || !asks_for_capacity_only(request) {
        return None;
    }
    let requested = request.group.requested();
    let devices = request.profile.device_demand();
    // The compute of whole cores depends on the node.
    if requested.cores > 0 || devices.affinity_weight != 0 {
        return None;
    }
    let allowed = |class: u32| *request.profile.class_verdict(class) == Verdict::Feasible;
    // The nodes with a nearly full disk may be among the best, and are left out later.
    let length = number.max(shown) + fleet.short_of_disk().len();
    Some(fleet.shortlist(requested, &devices, length, &allowed))
}

/// Whether nodes of one class differ for the group only in their free resources.
fn asks_for_capacity_only(request: &GroupRequest<'_>) -> bool {
    let GroupRequest { job, group, profile, .. } = request;
    let requirements = &profile.requirements;
    let of_tasks = group.tasks.iter().flat_map(|task| &task.constraints);
    let mut constraints = job.constraints.iter().chain(&group.constraints).chain(of_tasks);
    let is_distinct = |operand| matches!(operand, Operand::DistinctHosts | Operand::DistinctProperty);
    job.spreads.is_empty()
        && group.spreads.is_empty()
        && requirements.affinity_weight() == 0
        && requirements.nearby().is_empty()
        && !request.asks_each_node()
        && !constraints.any(|constraint| is_distinct(constraint.operand))
}
