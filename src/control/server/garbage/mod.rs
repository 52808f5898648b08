//! Decides which rows the garbage collection removes: a pure function of the state and the time.

pub(crate) mod batches;
pub(crate) mod collector;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::{
    AllocClientStatus, AllocId, Allocation, DeploymentStatus, EvalId, Job, JobKey, JobStatus, JobType, Node, NodeId, NodeStatus, StopReason,
};
use pannier_state::State;
use pannier_state::command::Collected;
use pannier_util::clock::Timestamp;

/// A site that is closed for some weeks must keep its version until its window. A purged node would get the newest one at once.
const FLEET_NODE_THRESHOLD: Duration = Duration::from_secs(90 * 24 * 3600);

/// How long a row is kept after it has ended. The thresholds are Nomad's, except that for stopped services.
#[derive(Clone, Debug)]
pub struct GarbageConfig {
    pub interval: Duration,
    pub eval_threshold: Duration,
    pub batch_eval_threshold: Duration,
    /// For batch jobs.
    pub job_threshold: Duration,
    /// For the other jobs. `None`: they stay until they are purged, because the cluster may have their only specification.
    pub stopped_service_threshold: Option<Duration>,
    pub node_threshold: Duration,
    pub deployment_threshold: Duration,
    /// For records of runs, batches and unused input files. `system gc` does not shorten it.
    pub run_retention: Duration,
    /// Size limit of all segments of records.
    pub run_record_bytes: u64,
    /// Size limit of all input files.
    pub input_bytes: u64,
}

impl Default for GarbageConfig {
    fn default() -> Self {
        let hour = Duration::from_secs(3600);
        Self {
            interval: Duration::from_secs(300),
            eval_threshold: hour,
            batch_eval_threshold: 24 * hour,
            job_threshold: 4 * hour,
            stopped_service_threshold: None,
            node_threshold: 24 * hour,
            deployment_threshold: hour,
            run_retention: pannier_model::run::DEFAULT_RETENTION,
            run_record_bytes: 1 << 30,
            input_bytes: 10 << 30,
        }
    }
}

impl GarbageConfig {
    /// Thresholds for `system gc`: everything that has ended is collected, independent of its age.
    pub fn everything(&self) -> Self {
        Self {
            interval: self.interval,
            eval_threshold: Duration::ZERO,
            batch_eval_threshold: Duration::ZERO,
            job_threshold: Duration::ZERO,
            stopped_service_threshold: Some(Duration::ZERO),
            node_threshold: Duration::ZERO,
            deployment_threshold: Duration::ZERO,
            ..*self
        }
    }
}

/// The rows to remove. A job is removed with all of its evaluations and allocations. Any other allocation is removed when it is terminal
/// for server and client, old enough, and not needed by a reschedule policy or a batch job.
pub fn collect(state: &State, config: &GarbageConfig, now: Timestamp) -> Collected {
    let mut collected = Collected::default();
    let is_older = |time: Timestamp, threshold: Duration| now.since(time) >= threshold;
    let is_dead = |key| state.job(key).is_none_or(|job| job.status == JobStatus::Dead && (job.stop || job.job_type.is_batch()));
    let shows_notice =
        |job: &Job| state.objects::<HostMaintenance>().any(|row| row.namespace == job.key.namespace && job.serves_host(&row.host));
    let is_over =
        |job: &Job| job.status == JobStatus::Dead && !shows_notice(job) && (job.stop || (job.job_type.is_batch() && !job.is_template()));
    // The result of a job is needed as long as another one depends on it.
    for job in state.jobs().filter(|job| is_over(job) && (job.stop || !state.is_awaited(&job.key)) && !has_run_once(state, job)) {
        // A run gets the `max_running` of its parent at its admission.
        if job.is_template() && state.waiting_runs_of(&job.key) > 0 {
            continue;
        }
        let threshold = if job.job_type.is_batch() { Some(config.job_threshold) } else { config.stopped_service_threshold };
        let Some(threshold) = threshold else { continue };
        let is_quiet = state.evaluations_of_job(&job.key).all(|row| row.is_terminal() && is_older(row.modify_time, threshold))
            && state.allocations_of_job(&job.key).all(|row| !row.occupies() && is_older(row.modify_time, threshold));
        let is_needed = || is_needed_for_rollback(state, job) || state.reserves_routes(job) || has_protected_route(job);
        if is_quiet && is_older(job.submit_time, threshold) && !is_needed() {
            collected.jobs.push(job.key.clone());
        }
    }
    // `collected.jobs` is in the order of the state, which is sorted by key.
    let with_its_job = |jobs: &[JobKey], key: &JobKey| jobs.binary_search(key).is_ok();
    let mut remembered = done_work(state);
    remembered.extend(state.evidence_for_reverts());
    let step_results = step_results(state, config, now);
    remembered.extend(stopped_work(state, config, now));
    for row in state.allocations().filter(|row| row.is_terminal() && !row.occupies()) {
        let job = state.job(&row.job.key);
        let is_batch = job.is_some_and(|job| job.job_type.is_batch());
        let threshold = if is_batch { config.batch_eval_threshold } else { config.eval_threshold };
        // A release in stages counts its failures, and finds the places that it has emptied, in these rows. After a stop, they tell which
        // version has last used the data of each instance.
        let is_in_release =
            || state.latest_deployment(&row.job.key).is_some_and(|latest| latest.progress.is_some() && latest.status.is_active());
        let is_wanted = remembered.contains(&row.id)
            || has_awaited_data(state, row)
            || (job.is_some_and(|job| job.staging.is_some() && (job.stop || is_in_release())));
        let has_failed = row.client_status == AllocClientStatus::Failed && !job.is_some_and(|job| state.is_superseded(job, row));
        let may_be_replaced = has_failed && !row.is_server_terminal() && row.history.next.is_none() && !is_dead(&row.job.key);
        let is_in_restart = job.is_some_and(|job| crate::restarts::needs_allocation(state, job, row));
        let is_over =
            !is_wanted && !step_results.contains(&row.id) && !is_in_restart && !may_be_replaced && is_older(row.modify_time, threshold);
        if is_over || with_its_job(&collected.jobs, &row.job.key) {
            collected.allocations.push(row.id);
        }
    }
    let kept = |id: &pannier_model::AllocId| collected.allocations.binary_search(id).is_err();
    let with_allocations: BTreeSet<EvalId> = state.allocations().filter(|row| kept(&row.id)).map(|row| row.eval_id).collect();
    for row in state.evaluations().filter(|row| row.is_terminal()) {
        let threshold = if row.job_type.is_batch() { config.batch_eval_threshold } else { config.eval_threshold };
        let is_over = is_older(row.modify_time, threshold) || with_its_job(&collected.jobs, &row.job);
        if is_over && !with_allocations.contains(&row.id) {
            collected.evaluations.push(row.id);
        }
    }
    let referred: BTreeSet<_> = state.allocations().filter(|row| !row.is_terminal()).filter_map(|row| row.deployment).collect();
    for row in state.deployments().filter(|row| !row.status.is_active() && is_older(row.modify_time, config.deployment_threshold)) {
        // The latest deployment of a live job is kept. Without it, a version that failed would be rolled out again.
        let is_latest = || state.latest_deployment(&row.job.key).is_some_and(|latest| latest.id == row.id);
        // As long as a job can be reverted to a version, users must be able to see that its deployment did not succeed.
        let is_warning = || row.status != DeploymentStatus::Successful && state.specification(&row.job).is_some();
        let is_remembered = state.job(&row.job.key).is_some_and(|job| job.status != JobStatus::Dead) && (is_latest() || is_warning());
        if !is_remembered && !referred.contains(&row.id) {
            collected.deployments.push(row.id);
        }
    }
    // A node is removed together with its last allocations, or later.
    collected.nodes = expired_nodes(state, config, now).filter(|node| state.allocations_on_node(*node).all(|row| !kept(&row.id))).collect();
    collected
}

/// Without the job, the requests for such a route would go to another one, without its checks.
fn has_protected_route(job: &Job) -> bool {
    !job.job_type.is_batch() && job.routes().iter().any(|(_, routed)| routed.ingress.restricts())
}

/// Whether its replacement may be waiting for the `VOLUME` of its image on an absent node. Without the row, that would start empty.
fn has_awaited_data(state: &State, row: &Allocation) -> bool {
    row.history.next.is_none()
        && state.node(row.node_id).is_some_and(|node| node.status != NodeStatus::Ready)
        && state.job(&row.job.key).is_some_and(|job| job.job_type == JobType::Service)
        && StopReason::of(row) != Some(StopReason::NotNeeded)
        && row.has_written_image_volume()
}

/// The nodes that have been down for too long. A node stays as long as it is held, or has the data of a volume.
fn expired_nodes(state: &State, config: &GarbageConfig, now: Timestamp) -> impl Iterator<Item = NodeId> {
    let threshold = config.node_threshold;
    let has_expired = move |node: &&Arc<Node>| {
        let is_staged = |row: &Arc<Allocation>| row.occupies() && state.job(&row.job.key).is_some_and(|job| job.staging.is_some());
        let threshold = if state.allocations_on_node(node.id).any(is_staged) { threshold.max(FLEET_NODE_THRESHOLD) } else { threshold };
        now.since(node.status_updated_at) >= threshold && node.hold_at(now).is_none()
    };
    let down = state.nodes().filter(|node| node.status == NodeStatus::Down).filter(has_expired);
    down.map(|node| node.id).filter(move |node| state.volumes_of_node(*node).next().is_none() && !state.has_current_copies(*node))
}

/// The expired nodes on which only instances of system jobs are left. Nothing ever replaces those, so they end with a purge of their node.
fn nodes_to_purge(state: &State, config: &GarbageConfig, now: Timestamp) -> Vec<NodeId> {
    let is_system = |row: &Allocation| state.specification(&row.job).is_some_and(|job| job.job_type == JobType::System);
    let has_only_such = |node: &NodeId| {
        let mut left = state.allocations_on_node(*node).filter(|row| row.occupies()).peekable();
        left.peek().is_some() && left.all(|row| state.is_unreplaced(row) && is_system(row))
    };
    expired_nodes(state, config, now).filter(has_only_such).collect()
}

/// Whether a rollback could bring this job back, in a project that runs or still has its main job.
fn is_needed_for_rollback(state: &State, job: &Job) -> bool {
    let keeps_it = |other: &Job| !other.stop || (other.key != job.key && other.project() == Some(&*other.key.id));
    job.project_key().is_some_and(|project| state.jobs_of_project(&project).iter().any(|other| keeps_it(other)))
        && state.job_versions(&job.key).iter().any(|version| state.is_kept_by_release(version))
}

/// Whether the job has the result of a `run_once` step. Without the job, its next start would repeat the step, so only a purge removes it.
fn has_run_once(state: &State, job: &Job) -> bool {
    if job.has_steps_per_node() {
        return state.allocations_of_job(&job.key).any(|run| run.is_finished_work() && job.is_step_per_node(&run.group));
    }
    let mut steps = job.groups.iter().filter(|group| group.run_once).filter_map(|group| state.step(&job.key, &group.name));
    steps.any(|step| step.ended.count() > step.failed.count() || step.stable.is_some())
}

/// The latest success of each `run_once` group of a system job on each node that stays. Without it, the group would run there again.
fn step_results(state: &State, config: &GarbageConfig, now: Timestamp) -> BTreeSet<AllocId> {
    let is_empty = |node: &NodeId| state.allocations_on_node(*node).all(|allocation| !allocation.occupies());
    let leaving: BTreeSet<NodeId> = expired_nodes(state, config, now).filter(is_empty).collect();
    let mut latest = BTreeMap::new();
    for job in state.jobs().filter(|job| job.has_steps_per_node()) {
        for run in state.allocations_of_job(&job.key).filter(|run| run.is_finished_work() && job.is_step_per_node(&run.group)) {
            if state.node(run.node_id).is_some() && !leaving.contains(&run.node_id) {
                let known = latest.entry((&job.key, &run.group, run.node_id)).or_insert((0, run.id));
                *known = (run.create_index, run.id).max(*known);
            }
        }
    }
    latest.into_values().map(|(_, id)| id).collect()
}

/// The allocations that keep their successors stopped. An instance of a system job does not move, so it expires with its node.
fn stopped_work(state: &State, config: &GarbageConfig, now: Timestamp) -> Vec<AllocId> {
    let expired: BTreeSet<NodeId> = expired_nodes(state, config, now).collect();
    let mut remembered = Vec::new();
    for job in state.jobs() {
        for row in crate::nodes::stopped_tasks::predecessors(state, job) {
            let has_node = state.node(row.node_id).is_some() && !expired.contains(&row.node_id);
            if has_node || job.job_type != JobType::System {
                remembered.push(row.id);
            }
        }
    }
    remembered
}

/// For each instance name of a batch job, the newest allocation that was stopped and the newest one that was not. The scheduler needs them
/// to know which work is done, even after the whole job has finished.
fn done_work(state: &State) -> BTreeSet<AllocId> {
    let mut remembered = BTreeSet::new();
    for job in state.jobs().filter(|job| job.job_type.is_batch() && !job.stop) {
        let mut newest = BTreeMap::new();
        for row in state.allocations_of_job(&job.key).filter(|row| row.history.next.is_none()) {
            let name = if job.job_type == JobType::SysBatch { row.node_id.0 } else { row.index.into() };
            let age = newest.entry((row.group.clone(), name, row.is_server_terminal())).or_insert((0, row.id));
            *age = (row.create_index, row.id).max(*age);
        }
        remembered.extend(newest.into_values().map(|(_, id)| id));
    }
    remembered
}

#[cfg(test)]
mod tests;
