//! The state as one principal may see it. The API, the search and the web interface read it in this form.

use std::ops::Deref;
use std::sync::Arc;

use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::job_result::JobResult;
use pannier_model::variable::Variable;
use pannier_model::{AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Job, JobKey, Node, NodeId, Text};
use pannier_state::{FoundInstance, State};

/// Hides the rows that the principal may not list. Rows are checked as they are read, so a view costs nothing to create.
///
/// The methods here shadow those of [`State`]. The others are reached through `Deref` and are not filtered: they are for the details of a
/// row that was found here. A function that selects rows must take this type, and not `&State`.
#[derive(Clone)]
pub struct VisibleState {
    state: Arc<State>,
    principal: Principal,
}

impl Deref for VisibleState {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl VisibleState {
    pub fn new(state: Arc<State>, principal: Principal) -> Self {
        Self { state, principal }
    }

    /// Whether the principal has a capability.
    pub fn allows(&self, capability: Capability, resource: Resource<'_>) -> bool {
        authorize(&self.principal, capability, resource)
    }

    fn shows_job(&self, key: &JobKey) -> bool {
        self.allows(Capability::ListJobs, Resource::Job(key))
    }

    fn shows_node(&self, id: NodeId) -> bool {
        self.allows(Capability::NodeList, Resource::Node(id))
    }

    pub fn job(&self, key: &JobKey) -> Option<&Arc<Job>> {
        self.state.job(key).filter(|row| self.shows_job(&row.key))
    }

    pub fn jobs(&self) -> impl DoubleEndedIterator<Item = &Arc<Job>> {
        self.state.jobs().filter(|row| self.shows_job(&row.key))
    }

    pub fn job_results(&self) -> impl Iterator<Item = &Arc<JobResult>> {
        self.state.job_results().filter(|row| self.shows_job(&row.key))
    }

    pub fn allocation(&self, id: AllocId) -> Option<&Arc<Allocation>> {
        self.state.allocation(id).filter(|row| self.shows_job(&row.job.key))
    }

    pub fn allocations(&self) -> impl DoubleEndedIterator<Item = &Arc<Allocation>> {
        self.state.allocations().filter(|row| self.shows_job(&row.job.key))
    }

    pub fn allocations_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Allocation>> {
        self.state.allocations_of_job(key).filter(|row| self.shows_job(&row.job.key))
    }

    pub fn allocations_of_evaluation(&self, eval: EvalId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.state.allocations_of_evaluation(eval).filter(|row| self.shows_job(&row.job.key))
    }

    pub fn allocations_on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.state.allocations_on_node(node).filter(|row| self.shows_job(&row.job.key))
    }

    pub fn evaluation(&self, id: EvalId) -> Option<&Arc<Evaluation>> {
        self.state.evaluation(id).filter(|row| self.shows_job(&row.job))
    }

    pub fn evaluations(&self) -> impl DoubleEndedIterator<Item = &Arc<Evaluation>> {
        self.state.evaluations().filter(|row| self.shows_job(&row.job))
    }

    pub fn evaluations_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.state.evaluations_of_job(key).filter(|row| self.shows_job(&row.job))
    }

    pub fn deployment(&self, id: DeploymentId) -> Option<&Arc<Deployment>> {
        self.state.deployment(id).filter(|row| self.shows_job(&row.job.key))
    }

    pub fn deployments(&self) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.state.deployments().filter(|row| self.shows_job(&row.job.key))
    }

    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.state.node(id).filter(|row| self.shows_node(row.id))
    }

    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = &Arc<Node>> {
        self.state.nodes().filter(|row| self.shows_node(row.id))
    }

    pub fn variables(&self, prefix: &str) -> impl Iterator<Item = &Arc<Variable>> {
        self.state
            .variables(prefix)
            .filter(|row| self.allows(Capability::VariablesList, Resource::Variable { namespace: &row.key.namespace, path: &row.key.path }))
    }

    /// Names and namespaces of services.
    pub fn service_names(&self) -> impl Iterator<Item = (&Text, &Text)> {
        self.state.service_names().filter(|(_, namespace)| self.allows(Capability::ReadServices, Resource::Namespace(namespace)))
    }

    pub fn service_instances<'a>(&'a self, name: &'a str, namespace: Option<&'a str>) -> impl Iterator<Item = FoundInstance<'a>> {
        let found = self.state.service_instances(name, namespace);
        found.filter(|found| self.allows(Capability::ReadServices, Resource::Namespace(&found.allocation.job.key.namespace)))
    }
}
