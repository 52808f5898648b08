//! The gate that every planned stop passes. [`StopBudget`] has its rule.
//!
//! The scheduler, drains, rebalancing, maintenance and restarts decide in tasks of their own, often on the same change of the state. So only
//! one of them is in the gate at a time, and it leaves a permit for each instance that it is about to stop. The next one counts these
//! instances as stopped. Permits are kept in memory: after a change of the leader, the state shows their effects.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::View;
use pannier_model::verdict::Health;
use pannier_model::{AllocClientStatus, AllocId, Allocation, Job, JobKey, JobType, StopReason, TaskGroup, Text};
use pannier_rpc::restart_turn::TURN_TTL;
use pannier_scheduler::budget::{Act, Judge, Obstacle, Permits, Role, StopBudget};
use pannier_scheduler::renamed_group;
use pannier_state::State;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// An act that waits decides again at this interval, because no change of the state shows that a permit has expired.
pub const RECHECK: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Gate {
    entrance: tokio::sync::Mutex<()>,
    /// The end of each permit.
    permits: Mutex<BTreeMap<AllocId, Instant>>,
    releases: watch::Sender<()>,
}

/// The right to decide on stops. Scheduling waits for it, so it is dropped before any write.
pub struct Passage<'a> {
    _entrance: tokio::sync::MutexGuard<'a, ()>,
    pub permits: Permits,
}

impl Gate {
    pub async fn enter(&self) -> Passage<'_> {
        let entrance = self.entrance.lock().await;
        Passage { _entrance: entrance, permits: self.permits() }
    }

    /// For a forecast. A decision uses those of its [`Passage`].
    pub fn permits(&self) -> Permits {
        let now = Instant::now();
        let mut permits = lock(&self.permits);
        permits.retain(|_, end| *end > now);
        permits.keys().copied().collect()
    }

    /// Records or renews permits. A decision does this before it drops its [`Passage`].
    pub fn permit(&self, allocations: impl IntoIterator<Item = AllocId>) {
        let end = Instant::now() + TURN_TTL;
        lock(&self.permits).extend(allocations.into_iter().map(|allocation| (allocation, end)));
    }

    /// Ends the permit of an instance whose restart is over.
    pub fn release(&self, allocation: AllocId) {
        if lock(&self.permits).remove(&allocation).is_some() {
            self.releases.send_replace(());
        }
    }

    pub fn watch_releases(&self) -> watch::Receiver<()> {
        self.releases.subscribe()
    }
}

/// The budgets of all groups for the moves of one decision.
pub struct MoveBudgets<'a> {
    state: &'a State,
    permits: &'a Permits,
    now: Timestamp,
    groups: BTreeMap<(JobKey, Text), StopBudget>,
}

impl<'a> MoveBudgets<'a> {
    pub fn new(state: &'a State, permits: &'a Permits, now: Timestamp) -> Self {
        Self { state, permits, now, groups: BTreeMap::new() }
    }

    /// What keeps the instance from moving now.
    pub fn obstacle(&mut self, allocation: &Allocation) -> Option<Obstacle> {
        let budget = self.budget_of(allocation)?;
        (!budget.allows(allocation.id)).then(|| budget.obstacle())
    }

    /// See [`StopBudget::take`].
    pub fn take(&mut self, allocation: &Allocation) -> bool {
        self.budget_of(allocation).is_none_or(|budget| budget.take(allocation.id))
    }

    /// See [`StopBudget::changes_at`].
    pub fn changes_at(&self) -> Option<Timestamp> {
        self.groups.values().filter_map(StopBudget::changes_at).min()
    }

    fn budget_of(&mut self, allocation: &Allocation) -> Option<&mut StopBudget> {
        let Self { state, permits, now, .. } = *self;
        let job = state.job(&allocation.job.key)?;
        let group = group_of(state, job, allocation)?;
        let role_of = |other: &Allocation, _: &Health| if has_moved(state, other) { Role::Changed } else { Role::Unchanged };
        let count = || Judge::new(&View(state), job, now).budget(Act::Move, group, members_of(state, job, group), permits, role_of);
        Some(self.groups.entry((job.key.clone(), group.name.clone())).or_insert_with(count))
    }
}

/// Whether a `run_once` group of a service job is at work, such as a migration. No move stops a part of the job meanwhile.
pub fn runs_step(state: &State, job: &Job) -> bool {
    if job.job_type != JobType::Service || !job.groups.iter().any(|group| group.run_once) {
        return false;
    }
    state.allocations_of_job(&job.key).any(|instance| {
        let is_step = job.group(&instance.group).is_some_and(|group| group.run_once);
        let is_live = !instance.is_terminal() && instance.client_status != AllocClientStatus::Unknown;
        is_step && is_live && !instance.is_retrying() && !instance.is_stopped_in_place()
    })
}

/// The group whose budget the instance counts for. A removed group that serves beside its successor keeps its own.
pub fn group_of<'a>(state: &'a State, job: &'a Job, allocation: &Allocation) -> Option<&'a TaskGroup> {
    job.group(&allocation.group).or_else(|| {
        let earlier = state.specification(&allocation.job)?;
        renamed_group(job, earlier, &allocation.group).or_else(|| earlier.group(&allocation.group))
    })
}

/// The allocations that count for the budget of a group.
pub fn members_of<'a>(state: &'a State, job: &'a Job, group: &'a TaskGroup) -> impl Iterator<Item = &'a Arc<Allocation>> {
    let is_member = move |other: &&Arc<Allocation>| {
        let has_place = other.occupies() || other.is_current();
        other.group == group.name || (has_place && group_of(state, job, other).is_some_and(|own| own.name == group.name))
    };
    state.allocations_of_job(&job.key).filter(is_member)
}

/// Whether the instance has come from a node that is still being drained. It may have been rescheduled since.
fn has_moved(state: &State, allocation: &Allocation) -> bool {
    let predecessor = |later: &Allocation| state.allocation(later.history.previous?);
    let mut earlier = std::iter::successors(predecessor(allocation), |later| predecessor(later));
    let Some(origin) = earlier.find(|old| StopReason::of(old) != Some(StopReason::Rescheduled)) else { return false };
    let still_serves = origin.desired_transition.migrate && !origin.is_terminal();
    (still_serves || matches!(StopReason::of(origin), Some(StopReason::Migrating | StopReason::VolumeTaken)))
        && state.node(origin.node_id).is_some_and(|node| node.drain.is_some())
}
