//! Operations on allocations, and the evaluations that result from nodes' reports.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use super::{Registered, Server, ServerError, evaluation_of};
use pannier_model::allocation::{Common, DesiredTransition};
use pannier_model::{
    AllocClientStatus, AllocId, Allocation, AllocationUpdate, Deployment, DeploymentId, EvalTrigger, Evaluation, Job, JobKey, StopReason,
    Task, TaskState, event_kind,
};
use pannier_raft::Consistency;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// How long health reports for a deployment are collected before an evaluation: 0.2 s for 10,000 instances, not at all for 100.
const INTERVAL_PER_INSTANCE: Duration = Duration::from_micros(20);
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_secs(5);

impl Server {
    /// Stops an allocation. The scheduler places another one; with `reschedule`, it does so as after a failure.
    pub async fn stop_allocation(&self, id: AllocId, no_shutdown_delay: bool, reschedule: bool) -> Result<Registered, ServerError> {
        let now = Timestamp::now();
        let state = self.store().load();
        let allocation = state.allocation(id).ok_or(ServerError::NotFound("alloc not found".into()))?;
        let job = state.specification(&allocation.job).ok_or(ServerError::NotFound("job not found".into()))?;
        let evaluation = evaluation_of(job, EvalTrigger::AllocStop, now);
        let eval_id = Some(evaluation.id);
        let is_requested = job.release.is_some();
        // An instance that waits for its turn to move has the mark `migrate` already.
        let reschedule = reschedule || (allocation.desired_transition.migrate && !allocation.is_terminal());
        let transition = DesiredTransition { migrate: !reschedule, reschedule, no_shutdown_delay, is_requested, force_reschedule: false };
        let command = Command::SetDesiredTransitions { transitions: vec![(id, transition)], evaluations: vec![evaluation], at: now };
        let reply = self.propose(command).await?;
        Ok(Registered { eval_id, index: reply.index, job_modify_index: job.job_modify_index })
    }

    /// Writes the reports of nodes to the log. The evaluations that result from them are in the same entry.
    pub(super) async fn update_allocations(&self, mut updates: Vec<AllocationUpdate>) -> Result<(), ServerError> {
        let now = Timestamp::now();
        let knows_all = |state: &State| state.allocations_with_ids(updates.iter().map(|update| update.id)).all(|row| row.is_some());
        let is_expected = |state: &State| knows_all(state) && !updates.iter().any(|update| is_interrupted(state, update));
        if !is_expected(&self.store().load()) {
            // The node may know the allocation, or its stop, from a server that is ahead of this one.
            self.raft().read_barrier(Consistency::Lease).await?;
            fail_interrupted(&self.store().load(), &mut updates);
        }
        if updates.iter().any(|update| is_of_restarted_run(self, update)) {
            self.record_level_before_restart().await;
        }
        let evaluations = evaluations_after(&self.store().load(), &updates, now);
        self.propose(Command::UpdateAllocations { updates, evaluations, at: now }).await?;
        Ok(())
    }
}

fn is_of_restarted_run(server: &Server, update: &AllocationUpdate) -> bool {
    if update.task_states.values().all(|task| task.restarts == 0) {
        return false;
    }
    let state = server.store().load();
    state.allocation(update.id).and_then(|row| state.job(&row.job.key)).is_some_and(|job| job.is_run())
}

/// A node reports an allocation that it has stopped as complete. That is a failure if the servers still wait for its work, as after the
/// restore of a snapshot from before the stop.
pub(super) fn fail_interrupted(state: &State, updates: &mut [AllocationUpdate]) {
    for update in updates.iter_mut().filter(|update| is_interrupted(state, update)) {
        update.client_status = AllocClientStatus::Failed;
        update.client_description = "Stopped by its node before its work was done".into();
    }
}

fn is_interrupted(state: &State, update: &AllocationUpdate) -> bool {
    let has_kill = |task: &TaskState| task.events_of_run().iter().any(|event| *event.kind == *event_kind::KILLED);
    if update.client_status != AllocClientStatus::Complete || !update.task_states.values().any(has_kill) {
        return false;
    }
    // The node repeats its report when it sees the failure, which must not undo it.
    let row = state.allocation(update.id).filter(|row| !row.is_terminal() || row.client_status == AllocClientStatus::Failed);
    let group = row.and_then(|row| {
        let job = state.specification(&row.job)?;
        job.group(&row.group).filter(|group| job.runs_to_end(group))
    });
    let Some(group) = group else { return false };
    let was_killed = |task: &Task| update.task_states.get(&task.name).is_some_and(has_kill);
    let is_sidecar = |task: &Task| task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.sidecar);
    // A successful run also kills tasks: its sidecars, and all others when its leader has ended.
    let has_leader_ended = group.tasks.iter().any(|task| task.leader && !was_killed(task));
    !has_leader_ended && group.tasks.iter().any(|task| !is_sidecar(task) && was_killed(task))
}

/// The newest version of a reported allocation's job, and its latest deployment.
#[derive(Clone, Copy)]
struct CurrentJob<'a> {
    job: &'a Job,
    deployment: Option<&'a Deployment>,
}

impl<'a> CurrentJob<'a> {
    fn of(state: &'a State, key: &JobKey) -> Option<Self> {
        let job: &Job = state.job(key)?;
        Some(Self { job, deployment: state.latest_deployment(key).map(Arc::as_ref) })
    }
}

/// The evaluations that result from the reports, at most one for each job. A job is evaluated if an instance that it needs has ended or a
/// lost one has reconnected. It is also evaluated if its deployment has a new health report, or if a stopped instance frees capacity for
/// another one.
pub(super) fn evaluations_after(state: &State, updates: &[AllocationUpdate], now: Timestamp) -> Vec<Evaluation> {
    let mut evaluations: BTreeMap<JobKey, Evaluation> = BTreeMap::new();
    // A job is looked up once for all allocations that were placed together.
    let mut jobs: BTreeMap<*const Common, Option<CurrentJob<'_>>> = BTreeMap::new();
    for (update, allocation) in updates.iter().zip(state.allocations_with_ids(updates.iter().map(|update| update.id))) {
        let Some(allocation) = allocation else { continue };
        let known = jobs.entry(Arc::as_ptr(&allocation.common)).or_insert_with(|| CurrentJob::of(state, &allocation.job.key));
        let Some(current) = *known else { continue };
        let Some(trigger) = trigger(state, current, allocation, update) else { continue };
        let deployment_id = match trigger {
            EvalTrigger::DeploymentWatcher => allocation.deployment,
            EvalTrigger::AllocStop => current.deployment.map(|row| row.id),
            _ => None,
        };
        let wait_until = deployment_id.and_then(|id| batched_until(state, id, now));
        let evaluation = Evaluation { deployment_id, wait_until, ..evaluation_of(current.job, trigger, now) };
        match evaluations.entry(current.job.key.clone()) {
            Entry::Vacant(free) => _ = free.insert(evaluation),
            // If one reason is urgent, the job is evaluated at once, which covers the other reasons too.
            Entry::Occupied(mut other) if wait_until.is_none() => _ = other.insert(evaluation),
            Entry::Occupied(_) => {}
        }
    }
    evaluations.into_values().collect()
}

/// The time at which a large deployment is evaluated. The cost of an evaluation grows with the deployment's size, but health reports arrive
/// one by one, so they are collected. The times are multiples of the interval, so that all reports within one interval lead to the same
/// evaluation. `None`: at once.
fn batched_until(state: &State, id: DeploymentId, now: Timestamp) -> Option<Timestamp> {
    let total: u32 = state.deployment(id)?.groups.values().map(|group| group.desired_total).fold(0, u32::saturating_add);
    let pace = INTERVAL_PER_INSTANCE.saturating_mul(total).min(MAX_INTERVAL);
    let pace = i64::try_from(pace.as_nanos()).ok().filter(|_| pace >= MIN_INTERVAL)?;
    Some(Timestamp((now.0 / pace + 1) * pace))
}

/// Whether the report may end the wait of another group on the same node, or of a deployment for a step.
fn advances_its_node(job: &Job, allocation: &Allocation, update: &AllocationUpdate) -> bool {
    if !job.has_steps_per_node() || job.stop {
        return false;
    }
    let has_changed = allocation.client_status != update.client_status
        || allocation.task_states != update.task_states
        || allocation.endpoints.passes_checks() != update.endpoints.passes_checks();
    has_changed && (job.is_step_per_node(&allocation.group) || job.has_dependents(&allocation.group))
}

/// Whether the report may let the groups move that the instance has needed.
fn ends_moving_dependent(job: &Job, allocation: &Allocation, update: &AllocationUpdate) -> bool {
    allocation.occupies()
        && update.client_status.is_terminal()
        && matches!(StopReason::of(allocation), Some(StopReason::Migrating | StopReason::VolumeTaken))
        && job.same_node
        && job.group(&allocation.group).is_some_and(|group| !group.depends_on.is_empty())
}

fn trigger(state: &State, current: CurrentJob<'_>, allocation: &Arc<Allocation>, update: &AllocationUpdate) -> Option<EvalTrigger> {
    let job = current.job;
    let active_deployment = current.deployment.filter(|row| row.status.is_active());
    if let Some(report) = update.health
        && allocation.deployment == Some(report.deployment)
        && allocation.health() != Some(report.healthy)
        && (state.deployment(report.deployment).is_some_and(|row| row.status.is_active()) || (!report.healthy && job.reverts_nodes()))
    {
        return Some(EvalTrigger::DeploymentWatcher);
    }
    // A crash fails a stage that is observed, also if the task is restarted.
    let is_staged = |id| state.deployment(id).is_some_and(|row| row.progress.is_some() && row.status.is_active());
    if allocation.health() == Some(true) && allocation.deployment.is_some_and(is_staged) && allocation.task_states != update.task_states {
        return Some(EvalTrigger::DeploymentWatcher);
    }
    if advances_its_node(job, allocation, update) {
        return Some(EvalTrigger::DeploymentWatcher);
    }
    let is_dying = allocation.is_server_terminal() && !allocation.is_client_terminal() && allocation.history.next.is_none();
    let was_held = || state.node(allocation.node_id).is_some_and(|node| node.hold.is_some());
    if is_dying && update.client_status.is_terminal() && (active_deployment.is_some() || was_held() || allocation.is_reverted()) {
        // A deployment waits until a stopped instance has ended and frees capacity. A release may have waited for a held instance.
        return Some(EvalTrigger::AllocStop);
    }
    if ends_moving_dependent(job, allocation, update) {
        return Some(EvalTrigger::NodeDrain);
    }
    // A user has restarted it without the servers, and its node has stopped it at the next contact. It is replaced like any ended service.
    let has_run_again = allocation.client_status == AllocClientStatus::Failed && update.client_status == AllocClientStatus::Complete;
    if has_run_again && allocation.is_current() {
        return Some(EvalTrigger::AllocFailure);
    }
    if allocation.is_terminal() {
        return None;
    }
    if allocation.is_retrying() != update.task_states.values().any(pannier_model::TaskState::is_retrying) {
        return Some(EvalTrigger::AllocFailure);
    }
    let has_started = allocation.client_status == AllocClientStatus::Pending && update.client_status == AllocClientStatus::Running;
    // An update may wait for an instance that is not its own, and so gets no result for it.
    if has_started && active_deployment.is_some_and(|deployment| allocation.deployment != Some(deployment.id)) {
        return Some(EvalTrigger::DeploymentWatcher);
    }
    // A hold or a release in stages may start an instance in an older version, which is then updated in its turn.
    let is_newest = (allocation.job.modify_index, allocation.job.version) == (job.job_modify_index, job.version);
    if has_started && !job.job_type.is_batch() && !is_newest {
        return Some(EvalTrigger::DeploymentWatcher);
    }
    let runs_once = || job.group(&allocation.group).is_some_and(|group| group.run_once);
    let ends_early = || !job.job_type.is_batch() && !runs_once();
    match update.client_status {
        AllocClientStatus::Failed | AllocClientStatus::Lost => Some(EvalTrigger::AllocFailure),
        AllocClientStatus::Complete if ends_early() => Some(EvalTrigger::AllocFailure),
        // A node has reconnected, with allocations whose state was unknown.
        AllocClientStatus::Running if allocation.client_status == AllocClientStatus::Unknown => Some(EvalTrigger::Reconnect),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::plan::Plan;
    use pannier_model::{DeploymentStatus, JobType, NodeId, fixtures};

    #[test]
    fn a_failed_instance_that_ran_again_on_its_node_is_evaluated() {
        for job_type in [JobType::Service, JobType::System] {
            let mut state = State::default();
            let at = Timestamp(1);
            state.add_node(1, at);
            let job = state.register(fixtures::job("a", job_type, 1), at);
            state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 7));
            let id = state.allocations().next().unwrap().id;
            state.report(id, AllocClientStatus::Failed, at);
            let update = |client_status| AllocationUpdate {
                id,
                client_status,
                client_description: "".into(),
                task_states: Default::default(),
                health: None,
                at,
                endpoints: Default::default(),
                outputs: Default::default(),
            };
            assert!(evaluations_after(&state, &[update(AllocClientStatus::Failed)], at).is_empty());
            assert_eq!(evaluations_after(&state, &[update(AllocClientStatus::Complete)], at).len(), 1);
        }
    }

    #[test]
    fn a_roll_out_looks_again_when_a_stopped_instance_ends() {
        for (rolls_out, expected) in [(false, None), (true, Some(EvalTrigger::AllocStop))] {
            let mut state = State::default();
            let at = Timestamp(1);
            state.add_node(1, at);
            let job = state.register(fixtures::job("a", JobType::Service, 1), at);
            state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 7));
            let id = state.allocations().next().unwrap().id;
            let deployment = Deployment {
                id: DeploymentId(1),
                job: job.reference(),
                job_create_index: job.create_index,
                progress: None,
                groups: BTreeMap::new(),
                status: DeploymentStatus::Running,
                status_description: "".into(),
                create_index: 0,
                modify_index: 0,
                create_time: at,
                modify_time: at,
            };
            let new_deployments = if rolls_out { vec![deployment] } else { Vec::new() };
            state.execute(Plan { new_deployments, ..Plan::default() });
            state.stop(id, at);
            let update = AllocationUpdate {
                id,
                client_status: AllocClientStatus::Complete,
                client_description: "".into(),
                task_states: Default::default(),
                health: None,
                at,
                endpoints: Default::default(),
                outputs: Default::default(),
            };
            assert_eq!(evaluations_after(&state, &[update], at).first().map(|evaluation| evaluation.trigger), expected);
        }
    }
}
