//! Reconciliation of a group that is a step: it waits for its gate, and runs at most `max_running` instances.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::changes::{GroupChanges, Instance};
use super::{Comparison, Context, Placeability, group, stop_all};
use pannier_model::workflow::{Gate, IndexSet, Outcome, Step};
use pannier_model::{AllocClientStatus, Allocation, NodeStatus, TaskGroup};

pub fn reconcile(
    context: &Context<'_>,
    group: &TaskGroup,
    step: &Step,
    allocations: &[Arc<Allocation>],
    comparison: &mut Comparison<'_>,
    placeability: &dyn Placeability,
) -> GroupChanges {
    let is_open = step.gate == Gate::Open;
    let is_unsettled = step.outcome(context.job, group).is_none_or(Outcome::is_failure);
    if !context.job.runs_to_end(group) {
        let mut changes = group::reconcile(context, group, Some(step), allocations, comparison, placeability);
        if !is_open {
            // An update in place would start the group's progress deadline.
            changes.in_place.clear();
            // A replacement that has had to wait starts in its order, as after the restore of a volume.
            let overdue = changes.silent.iter().filter(|row| row.client_status == AllocClientStatus::Unknown);
            let overdue: BTreeSet<_> = overdue.map(|row| row.id).collect();
            changes.places.retain(|place| place.spec.is_some() || place.previous.as_ref().is_none_or(|row| !overdue.contains(&row.id)));
            (changes.unfinished, changes.holds_deployment) = (is_unsettled, is_unsettled);
        }
        return changes;
    }
    // The step has the results of the other allocations.
    let unsettled = allocations.iter().filter(|row| row.occupies() || step.retrying.contains(&row.id)).cloned();
    let (current, obsolete): (Vec<_>, Vec<_>) = unsettled.partition(|row| step.awaits(group, row));
    let mut changes = group::reconcile(context, group, Some(step), &current, comparison, placeability);
    let stops = stop_all(context.view, &obsolete);
    changes.counts.stop += super::len(&stops);
    changes.stops.extend(stops);
    changes.places.retain(|place| place.index < group.count && !step.ended.contains(place.index));
    changes.holds_deployment = is_unsettled;

    // Nobody will report the end of an instance on an unreachable node.
    let is_reachable = |row: &&Arc<Allocation>| context.node(row.node_id).is_some_and(|node| node.status == NodeStatus::Ready);
    // Two runs of a step, such as two migrations, never overlap.
    let earlier_run_goes_on = obsolete.iter().filter(is_reachable).any(|row| row.create_index < step.since);
    if is_open && !earlier_run_goes_on && !context.awaits_downloads {
        let present = current.iter().filter(|row| !row.is_server_terminal() || (row.occupies() && is_reachable(row)));
        let taken: BTreeSet<u32> = present.map(|row| row.index).chain(changes.places.iter().map(|place| place.index)).collect();
        let room = group.max_running.unwrap_or(u32::MAX).saturating_sub(u32::try_from(taken.len()).unwrap_or(u32::MAX));
        let fresh = next_instances(group.count, &step.ended, &taken, room);
        changes.counts.place += Instance::number(&fresh);
        changes.places.extend(fresh);
    }
    changes
}

/// At most `room` instances with the lowest indexes that have neither ended nor are taken.
fn next_instances(count: u32, ended: &IndexSet, taken: &BTreeSet<u32>, mut room: u32) -> Vec<Instance> {
    let mut busy = IndexSet::default();
    taken.iter().for_each(|index| busy.insert(*index));
    let mut instances = Vec::new();
    for free in IndexSet::from(0..count).without(ended).without(&busy).ranges() {
        let count = (free.end - free.start).min(room);
        if count == 0 {
            break;
        }
        room -= count;
        instances.push(Instance { count, ..Instance::new(free.start) });
    }
    instances
}
