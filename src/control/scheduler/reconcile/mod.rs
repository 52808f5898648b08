//! Compares what a job asks for with what runs, and returns the changes per group. Nothing here considers capacity:
//! [`super::group_placement`] decides afterwards where new instances go.

mod allocation_state;
mod changes;
mod diff;
mod group;
mod names;
mod replace;
mod reschedule;
mod rollout;
mod sorted;
mod step;
mod system;
mod system_step;
mod update_order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::budget::Permits;
use crate::node_steps::NodeSteps;
use crate::staging::Turn;
use crate::versions::Versions;
use crate::view::StateView;
use pannier_model::workflow::Step;
use pannier_model::{AllocId, Allocation, Deployment, EvalId, EvalTrigger, Job, JobRef, JobType, Node, NodeId, TaskGroup};
use pannier_util::clock::Timestamp;

pub use allocation_state::{has_started, is_away, retire_because, waits_for_nodes};
pub use changes::{ChangeCounts, GroupChanges, Instance, PredecessorAction, StopOrder, WaitingAllocation};
pub use diff::{Comparison, Difference, difference};
pub use reschedule::{RescheduleDecision, reschedule_decision};

/// What a reconciliation may look at.
pub struct Context<'a> {
    pub view: &'a dyn StateView,
    pub job: &'a Arc<Job>,
    /// The reference of `job`.
    pub reference: JobRef,
    pub now: Timestamp,
    /// The evaluations being processed. If a follow-up is among them, its time has come.
    pub due: &'a BTreeSet<EvalId>,
    /// Follow-up evaluations of the job that still wait for their time.
    pub waiting: &'a BTreeMap<EvalId, EvalTrigger>,
    /// The deployment of the newest specification: in progress, paused or failed.
    pub deployment: Option<&'a Deployment>,
    /// Allocations that must stop because a volume is held, or is no longer on their node.
    pub displaced: &'a BTreeSet<AllocId>,
    /// Allocations that have to move, and whose turn has not come.
    pub staying: &'a BTreeSet<AllocId>,
    /// See [`crate::Scheduler::repeated_starts`].
    pub repeated_starts: &'a BTreeSet<AllocId>,
    /// No instance may stop for the newest specification, and no migration may start.
    pub awaits_downloads: bool,
    pub versions: &'a Versions<'a>,
    pub permits: &'a Permits,
    /// Set for a system job whose nodes change as a whole.
    pub node_steps: Option<&'a NodeSteps<'a>>,
}

impl Context<'_> {
    /// Whether an instance must keep its older version for now. If so, this records it in `changes`.
    fn postpones(
        &self,
        allocation: &Allocation,
        group: &TaskGroup,
        difference: Difference,
        placeability: &dyn Placeability,
        changes: &mut GroupChanges,
    ) -> bool {
        if difference == Difference::Same || self.job.job_type.is_batch() {
            return false;
        }
        let is_untouched =
            || difference == Difference::InPlace && placeability.may_stay(allocation) && self.versions.is_untouched(allocation, group);
        match self.versions.turn(allocation) {
            Turn::LeftOut if is_untouched() => return false,
            Turn::Now if self.node_steps.is_some_and(|steps| steps.delays(allocation, group)) => {
                if self.node(allocation.node_id).is_some_and(|node| node.is_placeable()) {
                    changes.put_off += 1;
                } else {
                    changes.away.insert(allocation.id);
                }
                if difference == Difference::Destructive && self.has_turn(allocation) {
                    // A plan shows the whole change of a node, and not only its first step.
                    changes.counts.destructive += 1;
                    return true;
                }
            }
            Turn::Now => return false,
            Turn::Soon | Turn::Later => changes.put_off += 1,
            Turn::LeftOut => _ = changes.away.insert(allocation.id),
        }
        changes.counts.ignore += 1;
        true
    }

    /// Whether the newest specification applies to this allocation.
    pub fn has_turn(&self, allocation: &Allocation) -> bool {
        self.versions.turn(allocation) == Turn::Now && !self.node_steps.is_some_and(|steps| steps.waits_for_others(allocation.node_id))
    }

    pub fn is_staged(&self) -> bool {
        self.versions.stages.is_some()
    }

    /// Other volumes may need another node.
    fn has_same_volumes(&self, allocation: &Allocation, group: &TaskGroup) -> bool {
        self.view.job_spec(&allocation.job).is_some_and(|old| old.group(&group.name).is_some_and(|old| old.volumes == group.volumes))
    }

    fn node(&self, id: NodeId) -> Option<Arc<Node>> {
        self.view.node(id)
    }

    /// Whether an evaluation waits for the time to reschedule the allocation. One from an earlier disconnect waits for another time.
    fn has_reschedule_timer(&self, allocation: &Allocation) -> bool {
        let trigger = allocation.history.follow_up_eval.and_then(|timer| self.waiting.get(&timer));
        trigger.is_some_and(|trigger| *trigger != EvalTrigger::MaxDisconnectTimeout)
    }

    /// Whether the allocation keeps its place on a node that went away before it reported a start.
    fn is_undelivered(&self, group: &TaskGroup, allocation: &Allocation) -> bool {
        waits_for_nodes(group) && !has_started(allocation) && is_away(self.view, allocation)
    }
}

/// What reconciliation asks about nodes, capacity aside.
pub trait Placeability {
    /// Whether an instance may stay where it is under the newest specification.
    fn may_stay(&self, allocation: &Allocation) -> bool;
    /// Every node that may take the group now (system jobs).
    fn eligible_nodes(&self) -> Vec<NodeId>;
}

/// The changes that one group of a running job needs.
pub fn reconcile_group(
    context: &Context<'_>,
    group: &TaskGroup,
    step: Option<&Step>,
    allocations: &[Arc<Allocation>],
    comparison: &mut Comparison<'_>,
    placeability: &dyn Placeability,
) -> GroupChanges {
    if let Some(steps) = context.node_steps
        && group.run_once
        && group.count > 0
    {
        return system_step::reconcile(context, steps, group, allocations, placeability);
    }
    let mut changes = match (context.job.job_type, step) {
        (JobType::System | JobType::SysBatch, _) => system::reconcile(context, group, allocations, comparison, placeability),
        (_, Some(step)) => step::reconcile(context, group, step, allocations, comparison, placeability),
        (_, None) => group::reconcile(context, group, None, allocations, comparison, placeability),
    };
    if context.versions.is_unreleased(group) {
        changes.places.retain(|place| place.previous.is_some());
        changes.counts.place = Instance::number(&changes.places);
    }
    // An instance that leaves its held node gets the newest version, which a deployment has to judge.
    changes.starts_deployment &= !context.versions.is_postponed || changes.places.iter().any(|place| place.spec.is_none());
    changes
}

/// Stops for all allocations of a stopped job or of a removed group.
pub fn stop_all(view: &dyn StateView, allocations: &[Arc<Allocation>]) -> Vec<StopOrder> {
    allocations.iter().filter_map(|allocation| allocation_state::retire(view, allocation)).collect()
}

fn len<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).unwrap_or(u32::MAX)
}
