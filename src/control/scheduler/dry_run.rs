//! What registering a job would do, without doing it (`job plan`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::decision::Decision;
use super::reconcile::ChangeCounts;
use super::{DueJob, Scheduler, StateView, Touched};
use pannier_model::group::VolumeRequest;
use pannier_model::plan::{Placement, PlacementMetrics};
use pannier_model::quota_usage::QuotaState;
use pannier_model::scheduler_config::{SchedulerAlgorithm, SchedulerConfig};
use pannier_model::start_failure::{FailedStarts, Work};
use pannier_model::volume_access::NamedVolumes;
use pannier_model::workflow::{StepStatus, StepWork};
use pannier_model::{
    AllocId, Allocation, Deployment, EvalId, EvalTrigger, Evaluation, Job, JobKey, JobRef, Node, NodeId, Text, Volume, VolumeId,
};
use pannier_util::clock::Timestamp;

/// The changes that a registration would bring.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DryRun {
    /// For each group, how many instances each kind of change would affect.
    pub groups: BTreeMap<Text, ChangeCounts>,
    /// Why groups could not be placed completely.
    pub failed: BTreeMap<Text, Arc<PlacementMetrics>>,
    /// When the next failed allocation would be rescheduled, if one waits.
    pub next_attempt: Option<Timestamp>,
    /// Allocations of other jobs that would be preempted.
    pub evicted: Vec<AllocId>,
    /// About instances that would leave the data of a host volume behind.
    pub warnings: Vec<String>,
}

/// Decides as if `job` were registered now. The indexes of `job` need not be filled in.
pub fn dry_run(view: &dyn StateView, job: &Job, now: Timestamp) -> DryRun {
    let decision = simulate(view, as_registered(view, job), now);
    let failed = decision.reported_failures();
    let Decision { change_counts, waiting_allocations, evicted, placements, .. } = decision;
    let mut warnings = Vec::new();
    for Placement { group, metrics, .. } in &placements {
        warnings.extend(metrics.left_volumes.iter().map(|left| format!("{group}[{}] moves to another node: {left}", left.instance)));
    }
    DryRun {
        warnings,
        groups: change_counts,
        failed,
        evicted: evicted.into_iter().map(|allocation| allocation.id).collect(),
        next_attempt: waiting_allocations.iter().filter(|waiting| !waiting.disconnected).filter_map(|waiting| waiting.at).min(),
    }
}

/// What the scheduler would decide now if `job` replaced the job that is registered under its name.
pub fn simulate(view: &dyn StateView, job: Job, now: Timestamp) -> Decision {
    let primary = Evaluation::pending(EvalId(0), job.key.clone(), job.job_type, job.priority, EvalTrigger::JobRegister, now);
    let due = DueJob { key: job.key.clone(), primary: Arc::new(primary), others: Vec::new() };
    let overlaid = Overlaid { view, job: Arc::new(job) };
    let mut scheduler = Scheduler::for_forecast();
    scheduler.observe(&overlaid, &Touched::default());
    scheduler.decide(&overlaid, &due, 0, now)
}

/// The job with the indexes that its registration would give it: an unchanged one keeps its reference.
fn as_registered(view: &dyn StateView, job: &Job) -> Job {
    let mut job = job.clone();
    job.job_modify_index = view.index() + 1;
    job.predict_counts(view.job(&job.key).as_deref());
    match view.job(&job.key) {
        Some(current) => {
            let unchanged = current.same_specification(&job);
            job.create_index = current.create_index;
            job.version = current.version + u64::from(!unchanged);
            if unchanged {
                job.job_modify_index = current.job_modify_index;
            }
        }
        None => {
            job.create_index = view.index() + 1;
            job.version = 0;
        }
    }
    job
}

/// The state with one job in place of what is registered under its name.
struct Overlaid<'a> {
    view: &'a dyn StateView,
    job: Arc<Job>,
}

impl StateView for Overlaid<'_> {
    fn index(&self) -> u64 {
        self.view.index()
    }

    fn config(&self) -> &SchedulerConfig {
        self.view.config()
    }

    fn has_cluster_network(&self) -> bool {
        self.view.has_cluster_network()
    }

    fn algorithm_in(&self, node_pool: &str) -> SchedulerAlgorithm {
        self.view.algorithm_in(node_pool)
    }

    fn job(&self, key: &JobKey) -> Option<Arc<Job>> {
        if *key == self.job.key { Some(Arc::clone(&self.job)) } else { self.view.job(key) }
    }

    fn job_spec(&self, job: &JobRef) -> Option<Arc<Job>> {
        if *job == self.job.reference() { Some(Arc::clone(&self.job)) } else { self.view.job_spec(job) }
    }

    fn job_versions(&self, key: &JobKey) -> Vec<Arc<Job>> {
        self.view.job_versions(key)
    }

    fn node(&self, id: NodeId) -> Option<Arc<Node>> {
        self.view.node(id)
    }

    fn nodes(&self) -> Box<dyn Iterator<Item = Arc<Node>> + '_> {
        self.view.nodes()
    }

    fn allocation(&self, id: AllocId) -> Option<Arc<Allocation>> {
        self.view.allocation(id)
    }

    fn allocations_of_job(&self, key: &JobKey) -> Vec<Arc<Allocation>> {
        self.view.allocations_of_job(key)
    }

    fn allocations_on_node(&self, id: NodeId) -> Vec<Arc<Allocation>> {
        self.view.allocations_on_node(id)
    }

    fn usage_on_node(&self, node: &Node) -> pannier_model::fit::Usage {
        self.view.usage_on_node(node)
    }

    fn quota_of(&self, namespace: &str) -> Option<QuotaState> {
        self.view.quota_of(namespace)
    }

    fn latest_deployment(&self, key: &JobKey) -> Option<Arc<Deployment>> {
        self.view.latest_deployment(key)
    }

    fn open_evaluations_of_job(&self, key: &JobKey) -> Vec<Arc<Evaluation>> {
        self.view.open_evaluations_of_job(key)
    }

    fn step_work(&self, job: &Job) -> Option<StepWork> {
        self.view.step_work(job)
    }

    fn steps(&self, job: &Job) -> Vec<StepStatus> {
        self.view.steps(job)
    }

    fn work_of(&self, job: &Job, group: &Text) -> Option<Work> {
        self.view.work_of(job, group)
    }

    fn failed_starts(&self, work: &Work) -> BTreeMap<NodeId, FailedStarts> {
        self.view.failed_starts(work)
    }

    fn has_volumes(&self) -> bool {
        self.view.has_volumes()
    }

    fn volumes_for(&self, namespace: &str, request: &VolumeRequest) -> Vec<Arc<Volume>> {
        self.view.volumes_for(namespace, request)
    }

    fn volumes_on_node(&self, id: NodeId) -> Vec<Arc<Volume>> {
        self.view.volumes_on_node(id)
    }

    fn named_volumes(&self, namespace: &str, name: &Text) -> NamedVolumes {
        self.view.named_volumes(namespace, name)
    }

    fn lacks_site_data(&self, job: &Job, node: &Node) -> bool {
        self.view.lacks_site_data(job, node)
    }

    fn former_boxes(&self, node: &Node) -> Vec<NodeId> {
        self.view.former_boxes(node)
    }

    fn is_retired(&self, node: NodeId) -> bool {
        self.view.is_retired(node)
    }

    fn is_revoked(&self, node: NodeId) -> bool {
        self.view.is_revoked(node)
    }

    fn adoption_advice(&self, volume: &Volume) -> Option<String> {
        self.view.adoption_advice(volume)
    }

    fn fallback_advice(&self, volume: &Volume) -> Option<String> {
        self.view.fallback_advice(volume)
    }

    fn last_backup(&self, volume: VolumeId) -> Option<Timestamp> {
        self.view.last_backup(volume)
    }
}
