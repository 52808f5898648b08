//! One pass over the due evaluations and the heads of the backlog's lines, in the order of the queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::backlog::{Backlog, LineId, Reason};
use crate::apply_decision::{EvalIds, apply_decision};
use crate::{DueJob, FairOrder, Scheduler, StateView, Touched, by_job, preempt};
use pannier_model::quota_usage::ShareUsage;
use pannier_model::{Evaluation, JobKey, JobType, NodeId, Plan, neighbours};
use pannier_util::clock::Timestamp;

/// Which blocked evaluations have to wait for a later round.
#[derive(Clone, Copy)]
pub struct RoundLimits<'a> {
    /// At most this many are decided. Must not be zero.
    pub decisions: usize,
    /// Whether the job depends on the outcome of a plan in flight.
    pub awaits_plan: &'a dyn Fn(&JobKey) -> bool,
}

impl RoundLimits<'_> {
    pub fn unlimited() -> Self {
        Self { decisions: usize::MAX, awaits_plan: &|_| false }
    }
}

#[derive(Debug, Default)]
pub struct RoundOutcome {
    /// One plan per job, in order.
    pub plans: Vec<(JobKey, Plan)>,
    /// Number of blocked evaluations that were looked at.
    pub examined: usize,
    /// Number of those that were decided.
    pub woken: usize,
}

#[derive(Clone)]
enum Turn<'a> {
    Due(&'a DueJob),
    Blocked(LineId, Arc<Evaluation>),
}

/// What a decision means for the jobs of the same shape.
enum Progress {
    /// The job has got places, or needs none.
    Served,
    Stuck {
        lacks_quota: bool,
        is_unplaceable: bool,
    },
}

struct Round<'a> {
    scheduler: &'a mut Scheduler,
    backlog: &'a mut Backlog,
    view: &'a dyn StateView,
    limits: RoundLimits<'a>,
    seed: u128,
    now: Timestamp,
    order: FairOrder,
    /// By position in `order`.
    turns: Vec<Turn<'a>>,
    /// The jobs that this round has decided or will decide.
    jobs: BTreeSet<JobKey>,
    ids: EvalIds,
    has_deferred: bool,
    /// A job that [awaits its own room](Evaluation::awaits_own_room) was deferred, so the backlog behind it is, too.
    is_halted: bool,
    outcome: RoundOutcome,
}

impl Scheduler {
    /// Like [`Self::process_each`], but also decides the blocked evaluations that may get a place now.
    ///
    /// Evaluations that the plans end leave the backlog at once. The caller has to insert them again if a plan is not applied.
    pub fn process_round(
        &mut self,
        view: &dyn StateView,
        evaluations: &[Arc<Evaluation>],
        backlog: &mut Backlog,
        limits: RoundLimits<'_>,
        seed: u128,
        now: Timestamp,
    ) -> RoundOutcome {
        if !self.observed {
            self.observe(view, &Touched::default());
        }
        if evaluations.is_empty() && !backlog.needs_round && backlog.next_expiry.is_none_or(|at| now < at) {
            return RoundOutcome::default();
        }
        let start = self.fleet.checkpoint();
        let evictions = self.residents.checkpoint();
        let due_jobs = by_job(evaluations);
        backlog.unpark(view, now, |head, nodes| !self.suits_no_node(view, head, Some(nodes)));
        let mut order = FairOrder::default();
        let mut turns = Vec::new();
        for (line, head) in backlog.heads() {
            self.add_turn(view, &mut order, head.rank());
            turns.push(Turn::Blocked(line, head));
        }
        for due in &due_jobs {
            self.add_turn(view, &mut order, due.rank(view));
            turns.push(Turn::Due(due));
        }
        let round = Round {
            scheduler: self,
            backlog,
            view,
            limits,
            seed,
            now,
            order,
            turns,
            jobs: due_jobs.iter().map(|due| due.key.clone()).collect(),
            ids: EvalIds::new(seed),
            has_deferred: false,
            is_halted: false,
            outcome: RoundOutcome::default(),
        };
        let outcome = round.run();
        self.fleet.roll_back(start);
        self.residents.roll_back(evictions);
        self.neighbours.end_plan();
        self.ledger.end_plan();
        self.reservations.end_round();
        outcome
    }
}

impl Round<'_> {
    fn run(mut self) -> RoundOutcome {
        self.backlog.has_more = false;
        while let Some(turn) = self.order.next().map(|position| self.turns[position].clone()) {
            match turn {
                Turn::Due(due) => _ = self.decide(due),
                Turn::Blocked(line, evaluation) => self.visit(line, &evaluation),
            }
        }
        self.backlog.needs_round = self.has_deferred;
        self.backlog.next_expiry = self.scheduler.reservations.next_expiry();
        if self.outcome.woken < self.limits.decisions || !self.backlog.has_more {
            self.backlog.tried.clear();
        }
        self.outcome
    }

    /// Gives a blocked evaluation its turn.
    fn visit(&mut self, id: LineId, evaluation: &Arc<Evaluation>) {
        self.outcome.examined += 1;
        let job = &evaluation.job;
        let Some(line) = self.backlog.lines.get_mut(&id) else { return };
        line.lacks_quota |= evaluation.exhausted_quotas().next().is_some();
        if line.restrictions.is_empty() {
            line.restrictions = self.backlog.restrictions.get(job).cloned().unwrap_or_default();
        }
        let needs_reason = line.reason == Reason::Due;
        if self.jobs.contains(job) {
            self.advance(id, evaluation);
        } else if self.is_halted || (self.limits.awaits_plan)(job) {
            self.is_halted |= evaluation.awaits_own_room();
            self.defer(evaluation);
        } else if !needs_reason && !self.may_change_help(id, evaluation) && !self.have_restrictions_changed(id, evaluation) {
            if matches!(evaluation.job_type, JobType::Batch | JobType::Service) {
                self.backlog.note_skipped(id, self.now);
            }
            self.backlog.mark_checked(id, self.view.index());
            self.scheduler.reservations.note_unplaced(job, &evaluation.queued);
            self.park_if_no_node_suits(id, evaluation);
        } else if self.outcome.woken >= self.limits.decisions || self.backlog.tried.contains(job) {
            self.backlog.has_more = true;
            self.defer(evaluation);
        } else {
            self.wake(id, evaluation);
        }
    }

    fn park_if_no_node_suits(&mut self, id: LineId, evaluation: &Evaluation) {
        let Some(line) = self.backlog.lines.get_mut(&id).filter(|line| !line.stays_awake) else { return };
        line.stays_awake = !self.scheduler.suits_no_node(self.view, evaluation, None);
        if !line.stays_awake {
            self.backlog.park(id);
        }
    }

    fn wake(&mut self, id: LineId, evaluation: &Arc<Evaluation>) {
        let job = &evaluation.job;
        self.outcome.woken += 1;
        self.jobs.insert(job.clone());
        match self.decide(&DueJob { key: job.clone(), primary: Arc::clone(evaluation), others: Vec::new() }) {
            Progress::Served => self.advance(id, evaluation),
            // The evaluation moves to another line, and those behind it have to follow.
            Progress::Stuck { is_unplaceable, .. } if is_unplaceable != evaluation.is_unplaceable() => {
                if let Some(line) = self.backlog.lines.get_mut(&id) {
                    line.reason = Reason::Due;
                }
                self.advance(id, evaluation);
            }
            Progress::Stuck { lacks_quota, .. } => {
                self.backlog.tried.insert(job.clone());
                self.backlog.mark_checked(id, self.view.index());
                if let Some(line) = self.backlog.lines.get_mut(&id) {
                    line.lacks_quota = lacks_quota;
                    line.restrictions = self.backlog.restrictions.get(job).cloned().unwrap_or_default();
                }
            }
        }
    }

    /// Gives the next evaluation of the line a turn in this round.
    fn advance(&mut self, id: LineId, evaluation: &Evaluation) {
        match self.backlog.behind(id, evaluation) {
            Some(next) => {
                self.scheduler.add_turn(self.view, &mut self.order, next.rank());
                self.turns.push(Turn::Blocked(id, next));
            }
            None => self.backlog.mark_checked(id, self.view.index()),
        }
    }

    /// Leaves the evaluation and its line to a later round.
    fn defer(&mut self, evaluation: &Evaluation) {
        self.has_deferred = true;
        self.scheduler.reservations.note_deferred(&evaluation.job, &evaluation.queued);
    }

    /// Whether a change that the line has not seen may give the evaluation a place, beside what this round has placed.
    fn may_change_help(&mut self, id: LineId, evaluation: &Evaluation) -> bool {
        let Some(line) = self.backlog.lines.get(&id) else { return false };
        let changes = &self.backlog.changes;
        let is_new = |index: &u64| *index > line.seen;
        if changes.everything > line.retried || changes.jobs.get(&evaluation.job).is_some_and(is_new) {
            return true;
        }
        if !is_new(&changes.newest) {
            return false;
        }
        // A decision cannot preempt the placements of plans in flight.
        let placed = changes.placed.iter().filter(|(_, index)| is_new(index)).map(|(job, _)| job);
        if preempt::may_evict_any(self.view, &evaluation.job, placed) {
            return true;
        }
        let nodes: Vec<NodeId> = changes.nodes.iter().filter(|(_, index)| is_new(index)).map(|(node, _)| *node).collect();
        if line.shape.is_some() {
            return self.scheduler.may_help_line(self.view, evaluation, line.lacks_quota, &nodes);
        }
        let required = self.view.job(&evaluation.job).map(|job| neighbours::required_by(&job)).unwrap_or_default();
        required.iter().any(|neighbour| changes.placed.get(neighbour).is_some_and(is_new))
            || (is_new(&changes.quota) && self.scheduler.has_quota_for(self.view, evaluation))
            || self.scheduler.may_help(self.view, evaluation, &nodes)
    }

    /// Whether a reservation that has held the evaluation back has ended, has moved, or leaves more room.
    fn have_restrictions_changed(&mut self, id: LineId, evaluation: &Evaluation) -> bool {
        let Some(line) = self.backlog.lines.get(&id).filter(|line| !line.restrictions.is_empty()) else { return false };
        self.scheduler.make_reservations(self.view, &self.outcome.plans, self.now);
        let current = self.scheduler.restrictions(self.view, &evaluation.job, &evaluation.queued, self.now);
        line.restrictions != current || self.backlog.restrictions.get(&evaluation.job).is_some_and(|own| *own != current)
    }

    fn decide(&mut self, due: &DueJob) -> Progress {
        let _span = tracing::debug_span!("evaluation", job = %due.key.id, eval = %due.primary.id.short()).entered();
        let view = self.view;
        if due.primary.job_type == JobType::Batch {
            self.scheduler.make_reservations(view, &self.outcome.plans, self.now);
        }
        let decision = self.scheduler.decide(view, due, self.seed, self.now);
        self.backlog.restrictions.remove(&due.key);
        if !decision.failed.is_empty() {
            let restrictions = self.scheduler.restrictions(view, &due.key, &decision.queued, self.now);
            if !restrictions.is_empty() {
                self.backlog.restrictions.insert(due.key.clone(), restrictions);
            }
            self.scheduler.reservations.note_unplaced(&due.key, &decision.queued.clone().into());
        }
        let has_placed = decision.placements.iter().any(|placement| !placement.runs.is_empty());
        if has_placed {
            self.order.note_start();
        }
        let progress = if has_placed || decision.failed.is_empty() {
            self.scheduler.reservations.note_served(&due.key);
            Progress::Served
        } else {
            Progress::Stuck {
                lacks_quota: decision.failed.values().any(|metrics| metrics.quota.is_some()),
                is_unplaceable: decision.failed.values().any(|metrics| metrics.is_unplaceable()),
            }
        };

        let first_ordinal = self.outcome.plans.last().map_or(0, |(_, last)| last.first_ordinal + last.instances());
        let mut plan = Plan { created_at: self.now, id_seed: self.seed, first_ordinal, ..Plan::default() };
        self.scheduler.neighbours.place(&due.key, &decision.placements);
        apply_decision(view, due, decision, &mut self.ids, self.now, &mut plan);
        self.scheduler.ledger.place(view, &plan);
        if self.order.is_contended() {
            for placement in &plan.placements {
                self.order.charge(&due.key.namespace, ShareUsage::of_placement(placement));
            }
        }
        for ended in plan.evaluations.iter().filter(|evaluation| evaluation.is_terminal()) {
            self.backlog.remove(ended.id);
        }
        tracing::debug!(placed = plan.instances(), "the scheduler has made a plan");
        self.outcome.plans.push((due.key.clone(), plan));
        progress
    }
}
