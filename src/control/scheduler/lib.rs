//! Decides what runs where. The scheduler is pure: it reads the state through [`StateView`], takes time and randomness as arguments, and
//! returns a [`Plan`] that the caller commits.
//!
//! How evaluations are processed:
//!
//! 1. [`Scheduler::process`] takes all due evaluations, merges those of the same job, and handles the jobs by priority.
//!    Batch jobs of several namespaces take turns (`fair_order`). Blocked evaluations join this order from the `queue`.
//! 2. `deployment` decides whether the deployment of the job's newest version continues, is promoted, or has failed.
//! 3. `reconcile` compares what a job asks for with its allocations: what to stop, keep, update, move, start. `versions` says which
//!    nodes may get the newest version, and [`budget`] which instances may stop for it. `move_order` delays the stops of moves.
//! 4. `group_placement` turns the instances to start into numbers, lets the packing core (`packing`) pick nodes, and writes runs.
//!    It places only what the job's `quota` allows, and only where its `volumes` are or can be made.
//! 5. `apply_decision` records the outcome of the evaluation: complete, or blocked until there is capacity.
//!
//! Jobs see the capacity that earlier jobs of the same plan took. The scheduler does not remember a plan once it is made: the next plan
//! starts from what [`Scheduler::observe`] read, so a plan that is never applied has no effect. A caller that makes the next plan before
//! this one is applied reports this one with [`Scheduler::expect`]: its placements then count as taken.

mod absent_data;
mod apply_decision;
pub mod budget;
mod decision;
mod deployment;
mod downloads;
mod dry_run;
mod explain;
mod fair_order;
mod feasibility;
mod group_placement;
mod in_flight;
mod inherited_checks;
mod inherited_images;
mod job_placement;
mod late_nodes;
mod lost_addresses;
mod move_order;
mod neighbours;
mod node_reverts;
mod node_steps;
pub mod packing;
mod preempt;
mod queue;
mod quota;
mod rebalance;
mod reconcile;
mod removed_groups;
mod same_node;
mod silent_nodes;
mod staging;
mod start_failures;
mod steps;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only tests and benchmarks use it")]
pub mod testing;
#[cfg(test)]
mod tests;
mod tied;
mod versions;
mod view;
mod volumes;
mod wake;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pannier_model::fit::Usage;
use pannier_model::queue::QueueRank;
use pannier_model::{AllocId, EvalStatus, Evaluation, JobKey, JobType, MebiBytes, Node, NodeId, Plan};
use pannier_util::clock::Timestamp;

pub use deployment::{PromotionError, failure, next_deadline, next_stage, promotable, promotion, resumption, urgency};
pub use downloads::is_in_progress;
pub use dry_run::{DryRun, dry_run};
pub use explain::{Explanation, GroupExplanation, explain};
pub use feasibility::{MISSING_VOLUMES, suitable_nodes};
pub use move_order::{Stay, moves_without_gap, staying_instances};
pub use node_reverts::has_lost_its_place;
pub use queue::{Backlog, RoundLimits, RoundOutcome};
pub use rebalance::{MoveCheck, plan_rebalance, plan_rebalance_keeping_single};
pub use reconcile::{ChangeCounts, waits_for_nodes};
pub use removed_groups::renamed_group;
pub use staging::{
    FleetInstance, InstanceState, StageMap, Survey, add_latecomers, is_instance, meets_job_constraints, release_obstacle, release_warnings,
    stage_upgrade, survey,
};
pub use tied::is_tied;
pub use versions::{Versions, is_automatic_revert};
pub use view::StateView;
pub use volumes::node_for_volume;

use fair_order::FairOrder;
use feasibility::Profiles;
use in_flight::InFlight;
use neighbours::Neighbours;
use packing::Fleet;
use preempt::Residents;
use queue::Reservations;
use quota::Ledger;

/// What changed in the state since the last observation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Touched {
    pub nodes: Vec<NodeId>,
    pub allocations: Vec<AllocId>,
    /// Start over: after a snapshot was installed, or when the feed was interrupted.
    pub everything: bool,
}

/// The decision maker. It keeps the fleet's columns and the verdicts on node classes between calls.
#[derive(Debug, Default)]
pub struct Scheduler {
    fleet: Fleet,
    in_flight: InFlight,
    ledger: Ledger,
    residents: Residents,
    reservations: Reservations,
    neighbours: Neighbours,
    profiles: Profiles,
    nodes_with_holds: BTreeSet<NodeId>,
    permits: budget::Permits,
    observed: bool,
    /// See [`Self::for_forecast`].
    is_forecast: bool,
    /// When its server became the leader.
    leads_since: Option<Timestamp>,
}

impl Scheduler {
    pub fn new() -> Self {
        Self::default()
    }

    /// The scheduler of a server that has just become the leader.
    pub fn of_new_leader(now: Timestamp) -> Self {
        Self { leads_since: Some(now), ..Self::default() }
    }

    /// A scheduler whose plans show where all moving instances will go, also those that still wait for their turn.
    pub fn for_forecast() -> Self {
        Self { is_forecast: true, ..Self::default() }
    }

    /// Brings the fleet's columns up to date from the change feed. The first call reads everything.
    ///
    /// Skips allocations that are no longer in the state: only allocations that hold no resources are garbage-collected.
    pub fn observe(&mut self, view: &dyn StateView, touched: &Touched) {
        self.ledger.forget_state();
        if touched.everything || !self.observed {
            self.fleet.clear();
            self.residents.clear();
            self.neighbours.clear();
            self.profiles.clear();
            for node in view.nodes() {
                self.set_node(view, &node);
            }
            self.observed = true;
            return;
        }
        let mut nodes: BTreeSet<NodeId> = touched.nodes.iter().copied().collect();
        for allocation in touched.allocations.iter().filter_map(|id| view.allocation(*id)) {
            nodes.insert(allocation.node_id);
            self.neighbours.forget(&allocation.job.key);
        }
        self.refresh(view, nodes);
    }

    /// Counts the placements of a proposed plan as taken before it is applied, until [`Self::settled`] is called with the same `ticket`.
    pub fn expect(&mut self, view: &dyn StateView, ticket: u128, plan: &Plan) {
        self.ledger.expect(view, ticket, plan);
        let nodes = self.in_flight.add(ticket, plan);
        self.refresh(view, nodes);
    }

    /// To be called when `view` contains the outcome of the plan, or when the plan will never be applied. Only the state counts again.
    pub fn settled(&mut self, view: &dyn StateView, ticket: u128) {
        self.ledger.settled(ticket);
        let nodes = self.in_flight.remove(ticket);
        self.refresh(view, nodes);
    }

    fn refresh(&mut self, view: &dyn StateView, nodes: impl IntoIterator<Item = NodeId>) {
        for id in nodes {
            match view.node(id) {
                Some(node) => self.set_node(view, &node),
                None => self.fleet.remove(id),
            }
        }
    }

    fn set_node(&mut self, view: &dyn StateView, node: &Arc<Node>) {
        if node.hold.is_some() {
            self.nodes_with_holds.insert(node.id);
        } else {
            self.nodes_with_holds.remove(&node.id);
        }
        let allocations = || {
            let mut allocations = view.allocations_on_node(node.id);
            allocations.retain(|allocation| !self.in_flight.evicts(allocation.id));
            allocations
        };
        // The state keeps this sum. It must be recomputed if plans in flight preempt allocations.
        let recount = || {
            let mut usage = Usage::of(node, &allocations());
            usage.requested.disk += view.volumes_on_node(node.id).iter().map(|volume| volume.reserved_disk()).sum::<MebiBytes>();
            usage
        };
        let mut usage = if self.in_flight.evicts_any() { recount() } else { view.usage_on_node(node) };
        self.in_flight.count(node, &mut usage);
        // `allocations` contains no plans in flight. The fleet learns from it what instances usually ask for, and in flight one
        // allocation stands for a whole run of instances.
        self.fleet.set_usage(node, usage, allocations);
        if let Some(ord) = self.fleet.ord(node.id) {
            self.residents.forget(ord, node.id);
            self.reservations.forget_node(ord);
        }
    }

    /// The next decisions count these instances as stopped.
    pub fn set_permits(&mut self, permits: budget::Permits) {
        self.permits = permits;
    }

    /// How many nodes it knows.
    pub fn nodes(&self) -> usize {
        self.fleet.len()
    }

    /// Makes one plan for all these due evaluations. Jobs are handled in the order of the queue.
    ///
    /// `seed` must be fresh for each call: the ids of new allocations and evaluations are derived from it. The view
    /// should be the one that was observed last.
    pub fn process(&mut self, view: &dyn StateView, evaluations: &[Arc<Evaluation>], seed: u128, now: Timestamp) -> Plan {
        let mut whole = Plan { created_at: now, id_seed: seed, ..Plan::default() };
        for (_, plan) in self.process_each(view, evaluations, seed, now) {
            whole.append(plan);
        }
        whole
    }

    /// Like [`Self::process`], but returns one plan per job, in order.
    pub fn process_each(
        &mut self,
        view: &dyn StateView,
        evaluations: &[Arc<Evaluation>],
        seed: u128,
        now: Timestamp,
    ) -> Vec<(JobKey, Plan)> {
        self.process_round(view, evaluations, &mut Backlog::default(), RoundLimits::unlimited(), seed, now).plans
    }
}

/// The due evaluations of one job.
#[derive(Debug)]
struct DueJob {
    key: JobKey,
    /// The evaluation that the plan's rows are written under: the newest one that is not blocked, because a
    /// client may wait for it; otherwise the oldest.
    primary: Arc<Evaluation>,
    others: Vec<Arc<Evaluation>>,
}

impl DueJob {
    /// The rank that the job keeps if it has to wait; see [`Evaluation::rank`].
    fn rank(&self, view: &dyn StateView) -> QueueRank {
        if !self.primary.job_type.is_batch()
            && let Some(waiting) = view.open_evaluations_of_job(&self.key).iter().find(|evaluation| evaluation.awaits_own_room())
        {
            return waiting.rank();
        }
        let priority = self.others.iter().map(|evaluation| evaluation.priority).fold(self.primary.priority, u8::max);
        let since = match view.job(&self.key) {
            Some(job) if job.job_type == JobType::Batch => job.job_modify_index,
            _ => self.others.iter().map(|evaluation| evaluation.create_index).fold(self.primary.create_index, u64::min),
        };
        QueueRank { priority: std::cmp::Reverse(priority), is_batch: self.primary.job_type.is_batch(), since, job: self.key.clone() }
    }

    fn ids(&self) -> BTreeSet<pannier_model::EvalId> {
        self.others.iter().map(|evaluation| evaluation.id).chain([self.primary.id]).collect()
    }
}

/// Merges evaluations of one job.
fn by_job(evaluations: &[Arc<Evaluation>]) -> Vec<DueJob> {
    let mut jobs: BTreeMap<&JobKey, Vec<&Arc<Evaluation>>> = BTreeMap::new();
    for evaluation in evaluations.iter().filter(|evaluation| !evaluation.is_terminal()) {
        jobs.entry(&evaluation.job).or_default().push(evaluation);
    }
    jobs.into_iter()
        .filter_map(|(key, mut evaluations)| {
            evaluations.sort_by_key(|evaluation| {
                let is_blocked = evaluation.status == EvalStatus::Blocked;
                (is_blocked, if is_blocked { evaluation.create_index } else { u64::MAX - evaluation.create_index }, evaluation.id)
            });
            evaluations.dedup_by_key(|evaluation| evaluation.id);
            let (primary, others) = evaluations.split_first()?;
            Some(DueJob { key: key.clone(), primary: Arc::clone(primary), others: others.iter().copied().cloned().collect() })
        })
        .collect()
}
