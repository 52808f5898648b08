//! The tables and their indexes. Rows are shared (`Arc`), maps are persistent (`imbl`), order is always by key: nothing here
//! depends on a hasher, so every replica walks the same rows in the same order.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::claims::ClaimIndex;
use crate::indexes::deployments::DeploymentIndex;
use crate::indexes::failed_allocations::FailedAllocations;
use crate::indexes::job_features::JobsByFeature;
use crate::indexes::namespace_usage::NamespaceUsage;
use crate::indexes::start_failures::StartFailures;
use crate::jobs::summary::ChildCounts;
use crate::memory::allocation_ids::AllocationIds;
use crate::memory::allocation_table::AllocationTable;
use crate::memory::chunked_set::ChunkedSet;
use crate::memory::specifications::Specifications;
use crate::memory::text_interner::TextInterner;
use crate::network::ingress::Routes;
use crate::network::services::Services;
use crate::objects::{Objects, Table};
use crate::problems::job_sample::JobSample;
use crate::ranges::CreationOrder;
use crate::requests::records::RequestRecords;
use crate::runs::Runs;
use crate::snapshot::restore::StagedRestore;
use crate::visits;
use crate::volumes::VolumeIndex;
use crate::workflows::Workflows;
use pannier_model::autopilot::AutopilotConfig;
use pannier_model::download::Purpose;
use pannier_model::fit::Usage;
pub use pannier_model::job_report::Submission;
use pannier_model::scaling::ScalingEvents;
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::security::ClusterSecurity;
use pannier_model::signing_key::SigningKey;
use pannier_model::variable::{RootKey, Variable, VariableKey};
use pannier_model::version_tag::VersionTag;
use pannier_model::{AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Job, JobKey, JobRef, Node, NodeId, Text};
use pannier_util::clock::Timestamp;

/// An array has no `Default` above 32 items.
#[derive(Clone, PartialEq)]
pub(super) struct TableIndexes(pub(super) [u64; Table::COUNT]);

impl Default for TableIndexes {
    fn default() -> Self {
        Self([0; Table::COUNT])
    }
}

/// The cluster at one log index. `Clone` is a handful of reference counts.
#[derive(Clone, Default, PartialEq)]
pub struct State {
    pub(super) index: u64,
    /// How far `index` is ahead of the log's index: the snapshot of an older cluster may have been restored, and indexes never go back.
    pub(super) index_offset: u64,
    /// Index of the last change per table.
    pub(super) table_indexes: TableIndexes,
    /// Newest specification of each job.
    pub(super) jobs: OrdMap<JobKey, Arc<Job>>,
    /// Every specification that is tracked as a version or still run by an allocation, by `job_modify_index`.
    pub(super) specifications: Specifications,
    /// By `job_modify_index`, like the specification it belongs to.
    pub(super) submissions: OrdMap<(JobKey, u64), Arc<Submission>>,
    /// Parent and child, for jobs that a periodic or parameterized job launched.
    pub(super) children: OrdSet<(JobKey, JobKey)>,
    /// By parent. A parent can have so many children that lists cannot count them.
    pub(super) child_counts: OrdMap<JobKey, ChildCounts>,
    /// The time up to which the launches of each periodic job are settled: launched, skipped, or due before the job was registered.
    pub(super) launches: OrdMap<JobKey, Timestamp>,
    /// Children of parameterized jobs by the idempotency token of their dispatch.
    pub(super) dispatches: OrdMap<(JobKey, Text), JobKey>,
    pub(super) dispatch_tokens: OrdMap<JobKey, (JobKey, Text)>,
    /// The events of each registered job.
    pub(super) scaling_events: OrdMap<JobKey, Arc<ScalingEvents>>,
    /// By the index at which they were added. The newest key signs, all keys verify.
    pub(super) signing_keys: OrdMap<u64, Arc<SigningKey>>,
    pub(super) nodes: OrdMap<NodeId, Arc<Node>>,
    pub(super) allocations: AllocationTable,
    /// Sets within a map, so that a million entries do not each hold the key of their job or node.
    pub(super) allocations_by_job: OrdMap<JobKey, AllocationIds>,
    /// With `alloc_modify_index`, so that changes for a node are found without looking at everything that it runs.
    pub(super) allocations_by_node: OrdMap<NodeId, ChunkedSet<(u64, AllocId)>>,
    pub(super) failed_allocations: FailedAllocations,
    /// The resources that allocations and volumes hold on each registered node.
    pub(super) usage: OrdMap<NodeId, Arc<Usage>>,
    pub(super) namespace_usage: OrdMap<Text, Arc<NamespaceUsage>>,
    /// Index at which allocations of a node were last garbage-collected. A node with older data gets all of its allocations again.
    pub(super) collections: OrdMap<NodeId, u64>,
    pub(super) evaluations: OrdMap<EvalId, Arc<Evaluation>>,
    pub(super) evaluations_by_job: OrdSet<(JobKey, EvalId)>,
    /// Evaluations that are not terminal. A new leader must process them.
    pub(super) open_evaluations: OrdSet<EvalId>,
    pub(super) open_evaluations_by_job: OrdSet<(JobKey, EvalId)>,
    pub(super) deployments: OrdMap<DeploymentId, Arc<Deployment>>,
    /// With the index of their creation.
    pub(super) deployments_by_job: OrdSet<(JobKey, u64, DeploymentId)>,
    pub(super) deployment_index: DeploymentIndex,
    pub(super) creation_order: CreationOrder,
    pub(super) scheduler_config: SchedulerConfig,
    pub(super) objects: Objects,
    pub(super) downloads_by_purpose: OrdSet<(Purpose, NodeId, Text)>,
    pub(super) variables: OrdMap<VariableKey, Arc<Variable>>,
    /// By the index at which they were added. The newest key encrypts variables, all keys decrypt.
    pub(super) root_keys: OrdMap<u64, Arc<RootKey>>,
    /// By `job_modify_index`, like the specification that has the name.
    pub(super) version_tags: OrdMap<(JobKey, u64), Arc<VersionTag>>,
    pub(super) autopilot: AutopilotConfig,
    pub(super) staged_restore: StagedRestore,
    pub(super) security: Arc<ClusterSecurity>,
    /// Index at which each of the newest client requests was applied, so that a retry is not applied twice.
    pub(super) requests: OrdMap<u128, u64>,
    pub(super) requests_by_index: OrdSet<(u64, u128)>,
    pub(super) request_records: RequestRecords,
    pub(super) texts: TextInterner,
    pub(super) services: Services,
    pub(super) routes: Routes,
    pub(super) claims: ClaimIndex,
    pub(super) job_sample: JobSample,
    pub(super) start_failures: StartFailures,
    pub(super) jobs_by_feature: JobsByFeature,
    pub(super) volume_index: VolumeIndex,
    pub(super) workflows: Workflows,
    pub(super) runs: Runs,
}

impl State {
    /// Index of the last applied entry.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Index in the log of the last applied entry.
    pub fn log_index(&self) -> u64 {
        self.index - self.index_offset
    }

    /// The index that the log entry at `log_index` gives to its changes.
    pub fn index_of_entry(&self, log_index: u64) -> u64 {
        log_index + self.index_offset
    }

    /// Index of the last change of `table`, at least 1 (a blocking query must have something to wait on).
    pub fn table_index(&self, table: Table) -> u64 {
        self.table_indexes.0[table as usize].max(1)
    }

    /// The index at which the request with this id was applied. Only the newest few thousand requests are known.
    pub fn applied_at(&self, request: u128) -> Option<u64> {
        self.requests.get(&request).copied()
    }

    pub fn request_records(&self) -> &RequestRecords {
        &self.request_records
    }

    pub fn scheduler_config(&self) -> &SchedulerConfig {
        &self.scheduler_config
    }

    pub fn variable(&self, namespace: &str, path: &str) -> Option<&Arc<Variable>> {
        self.variables.get(&VariableKey { namespace: namespace.into(), path: path.into() })
    }

    /// The variables whose path begins with `prefix`, by namespace and path.
    pub fn variables(&self, prefix: &str) -> impl Iterator<Item = &Arc<Variable>> {
        self.variables.values().inspect(visits::note).filter(move |row| row.key.path.starts_with(prefix))
    }

    /// Keys that variables are encrypted with, oldest first; the last one encrypts.
    pub fn root_keys(&self) -> impl DoubleEndedIterator<Item = &Arc<RootKey>> {
        self.root_keys.values()
    }

    /// The name of this version of a job.
    pub fn version_tag(&self, job: &Job) -> Option<&Arc<VersionTag>> {
        self.version_tags.get(&(job.key.clone(), job.job_modify_index))
    }

    /// The version with this name, of the job that is registered now.
    pub fn tagged_version(&self, key: &JobKey, name: &str) -> Option<Arc<Job>> {
        self.job_versions(key).into_iter().find(|job| self.version_tag(job).is_some_and(|tag| *tag.name == *name))
    }

    pub fn autopilot(&self) -> &AutopilotConfig {
        &self.autopilot
    }

    /// Authorities, tokens and members. No blocking query waits for them, so they are not a [`Table`].
    pub fn security(&self) -> &Arc<ClusterSecurity> {
        &self.security
    }

    pub fn job(&self, key: &JobKey) -> Option<&Arc<Job>> {
        self.jobs.get(key)
    }

    /// All jobs by namespace and id. Each run is a job, so work that repeats should use [`Self::jobs_with`].
    pub fn jobs(&self) -> impl DoubleEndedIterator<Item = &Arc<Job>> {
        self.jobs.values().inspect(visits::note)
    }

    /// The jobs that a periodic or parameterized job launched, by id.
    pub fn children(&self, parent: &JobKey) -> impl Iterator<Item = &Arc<Job>> {
        let first = (parent.clone(), JobKey::new("", ""));
        self.children
            .range(first..)
            .take_while(move |(of, _)| of == parent)
            .inspect(visits::note)
            .filter_map(|(_, child)| self.jobs.get(child))
    }

    /// Every job that a schedule launches and that is not stopped, with the time up to which its launches are settled.
    pub fn periodic_jobs(&self) -> impl Iterator<Item = (&Arc<Job>, Timestamp)> {
        let jobs = self.launches.iter().inspect(visits::note).filter_map(|(key, settled)| Some((self.jobs.get(key)?, *settled)));
        jobs.filter(|(job, _)| job.is_scheduled())
    }

    /// One of [`Self::periodic_jobs`].
    pub fn periodic_job(&self, key: &JobKey) -> Option<(&Arc<Job>, Timestamp)> {
        self.jobs.get(key).filter(|job| job.is_scheduled()).zip(self.launches.get(key).copied())
    }

    /// The child that was dispatched with this idempotency token.
    pub fn dispatched_with(&self, parent: &JobKey, token: &str) -> Option<&Arc<Job>> {
        self.jobs.get(self.dispatches.get(&(parent.clone(), token.into()))?)
    }

    /// The specification that an allocation runs.
    pub fn specification(&self, job: &JobRef) -> Option<&Arc<Job>> {
        self.specifications.find(job)
    }

    /// Tracked versions of the job registered now, newest first.
    pub fn job_versions(&self, key: &JobKey) -> Vec<Arc<Job>> {
        let Some(newest) = self.jobs.get(key) else { return Vec::new() };
        let mut versions: Vec<_> = self
            .specifications
            .range((key.clone(), newest.create_index)..=(key.clone(), u64::MAX))
            .map(|(_, job)| Arc::clone(job))
            .collect();
        versions.reverse();
        versions
    }

    pub fn submission(&self, job: &JobRef) -> Option<&Arc<Submission>> {
        self.submissions.get(&(job.key.clone(), job.modify_index))
    }

    /// The job as a registration stores it, if autoscaling keeps a count that differs from its own.
    pub fn with_scaled_counts(&self, job: &Job) -> Option<Job> {
        job.with_scaled_counts(self.jobs.get(&job.key).filter(|_| self.scheduler_config.autoscaling)?)
    }

    /// Changes to the counts of a job's groups; `None` if there were none yet.
    pub fn scaling_events(&self, key: &JobKey) -> Option<&Arc<ScalingEvents>> {
        self.scaling_events.get(key)
    }

    /// Keys that signatures are checked with, oldest first; the last one signs.
    pub fn signing_keys(&self) -> impl DoubleEndedIterator<Item = &Arc<SigningKey>> {
        self.signing_keys.values()
    }

    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = &Arc<Node>> {
        self.nodes.values().inspect(visits::note)
    }

    pub fn allocation(&self, id: AllocId) -> Option<&Arc<Allocation>> {
        self.allocations.get(&id)
    }

    /// Like [`Self::allocation`] for each id, but quicker for many.
    pub fn allocations_with_ids(&self, ids: impl Iterator<Item = AllocId>) -> impl Iterator<Item = Option<&Arc<Allocation>>> {
        self.allocations.get_each(ids)
    }

    pub fn allocations(&self) -> impl DoubleEndedIterator<Item = &Arc<Allocation>> {
        self.allocations.values().inspect(visits::note)
    }

    /// Allocations of the job with this name, including those of an earlier job with the same name.
    pub fn allocations_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Allocation>> {
        self.allocations_by_job
            .get(key)
            .into_iter()
            .flat_map(AllocationIds::iter)
            .inspect(visits::note)
            .filter_map(|id| self.allocations.get(id))
    }

    /// Sorted by the index of the last change that the node must act on.
    pub fn allocations_on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.allocations_by_node
            .get(&node)
            .into_iter()
            .flat_map(ChunkedSet::iter)
            .inspect(visits::note)
            .filter_map(|(_, id)| self.allocations.get(id))
    }

    /// The allocations on a node with a change after `index` that the node must act on.
    pub fn allocations_changed_on_node(&self, node: NodeId, index: u64) -> impl Iterator<Item = &Arc<Allocation>> {
        let changed = self.allocations_by_node.get(&node).into_iter().flat_map(move |rows| rows.iter_from((index + 1, AllocId(0))));
        self.allocations.get_each(changed.map(|(_, id)| *id)).flatten().inspect(visits::note)
    }

    /// The resources that all allocations and volumes together hold on a registered node.
    pub fn usage_of(&self, node: NodeId) -> Option<&Arc<Usage>> {
        self.usage.get(&node)
    }

    /// Index at which `node` last needed all its assignments again, as after a garbage collection. 0 if never.
    pub fn last_collection(&self, node: NodeId) -> u64 {
        self.collections.get(&node).copied().unwrap_or(0)
    }

    pub fn allocations_of_evaluation(&self, eval: EvalId) -> impl Iterator<Item = &Arc<Allocation>> {
        // This has no index of its own: every allocation would pay for it, and it is rarely used.
        let of_job = self.evaluations.get(&eval).map(|row| self.allocations_of_job(&row.job));
        of_job.into_iter().flatten().filter(move |row| row.eval_id == eval)
    }

    pub fn evaluation(&self, id: EvalId) -> Option<&Arc<Evaluation>> {
        self.evaluations.get(&id)
    }

    pub fn evaluations(&self) -> impl DoubleEndedIterator<Item = &Arc<Evaluation>> {
        self.evaluations.values().inspect(visits::note)
    }

    pub fn evaluations_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Evaluation>> {
        let range = (key.clone(), EvalId(0))..=(key.clone(), EvalId(u128::MAX));
        self.evaluations_by_job.range(range).inspect(visits::note).filter_map(|(_, id)| self.evaluations.get(id))
    }

    /// Those of [`Self::open_evaluations`]. A job that changes often has thousands of others.
    pub fn open_evaluations_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Evaluation>> {
        let range = (key.clone(), EvalId(0))..=(key.clone(), EvalId(u128::MAX));
        self.open_evaluations_by_job.range(range).inspect(visits::note).filter_map(|(_, id)| self.evaluations.get(id))
    }

    /// Pending and blocked evaluations.
    pub fn open_evaluations(&self) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.open_evaluations.iter().inspect(visits::note).filter_map(|id| self.evaluations.get(id))
    }

    pub fn deployment(&self, id: DeploymentId) -> Option<&Arc<Deployment>> {
        self.deployments.get(&id)
    }

    pub fn deployments(&self) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.deployments.values().inspect(visits::note)
    }

    /// The oldest comes first.
    pub fn deployments_of_job(&self, key: &JobKey) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        let range = (key.clone(), 0, DeploymentId(0))..=(key.clone(), u64::MAX, DeploymentId(u128::MAX));
        self.deployments_by_job.range(range).inspect(visits::note).filter_map(|(_, _, id)| self.deployments.get(id))
    }
}
