//! Drains nodes. A pure function of the state and the time decides which allocations are migrated; the scheduler then places them on other
//! nodes.

mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tracing::{Level, debug, enabled, info};

use self::wait::Wait;
pub(crate) use self::wait::waits;
use super::controller::{Controller, OnError, RoundError, changed, until};
use super::downloads::moves;
use super::gate::{MoveBudgets, RECHECK, runs_step};
use super::{Server, ServerError, evaluation_of};
use pannier_model::allocation::DesiredTransition;
use pannier_model::node::{DrainStatus, NodeEventKind};
use pannier_model::volume::VolumeOperation;
use pannier_model::{
    AllocId, Allocation, Eligibility, EvalTrigger, Evaluation, Job, JobKey, JobType, Node, NodeId, NodeStatus, TaskGroup, Volume,
};
use pannier_scheduler::budget::Permits;
use pannier_state::{Command, State, Table};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

/// The actions that are due for the draining nodes.
#[derive(Debug, Default, PartialEq, Eq)]
struct Step {
    /// Allocations to migrate now.
    leave: Vec<AllocId>,
    /// Nodes whose drain is complete.
    done: Vec<NodeId>,
    /// The next deadline, or the next time at which an instance may count as healthy.
    next: Option<Timestamp>,
}

/// When an allocation may leave its node.
enum Turn {
    Now,
    WithinBudget,
    Later(Wait),
}

/// Services are migrated at the rate of their `migrate` block, counted over all draining nodes. Batch jobs, and services whose volume is
/// on the node, stay until the deadline. System jobs are stopped last.
fn step(state: &State, permits: &Permits, now: Timestamp) -> Step {
    let mut step = Step::default();
    let mut services = Vec::new();
    for node in state.nodes() {
        let Some(drain) = &node.drain else { continue };
        let forced = drain.force_at.is_some_and(|deadline| deadline <= now);
        let remaining = remaining(state, node);
        if remaining.is_empty() && !sends_volume(state, node, forced) {
            step.done.push(node.id);
            continue;
        }
        if !forced {
            step.next = step.next.into_iter().chain(drain.force_at).min();
        }
        let only_system_left = remaining.iter().all(|row| is_system(state, row));
        for row in remaining.into_iter().filter(|row| !row.is_server_terminal() && !row.desired_transition.migrate) {
            match turn(state, node, row, forced, only_system_left) {
                Turn::Now => step.leave.push(row.id),
                Turn::WithinBudget => services.push(row),
                Turn::Later(_) => {}
            }
        }
    }
    services.sort_by_cached_key(|instance| state.health_after_move(instance, now).standing);
    let mut budgets = MoveBudgets::new(state, permits, now);
    step.leave.extend(services.into_iter().filter(|instance| budgets.take(instance)).map(|instance| instance.id));
    step.next = step.next.into_iter().chain(budgets.changes_at()).min();
    step
}

/// The allocations that keep the drain of the node from ending.
fn remaining<'a>(state: &'a State, node: &Node) -> Vec<&'a Arc<Allocation>> {
    let ignores_system_jobs = node.drain.as_ref().is_some_and(|drain| drain.ignore_system_jobs);
    state.allocations_on_node(node.id).filter(|row| row.occupies() && !(ignores_system_jobs && is_system(state, row))).collect()
}

fn turn(state: &State, node: &Node, row: &Allocation, is_forced: bool, only_system_left: bool) -> Turn {
    if is_forced || (node.status == NodeStatus::Down && state.is_unreplaced(row)) {
        return Turn::Now;
    }
    if node.status == NodeStatus::Ready && state.job(&row.job.key).is_some_and(|job| runs_step(state, job)) {
        return Turn::Later(Wait::Step);
    }
    match job_type(state, row) {
        // It could start nowhere else. A move of the volume stops it.
        Some(JobType::Service) if is_bound(state, row) && !(state.maintenance_since(node).is_some() && is_replica(state, row)) => {
            Turn::Later(Wait::Volume)
        }
        Some(JobType::Service) | None => Turn::WithinBudget,
        Some(JobType::Batch) => Turn::Later(Wait::Finishing),
        Some(JobType::System | JobType::SysBatch) if only_system_left => Turn::Now,
        Some(JobType::System | JobType::SysBatch) => Turn::Later(Wait::OtherWork),
    }
}

/// Whether another node still waits for the data of one of its volumes. After the deadline, only a last copy counts.
fn sends_volume(state: &State, node: &Node, is_forced: bool) -> bool {
    let is_leaving = |volume: &Arc<Volume>| {
        let sends_last_copy = volume.is_held && matches!(volume.operation, Some(VolumeOperation::Failover | VolumeOperation::Move));
        sends_last_copy || (!is_forced && volume.active_switch().is_some_and(|switch| switch.from == node.id))
    };
    node.status == NodeStatus::Ready && state.volumes_of_node(node.id).any(is_leaving)
}

pub(super) fn job_type(state: &State, row: &Allocation) -> Option<JobType> {
    let job = state.specification(&row.job)?;
    // A step that runs once may finish, like batch work.
    Some(if job.group(&row.group).is_some_and(|group| group.run_once) { JobType::Batch } else { job.job_type })
}

/// Whether a volume keeps the instance on its node. With `same_node`, the volumes of the job's other instances do, too.
fn is_bound(state: &State, row: &Allocation) -> bool {
    let is_binding =
        |other: &Arc<Allocation>| other.job.key == row.job.key && !other.is_terminal() && state.volume_that_binds(other).is_some();
    let stays_together = state.job(&row.job.key).is_some_and(|job| job.keeps_on_its_node(&row.group));
    state.volume_that_binds(row).is_some() || (stays_together && state.allocations_on_node(row.node_id).any(is_binding))
}

/// Whether the group has several instances with their own volumes. If such a volume cannot move, a maintenance stops its instance until
/// the node is back.
pub(super) fn has_replicas(job: &Job, group: &TaskGroup) -> bool {
    !job.same_node && group.count > 1 && group.volumes.values().filter(|request| request.writes()).all(|request| request.per_alloc)
}

fn is_replica(state: &State, row: &Allocation) -> bool {
    state.job(&row.job.key).is_some_and(|job| job.group(&row.group).is_some_and(|group| has_replicas(job, group)))
}

fn is_system(state: &State, row: &Allocation) -> bool {
    matches!(job_type(state, row), Some(JobType::System | JobType::SysBatch))
}

pub(super) struct Drainer {
    nodes: watch::Receiver<u64>,
    allocations: watch::Receiver<u64>,
    downloads: watch::Receiver<u64>,
    is_draining: bool,
    /// How long the last step took.
    took: Duration,
    next: Option<Timestamp>,
    /// When each drain was first seen to begin in the future.
    postdated: BTreeMap<(NodeId, Timestamp), tokio::time::Instant>,
}

impl Drainer {
    /// Enforces the deadlines that were set under a clock that was ahead. They count from the correction, by the monotonic clock.
    fn force_postdated(&mut self, state: &State, step: &mut Step, now: Timestamp) {
        let seen = std::mem::take(&mut self.postdated);
        for (node, drain) in state.nodes().filter_map(|node| Some((node.id, node.drain.as_ref()?))) {
            let Some(force_at) = drain.force_at.filter(|_| drain.started_at.is_ahead_of(now)) else { continue };
            let since = seen.get(&(node, drain.started_at)).copied().unwrap_or_else(tokio::time::Instant::now);
            self.postdated.insert((node, drain.started_at), since);
            if let Some(left) = force_at.since(drain.started_at).checked_sub(since.elapsed()) {
                step.next = step.next.into_iter().chain([now + left]).min();
            } else {
                let is_here = |id: &AllocId| state.allocation(*id).is_some_and(|row| row.node_id == node);
                step.leave.retain(|id| !is_here(id));
                step.leave.extend(self::step(state, &Permits::new(), force_at).leave.into_iter().filter(is_here));
            }
        }
    }
}

impl Controller for Drainer {
    const NAME: &'static str = "drains";
    const ON_ERROR: OnError = OnError::RETRY_SOON;

    fn new(server: &Server) -> Self {
        let (nodes, allocations) = (server.store().watch_table(Table::Nodes), server.store().watch_table(Table::Allocations));
        let downloads = server.store().watch_table(Table::Downloads);
        Self { nodes, allocations, downloads, is_draining: false, took: Duration::ZERO, next: None, postdated: BTreeMap::new() }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.nodes.mark_unchanged();
        self.allocations.mark_unchanged();
        self.downloads.mark_unchanged();
        let state = server.store().load();
        let now = Timestamp::now();
        let began = tokio::time::Instant::now();
        let mut step = blocking::in_place(|| step(&state, &server.gate.permits(), now));
        let orders = blocking::in_place(|| moves::for_drain(&state, &step.leave, now));
        self.took = began.elapsed();
        let writes = server.download_writes(&state, orders);
        if !writes.is_empty() {
            server
                .propose(Command::WriteObjects { writes })
                .await
                .map_err(|error| RoundError::new("a drain cannot continue yet", error))?;
            // The write causes another round, which sees the orders.
            step.leave.clear();
        }
        moves::hold_back(&state, &mut step.leave, now);
        pass_gate(server, &mut step.leave).await;
        self.force_postdated(&state, &mut step, now);
        self.next = step.next;
        self.is_draining = state.nodes().any(|node| node.drain.is_some());
        if enabled!(Level::DEBUG) {
            blocking::in_place(|| log_waits(&state, &server.gate.permits(), now));
        }
        execute(server, &state, &step, now).await.map_err(|error| RoundError::new("a drain cannot continue yet", error))
    }

    async fn wait(&mut self, _: &Server) {
        // For large services a step takes long. The pause leaves half of the time to other work.
        tokio::time::sleep(self.took).await;
        tokio::select! {
            () = changed(&mut self.nodes) => {}
            () = changed(&mut self.allocations), if self.is_draining => {}
            () = changed(&mut self.downloads), if self.is_draining => {}
            () = tokio::time::sleep(RECHECK), if self.is_draining => {}
            () = until(self.next) => {}
        }
    }
}

fn log_waits(state: &State, permits: &Permits, now: Timestamp) {
    let mut budgets = MoveBudgets::new(state, permits, now);
    for node in state.nodes().filter(|node| node.drain.is_some()) {
        for (instance, reason) in waits(state, node, &mut budgets, now) {
            debug!(node = %node.id, alloc = %instance.id, %reason, "a drain waits");
        }
    }
}

/// Keeps the allocations that may still leave. Another act may have taken their budget since they were chosen.
async fn pass_gate(server: &Server, leaving: &mut Vec<AllocId>) {
    if leaving.is_empty() {
        return;
    }
    let passage = server.gate.enter().await;
    let current = blocking::in_place(|| step(&server.store().load(), &passage.permits, Timestamp::now()));
    let allowed: BTreeSet<AllocId> = current.leave.into_iter().collect();
    leaving.retain(|allocation| allowed.contains(allocation));
    server.gate.permit(leaving.iter().copied());
}

/// What makes the scheduler move these allocations.
pub(super) fn migration(state: &State, leaving: &[AllocId], now: Timestamp) -> (Vec<(AllocId, DesiredTransition)>, Vec<Evaluation>) {
    let migrate = DesiredTransition { migrate: true, ..DesiredTransition::default() };
    let transitions = leaving.iter().map(|id| (*id, migrate)).collect();
    let jobs: BTreeSet<&JobKey> = leaving.iter().filter_map(|id| state.allocation(*id)).map(|row| &row.job.key).collect();
    let evaluations =
        jobs.into_iter().filter_map(|key| state.job(key)).map(|job| evaluation_of(job, EvalTrigger::NodeDrain, now)).collect();
    (transitions, evaluations)
}

async fn execute(server: &Server, state: &State, step: &Step, now: Timestamp) -> Result<(), ServerError> {
    if !step.leave.is_empty() {
        let (transitions, evaluations) = migration(state, &step.leave, now);
        server.propose(Command::SetDesiredTransitions { transitions, evaluations, at: now }).await?;
    }
    for node in &step.done {
        // The operator may have ended this drain or started another one in the meantime.
        let drain_in = |state: &State| state.node(*node).and_then(|row| row.drain.clone());
        if drain_in(&server.store().load()) != drain_in(state) {
            continue;
        }
        info!(%node, "drained");
        let command = Command::SetNodeDrain {
            node: *node,
            drain: None,
            eligibility: Eligibility::Ineligible,
            evaluations: Vec::new(),
            at: now,
            event: Some(NodeEventKind::DrainCompleted),
            record: state.node(*node).and_then(|row| row.ended_drain(DrainStatus::Complete, now)).map(Box::new),
        };
        server.propose(command).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
