//! The conditions of nodes that are taken out of service.

use std::collections::BTreeSet;
use std::time::Duration;

use super::machines::{about_node, is_silent};
use super::{Conditions, jobs};
use pannier_model::condition::{Condition, ConditionKind, Importance};
use pannier_model::volume::{Volume, VolumeOperation};
use pannier_model::{Allocation, JobType, Node};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// A longer maintenance starts an alert, and no longer explains that its server is off.
const USUAL_MAINTENANCE: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) fn add(found: &mut Conditions, state: &State, now: Timestamp) {
    for node in state.nodes() {
        for condition in in_maintenance(state, node, now).into_iter().chain(blocked_drain(state, node)) {
            found.add(condition);
        }
    }
}

/// Whether a recent maintenance has emptied the machine.
pub(super) fn may_be_off(state: &State, node: &Node, now: Timestamp) -> bool {
    node.drain.is_none() && state.maintenance_since(node).is_some_and(|since| now.waited_since(since) < USUAL_MAINTENANCE)
}

fn in_maintenance(state: &State, node: &Node, now: Timestamp) -> Option<Condition> {
    let (since, id) = (state.maintenance_since(node)?, node.id.short());
    let is_recent = now.waited_since(since) < USUAL_MAINTENANCE;
    let predicate = if is_recent { "is in maintenance" } else { "has been in maintenance for more than a day" };
    let mut commands = vec![format!("pannier node maintenance -end {id}")];
    let cause = if is_silent(node) {
        "it is off; end the maintenance when the machine is back"
    } else if node.drain.is_some() {
        commands.insert(0, format!("pannier node maintenance {id}"));
        "it still has work, so do not switch it off; continue the maintenance, or end it"
    } else {
        "it runs, but takes no work until the maintenance is ended"
    };
    let condition = about_node(ConditionKind::NodeMaintenance, node, &format!("Node {} {predicate}", node.name), cause);
    Some(Condition { commands, since: Some(since), importance: Importance::Harmless.when(is_recent), ..condition })
}

/// The text names no volume, because those who see the node's condition may not know it.
fn blocked_drain(state: &State, node: &Node) -> Option<Condition> {
    let drain = node.drain.as_ref().filter(|_| !is_silent(node))?;
    let stays = |volume: &Volume| volume.operation != Some(VolumeOperation::Move);
    let is_bound = |row: &Allocation| !row.is_terminal() && state.volume_that_binds(row).is_some_and(|volume| stays(volume));
    let bound = state.allocations_on_node(node.id).filter(|row| is_bound(row)).filter_map(|row| state.job(&row.job.key));
    let affected: BTreeSet<_> = bound.filter(|job| job.job_type == JobType::Service).map(|job| jobs::subject_of(job)).collect();
    if affected.is_empty() {
        return None;
    }
    let outcome = match drain.force_at {
        Some(at) => format!("at {} they are stopped, and wait for this node", super::volumes::whole_seconds(at)),
        None => "the drain cannot finish".to_owned(),
    };
    let cause = format!("services stay with their volumes; {outcome}. Move the volumes, or end the drain");
    let (title, id) = (format!("The drain of node {} waits for volumes", node.name), node.id.short());
    Some(Condition {
        commands: vec![format!("pannier node drain -enable -move-volumes {id}"), format!("pannier node drain -disable {id}")],
        since: Some(drain.started_at),
        jobs: affected.into_iter().collect(),
        ..about_node(ConditionKind::DrainBlocked, node, &title, &cause)
    })
}
