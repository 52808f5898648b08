//! The allocations of a group that still count, sorted by their state, without surplus ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::allocation_state::{self, AllocationState};
use super::changes::{GroupChanges, WaitingAllocation};
use super::names::NameIndex;
use super::reschedule::RescheduleDecision;
use super::rollout::Rollout;
use super::{Comparison, Context, Difference, len};
use pannier_model::policy::Reconcile;
use pannier_model::{AllocClientStatus, AllocId, Allocation, StopReason, TaskGroup};
use pannier_util::clock::Timestamp;

#[derive(Default)]
pub struct Sorted {
    pub done: Vec<Arc<Allocation>>,
    /// Live ones and failed ones that stay as they are for now.
    pub kept: Vec<Arc<Allocation>>,
    pub later: Vec<WaitingAllocation>,
    pub now: Vec<Arc<Allocation>>,
    pub migrating: Vec<Arc<Allocation>>,
    /// On lost nodes, in need of a replacement.
    pub lost: Vec<Arc<Allocation>>,
    /// Disconnected and in need of a replacement meanwhile, each with the index for that replacement.
    pub away: Vec<(Arc<Allocation>, u32)>,
    /// Reconnected but not reported on yet. A replacement has the name meanwhile.
    pub returning: Vec<Arc<Allocation>>,
}

/// Sorts `allocations`. Adds a stop to `changes` for each lost allocation, and a mark for each disconnected one.
pub fn sort<'a>(
    context: &Context<'_>,
    group: &TaskGroup,
    allocations: impl Iterator<Item = &'a Arc<Allocation>> + Clone,
    rollout: &Rollout<'_>,
    comparison: &mut Comparison<'_>,
    changes: &mut GroupChanges,
) -> Sorted {
    let mut sorted = Sorted::default();
    for allocation in allocations.clone() {
        match allocation_state::of(context, group, allocation, comparison) {
            AllocationState::Ignored => {}
            // Work under a name that the group no longer has does not count as the work of another name.
            AllocationState::Done if allocation.index >= group.count => {}
            AllocationState::Done => sorted.done.push(Arc::clone(allocation)),
            AllocationState::Live | AllocationState::Failed(RescheduleDecision::Never) => sorted.kept.push(Arc::clone(allocation)),
            AllocationState::Failed(_) if rollout.is_of_failed_deployment(allocation) => sorted.kept.push(Arc::clone(allocation)),
            AllocationState::Failed(RescheduleDecision::Later(at)) => {
                sorted.kept.push(Arc::clone(allocation));
                if !context.has_reschedule_timer(allocation) {
                    sorted.later.push(WaitingAllocation { alloc: Arc::clone(allocation), at: Some(at), disconnected: false });
                }
            }
            AllocationState::Failed(RescheduleDecision::Now) => sorted.now.push(Arc::clone(allocation)),
            AllocationState::Migrating => sorted.migrating.push(Arc::clone(allocation)),
            AllocationState::Returning => sorted.returning.push(Arc::clone(allocation)),
            AllocationState::Lost { wanted, why } => {
                changes.stops.push(allocation_state::lost(allocation, why));
                if wanted {
                    sorted.lost.push(Arc::clone(allocation));
                }
            }
            AllocationState::Away { lost_at, marked, replaced, holds } => {
                if !marked {
                    changes.counts.disconnect += 1;
                    changes.waiting_allocations.push(WaitingAllocation { alloc: Arc::clone(allocation), at: lost_at, disconnected: true });
                }
                if holds {
                    changes.away.insert(allocation.id);
                    sorted.kept.push(Arc::clone(allocation));
                } else if !replaced {
                    sorted.away.push((Arc::clone(allocation), allocation.index));
                }
            }
        }
    }
    // If the group has become smaller, the lowest names are still needed.
    sorted.lost.sort_by_key(|allocation| allocation.index);
    changes.counts.reschedule_later += len(&sorted.later);
    sorted.drop_repeated_work(context, allocations);
    sorted
}

impl Sorted {
    /// How many allocations count towards the group's `count`. Those that wait for a replacement do not.
    pub fn present(&self) -> u32 {
        len(&self.done) + len(&self.kept) + len(&self.now) + len(&self.migrating)
    }

    /// Keeps finished work only if it belongs to the newest allocation with its name. If the job was restarted or changed and the work
    /// runs again, the earlier result does not count, even if the specification is the old one again.
    fn drop_repeated_work<'a>(&mut self, context: &Context<'_>, allocations: impl Iterator<Item = &'a Arc<Allocation>>) {
        if self.done.is_empty() {
            return;
        }
        let mut newest = BTreeMap::new();
        // An allocation that was stopped because another one reconnected does not count, and
        // neither do its predecessors with the same name.
        let speaks_for = |row: &Allocation, next| context.view.allocation(next).is_none_or(|next| next.index == row.index);
        let has_say = |row: &&Arc<Allocation>| {
            !row.history.next.is_some_and(|next| speaks_for(row, next)) && StopReason::of(row) != Some(StopReason::Duplicate)
        };
        for allocation in allocations.filter(has_say) {
            let age = newest.entry(allocation.index).or_insert((0, AllocId(0)));
            *age = (allocation.create_index, allocation.id).max(*age);
        }
        self.done.retain(|allocation| newest.get(&allocation.index).is_some_and(|(_, id)| *id == allocation.id));
    }

    /// When an unreachable node reconnects, an instance and its replacement both run. One of the two is
    /// stopped, as `disconnect.reconcile` says.
    pub fn stop_reconnected_duplicates(&mut self, group: &TaskGroup, comparison: &mut Comparison<'_>, changes: &mut GroupChanges) {
        let has_pairs = self.kept.iter().any(|allocation| allocation.history.next.is_some());
        let present: BTreeSet<_> = self.kept.iter().filter(|_| has_pairs).map(|allocation| allocation.id).collect();
        let pairs: Vec<_> = self
            .kept
            .iter()
            .filter_map(|original| {
                let next = original.history.next.filter(|next| present.contains(next))?;
                Some((Arc::clone(original), Arc::clone(self.kept.iter().find(|other| other.id == next)?)))
            })
            .collect();
        for (original, replacement) in pairs {
            changes.counts.reconnect += 1;
            let outdated = |allocation: &Allocation, comparison: &mut Comparison<'_>| {
                comparison.difference(&allocation.job, group) == Difference::Destructive
            };
            let keeps_replacement = outdated(&original, comparison) && !outdated(&replacement, comparison)
                || !prefers_original(group.disconnect.reconcile, &original, &replacement);
            let loser = if keeps_replacement { original.id } else { replacement.id };
            if let Some(at) = self.kept.iter().position(|allocation| allocation.id == loser) {
                let allocation = self.kept.swap_remove(at);
                changes.counts.stop += 1;
                changes.stops.push(allocation_state::stop(&allocation, StopReason::Duplicate));
            }
        }
        self.kept.sort_by_key(|allocation| (allocation.index, allocation.id));
    }

    /// Stops work under names that the group no longer has, whatever else runs: its result would not count as the work of another name.
    pub fn stop_unnamed(&mut self, count: u32, changes: &mut GroupChanges) {
        let all = self.kept.iter().chain(&self.now).chain(&self.migrating);
        let unnamed: Vec<_> = all.filter(|allocation| allocation.index >= count).map(Arc::clone).collect();
        self.stop_all(unnamed, StopReason::NotNeeded, changes);
    }

    /// Stops what exceeds `count`: first allocations that are about to leave, then indexes outside of `names`, then duplicates of a name
    /// (of two versions the older), then allocations that do not run, then the highest indexes.
    pub fn stop_excess(
        &mut self,
        group: &TaskGroup,
        count: u32,
        names: Range<u32>,
        comparison: &mut Comparison<'_>,
        changes: &mut GroupChanges,
    ) {
        let excess = self.present().saturating_sub(count) as usize;
        if excess == 0 {
            return;
        }
        let mut taken = NameIndex::default();
        for allocation in &self.done {
            taken.take(allocation.index);
        }
        let mut candidates: Vec<_> = [(false, &self.kept), (true, &self.now), (true, &self.migrating)]
            .into_iter()
            .flat_map(|(leaving, list)| list.iter().map(move |allocation| (leaving, allocation)))
            .map(|(leaving, allocation)| {
                let idle = allocation.client_status != AllocClientStatus::Running;
                (leaving, comparison.rank(allocation, group), idle, Arc::clone(allocation))
            })
            .collect();
        // The best allocation with a name keeps it.
        candidates.sort_by_key(|(leaving, rank, idle, allocation)| (*leaving, *rank, *idle, allocation.index, allocation.id));
        let mut ranked: Vec<_> = candidates
            .into_iter()
            .map(|(leaving, _, idle, allocation)| {
                let duplicate = !taken.take(allocation.index);
                ((leaving, !names.contains(&allocation.index), duplicate, idle, allocation.index), allocation)
            })
            .collect();
        ranked.sort_by(|a, b| b.0.cmp(&a.0).then(a.1.id.cmp(&b.1.id)));
        let (twins, others): (Vec<_>, Vec<_>) = ranked.into_iter().take(excess).partition(|((_, _, duplicate, ..), _)| *duplicate);
        for (gone, why) in [(twins, StopReason::Duplicate), (others, StopReason::NotNeeded)] {
            self.stop_all(gone.into_iter().map(|(_, allocation)| allocation).collect(), why, changes);
        }
    }

    /// Ensures that no two allocations have the same name. The better one keeps it; the other is stopped and replaced under a free name.
    pub fn deduplicate_names(&mut self, group: &TaskGroup, comparison: &mut Comparison<'_>, changes: &mut GroupChanges) {
        let mut names = NameIndex::default();
        if self.done.iter().chain(&self.kept).all(|allocation| names.take(allocation.index)) {
            return;
        }
        let mut names = NameIndex::default();
        for allocation in &self.done {
            names.take(allocation.index);
        }
        let mut holders = self.kept.clone();
        holders.sort_by_cached_key(|allocation| {
            let idle = allocation.client_status != AllocClientStatus::Running;
            (comparison.rank(allocation, group), idle, allocation.id)
        });
        holders.retain(|allocation| !names.take(allocation.index));
        self.stop_all(holders, StopReason::Duplicate, changes);
    }

    /// Stops disconnected allocations that need no replacement because there are enough others: first those whose name is also in
    /// use elsewhere, then the highest indexes.
    pub fn stop_surplus_disconnected(&mut self, count: u32, names: &NameIndex, changes: &mut GroupChanges) {
        let needed = (count.saturating_sub(self.present()) as usize).min(self.away.len());
        self.away.sort_by_key(|(allocation, _)| (names.is_taken(allocation.index), allocation.index, allocation.id));
        let needless = self.away.split_off(needed);
        self.stop_all(needless.into_iter().map(|(allocation, _)| allocation).collect(), StopReason::NotNeeded, changes);
    }

    /// Reserves the name of each disconnected allocation for its replacement. The replacement may have to wait for capacity, and no
    /// other instance takes the name meanwhile.
    pub fn reserve_names(&mut self, count: u32, names: &mut NameIndex) {
        for (allocation, name) in &mut self.away {
            *name = names.take_or_next(allocation.index, count);
        }
    }

    fn stop_all(&mut self, gone: Vec<Arc<Allocation>>, why: StopReason, changes: &mut GroupChanges) {
        if gone.is_empty() {
            return;
        }
        let ids: BTreeSet<_> = gone.iter().map(|allocation| allocation.id).collect();
        changes.waiting_allocations.retain(|waiting| !ids.contains(&waiting.alloc.id));
        changes.counts.stop += len(&gone);
        // An allocation that has ended needs no stop to end. The stop records that its name is free.
        changes.stops.extend(gone.iter().map(|allocation| allocation_state::stop(allocation, why)));
        for list in [&mut self.kept, &mut self.now, &mut self.migrating] {
            list.retain(|allocation| !ids.contains(&allocation.id));
        }
        self.later.retain(|waiting| !ids.contains(&waiting.alloc.id));
    }
}

/// In a tie the original stays, because it has kept its work.
fn prefers_original(policy: Reconcile, original: &Allocation, replacement: &Allocation) -> bool {
    match policy {
        Reconcile::KeepOriginal => true,
        Reconcile::KeepReplacement => false,
        Reconcile::LongestRunning => running_since(original) <= running_since(replacement),
        // An instance that works is not given up for one that may never work.
        Reconcile::BestScore if runs(original) && !runs(replacement) => true,
        Reconcile::BestScore => match (score(original), score(replacement)) {
            (Some(original), Some(replacement)) => original >= replacement,
            _ => true,
        },
    }
}

fn runs(allocation: &Allocation) -> bool {
    allocation.client_status == AllocClientStatus::Running
}

/// When its last task started; the latest possible time if none did.
fn running_since(allocation: &Allocation) -> Timestamp {
    let started = allocation.task_states.values().filter_map(|state| state.started_at);
    started.max().unwrap_or(Timestamp(i64::MAX))
}

/// The score of its node when it was placed.
fn score(allocation: &Allocation) -> Option<f64> {
    let scores = &allocation.metrics.scores;
    scores.iter().find(|score| score.node == allocation.node_id).map(|score| score.total)
}
