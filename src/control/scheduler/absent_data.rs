//! An instance that has written to the `VOLUME` of its image waits for its node, because a replacement would start empty.
//!
//! The replacements count as instances without a place. So `silent_nodes` keeps the old ones, and the job's status names the cause.

use std::sync::Arc;

use crate::decision::{Decision, Reconciled};
use crate::reconcile::{Context, Instance};
use crate::same_node::SameNode;
use pannier_model::plan::{Missing, PlacementMetrics};
use pannier_model::{Allocation, JobType, Node, NodeStatus, Task, Text};

/// The instances of one group that wait for a node.
pub struct Withheld {
    group: Text,
    count: u32,
    metrics: PlacementMetrics,
}

/// Data that only an absent node has.
#[derive(Clone)]
struct AbsentData {
    node: Arc<Node>,
    allocation: Arc<Allocation>,
}

impl AbsentData {
    /// What a new instance would lack. A drain, a user's stop or the purge of the node gives the data up.
    fn of(context: &Context<'_>, place: &Instance) -> Option<Self> {
        let allocation = place.previous.as_ref()?;
        let transition = allocation.desired_transition;
        if transition.migrate || transition.reschedule || allocation.job.modify_index < context.job.create_index {
            return None;
        }
        let group = context.job.group(&allocation.group)?;
        if group.run_once || !group.tasks.iter().any(Task::keeps_volumes) {
            return None;
        }
        let node = context.view.node(allocation.node_id).filter(|node| node.status != NodeStatus::Ready)?;
        has_data(context, allocation).then(|| Self { node, allocation: Arc::clone(allocation) })
    }

    fn explain(&self, counts: &PlacementMetrics, instances: u32) -> PlacementMetrics {
        let name = &self.node.name;
        let what =
            format!("the data in the image's VOLUME of {} is on {name}, which is {}", self.allocation.group, self.node.status.name());
        let wait = format!("bring {name} back");
        // A drain does not concern an allocation that has ended.
        let command = if self.allocation.is_terminal() { "purge" } else { "drain -enable" };
        let give_up = format!("start without that data: `pannier node {command} {}`", self.node.id.short());
        PlacementMetrics {
            nodes_evaluated: counts.nodes_evaluated,
            nodes_in_pool: counts.nodes_in_pool,
            coalesced_failures: instances.saturating_sub(1),
            missing: vec![Missing { class: Text::default(), nodes: 1, what: what.into() }],
            changes: vec![wait.into(), give_up.into()],
            ..PlacementMetrics::default()
        }
    }
}

/// An allocation that has not started may have taken over the data of its predecessor without a report.
fn has_data(context: &Context<'_>, allocation: &Arc<Allocation>) -> bool {
    let donor = |row: &Arc<Allocation>| {
        let has_started = row.task_states.values().any(|task| task.started_at.is_some());
        if has_started { None } else { context.view.allocation(row.history.previous?) }
    };
    std::iter::successors(Some(Arc::clone(allocation)), donor).any(|row| row.has_written_image_volume())
}

/// Takes the instances that have to wait out of the changes.
pub fn withhold(context: &Context<'_>, same_node: Option<&SameNode>, reconciled: &mut [Reconciled<'_>]) -> Vec<Withheld> {
    let job = context.job;
    let mut withheld = Vec::new();
    if job.job_type != JobType::Service || !job.groups.iter().flat_map(|group| &group.tasks).any(Task::keeps_volumes) {
        return withheld;
    }
    let together = reconciled.iter().filter(|own| !own.group.any_node);
    let of_job = together.flat_map(|own| &own.changes.places).find_map(|place| AbsentData::of(context, place));
    for Reconciled { group, profile, changes } in reconciled {
        let rule = if group.any_node { None } else { same_node };
        let awaited = |place: &Instance| match rule {
            None => AbsentData::of(context, place),
            // The first placement would take the whole job to another node.
            Some(SameNode::Open(_)) => of_job.clone(),
            // If a volume keeps the job on the same node, its advice is the better one.
            Some(SameNode::On { node, .. }) => AbsentData::of(context, place).filter(|data| data.node.id != *node),
            Some(SameNode::Split(..)) => None,
        };
        let Some(first) = changes.places.iter().find_map(awaited) else { continue };
        let wanted = Instance::number(&changes.places);
        changes.places.retain(|place| awaited(place).is_none());
        let count = wanted - Instance::number(&changes.places);
        withheld.push(Withheld { group: group.name.clone(), count, metrics: first.explain(profile.counts(), count) });
    }
    withheld
}

impl Decision {
    pub fn queue_withheld(&mut self, withheld: Vec<Withheld>) {
        for Withheld { group, count, metrics } in withheld {
            *self.queued.entry(group.clone()).or_default() += count;
            self.failed.insert(group, Arc::new(metrics));
            self.waits_for_own_instances = false;
        }
    }
}
