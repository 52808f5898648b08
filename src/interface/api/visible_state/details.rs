//! Describes a row that the view has returned. The results are computed from the whole state, but name no row that is hidden.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::VisibleState;
use crate::jobs;
use pannier_model::fit::Usage;
use pannier_model::verdict::Verdict;
use pannier_model::{Allocation, Job, JobType, Node};
use pannier_state::FoundInstance;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation as api;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::job::{JobCondition, JobListStub, JobSummary};
use pannier_wire::types::node::NodeListStub;
use pannier_wire::types::service::ServiceRegistration;
use pannier_wire::types::step::Step;

/// The allocations on a node that are not terminal, including hidden ones.
#[derive(Default)]
pub struct NodeLoad {
    pub instances: usize,
    /// Requested, in MHz.
    pub cpu: u64,
    /// Requested, in MiB.
    pub memory: u64,
}

impl VisibleState {
    pub(crate) fn job_stub(&self, job: &Job, with_meta: bool) -> JobListStub {
        crate::jobs::convert::stub(&self.state, job, with_meta)
    }

    pub(crate) fn job_summary(&self, job: &Job) -> JobSummary {
        JobSummary { steps: self.job_steps(job), ..crate::jobs::convert::summary(&self.state, job) }
    }

    pub(crate) fn is_healthy_without_deployment(&self, job: &Job, min_healthy_time: Duration, now: Timestamp) -> bool {
        self.state.is_healthy_without_deployment(job, min_healthy_time, now)
    }

    /// Empty for a job without steps.
    pub fn job_steps(&self, job: &Job) -> Vec<Step> {
        self.state.steps(job).into_iter().map(Step::from).collect()
    }

    /// See [`JobListStub::batch_index`].
    pub fn batch_index(&self, run: &Job) -> Option<u64> {
        self.state.batch_that_counts(run).map(|batch| batch.create_index)
    }

    pub fn job_condition(&self, job: &Job) -> JobCondition {
        crate::jobs::condition::of(&self.state, job)
    }

    /// The instances of a system job on silent nodes that its condition does not count.
    pub fn unknown_instances(&self, job: &Job) -> u32 {
        if job.job_type == JobType::System { self.state.condition_details(job, Timestamp::now()).unknown } else { 0 }
    }

    /// The job without its passwords, unless the principal may submit it.
    pub(crate) fn specification<'a>(&self, job: &'a Job) -> Cow<'a, Job> {
        crate::jobs::credentials::visible(&self.principal, job)
    }

    /// Whether the job has passwords that the principal may not see. Its source text is then hidden as a whole.
    pub fn hides_credentials_of(&self, job: &Job) -> bool {
        matches!(self.specification(job), Cow::Owned(_))
    }

    /// The specification, with the name of its version.
    pub(crate) fn job_in_full(&self, job: &Job) -> Value {
        jobs::tags::with_tag(&self.state, &self.specification(job))
    }

    /// The object that a filter is applied to. A job that may only be listed has no groups and no payload there: a series of filters
    /// could spell out their secrets.
    pub(crate) fn job_for_filter(&self, job: &Job) -> Value {
        if self.reads_job(&job.key) {
            return crate::jobs::json::to_value(&self.specification(job));
        }
        crate::jobs::json::to_value(&Job {
            groups: Default::default(),
            payload: Default::default(),
            other: Default::default(),
            ..job.clone()
        })
    }

    pub fn verdict(&self, row: &Allocation) -> Verdict {
        self.state.health_of(row, Timestamp::now()).verdict
    }

    pub(crate) fn allocation_stub(&self, row: &Allocation, fields: crate::allocations::convert::StubFields) -> AllocationListStub {
        let mut stub = crate::allocations::convert::stub_in(&self.state, row, fields);
        self.remove_hidden_allocations(&mut stub.preempted_allocations);
        stub
    }

    /// With `with_job`, it has the job's specification if the principal may see that.
    pub(crate) fn allocation_in_full(&self, row: &Allocation, with_job: bool) -> api::Allocation {
        let with_job = with_job && self.reads_allocation(row);
        let job = self.state.specification(&row.job).map(|job| self.state.with_memory_limits_in_force(job));
        let job = job.as_ref().map(|job| if with_job { self.specification(job) } else { Cow::Borrowed(&**job) });
        let mut full = crate::allocations::convert::full(row, job.as_deref(), with_job, Some(&self.verdict(row)));
        self.remove_hidden_allocations(&mut full.preempted_allocations);
        full.drain_warning = crate::allocations::convert::drain_warning(&self.state, row);
        full
    }

    /// Keeps the ids of allocations that no longer exist.
    pub(crate) fn remove_hidden_allocations(&self, ids: &mut Vec<String>) {
        ids.retain(|id| id.parse().ok().and_then(|id| self.state.allocation(id)).is_none_or(|row| self.lists_allocation(row)));
    }

    pub(crate) fn registration(&self, found: FoundInstance<'_>) -> ServiceRegistration {
        crate::services::convert::registration(&self.state, found)
    }

    pub(crate) fn registrations_of(&self, row: &Arc<Allocation>) -> Vec<ServiceRegistration> {
        crate::services::convert::registrations_of(&self.state, row)
    }

    pub(crate) fn node_stub(&self, row: &Node, fields: crate::nodes::convert::StubFields) -> NodeListStub {
        crate::nodes::convert::stub(&self.state, row, fields)
    }

    /// The resources that all allocations together hold on the node.
    pub fn usage_of(&self, row: &Node) -> Option<&Arc<Usage>> {
        self.state.usage_of(row.id)
    }

    pub fn load_of(&self, row: &Node) -> NodeLoad {
        let mut load = NodeLoad::default();
        for live in self.state.allocations_on_node(row.id).filter(|allocation| !allocation.is_terminal()) {
            load.instances += 1;
            load.cpu += live.requested.cpu.0;
            load.memory += live.requested.memory.0;
        }
        load
    }
}
