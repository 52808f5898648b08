//! The decisions of the scheduling loop, without I/O: what to propose next, and what the outcome of a proposal changes.
//!
//! Decisions are made before earlier ones are committed. While the entries of one decision are in flight, the next decision is made on
//! top of them: their placements count as taken ([`Scheduler::expect`]), and their jobs are not decided again until the state shows the
//! outcome. If an entry fails or loses placements, all decisions that were not proposed yet are discarded, and only the state counts.
//!
//! Placements in flight count as taken resources, but not as instances that others can run near or away from. So a job also has to
//! wait while a job that its conditions refer to is in flight, or a job whose conditions refer to it. The job that is decided
//! second then sees where the first one runs.

use std::collections::{BTreeSet, VecDeque};

use super::burst::{self, Burst};
use super::entries::{self, Entry, Limits};
use super::pending::Pending;
use super::small_jobs::{self, Forecast};
use crate::View;
use pannier_model::{AllocId, EvalStatus, Evaluation, JobKey, Plan, StopReason, neighbours};
use pannier_scheduler::budget::Permits;
use pannier_scheduler::{RoundLimits, RoundOutcome, Scheduler};
use pannier_state::command::Request;
use pannier_state::store::Publication;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_util::random::derive_u128;

/// How many entries may be in flight at once: one that is written, one that is applied, and one to follow.
const DEPTH: usize = 3;

/// How many decisions may be under way. Each is made on top of all others.
const MAX_DECISIONS: usize = 8;

/// With more nodes, even the decision on a small job can take milliseconds.
const FEW_NODES: usize = 1_000;

/// Separates tickets from ids of allocations and evaluations that are derived from the same seed.
const TICKET_STREAM: u128 = 0x7469_636b_6574_7300_0001;

/// A plan to be committed, under a request id that the state remembers once it is applied.
#[derive(Debug)]
pub struct Proposal {
    pub ticket: u128,
    pub plan: Plan,
}

/// The result of a step.
#[derive(Debug, Default)]
pub struct Step {
    /// Number of evaluations that were decided.
    pub decided: usize,
    /// Number of blocked evaluations that were looked at.
    pub examined: usize,
    pub proposals: Vec<Proposal>,
}

/// The scheduler, its decisions, and their outcomes.
pub struct PlanPipeline {
    scheduler: Scheduler,
    pending: Pending,
    /// Decisions that were not proposed completely. The newest comes first, so that an urgent one does not wait for all of a large one.
    ready: VecDeque<Decision>,
    /// Entries that were proposed and not answered, in the order of the log.
    in_flight: Vec<InFlight>,
    burst: Burst,
    limits: Limits,
    /// See [`Self::take_updated`].
    updated: Vec<AllocId>,
}

struct Decision {
    parts: VecDeque<Ready>,
    /// A part of it was proposed.
    has_begun: bool,
}

struct Ready {
    ticket: u128,
    entry: Entry,
    /// The jobs that conditions of its jobs refer to.
    referenced: BTreeSet<JobKey>,
    is_large: bool,
}

struct InFlight {
    ticket: u128,
    jobs: BTreeSet<JobKey>,
    /// The jobs that conditions of `jobs` refer to.
    referenced: BTreeSet<JobKey>,
    /// The state contains the entry, only the response is missing.
    is_applied: bool,
    is_large: bool,
}

fn ticket_of(seed: u128, ordinal: u64) -> u128 {
    derive_u128(seed ^ TICKET_STREAM, ordinal).max(1)
}

fn referenced_by(state: &State, jobs: &BTreeSet<JobKey>) -> BTreeSet<JobKey> {
    jobs.iter().filter_map(|key| state.job(key)).flat_map(|job| neighbours::referenced_by(job)).collect()
}

/// The plan of an `all_at_once` job must be applied completely or not at all.
fn is_whole(state: &State, plan: &Plan) -> bool {
    plan.placements.iter().any(|row| state.job(&row.job.key).is_some_and(|job| job.all_at_once))
}

impl PlanPipeline {
    pub fn of_new_leader(state: &State, now: Timestamp) -> Self {
        Self { scheduler: Scheduler::of_new_leader(now), ..Self::new(state, Limits::default()) }
    }

    pub fn new(state: &State, limits: Limits) -> Self {
        let pending = Pending::from_state(state);
        Self {
            scheduler: Scheduler::new(),
            pending,
            ready: VecDeque::new(),
            in_flight: Vec::new(),
            burst: Burst::default(),
            limits,
            updated: Vec::new(),
        }
    }

    #[cfg(test)]
    pub fn scheduler_mut(&mut self) -> &mut Scheduler {
        &mut self.scheduler
    }

    pub fn set_permits(&mut self, permits: Permits) {
        self.scheduler.set_permits(permits);
    }

    /// The instances that the decisions since the last call stop for an update.
    pub fn take_updated(&mut self) -> Vec<AllocId> {
        std::mem::take(&mut self.updated)
    }

    pub fn note(&mut self, publication: &Publication) {
        self.pending.note(publication);
        self.burst.note(publication);
    }

    /// To be called when the feed was interrupted. Starts over from the state.
    pub fn start_over(&mut self, state: &State) {
        self.discard(state, |_| true);
        self.pending = Pending::from_state(state);
    }

    /// When to run the next step, unless a change arrives before. While no decision may be made, no evaluation falls due.
    pub fn next_wait(&self, state: &State) -> Option<Timestamp> {
        let evaluations = self.pending.next_wait().filter(|_| self.may_decide(state));
        let entries = self.burst.delays_until().filter(|_| !self.ready.is_empty());
        evaluations.into_iter().chain(entries).min()
    }

    /// Whether to make another decision now. While a decision waits behind another one, new evaluations are collected: deciding
    /// them together is cheaper and loses no time.
    fn may_decide(&self, state: &State) -> bool {
        let loses_no_time = self.ready.len() >= 2 && self.ready.iter().any(|decision| !decision.has_begun);
        !state.scheduler_config().pause_eval_broker && !loses_no_time && self.ready.len() < MAX_DECISIONS
    }

    /// Decides what is due, and returns what to propose now. `state` must be that of the publication that was noted last.
    pub fn step(&mut self, state: &State, seed: u128, now: Timestamp) -> Step {
        let view = View(state);
        for entry in self.in_flight.iter_mut().filter(|entry| !entry.is_applied && state.applied_at(entry.ticket).is_some()) {
            entry.is_applied = true;
            self.scheduler.settled(&view, entry.ticket);
        }
        self.scheduler.observe(&view, &self.pending.take_touched());
        let counts = if self.may_decide(state) { self.decide(state, seed, now) } else { Step::default() };
        if self.in_flight.is_empty() && self.ready.is_empty() {
            self.pending.backlog.forget_old_changes();
        }
        Step { proposals: self.propose(now), ..counts }
    }

    /// Whether the next step is short.
    pub fn has_little_work(&self, state: &State) -> bool {
        self.scheduler.nodes() <= FEW_NODES && self.pending.has_few_changes() && small_jobs::has_only_small_work(state)
    }

    /// Decides the jobs of a registration that is not in the log yet, if no other work waits. The result has to be proposed directly
    /// behind the registration. It counts as in flight, and its id is its ticket.
    pub fn decide_early(&mut self, state: &State, registration: &Request, seed: u128, now: Timestamp) -> Option<Request> {
        let is_idle = self.in_flight.is_empty() && self.ready.is_empty() && self.pending.has_few_changes();
        if !is_idle || !self.may_decide(state) || small_jobs::may_have_waiting_work(state, now) {
            return None;
        }
        let forecast = Forecast::after(state, registration, now)?;
        let view = View(&forecast.state);
        self.scheduler.observe(&view, &self.pending.take_touched());
        let plans = self.scheduler.process_each(&view, &forecast.due, seed, now);
        let mut entries = entries::into_entries(plans, self.limits, |plan| is_whole(&forecast.state, plan));
        let Entry { plan, jobs, .. } = entries.pop()?;
        if !entries.is_empty() || !small_jobs::uses_only_free_room(&plan) {
            return None;
        }
        let ticket = ticket_of(seed, 0);
        self.scheduler.expect(&view, ticket, &plan);
        let referenced = referenced_by(&forecast.state, &jobs);
        self.in_flight.push(InFlight { ticket, jobs, referenced, is_applied: false, is_large: false });
        Some(Request { id: ticket, command: Command::ApplyPlanAt { index: forecast.state.index() + 1, plan: Box::new(plan) } })
    }

    /// Makes a decision ready to be proposed. Returns a step without proposals.
    fn decide(&mut self, state: &State, seed: u128, now: Timestamp) -> Step {
        let Self { scheduler, pending, ready, in_flight, limits, updated, .. } = self;
        let parts = || ready.iter().flat_map(|decision| &decision.parts);
        let held: BTreeSet<&JobKey> =
            in_flight.iter().map(|entry| &entry.jobs).chain(parts().map(|ready| &ready.entry.jobs)).flatten().collect();
        let referenced: BTreeSet<&JobKey> =
            in_flight.iter().map(|entry| &entry.referenced).chain(parts().map(|ready| &ready.referenced)).flatten().collect();
        let is_held = |key: &JobKey| {
            let is_near_held = || state.job(key).is_some_and(|job| neighbours::referenced_by(job).iter().any(|near| held.contains(near)));
            held.contains(key) || referenced.contains(key) || (!held.is_empty() && is_near_held())
        };
        let evaluations = pending.take_due(state, &is_held, now);
        let view = View(state);
        let round = RoundLimits { decisions: (limits.node_visits / scheduler.nodes().max(1)).max(1), awaits_plan: &is_held };
        let RoundOutcome { plans, examined, woken } = scheduler.process_round(&view, &evaluations, &mut pending.backlog, round, seed, now);
        let stops = plans.iter().flat_map(|(_, plan)| &plan.stops);
        updated.extend(stops.filter(|stop| *stop.description == *StopReason::Updated.code()).map(|stop| stop.alloc));
        let parts: VecDeque<Ready> = (0..)
            .zip(entries::into_entries(plans, *limits, |plan| is_whole(state, plan)))
            .map(|(ordinal, entry)| {
                let referenced = referenced_by(state, &entry.jobs);
                let is_large = entry.rows() >= burst::LARGE;
                Ready { ticket: ticket_of(seed, ordinal), entry, referenced, is_large }
            })
            .collect();
        for part in &parts {
            scheduler.expect(&view, part.ticket, &part.entry.plan);
        }
        // A small decision goes first. A large one must not overtake those that wait for their turn in a burst.
        match parts.front().map(|first| first.is_large) {
            Some(false) => ready.push_front(Decision { parts, has_begun: false }),
            Some(true) => ready.push_back(Decision { parts, has_begun: false }),
            None => {}
        }
        Step { decided: evaluations.len() + woken, examined, proposals: Vec::new() }
    }

    /// Takes entries from the decisions in turn.
    fn propose(&mut self, now: Timestamp) -> Vec<Proposal> {
        self.burst.advance(now, self.in_flight.iter().any(|entry| entry.is_large));
        let mut proposals = Vec::new();
        let mut passed_over = 0;
        while self.in_flight.len() < DEPTH && passed_over < self.ready.len() {
            let Some(mut decision) = self.ready.pop_front() else { break };
            match decision.parts.pop_front() {
                Some(next) if self.is_premature(&next) || (next.is_large && self.burst.delays_until().is_some()) => {
                    decision.parts.push_front(next);
                    passed_over += 1;
                }
                Some(Ready { ticket, entry: Entry { plan, jobs, .. }, referenced, is_large }) => {
                    if is_large {
                        self.burst.record_entry(now);
                    }
                    self.in_flight.push(InFlight { ticket, jobs, referenced, is_applied: false, is_large });
                    proposals.push(Proposal { ticket, plan });
                    decision.has_begun = true;
                    passed_over = 0;
                }
                None => {}
            }
            if !decision.parts.is_empty() {
                self.ready.push_back(decision);
            }
        }
        proposals
    }

    /// The outcome of an evaluation may only be proposed when all other entries of its plan are known to be applied as decided.
    fn is_premature(&self, ready: &Ready) -> bool {
        ready.entry.is_last_of_several && self.in_flight.iter().any(|entry| !entry.jobs.is_disjoint(&ready.entry.jobs))
    }

    /// Lets the next step update the reasons of some waiting jobs, if it is time for that.
    pub fn refresh_reasons(&mut self, now: Timestamp) {
        self.pending.backlog.refresh_reasons(now);
    }

    /// When [`Self::refresh_reasons`] has work.
    pub fn next_refresh(&self) -> Option<Timestamp> {
        self.pending.backlog.next_refresh()
    }

    /// To be called when an entry was applied. `dropped` counts its placements that were no longer valid.
    pub fn applied(&mut self, state: &State, ticket: u128, index: u64, dropped: u32) {
        let Some(entry) = self.take_in_flight(state, ticket) else { return };
        if dropped > 0 {
            // The dropped placements leave capacity that counted as taken when other evaluations found no place.
            self.pending.retry_blocked(state.index().max(index) + 1);
            for job in &entry.jobs {
                self.pending.retry_job(state, job);
            }
            self.discard(state, |_| true);
        }
    }

    /// To be called when an entry will never be applied.
    pub fn failed(&mut self, state: &State, ticket: u128) {
        let Some(entry) = self.take_in_flight(state, ticket) else { return };
        self.pending.retry_blocked(state.index() + 1);
        for job in &entry.jobs {
            self.pending.retry_job(state, job);
        }
        self.discard(state, |_| true);
    }

    /// Returns the open evaluations of an entry that can never be committed, marked as failed.
    pub fn fail_evaluations(&mut self, state: &State, ticket: u128, why: &str, now: Timestamp) -> Vec<Evaluation> {
        let Some(entry) = self.take_in_flight(state, ticket) else { return Vec::new() };
        self.discard(state, |ready| !ready.entry.jobs.is_disjoint(&entry.jobs));
        self.pending.retry_blocked(state.index() + 1);
        let open = entry.jobs.iter().flat_map(|job| state.open_evaluations_of_job(job));
        open.map(|row| Evaluation {
            status: EvalStatus::Failed,
            status_description: why.into(),
            modify_time: now,
            ..Evaluation::clone(row)
        })
        .collect()
    }

    fn take_in_flight(&mut self, state: &State, ticket: u128) -> Option<InFlight> {
        let at = self.in_flight.iter().position(|entry| entry.ticket == ticket)?;
        let entry = self.in_flight.remove(at);
        if !entry.is_applied {
            self.scheduler.settled(&View(state), ticket);
        }
        Some(entry)
    }

    fn discard(&mut self, state: &State, which: impl Fn(&Ready) -> bool) {
        for Decision { parts, has_begun } in std::mem::take(&mut self.ready) {
            let (gone, kept): (VecDeque<_>, VecDeque<_>) = parts.into_iter().partition(|ready| which(ready));
            for Ready { ticket, entry, .. } in gone {
                self.scheduler.settled(&View(state), ticket);
                for job in &entry.jobs {
                    self.pending.retry_job(state, job);
                }
            }
            if !kept.is_empty() {
                self.ready.push_back(Decision { parts: kept, has_begun });
            }
        }
    }
}
