//! Handles repeated requests: a client without a response sends its request again, perhaps to a new leader. The request must be carried out
//! only once, and the repetition gets the response of the first attempt.
//!
//! A request is recognised by its id ([`super::request_id`]); a dispatch also by the token that its client chose.

use super::{DeploymentChange, DispatchInput, Dispatched, NodeChange, Registered, Server, request_id};
use pannier_model::{DeploymentId, EvalId, JobKey};
use pannier_state::State;

/// The log index of the first attempt's change, and the evaluation that the change made for this job. `None`: this is the first attempt.
fn earlier(state: &State, job: &JobKey) -> Option<(u64, Option<EvalId>)> {
    let index = state.applied_at(request_id::first_proposal()?)?;
    Some((index, Some(request_id::evaluation_of(job)).filter(|id| state.evaluation(*id).is_some())))
}

impl Server {
    /// The response of the first attempt to change a job.
    pub(super) fn registered_before(&self, key: &JobKey) -> Option<Registered> {
        let (index, eval_id) = earlier(&self.store().load(), key)?;
        Some(Registered { eval_id, index, job_modify_index: index })
    }

    /// The response of the first attempt to purge a node.
    pub(super) fn purged_before(&self) -> Option<NodeChange> {
        let index = self.store().load().applied_at(request_id::first_proposal()?)?;
        Some(NodeChange { eval_ids: Vec::new(), index })
    }

    /// The response of an earlier dispatch with the same token.
    pub(super) fn dispatched_before(&self, parent: &JobKey, request: &DispatchInput) -> Option<Dispatched> {
        let state = self.store().load();
        let child = state.dispatched_with(parent, request.idempotency_token.as_deref()?)?;
        Some(Dispatched { job_id: child.key.id.clone(), job_create_index: child.create_index, eval_id: None, index: child.create_index })
    }

    /// The child that the first attempt of this request started at `index`; `None` if this attempt started `child` itself.
    pub(super) fn child_started_before(&self, parent: &JobKey, child: &JobKey, index: u64) -> Option<JobKey> {
        let state = self.store().load();
        if state.job(child).is_some() {
            return None;
        }
        state.children(parent).find(|job| job.create_index == index).map(|job| job.key.clone())
    }
}

/// The response of the first attempt to change a deployment.
pub(super) fn deployment_changed_before(state: &State, id: DeploymentId) -> Option<DeploymentChange> {
    let (index, eval_id) = earlier(state, &state.deployment(id)?.job.key)?;
    Some(DeploymentChange { eval_id, index, reverted_to: None })
}
