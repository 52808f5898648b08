//! Decides when the instances of a group stop that the job no longer has.
//!
//! A version that removes one group and adds another may have renamed it. So the old instances serve until the deployment has succeeded,
//! unless a new instance needs their data, their static port or their room. The node starts it only after their end.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::decision::{Decision, Reconciled};
use super::packing::{Fleet, NodeOrd};
use super::reconcile::{Context, Instance};
use super::view::StateView;
use pannier_model::{AllocClientStatus, Allocation, DeploymentStatus, Job, JobType, NodeId, NodeStatus, ResourceRequest, TaskGroup, fit};

/// Whether an instance of a removed group goes on for now.
pub fn still_serves(context: &Context<'_>, decision: &Decision, groups: &[Reconciled<'_>], row: &Allocation) -> bool {
    let has_succeeded = decision.deployment_updates.iter().any(|update| update.status == DeploymentStatus::Successful);
    let works = !row.is_terminal() && row.client_status == AllocClientStatus::Running && row.health() != Some(false) && !row.is_canary();
    if decision.deployment.is_none() || has_succeeded || !works || is_superseded(context, groups, row.node_id) {
        return false;
    }
    let must_leave = row.desired_transition.migrate
        || context.displaced.contains(&row.id)
        || !context.view.node(row.node_id).is_some_and(|node| node.status == NodeStatus::Ready && node.drain.is_none());
    let Some(earlier) = context.view.job_spec(&row.job).filter(|_| !must_leave) else { return false };
    let Some(removed) = earlier.group(&row.group).filter(|group| !group.run_once && has_clients(group)) else { return false };
    let has_successor = context.job.groups.iter().any(|group| group.count > 0 && !group.run_once && earlier.group(&group.name).is_none());
    let mut starting = groups.iter().filter(|new| new.changes.places.iter().any(|place| place.spec.is_none()));
    has_successor && !starting.any(|new| new.group.takes_data_of(&earlier, &row.group) || share_static_port(new.group, removed))
}

/// A stage ends only when its nodes run nothing older. So there, an instance serves until the new ones on its own node are healthy.
fn is_superseded(context: &Context<'_>, groups: &[Reconciled<'_>], node: NodeId) -> bool {
    let is_ready = |Reconciled { changes, .. }: &Reconciled<'_>| {
        let mut local = changes.keep.iter().filter(|row| row.node_id == node);
        changes.places.iter().all(|place| place.only_on != Some(node))
            && local.all(|row| row.job == context.reference && row.health() == Some(true))
    };
    let has_instance = |group: &Reconciled<'_>| group.changes.keep.iter().any(|row| row.node_id == node);
    context.gate.is_some() && context.job.job_type == JobType::System && groups.iter().any(has_instance) && groups.iter().all(is_ready)
}

fn has_clients(group: &TaskGroup) -> bool {
    let has_services = !group.services.is_empty() || group.tasks.iter().any(|task| !task.services.is_empty());
    has_services || group.ports().next().is_some() || group.aliases().next().is_some()
}

fn share_static_port(one: &TaskGroup, other: &TaskGroup) -> bool {
    one.ports().any(|port| port.static_port.is_some() && other.ports().any(|other| other.static_port == port.static_port))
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

/// The nodes on which an instance of `group` has enough resources once the `serving` instances have ended.
pub fn nodes_with_room(fleet: &Fleet, serving: &[Arc<Allocation>], group: &TaskGroup) -> Vec<NodeOrd> {
    let mut held: BTreeMap<NodeId, ResourceRequest> = BTreeMap::new();
    for row in serving {
        let sum = held.entry(row.node_id).or_default();
        *sum = fit::add(*sum, row.requested);
    }
    let fits = |ord, held| fleet.has_capacity(ord, fit::subtract(fleet.effective_request(ord, group.requested()), held));
    held.into_iter().filter_map(|(node, held)| fleet.ord(node).filter(|ord| fits(*ord, held))).collect()
}
