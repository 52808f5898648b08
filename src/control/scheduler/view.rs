//! What the scheduler reads of the cluster state. The `state` crate implements it on a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use pannier_model::download::Download;
use pannier_model::fit::Usage;
use pannier_model::group::VolumeRequest;
use pannier_model::node_revert::NodeRevert;
use pannier_model::queue::{LastStart, Series};
use pannier_model::quota_usage::{QuotaState, ShareUsage};
use pannier_model::scheduler_config::{SchedulerAlgorithm, SchedulerConfig};
use pannier_model::start_failure::{FailedStarts, Work};
use pannier_model::volume_access::NamedVolumes;
use pannier_model::workflow::{StepStatus, StepWork};
use pannier_model::{AllocId, Allocation, Deployment, DeploymentId, Evaluation, Job, JobKey, JobRef, Node, NodeId, Text, Volume, VolumeId};
use pannier_util::clock::Timestamp;

/// A consistent snapshot of the state: all responses of one view belong to the same Raft index.
pub trait StateView {
    /// The Raft index of this snapshot.
    fn index(&self) -> u64;
    fn config(&self) -> &SchedulerConfig;
    /// The placement algorithm for jobs in this node pool.
    fn algorithm_in(&self, node_pool: &str) -> SchedulerAlgorithm;
    /// The newest specification, also when the job is stopped; `None` once it is purged.
    fn job(&self, key: &JobKey) -> Option<Arc<Job>>;
    /// The specification that an allocation runs.
    fn job_spec(&self, job: &JobRef) -> Option<Arc<Job>>;
    /// The versions of the job that are still known, newest first.
    fn job_versions(&self, key: &JobKey) -> Vec<Arc<Job>>;
    fn node(&self, id: NodeId) -> Option<Arc<Node>>;
    fn nodes(&self) -> Box<dyn Iterator<Item = Arc<Node>> + '_>;
    /// Whether a volume of the node's site that the job needs is not on the node, or belongs to another site.
    fn lacks_site_data(&self, _job: &Job, _node: &Node) -> bool {
        false
    }
    /// Whether the node can never return, although it is still listed.
    fn is_revoked(&self, _node: NodeId) -> bool {
        false
    }
    /// Whether the node was replaced, or its site closed.
    fn is_retired(&self, _node: NodeId) -> bool {
        false
    }
    /// The boxes whose place the node has taken at its site, or is taking.
    fn former_boxes(&self, _node: &Node) -> Vec<NodeId> {
        Vec::new()
    }
    /// Whether an operator wants this version at the node's site without waiting for a window.
    fn is_urgent_at(&self, _node: &Node, _version: &JobRef) -> bool {
        false
    }
    /// What the node has reported about an instance that has failed.
    fn failure_cause(&self, _allocation: &Allocation) -> Option<String> {
        None
    }
    /// What has happened on a node that goes back, with the names that users have for the versions.
    fn revert_detail(&self, revert: &NodeRevert) -> String {
        revert.detail()
    }
    fn allocation(&self, id: AllocId) -> Option<Arc<Allocation>>;
    /// Every allocation of the job that is still recorded, terminal ones included, in a stable order.
    fn allocations_of_job(&self, key: &JobKey) -> Vec<Arc<Allocation>>;
    fn allocations_on_node(&self, id: NodeId) -> Vec<Arc<Allocation>>;
    /// The resources that allocations and volumes hold on a node.
    fn usage_on_node(&self, node: &Node) -> Usage {
        let mut usage = Usage::default();
        self.allocations_on_node(node.id).iter().filter(|row| row.holds_capacity()).for_each(|row| usage.add(node, row));
        usage
    }
    /// What a namespace uses. `None` if this is not counted, because there is only the namespace `default`.
    fn share_usage(&self, _namespace: &str) -> Option<ShareUsage> {
        None
    }
    fn quota_of(&self, _namespace: &str) -> Option<QuotaState> {
        None
    }
    fn latest_deployment(&self, key: &JobKey) -> Option<Arc<Deployment>>;
    /// Whether the release of a Compose project undoes this version if it fails. Its deployment then reverts nothing.
    fn is_guarded_by_release(&self, _version: &Job) -> bool {
        false
    }
    /// Whether the release of a Compose project to its sites was cancelled, and has left this version registered.
    fn is_release_cancelled(&self, _version: &Job) -> bool {
        false
    }
    /// `None` in a view for plans and explanations, which show an update without its wait for downloads.
    fn downloads_of(&self, _deployment: DeploymentId) -> Option<Vec<Arc<Download>>> {
        None
    }
    /// The pending and the blocked ones.
    fn open_evaluations_of_job(&self, key: &JobKey) -> Vec<Arc<Evaluation>>;
    /// `None` for a job that has no steps, and does not wait for earlier runs.
    fn step_work(&self, _job: &Job) -> Option<StepWork> {
        None
    }
    /// Empty for a job without steps.
    fn steps(&self, _job: &Job) -> Vec<StepStatus> {
        Vec::new()
    }
    fn last_start(&self, _series: &Series) -> Option<LastStart> {
        None
    }
    /// Whether the turn of a blocked evaluation depends on other runs of its series.
    fn follows_earlier_run(&self, _evaluation: &Evaluation) -> bool {
        false
    }
    /// `None` for a job whose failed starts are not counted.
    fn work_of(&self, _job: &Job, _group: &Text) -> Option<Work> {
        None
    }
    /// The nodes on which the last start of the work has failed.
    fn failed_starts(&self, _work: &Work) -> BTreeMap<NodeId, FailedStarts> {
        BTreeMap::new()
    }
    /// The node to which a rebalancing moves this allocation, or which has downloaded for it during a drain.
    fn planned_node(&self, _alloc: AllocId) -> Option<NodeId> {
        None
    }
    /// Whether new allocations get addresses in the cluster network.
    fn has_cluster_network(&self) -> bool {
        false
    }
    /// Whether the cluster manages any volume.
    fn has_volumes(&self) -> bool {
        false
    }
    /// The volumes that any instance could use for this block, deleted ones included.
    fn volumes_for(&self, _namespace: &str, _request: &VolumeRequest) -> Vec<Arc<Volume>> {
        Vec::new()
    }
    /// Deleted ones included.
    fn volumes_on_node(&self, _id: NodeId) -> Vec<Arc<Volume>> {
        Vec::new()
    }
    fn named_volumes(&self, _namespace: &str, name: &Text) -> NamedVolumes {
        NamedVolumes { name: name.clone(), ..NamedVolumes::default() }
    }
    /// The advice to wait for a standby or to use its copy, if that goes before the volume's backups.
    fn fallback_advice(&self, _volume: &Volume) -> Option<String> {
        None
    }
    /// The advice to adopt the volume's own copy, if another ready node reports it.
    fn adoption_advice(&self, _volume: &Volume) -> Option<String> {
        None
    }
    /// The time of the newest backup that can be restored.
    fn last_backup(&self, _volume: VolumeId) -> Option<Timestamp> {
        None
    }
}
