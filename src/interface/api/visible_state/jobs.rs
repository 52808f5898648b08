//! Selects jobs and the rows that belong to them.
//!
//! `ListJobs` shows that a job and its allocations exist, and how they are doing. Everything else needs `ReadJob`. A row that was only
//! listed is shown as a stub, never with its specification.

use std::sync::Arc;

use super::VisibleState;
use pannier_auth::{Capability, Principal, Resource};
use pannier_model::restart::{Cause, Restart};
use pannier_model::scaling::ScalingEvents;
use pannier_model::{AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Job, JobKey, NodeId, Text};
use pannier_state::jobs::projects::VersionName;
use pannier_state::{FoundInstance, KeyRange, Submission};
use pannier_wire::types::restart::JobRestart;

impl VisibleState {
    fn lists_job(&self, key: &JobKey) -> bool {
        self.allows(Capability::ListJobs, Resource::Job(key))
    }

    /// Whether the principal may see the specification of the job.
    pub(super) fn reads_job(&self, key: &JobKey) -> bool {
        self.allows(Capability::ReadJob, Resource::Job(key))
    }

    /// Whether lists have the job's evaluations and deployments. Root on a node reads only the jobs on its node, but its lists are
    /// complete.
    fn lists_details_of(&self, key: &JobKey) -> bool {
        self.reads_job(key) || matches!(self.principal, Principal::RootOfNode(_))
    }

    pub(super) fn lists_allocation(&self, row: &Allocation) -> bool {
        self.lists_job(&row.job.key)
    }

    /// Root on a node also reads the allocations that were placed there while its query waited.
    pub(super) fn reads_allocation(&self, row: &Allocation) -> bool {
        matches!(&self.principal, Principal::RootOfNode(scope) if scope.node == row.node_id)
            || self.allows(Capability::ReadJob, Resource::Allocation { id: row.id, job: Some(&row.job.key) })
    }

    /// A job that the principal may read.
    pub fn job(&self, key: &JobKey) -> Option<&Arc<Job>> {
        self.job_for(Capability::ReadJob, key)
    }

    /// Whether the `memory_max` of this job has an effect.
    pub fn oversubscribes_memory_for(&self, job: &Job) -> bool {
        self.state.oversubscribes_memory_for(job)
    }

    /// A job for which the principal has `capability`.
    pub fn job_for(&self, capability: Capability, key: &JobKey) -> Option<&Arc<Job>> {
        self.state.job(key).filter(|_| self.allows(capability, Resource::Job(key)))
    }

    /// The latest restart of each cause, if the principal may read the job. The requested one comes first.
    pub fn job_restarts(&self, key: &JobKey) -> Vec<JobRestart> {
        if !self.reads_job(key) {
            return Vec::new();
        }
        let stored = [Cause::Request, Cause::Template].into_iter().filter_map(|cause| self.state.object::<Restart>(&(key.clone(), cause)));
        stored.map(|restart| crate::jobs::restart::to_wire(restart)).collect()
    }

    /// The jobs that the principal may list.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs_for(Capability::ListJobs)
    }

    /// The jobs for which the principal has `capability`.
    pub fn jobs_for(&self, capability: Capability) -> impl Iterator<Item = &Arc<Job>> {
        self.state.jobs().filter(move |row| self.allows(capability, Resource::Job(&row.key)))
    }

    pub fn jobs_by_key(&self, range: KeyRange<JobKey>) -> impl DoubleEndedIterator<Item = &Arc<Job>> {
        self.state.jobs_by_key(range).filter(|row| self.lists_job(&row.key))
    }

    pub fn children(&self, parent: &JobKey) -> impl Iterator<Item = &Arc<Job>> {
        self.state.children(parent).filter(|row| self.lists_job(&row.key))
    }

    /// Newest first.
    pub fn job_versions(&self, key: &JobKey) -> Vec<Arc<Job>> {
        if self.reads_job(key) { self.state.job_versions(key) } else { Vec::new() }
    }

    pub fn version_name(&self, key: &JobKey, version: u64) -> VersionName {
        if self.reads_job(key) { self.state.version_name(key, version) } else { VersionName::Version(version) }
    }

    pub fn content_name(&self, key: &JobKey, version: u64) -> VersionName {
        if self.reads_job(key) { self.state.content_name(key, version) } else { VersionName::Version(version) }
    }

    pub fn tagged_version(&self, key: &JobKey, name: &str) -> Option<Arc<Job>> {
        self.state.tagged_version(key, name).filter(|_| self.reads_job(key))
    }

    /// The latest changes of the counts of a job's groups, and messages about them.
    pub fn scaling_events(&self, key: &JobKey) -> Option<&Arc<ScalingEvents>> {
        self.state.scaling_events(key).filter(|_| self.reads_job(key))
    }

    /// The source text of this version of a job. It cannot be redacted, so a caller from whom passwords are hidden gets none.
    pub fn submission(&self, job: &Job) -> Option<&Arc<Submission>> {
        self.state.submission(&job.reference()).filter(|_| self.reads_job(&job.key) && !self.hides_credentials_of(job))
    }

    /// An allocation that the principal may read.
    pub fn allocation(&self, id: AllocId) -> Option<&Arc<Allocation>> {
        self.state.allocation(id).filter(|row| self.reads_allocation(row))
    }

    /// An allocation that the principal may list.
    pub fn listed_allocation(&self, id: AllocId) -> Option<&Arc<Allocation>> {
        self.state.allocation(id).filter(|row| self.lists_allocation(row))
    }

    pub fn allocations(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.state.allocations().filter(|row| self.lists_allocation(row))
    }

    pub fn allocations_by_creation(&self, range: KeyRange<(u64, AllocId)>) -> impl DoubleEndedIterator<Item = &Arc<Allocation>> {
        self.state.allocations_by_creation(range).filter(|row| self.lists_allocation(row))
    }

    /// See [`pannier_state::State::allocations_by_id`].
    pub fn allocations_by_id(
        &self,
        range: KeyRange<AllocId>,
        numbers: KeyRange<u128>,
    ) -> impl DoubleEndedIterator<Item = &Arc<Allocation>> {
        self.state.allocations_by_id(range, numbers).filter(|row| self.lists_allocation(row))
    }

    pub fn allocations_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Allocation>> {
        self.state.allocations_of_job(key).filter(|row| self.lists_allocation(row))
    }

    pub fn allocations_of_evaluation(&self, eval: EvalId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.state.allocations_of_evaluation(eval).filter(|row| self.reads_job(&row.job.key))
    }

    pub fn allocations_on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.state.allocations_on_node(node).filter(|row| self.lists_allocation(row))
    }

    /// The allocations on a node that the principal may read.
    pub fn readable_allocations_on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.state.allocations_on_node(node).filter(|row| self.reads_allocation(row))
    }

    pub fn evaluation(&self, id: EvalId) -> Option<&Arc<Evaluation>> {
        self.state.evaluation(id).filter(|row| self.reads_job(&row.job))
    }

    pub fn evaluations(&self) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.state.evaluations().filter(|row| self.lists_details_of(&row.job))
    }

    pub fn evaluations_by_creation(&self, range: KeyRange<(u64, EvalId)>) -> impl DoubleEndedIterator<Item = &Arc<Evaluation>> {
        self.state.evaluations_by_creation(range).filter(|row| self.lists_details_of(&row.job))
    }

    pub fn evaluations_by_id(&self, range: KeyRange<EvalId>) -> impl DoubleEndedIterator<Item = &Arc<Evaluation>> {
        self.state.evaluations_by_id(range).filter(|row| self.lists_details_of(&row.job))
    }

    pub fn evaluations_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.state.evaluations_of_job(key).filter(|row| self.lists_details_of(&row.job))
    }

    pub fn deployment(&self, id: DeploymentId) -> Option<&Arc<Deployment>> {
        self.state.deployment(id).filter(|row| self.reads_job(&row.job.key))
    }

    pub fn deployments(&self) -> impl Iterator<Item = &Arc<Deployment>> {
        self.state.deployments().filter(|row| self.lists_details_of(&row.job.key))
    }

    pub fn deployments_by_creation(&self, range: KeyRange<(u64, DeploymentId)>) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.state.deployments_by_creation(range).filter(|row| self.lists_details_of(&row.job.key))
    }

    pub fn deployments_by_id(&self, range: KeyRange<DeploymentId>) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.state.deployments_by_id(range).filter(|row| self.lists_details_of(&row.job.key))
    }

    pub fn deployments_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Deployment>> {
        self.state.deployments_of_job(key).filter(|row| self.lists_details_of(&row.job.key))
    }

    pub fn latest_deployment(&self, key: &JobKey) -> Option<&Arc<Deployment>> {
        self.state.latest_deployment(key).filter(|_| self.lists_details_of(key))
    }

    /// Names and namespaces of the services with a visible instance.
    pub fn service_names(&self) -> impl Iterator<Item = (&Text, &Text)> {
        self.state.service_names().filter(|&(name, namespace)| self.service_instances(name, Some(namespace)).next().is_some())
    }

    pub fn service_instances<'a>(&'a self, name: &'a str, namespace: Option<&'a str>) -> impl Iterator<Item = FoundInstance<'a>> {
        let found = self.state.service_instances(name, namespace);
        found.filter(|found| self.allows(Capability::ReadServices, Resource::Job(&found.allocation.job.key)))
    }

    pub(crate) fn readiness(&self, found: FoundInstance<'_>) -> pannier_model::readiness::Readiness {
        self.state.readiness(found)
    }
}
