//! The scheduler's read-only view of the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use pannier_model::cluster_network::Phase;
use pannier_model::download::{Download, Purpose};
use pannier_model::fit::Usage;
use pannier_model::group::VolumeRequest;
use pannier_model::node_revert::NodeRevert;
use pannier_model::queue::{LastStart, Series};
use pannier_model::quota_usage::{QuotaState, ShareUsage};
use pannier_model::rebalance::Rebalance;
use pannier_model::scheduler_config::{SchedulerAlgorithm, SchedulerConfig};
use pannier_model::start_failure::{FailedStarts, Work};
use pannier_model::volume_access::NamedVolumes;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::workflow::{StepStatus, StepWork};
use pannier_model::{AllocId, Allocation, Deployment, DeploymentId, Evaluation, Job, JobKey, JobRef, Node, NodeId, Text, Volume, VolumeId};
use pannier_scheduler::StateView;
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// One immutable version of the state.
pub struct View<'a>(pub &'a State);

impl StateView for View<'_> {
    fn index(&self) -> u64 {
        self.0.index()
    }

    fn config(&self) -> &SchedulerConfig {
        self.0.scheduler_config()
    }

    fn revert_detail(&self, revert: &NodeRevert) -> String {
        self.0.revert_detail(revert)
    }

    fn has_cluster_network(&self) -> bool {
        self.0.network_settings().is_some_and(|settings| settings.phase == Phase::On)
    }

    fn algorithm_in(&self, node_pool: &str) -> SchedulerAlgorithm {
        self.0.scheduler_config().algorithm_in(self.0.node_pool(node_pool).map(Arc::as_ref))
    }

    fn job(&self, key: &JobKey) -> Option<Arc<Job>> {
        self.0.job(key).cloned()
    }

    fn job_spec(&self, job: &JobRef) -> Option<Arc<Job>> {
        self.0.specification(job).cloned()
    }

    fn job_versions(&self, key: &JobKey) -> Vec<Arc<Job>> {
        self.0.job_versions(key)
    }

    fn node(&self, id: NodeId) -> Option<Arc<Node>> {
        self.0.node(id).cloned()
    }

    fn nodes(&self) -> Box<dyn Iterator<Item = Arc<Node>> + '_> {
        Box::new(self.0.nodes().cloned())
    }

    fn allocation(&self, id: AllocId) -> Option<Arc<Allocation>> {
        self.0.allocation(id).cloned()
    }

    fn allocations_of_job(&self, key: &JobKey) -> Vec<Arc<Allocation>> {
        self.0.allocations_of_job(key).cloned().collect()
    }

    fn allocations_on_node(&self, id: NodeId) -> Vec<Arc<Allocation>> {
        self.0.allocations_on_node(id).cloned().collect()
    }

    fn usage_on_node(&self, node: &Node) -> Usage {
        self.0.usage_of(node.id).map(|usage| Usage::clone(usage)).unwrap_or_default()
    }

    fn share_usage(&self, namespace: &str) -> Option<ShareUsage> {
        self.0.share_usage(namespace)
    }

    fn quota_of(&self, namespace: &str) -> Option<QuotaState> {
        self.0.quota_of(namespace).map(|quota| self.0.quota_state(quota))
    }

    fn latest_deployment(&self, key: &JobKey) -> Option<Arc<Deployment>> {
        self.0.latest_deployment(key).cloned()
    }

    fn is_release_cancelled(&self, version: &Job) -> bool {
        crate::projects::is_release_cancelled(self.0, version)
    }

    fn is_guarded_by_release(&self, version: &Job) -> bool {
        crate::projects::is_guarded_by_release(self.0, version)
    }

    fn downloads_of(&self, deployment: DeploymentId) -> Option<Vec<Arc<Download>>> {
        Some(self.0.downloads_for(Purpose::Update(deployment)).cloned().collect())
    }

    fn open_evaluations_of_job(&self, key: &JobKey) -> Vec<Arc<Evaluation>> {
        self.0.open_evaluations_of_job(key).cloned().collect()
    }

    fn step_work(&self, job: &Job) -> Option<StepWork> {
        self.0.step_work(job)
    }

    fn steps(&self, job: &Job) -> Vec<StepStatus> {
        self.0.steps(job)
    }

    fn last_start(&self, series: &Series) -> Option<LastStart> {
        self.0.last_start(series).cloned()
    }

    fn follows_earlier_run(&self, evaluation: &Evaluation) -> bool {
        self.0.follows_earlier_run(evaluation)
    }

    fn work_of(&self, job: &Job, group: &Text) -> Option<Work> {
        self.0.work_of(job, group)
    }

    fn failed_starts(&self, work: &Work) -> BTreeMap<NodeId, FailedStarts> {
        self.0.failed_starts(work).map(|(node, starts)| (node, starts.clone())).collect()
    }

    fn planned_node(&self, alloc: AllocId) -> Option<NodeId> {
        let prepared = self.0.downloads_for(Purpose::Drain(alloc)).find(|row| row.failure().is_none());
        prepared.map(|row| row.key.node).or_else(|| self.0.object::<Rebalance>(&())?.target_of(alloc))
    }

    fn has_volumes(&self) -> bool {
        self.0.volumes().next().is_some()
    }

    fn volumes_for(&self, namespace: &str, request: &VolumeRequest) -> Vec<Arc<Volume>> {
        self.0.volumes_for(namespace, request).cloned().collect()
    }

    fn volumes_on_node(&self, id: NodeId) -> Vec<Arc<Volume>> {
        self.0.volumes_of_node(id).cloned().collect()
    }

    fn named_volumes(&self, namespace: &str, name: &Text) -> NamedVolumes {
        self.0.named_volumes(namespace, name, None)
    }

    fn lacks_site_data(&self, job: &Job, node: &Node) -> bool {
        self.0.lacks_site_data(job, node)
    }

    fn former_boxes(&self, node: &Node) -> Vec<NodeId> {
        let Some(site) = node.site().and_then(|name| self.0.site(name)) else { return Vec::new() };
        let replaced = site.replacement.iter().filter(|replacement| replacement.new == Some(node.id));
        site.retired.keys().copied().chain(replaced.map(|replacement| replacement.old)).collect()
    }

    fn is_urgent_at(&self, node: &Node, version: &JobRef) -> bool {
        node.site().and_then(|name| self.0.site(name)).is_some_and(|site| site.urgent_versions.contains(version))
    }

    fn failure_cause(&self, allocation: &Allocation) -> Option<String> {
        self.0.failure_cause(allocation)
    }

    fn is_retired(&self, node: NodeId) -> bool {
        self.0.is_retired(node)
    }

    fn is_revoked(&self, node: NodeId) -> bool {
        self.0.is_node_revoked(node)
    }

    fn adoption_advice(&self, volume: &Volume) -> Option<String> {
        let other = self.0.copy_on_other_node(volume)?;
        let node = &other.list.node_name;
        let command = other.command("adopt");
        Some(format!("the ready node {node} reports the same copy; if it has the original disk, use that data: `{command}`"))
    }

    fn fallback_advice(&self, volume: &Volume) -> Option<String> {
        self.0.standby_advice(volume)
    }

    fn last_backup(&self, volume: VolumeId) -> Option<Timestamp> {
        Some(self.0.object::<Backups>(&BackupSubject::Volume(volume))?.newest()?.time)
    }
}
