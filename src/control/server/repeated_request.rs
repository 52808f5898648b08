//! Rebuilds the response of a request that was applied, but has no recorded response: its leader failed first, or an agent chose its id.
//!
//! A request is recognised by its id ([`super::request_id`]); a dispatch also by the token that its client chose.

use super::{DeploymentChange, DispatchInput, Dispatched, NodeChange, Registered, Server, ServerError, request_id};
use pannier_model::run_archive::RunQuery;
use pannier_model::{DeploymentId, EvalId, JobKey};
use pannier_state::State;

/// The log index of the first attempt's change, and the evaluation that the change made for this job. `None`: this is the first attempt.
fn earlier(state: &State, job: &JobKey) -> Option<(u64, Option<EvalId>)> {
    let index = state.applied_at(request_id::first_proposal()?)?;
    Some((index, Some(request_id::evaluation_of(job)).filter(|id| state.evaluation(*id).is_some())))
}

impl Server {
    /// The index at which an attempt of the current request has made its first write.
    pub fn written_before(&self) -> Option<u64> {
        self.store().load().applied_at(request_id::first_proposal()?)
    }

    /// The response of the first attempt to change a job.
    pub(super) fn registered_before(&self, key: &JobKey) -> Option<Registered> {
        let (index, eval_id) = earlier(&self.store().load(), key)?;
        Some(Registered { eval_id, index, job_modify_index: index })
    }

    /// The response of the first attempt to purge a node.
    pub(super) fn purged_before(&self) -> Option<NodeChange> {
        Some(NodeChange { eval_ids: Vec::new(), index: self.written_before()? })
    }

    /// The response of an earlier dispatch with the same token.
    pub(super) fn dispatched_before(&self, parent: &JobKey, request: &DispatchInput) -> Option<Dispatched> {
        let state = self.store().load();
        let token = request.idempotency_token.as_deref()?;
        if let Some(child) = state.dispatched_with(parent, token) {
            return Some(Dispatched {
                job_id: child.key.id.clone(),
                job_create_index: child.create_index,
                eval_id: None,
                index: child.create_index,
            });
        }
        // Only its batch has the token of a run that had to wait for its admission.
        let run = state.run_with_token(parent, token)?;
        let key = JobKey::new(parent.namespace.clone(), run.id);
        let is_present = state.job(&key).is_some() || !state.has_run_ended(&key);
        is_present.then_some(Dispatched { job_id: key.id, job_create_index: run.create_index, eval_id: None, index: run.create_index })
    }

    /// The child that an attempt of this request has started at `index`. It may have ended and been collected.
    pub(super) async fn child_started_at(&self, parent: &JobKey, index: u64) -> Result<JobKey, ServerError> {
        let state = self.store().load();
        let child = state.children(parent).find(|job| job.create_index == index).map(|job| &job.key);
        match child {
            Some(child) => Ok(child.clone()),
            None => Box::pin(self.recorded_child(parent, index)).await,
        }
    }

    async fn recorded_child(&self, parent: &JobKey, index: u64) -> Result<JobKey, ServerError> {
        let mut cursor = None;
        loop {
            let page = self.list_runs(RunQuery { job: Some(parent.id.clone()), cursor, ..RunQuery::new(parent.namespace.clone()) }).await?;
            if let Some(record) = page.records.iter().find(|record| record.create_index == index) {
                return Ok(record.key.clone());
            }
            cursor = page.next;
            if cursor.is_none() {
                return Err(ServerError::NotFound("the run was started, and has been removed since".into()));
            }
        }
    }
}

/// The response of the first attempt to change a deployment.
pub(super) fn deployment_changed_before(state: &State, id: DeploymentId) -> Option<DeploymentChange> {
    let (index, eval_id) = earlier(state, &state.deployment(id)?.job.key)?;
    Some(DeploymentChange { eval_id, index, reverted_to: None })
}
