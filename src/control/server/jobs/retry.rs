//! `job retry`: repeats what has failed or was skipped.
//!
//! Submitting the same file after a failed deployment also tries again, as a new version. A Compose project does so only on request: with
//! `apply`, `job retry`, `source sync`, the web interface, `PUT /v1/jobs?retry=true`, or a `compose` command that waits for the failed
//! service.

use super::is_compose_project;
use crate::evaluate::failed_allocations;
use crate::{Registered, Server, ServerError, check_registration, evaluation_of};
use pannier_model::{EvalTrigger, JobKey};
use pannier_state::Command;
use pannier_state::requests::RetryJob;
use pannier_util::clock::Timestamp;

impl Server {
    pub(crate) fn has_failed_step(&self, key: &JobKey) -> bool {
        let state = self.store().load();
        state.job(key).is_some_and(|job| state.steps(job).iter().any(|step| step.is_failure || step.failed > 0))
    }

    /// A service job gets a new version with a new deployment. A batch job keeps its version.
    pub(crate) async fn retry_job(&self, RetryJob { key, force, submitter }: RetryJob) -> Result<Registered, ServerError> {
        if let Some(before) = self.registered_before(&key) {
            return Ok(before);
        }
        let state = self.store().load();
        check_registration(&state)?;
        let job = self.existing_job(&key)?;
        let has_steps = state.has_steps(&key);
        let has_failed = if has_steps { self.has_failed_step(&key) } else { failed_allocations(&state, &job).next().is_some() };
        let problem = if job.is_template() {
            "only launches other jobs; retry one of its runs"
        } else if job.stop {
            "is stopped; `pannier job start` runs it again"
        } else if (is_compose_project(&job) && state.failed_deployment_of(&job).is_some()) || state.has_reverted_nodes(&job) {
            return self.redeploy(&job, submitter, None).await;
        } else if job.has_steps_per_node() && state.failed_deployment_of(&job).is_some() {
            // The groups after a repeated step change only in a deployment that runs.
            return self.redeploy(&job, submitter, None).await;
        } else if !has_failed {
            "has nothing that failed, so there is nothing to retry"
        } else if !has_steps {
            return self.evaluate_job(key, true).await;
        } else if !job.job_type.is_batch() {
            return self.redeploy(&job, submitter, None).await;
        } else {
            if let Some(step) = state.unfinished_handler(&job)
                && !force
            {
                return Err(ServerError::Invalid(vec![format!(
                    "job {:?} still handles the failure in step {step:?}; retry when that has ended, or stop it halfway with `pannier job retry -force`",
                    key.id
                )]));
            }
            let evaluation = Box::new(evaluation_of(&job, EvalTrigger::AllocReschedule, Timestamp::now()));
            let eval_id = Some(evaluation.id);
            let reply = self.propose(Command::RetryJob { key, evaluation, repeats_handlers: true }).await?;
            return Ok(Registered { eval_id, index: reply.index, job_modify_index: job.job_modify_index });
        };
        Err(ServerError::Invalid(vec![format!("job {:?} {problem}", key.id)]))
    }
}
