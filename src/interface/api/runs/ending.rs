//! Cancels and deletes one run.

use super::single;
use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use pannier_auth::{Capability, Resource, authorize};
use pannier_state::requests::batches::DeleteRun;

/// `PUT /v1/run/:id/cancel`. The route also admits whoever may start the run, but such a caller may cancel only its own.
pub async fn cancel(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    if !authorize(&call.principal, Capability::DeregisterJob, Resource::Job(&key)) {
        let submitter = call.api.server.find_run(&key).await?.and_then(|record| record.submitter);
        let is_own = submitter.zip(call.submitter()).is_some_and(|(submitter, caller)| submitter.has_token_of(&caller));
        if !is_own {
            return Err(ApiError::denied(Capability::DeregisterJob, Resource::Job(&key)));
        }
    }
    single::cancel(call).await
}

/// `DELETE /v1/run/:id`.
pub async fn delete(call: Call) -> HandlerResult {
    call.api.server.submit(DeleteRun { key: call.job_key()? }).await?;
    Ok(done())
}
