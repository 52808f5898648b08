//! Assigns a name to every wanted instance that has no allocation, and asks for a place for it.

use std::sync::Arc;

use super::changes::{GroupChanges, Instance, PredecessorAction};
use super::names::NameIndex;
use super::reschedule;
use super::rollout::Rollout;
use super::sorted::Sorted;
use super::{Comparison, Context, Difference, allocation_state, len};
use crate::removed_groups::former_group;
use crate::staging::Turns;
use crate::versions::has_data;
use pannier_model::{Allocation, JobRef, StopReason, Task, TaskGroup};

pub struct Replacements<'r, 'c> {
    pub context: &'r Context<'r>,
    pub group: &'r TaskGroup,
    /// All allocations of the group.
    pub allocations: &'r [Arc<Allocation>],
    pub rollout: &'r Rollout<'r>,
    pub comparison: &'r mut Comparison<'c>,
    /// Instances of an older specification are replaced by instances of the same specification.
    pub holds_back: bool,
    pub canary: bool,
}

impl Replacements<'_, '_> {
    pub fn replace(&mut self, sorted: Sorted, adds_missing: bool, names: &mut NameIndex, changes: &mut GroupChanges) {
        let older = match self.context.versions.stages {
            Some(stages) => stages.version_after(None).filter(|older| self.older_group(older).is_some()),
            None => self.older_of(&sorted.kept).or_else(|| self.missed()),
        };
        // While an older specification continues to run, there are no more instances than it asked for.
        let older_count = older.as_ref().and_then(|older| self.older_group(older));
        let count = older_count.map_or(self.group.count, |count| count.min(self.group.count));
        let mut free = count.saturating_sub(len(&sorted.done) + len(&sorted.kept));
        free = free.saturating_sub(self.take_over(sorted, free, names, changes));
        if !adds_missing {
            return;
        }
        if self.holds_back && older.is_none() && !self.rollout.is_all_there_is() {
            // The newest version must wait or has failed, so it gets no more instances, and there is no older version to use instead.
            free = 0;
        }
        if count < self.group.count {
            // An interrupted release may have added the instance, so the older count does not decide about it.
            for index in self.emptied_places().into_iter().filter(|index| names.take(*index)) {
                free = free.saturating_sub(1);
                changes.counts.place += 1;
                changes.places.push(self.resumed(index, older.as_ref()));
            }
        }
        changes.counts.place += free;
        let fresh = names.take_runs(free).into_iter();
        let has_disk = self.context.job.same_node && (self.group.ephemeral_disk.sticky || self.group.ephemeral_disk.migrate);
        if self.context.is_staged() || has_disk || self.group.tasks.iter().any(Task::keeps_volumes) {
            let instance = |index| self.resumed(index, older.as_ref());
            return changes.places.extend(fresh.flat_map(|(first, count)| first..first + count).map(instance));
        }
        // The lists of all groups exist at the same time, and most have one entry.
        changes.places.reserve_exact(fresh.len());
        changes.places.extend(fresh.map(|(first, count)| Instance { spec: older.clone(), count, ..Instance::new(first) }));
    }

    /// Whether a release in stages has stopped the allocation for an update, and goes on.
    fn is_emptied(&self, row: &Allocation) -> bool {
        self.context.versions.stages.is_some_and(Turns::is_open) && StopReason::of(row) == Some(StopReason::Updated)
    }

    /// The indexes whose instances were stopped for an update, and have no successor.
    fn emptied_places(&self) -> Vec<u32> {
        let stopped =
            self.allocations.iter().filter(|row| row.index < self.group.count && row.history.next.is_none() && self.is_emptied(row));
        stopped.filter(|row| self.last_of(row.index).is_some_and(|last| last.id == row.id)).map(|row| row.index).collect()
    }

    /// A release in stages fills an emptied place on the same node. If a newer version has begun with an earlier stage since the stop, the
    /// instance returns in the version that it had.
    fn resumed(&self, index: u32, older: Option<&JobRef>) -> Instance {
        let previous = self.stopped_for_move(index);
        let emptied = previous.as_ref().filter(|row| self.is_emptied(row));
        let node = emptied.and_then(|row| self.context.node(row.node_id)).filter(|node| node.is_placeable());
        let must_wait = node.as_ref().zip(self.context.versions.stages).is_some_and(|(node, stages)| !stages.has_reached(node));
        let own = emptied.map(|row| &row.job).filter(|version| must_wait && self.older_group(version).is_some());
        let interrupted = previous.as_deref().and_then(|stopped| self.context.versions.after_interruption(stopped));
        let older = interrupted.filter(|version| self.older_group(version).is_some()).or(older);
        let older = if node.is_some() { own } else { older };
        let spec = self.not_before(older.cloned(), self.last_of(index).map(|row| &**row));
        let node = node.filter(|_| previous.as_ref().is_some_and(|row| self.context.has_same_volumes(row, self.group)));
        Instance { spec, only_on: node.map(|node| node.id), previous, ..Instance::new(index) }
    }

    /// A release in stages takes no instance with data back to a version before its `last` one.
    fn not_before(&self, older: Option<JobRef>, last: Option<&Allocation>) -> Option<JobRef> {
        if self.context.is_staged() { self.context.versions.not_before_data(older?, self.group, last) } else { older }
    }

    fn last_of(&self, index: u32) -> Option<&Arc<Allocation>> {
        let own = self.allocations.iter().filter(|row| row.index == index && row.job.modify_index >= self.context.job.create_index);
        own.filter(|row| !row.is_canary()).max_by_key(|row| row.create_index)
    }

    /// The last allocation of an instance, if it was stopped before its successor had a place. It has the volumes of the image.
    fn stopped_for_move(&self, index: u32) -> Option<Arc<Allocation>> {
        use StopReason::{AddressChanged, DisconnectedTooLong, Migrating, NodeLost, NodeUnfit, Updated, VolumeTaken};
        let last = self.last_of(index).filter(|row| row.history.next.is_none())?;
        matches!(StopReason::of(last)?, AddressChanged | DisconnectedTooLong | Migrating | NodeLost | NodeUnfit | Updated | VolumeTaken)
            .then(|| Arc::clone(last))
    }

    /// Asks for `wanted` canaries beside the other instances, with the names of the instances that they will replace.
    pub fn replace_canaries(
        &mut self,
        mut sorted: Sorted,
        wanted: u32,
        preferred: impl Iterator<Item = u32>,
        names: &mut NameIndex,
        changes: &mut GroupChanges,
    ) {
        let mut own = NameIndex::default();
        for allocation in &sorted.kept {
            own.take(allocation.index);
            names.take(allocation.index);
        }
        sorted.reserve_names(self.group.count, &mut own);
        changes.counts.ignore += len(&sorted.kept);
        let mut free = wanted.saturating_sub(len(&sorted.kept));
        let before = changes.places.len();
        free = free.saturating_sub(self.take_over(sorted, free, &mut own, changes));
        if self.rollout.is_paused() {
            free = 0;
        }
        let preferred: Vec<u32> = preferred.filter(|index| own.take(*index)).take(free as usize).collect();
        free -= len(&preferred);
        changes.places.extend(preferred.into_iter().map(Instance::new));
        changes.places.extend(names.take_runs(free).into_iter().map(|(first, count)| Instance { count, ..Instance::new(first) }));
        changes.counts.canary += Instance::number(&changes.places[before..]);
        changes.places[before..].iter_mut().for_each(|place| place.canary = true);
    }

    /// Keeps the allocations that stay, and replaces those that failed, must move or are lost.
    /// Returns how many of the `free` names this took.
    fn take_over(&mut self, sorted: Sorted, free: u32, names: &mut NameIndex, changes: &mut GroupChanges) -> u32 {
        let mut left = free;
        for allocation in sorted.kept {
            if allocation.is_client_terminal() {
                let is_due_later = self.context.has_reschedule_timer(&allocation);
                changes.waits |= is_due_later || (self.rollout.owns(&allocation) && allocation.health().is_none());
            } else {
                changes.keep.push(allocation);
            }
        }
        changes.waiting_allocations.extend(sorted.later);
        for allocation in sorted.now {
            left = left.saturating_sub(1);
            changes.counts.place += u32::from(!self.canary);
            changes.counts.reschedule_now += 1;
            if self.context.repeated_starts.contains(&allocation.id) {
                // It is stopped before its successor has a place, so that the run does not count as failed while it waits.
                if !allocation.is_server_terminal() {
                    changes.stops.push(allocation_state::stop(&allocation, StopReason::Rescheduled));
                }
                let index = names.take_or_next(allocation.index, self.group.count);
                changes.places.push(self.successor(allocation, index));
                continue;
            }
            let spec = self.spec_for(&allocation);
            changes.places.push(Instance { spec, ..self.rescheduled(&allocation, names) });
        }
        for allocation in sorted.migrating {
            left = left.saturating_sub(1);
            changes.counts.migrate += 1;
            changes.stops.push(allocation_state::stop(&allocation, StopReason::Migrating));
            let index = names.take_or_next(allocation.index, self.group.count);
            let planned = self.context.view.planned_node(allocation.id);
            changes.places.push(Instance { planned, ..self.successor(allocation, index) });
        }
        let count = self.group.count;
        let lost = sorted.lost.into_iter().map(|allocation| {
            let name = names.take_or_next(allocation.index, count);
            (allocation, name)
        });
        for (allocation, name) in sorted.away.into_iter().chain(lost).take(left as usize) {
            left -= 1;
            changes.counts.place += u32::from(!self.canary);
            if name == allocation.index && allocation_state::may_still_work(self.context, self.group, &allocation) {
                changes.silent.push(Arc::clone(&allocation));
            }
            changes.places.push(self.successor(allocation, name));
        }
        free - left
    }

    fn successor(&mut self, allocation: Arc<Allocation>, index: u32) -> Instance {
        let spec = self.spec_for(&allocation);
        let reschedules = allocation.history.reschedules.clone();
        Instance { previous: Some(allocation), reschedules, spec, ..Instance::new(index) }
    }

    fn rescheduled(&self, allocation: &Arc<Allocation>, names: &mut NameIndex) -> Instance {
        let reschedules = reschedule::history(allocation, &self.group.reschedule, self.context.now);
        let mut penalised: Vec<_> = reschedules.iter().map(|event| event.previous_node).collect();
        penalised.sort_unstable();
        penalised.dedup();
        let index = names.take_or_next(allocation.index, self.group.count);
        let predecessor_action = PredecessorAction::StopWhenPlaced;
        let planned = allocation_state::returned_node(self.context, allocation);
        Instance { previous: Some(Arc::clone(allocation)), predecessor_action, reschedules, penalised, planned, ..Instance::new(index) }
    }

    /// The older specification for the replacement of `allocation`, if the newest must wait.
    fn spec_for(&mut self, allocation: &Allocation) -> Option<JobRef> {
        if let Some(stages) = self.context.versions.stages {
            let older = stages.version_after(Some(allocation)).filter(|older| self.older_group(older).is_some());
            return self.not_before(older, Some(allocation));
        }
        // The newest version would have to leave the instance's data on its held node.
        let stays_with_data = has_data(self.group) && self.context.node(allocation.node_id).is_some_and(|node| node.is_placeable());
        let is_held = self.context.versions.holds(allocation.node_id) && stays_with_data;
        let has_gone_back = self.context.versions.has_gone_back(allocation.node_id);
        if !(self.holds_back || is_held || has_gone_back)
            || self.comparison.difference(&allocation.job, self.group) != Difference::Destructive
        {
            return None;
        }
        self.older_group(&allocation.job).map(|_| allocation.job.clone())
    }

    /// The newest of the older specifications that still run, if the newest of all must wait.
    fn older_of(&mut self, kept: &[Arc<Allocation>]) -> Option<JobRef> {
        if !self.holds_back {
            return None;
        }
        let newest = kept.iter().max_by_key(|allocation| {
            let outdated = self.comparison.difference(&allocation.job, self.group) == Difference::Destructive;
            (outdated, allocation.job.version)
        })?;
        self.spec_for(newest)
    }

    /// The older specification of the allocation that ended last, if a newer one failed. Used when no older instance runs any more.
    fn missed(&mut self) -> Option<JobRef> {
        if !self.rollout.has_failed() {
            return None;
        }
        let has_ended = |row: &&Arc<Allocation>| row.is_terminal() && row.history.next.is_none() && !row.is_canary();
        let newest = self.allocations.iter().filter(has_ended).max_by_key(|row| (row.create_index, row.id))?;
        // Nobody misses an instance whose job was stopped. Its version would start beside newer groups, with their variables and data.
        let versions = self.context.view.job_versions(&self.context.job.key);
        if versions.iter().any(|other| other.stop && other.job_modify_index > newest.job.modify_index) {
            return None;
        }
        self.spec_for(newest)
    }

    fn older_group(&self, reference: &JobRef) -> Option<u32> {
        let known = reference.modify_index >= self.context.job.create_index;
        let job = self.context.view.job_spec(reference).filter(|_| known)?;
        former_group(self.context.job, &job, self.group).map(if self.context.view.config().autoscaling {
            TaskGroup::max_scaled_count
        } else {
            TaskGroup::max_count
        })
    }
}

/// Whether the group's part of a deployment has anything left to do or to wait for.
pub fn is_unfinished(rollout: &Rollout<'_>, canaries: u32, changes: &GroupChanges) -> bool {
    let has_work = !changes.places.is_empty() || !changes.in_place.is_empty() || changes.put_off > 0 || canaries > 0;
    let waits = changes.waiting_allocations.iter().any(|waiting| !waiting.disconnected);
    let mut reachable = changes.keep.iter().filter(|allocation| !changes.away.contains(&allocation.id));
    // Success marks the version as stable, so at least one instance must have been healthy.
    let is_untested = changes.is_all_away() && rollout.healthy_in_all_groups() == 0;
    has_work || waits || changes.waits || is_untested || reachable.any(|allocation| !rollout.is_settled(allocation))
}
