//! Tracks which evaluations have to be decided. They are read from the state when a leader starts, and from the change feed afterwards.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::View;
use pannier_model::namespace::Namespace;
use pannier_model::quota::Quota;
use pannier_model::quota_usage::ShareUsage;
use pannier_model::volume::VolumeClaim;
use pannier_model::{EvalId, EvalStatus, Evaluation, JobKey, NodeId, Volume, neighbours};
use pannier_scheduler::{Scheduler, Touched};
use pannier_state::changes::AllocationChange;
use pannier_state::objects::ObjectChange;
use pannier_state::store::Publication;
use pannier_state::{Change, State, Table};
use pannier_util::clock::Timestamp;

/// How many evaluations that wait for a quota are decided at a time. Once they have taken what is left, the others need no decision.
const QUOTA_WAKES: usize = 16;

/// The same while namespaces compete for capacity, so that the long queue of one does not delay the decisions for another.
const CONTENDED_WAKES: usize = 128;

/// Due, waiting and blocked evaluations, and the changes that may help the blocked ones.
#[derive(Default)]
pub struct Pending {
    touched: Touched,
    due: BTreeSet<EvalId>,
    waiting: BTreeSet<(Timestamp, EvalId)>,
    /// The waiting evaluations but the timers of workflows, by creation time. They are due if the clock is set back before it.
    follow_ups: BTreeSet<(Timestamp, EvalId)>,
    blocked: BTreeMap<EvalId, Seen>,
    unblocking: UnblockingChanges,
    /// Jobs whose priority was lowered. Their instances get the new priority one by one.
    less_urgent: BTreeSet<JobKey>,
    /// Some blocked evaluations were not checked against the latest changes yet.
    has_more: bool,
    /// The current round. Each blocked evaluation gets one turn per round, however many changes arrive meanwhile.
    round: u64,
}

/// The index up to which changes were checked for a blocked evaluation.
#[derive(Clone, Copy)]
struct Seen {
    changes: u64,
    /// The round of its last turn.
    round: u64,
    /// Separate from `changes`: the index of [`Pending::retry_blocked`] may be that of a future change, which must not count as checked.
    everything: u64,
}

/// Changes that may let a blocked evaluation place more instances, by the index of their last occurrence. They are kept until the outcome
/// of every decision that was made without them is known.
#[derive(Default)]
struct UnblockingChanges {
    nodes: BTreeMap<NodeId, u64>,
    /// Jobs that lost an instance.
    jobs: BTreeMap<JobKey, u64>,
    /// Jobs that got an instance. Other jobs may want to run near them.
    placed: BTreeMap<JobKey, u64>,
    /// The usage of some quota fell.
    quota: u64,
    everything: u64,
    newest: u64,
}

impl Pending {
    /// All open evaluations: what a new leader starts with.
    pub fn from_state(state: &State) -> Self {
        let mut pending = Self { touched: Touched { everything: true, ..Touched::default() }, ..Self::default() };
        for evaluation in state.open_evaluations() {
            pending.sort_in(evaluation);
        }
        pending.retry_blocked(state.index() + 1);
        pending
    }

    pub fn note(&mut self, publication: &Publication) {
        if publication.replaced {
            *self = Self::from_state(&publication.state);
            return;
        }
        let has_quotas = publication.state.has_quotas();
        for changes in publication.changes.iter() {
            for change in &changes.changes {
                if has_quotas && may_free_quota(change) {
                    self.unblocking.quota = changes.index;
                    self.unblocking.newest = self.unblocking.newest.max(changes.index);
                }
                self.note_change(change, changes.index);
            }
        }
    }

    fn note_change(&mut self, change: &Change, index: u64) {
        match change {
            Change::Evaluation { before, after } => {
                if let Some(row) = before {
                    self.forget(row);
                }
                if let Some(row) = after {
                    self.sort_in(row);
                }
            }
            Change::Node { before, after } => {
                let node = before.iter().chain(after).map(|node| node.id).next();
                self.touched.nodes.extend(node);
                self.unblocking.note_node(node, index);
            }
            // A report on an allocation that continues to run changes nothing that decisions depend
            // on: it holds the same resources as before.
            Change::Allocation { before: Some(before), after: Some(after), source: AllocationChange::Client }
                if !before.is_terminal() && !after.is_terminal() => {}
            Change::Allocation { before, after, .. } => {
                if let (None, Some(row)) = (before, after) {
                    self.unblocking.note_placed(&row.job.key, index);
                }
                self.touched.allocations.extend(before.iter().chain(after).map(|row| row.id).take(1));
                self.touched.nodes.extend(before.iter().chain(after).map(|row| row.node_id).take(1));
                if let Some(row) = before.as_ref().filter(|row| row.holds_capacity())
                    && !after.as_ref().is_some_and(|row| row.holds_capacity())
                {
                    self.unblocking.note_node(Some(row.node_id), index);
                }
                if let (Some(before), Some(after)) = (before, after)
                    && before.job != after.job
                    && self.less_urgent.contains(&after.job.key)
                {
                    // A job that could not preempt it may be able to do so now.
                    self.unblocking.note_node(Some(after.node_id), index);
                }
                let was_wanted = before.as_ref().is_some_and(|row| !row.is_terminal());
                if let Some(row) = before
                    && was_wanted
                    && after.as_ref().is_none_or(|row| row.is_terminal())
                {
                    self.unblocking.note_job(&row.job.key, index);
                }
            }
            Change::SchedulerConfig | Change::Object { table: Table::ClusterNetworks, .. } => self.retry_blocked(index),
            Change::Object { .. } if changes_limits(change) => self.retry_blocked(index),
            Change::Object { table: Table::Volumes | Table::VolumeClaims, .. } => self.note_volume(change, index),
            Change::Job { before: Some(before), after: Some(after), .. } if before.priority != after.priority => {
                if after.priority < before.priority {
                    self.less_urgent.insert(after.key.clone());
                } else {
                    self.less_urgent.remove(&after.key);
                }
            }
            Change::Job { .. } | Change::Deployment { .. } | Change::Variable { .. } | Change::Object { .. } => {}
        }
    }

    /// The jobs that name a changed volume get an evaluation from the state. Others may wait for its capacity, or for a claim.
    fn note_volume(&mut self, change: &Change, index: u64) {
        let mut may_help = change.of_object::<VolumeClaim>().is_some_and(|change| change.after.is_none());
        if let Some(ObjectChange { before, after }) = change.of_object::<Volume>() {
            self.touched.nodes.extend(before.iter().chain(&after).map(|volume| volume.node));
            let place = |volume: &Arc<Volume>| (volume.node, volume.is_deleted());
            may_help = before.is_some() && before.map(place) != after.map(place);
        }
        if may_help {
            self.retry_blocked(index);
        }
    }

    fn sort_in(&mut self, evaluation: &Arc<Evaluation>) {
        match (evaluation.status, evaluation.wait_until) {
            (EvalStatus::Pending, Some(at)) => {
                self.waiting.insert((at, evaluation.id));
                if evaluation.previous.is_some() || evaluation.deployment_id.is_some() {
                    self.follow_ups.insert((evaluation.create_time, evaluation.id));
                }
            }
            (EvalStatus::Pending, None) => _ = self.due.insert(evaluation.id),
            (EvalStatus::Blocked, _) => {
                let index = evaluation.snapshot_index;
                self.blocked.insert(evaluation.id, Seen { changes: index, everything: index, round: self.round });
            }
            (EvalStatus::Complete | EvalStatus::Failed | EvalStatus::Canceled, _) => {}
        }
    }

    fn forget(&mut self, evaluation: &Arc<Evaluation>) {
        self.due.remove(&evaluation.id);
        self.blocked.remove(&evaluation.id);
        if let Some(at) = evaluation.wait_until {
            self.waiting.remove(&(at, evaluation.id));
            self.follow_ups.remove(&(evaluation.create_time, evaluation.id));
        }
    }

    /// Retries every evaluation that blocked before `index`, even if it was already retried after the last call: there may be no newer
    /// applied entry.
    pub fn retry_blocked(&mut self, index: u64) {
        self.unblocking.everything = index.max(self.unblocking.everything + 1);
    }

    /// To be called when a decision on the job was discarded. Its open evaluations are due again.
    pub fn retry_job(&mut self, state: &State, job: &JobKey) {
        for evaluation in state.evaluations_of_job(job).filter(|row| !row.is_terminal()) {
            self.sort_in(evaluation);
            if evaluation.status == EvalStatus::Blocked {
                self.due.insert(evaluation.id);
            }
        }
    }

    pub fn take_touched(&mut self) -> Touched {
        std::mem::take(&mut self.touched)
    }

    /// The time at which more evaluations are due, unless a change arrives before.
    pub fn next_wait(&self) -> Option<Timestamp> {
        if self.has_more { Some(Timestamp(0)) } else { self.waiting.first().map(|(at, _)| *at) }
    }

    /// To be called when no decision is in flight that was made without the latest changes. They need not be kept then.
    pub fn forget_old_changes(&mut self) {
        let is_seen = self.blocked.values().all(|seen| seen.changes >= self.unblocking.newest);
        if is_seen {
            self.unblocking = UnblockingChanges {
                newest: self.unblocking.newest,
                everything: self.unblocking.everything,
                ..UnblockingChanges::default()
            };
        }
    }

    /// The evaluations to decide now. Evaluations of held jobs stay due until a later call. For `node_visits` see
    /// [`super::entries::Limits`].
    pub fn take_due(
        &mut self,
        state: &State,
        scheduler: &mut Scheduler,
        is_held: impl Fn(&JobKey) -> bool,
        node_visits: usize,
        now: Timestamp,
    ) -> Vec<Arc<Evaluation>> {
        while self.follow_ups.last().is_some_and(|(created, _)| created.is_ahead_of(now)) {
            self.due.extend(self.follow_ups.pop_last().map(|(_, id)| id));
        }
        while let Some((at, id)) = self.waiting.first().copied()
            && at <= now
        {
            self.waiting.remove(&(at, id));
            self.due.insert(id);
        }
        loop {
            self.wake(state, scheduler, node_visits);
            let open = std::mem::take(&mut self.due).into_iter().filter_map(|id| state.evaluation(id)).filter(|row| !row.is_terminal());
            let (held, free): (Vec<_>, Vec<_>) = open.partition(|evaluation| is_held(&evaluation.job));
            self.due = held.into_iter().map(|evaluation| evaluation.id).collect();
            if !free.is_empty() || !self.has_more {
                return free.into_iter().map(Arc::clone).collect();
            }
        }
    }

    /// Makes blocked evaluations due if a change since their last decision may help them. The most urgent come first,
    /// and only a limited number at a time: if one place became free, the first evaluation takes it, and thousands of
    /// others need not be decided to find that out.
    fn wake(&mut self, state: &State, scheduler: &mut Scheduler, node_visits: usize) {
        let unblocking = (self.unblocking.newest, self.unblocking.everything);
        let mut unaware: Vec<(&Arc<Evaluation>, &mut Seen)> = self
            .blocked
            .iter_mut()
            .filter(|(_, seen)| seen.changes < unblocking.0 || seen.everything < unblocking.1)
            .filter_map(|(id, seen)| Some((state.evaluation(*id)?, seen)))
            .collect();
        if unaware.iter().all(|(_, seen)| seen.round == self.round) {
            self.round += 1;
        }
        let had_its_turn = |seen: &Seen| seen.round == self.round;
        unaware.sort_by(|(a, seen_a), (b, seen_b)| (had_its_turn(seen_a), urgency(a)).cmp(&(had_its_turn(seen_b), urgency(b))));
        let view = View(state);
        let mut order = scheduler.fair_order(&view, &mut unaware.iter().map(|(evaluation, _)| (&***evaluation, evaluation.priority)));
        let affordable = (node_visits / scheduler.nodes().max(1)).min(if order.is_contended() { CONTENDED_WAKES } else { usize::MAX });
        // The limits are at least a 64th of the candidates, because sorting them takes time as well.
        let [most, most_for_quota] = [affordable, QUOTA_WAKES].map(|limit| limit.max(unaware.len() / 64).max(1));
        let mut in_turn = 0..unaware.len();
        let mut unaware: Vec<_> = unaware.into_iter().map(Some).collect();
        let (mut woken, mut woken_for_quota) = (0, 0);
        self.has_more = false;
        loop {
            // The second half goes by turns, so that a namespace whose jobs never fit cannot keep the others from being decided.
            let position = if woken < most.div_ceil(2) { order.next() } else { in_turn.next() };
            let Some(position) = position else { return };
            let Some((evaluation, last)) = unaware[position].take() else { continue };
            if woken == most || woken_for_quota == most_for_quota {
                self.has_more = true;
                return;
            }
            let Seen { changes: seen, everything, .. } = *last;
            let changed: Vec<NodeId> = self.unblocking.nodes.iter().filter(|(_, index)| **index > seen).map(|(node, _)| *node).collect();
            let has_quota = self.unblocking.quota > seen && scheduler.has_quota_for(&view, evaluation);
            let is_worth_it = has_quota
                || self.unblocking.everything > everything
                || self.unblocking.jobs.get(&evaluation.job).is_some_and(|index| *index > seen)
                || self.unblocking.wants_placed(state, &evaluation.job, seen)
                || scheduler.may_help(&view, evaluation, &changed);
            let changes = state.index().max(self.unblocking.newest);
            *last = Seen { changes, everything: changes.max(self.unblocking.everything), round: self.round };
            if is_worth_it {
                self.due.insert(evaluation.id);
                woken += 1;
                woken_for_quota += usize::from(has_quota);
                if order.is_contended() {
                    order.charge(&evaluation.job.namespace, first_instance(state, evaluation));
                }
            }
        }
    }
}

fn may_free_quota(change: &Change) -> bool {
    match change {
        Change::Allocation { before: Some(before), after, .. } => {
            before.is_counted() && after.as_ref().is_none_or(|after| !after.is_counted() || after.job != before.job)
        }
        Change::Evaluation { before: Some(before), .. } => before.reserves_quota(),
        // The size of a reservation follows the job.
        Change::Job { before: Some(_), registered, .. } => *registered,
        _ => false,
    }
}

/// Whether a quota was changed, or a namespace got another one.
fn changes_limits(change: &Change) -> bool {
    let has_other_quota = |change: ObjectChange<'_, Namespace>| {
        change.before.and_then(|row| row.quota.as_ref()) != change.after.and_then(|row| row.quota.as_ref())
    };
    change.of_object::<Quota>().is_some_and(|change| change.before.is_some()) || change.of_object().is_some_and(has_other_quota)
}

/// An estimate of what a decision on the evaluation adds to the share of its namespace.
fn first_instance(state: &State, evaluation: &Evaluation) -> ShareUsage {
    let group = state.job(&evaluation.job).and_then(|job| evaluation.failed_groups.keys().find_map(|name| job.group(name)));
    group.map(|group| ShareUsage::of(group.requested(), &[])).unwrap_or_default()
}

/// The same order as in the scheduler: by priority, then by age.
fn urgency(evaluation: &Evaluation) -> (Reverse<u8>, u64, &JobKey) {
    (Reverse(evaluation.priority), evaluation.create_index, &evaluation.job)
}

impl UnblockingChanges {
    fn note_node(&mut self, node: Option<NodeId>, index: u64) {
        self.nodes.extend(node.map(|node| (node, index)));
        self.newest = self.newest.max(index);
    }

    fn note_placed(&mut self, job: &JobKey, index: u64) {
        match self.placed.get_mut(job) {
            Some(newest) => *newest = index,
            None => _ = self.placed.insert(job.clone(), index),
        }
        self.newest = self.newest.max(index);
    }

    /// Whether a job that this one must run near has got an instance after `seen`.
    fn wants_placed(&self, state: &State, job: &JobKey, seen: u64) -> bool {
        let near = state.job(job).map(|job| neighbours::required_by(job)).unwrap_or_default();
        near.iter().any(|near| self.placed.get(near).is_some_and(|index| *index > seen))
    }

    fn note_job(&mut self, job: &JobKey, index: u64) {
        self.jobs.insert(job.clone(), index);
        self.newest = self.newest.max(index);
    }
}
