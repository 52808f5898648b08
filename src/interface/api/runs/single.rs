//! Requests about one run.

use axum::http::StatusCode;

use super::{output, wait};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::DeregisterJob;
use pannier_model::JobKey;
use pannier_model::run::RunRecord;
use pannier_wire::types::run::Run;

/// `GET /v1/run/:id`.
pub async fn read(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let wants_output = call.query.flag("output", true)?;
    super::catch_up(&call).await?;
    let changes = call.api.server.store().watch_job(&key);
    wait::until(&call, changes, |state| state.has_run_ended(&key)).await?;
    let record = find(&call, &key).await?;
    let mut run = describe(&call, &record);
    if wants_output {
        output::add(&call, std::slice::from_ref(&record), std::slice::from_mut(&mut run)).await;
    }
    wait::respond(&call, &run, record.status.has_ended())
}

/// `PUT /v1/run/:id/cancel`. The run ends when its tasks have stopped.
pub async fn cancel(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let mut record = find(&call, &key).await?;
    if !record.status.has_ended() {
        let submitter = call.submitter();
        let stop = DeregisterJob { key: key.clone(), purge: false, no_shutdown_delay: false, eval_priority: None, submitter };
        let outcome = call.api.server.submit(stop).await;
        record = find(&call, &key).await?;
        // A run that has ended meanwhile may have no job to stop.
        if !record.status.has_ended() {
            outcome?;
        }
    }
    call.plain(&describe(&call, &record))
}

/// `GET /v1/run/:id/result`.
pub async fn result(call: Call) -> HandlerResult {
    super::catch_up(&call).await?;
    let record = find(&call, &call.job_key()?).await?;
    if !record.status.has_ended() {
        return Err(ApiError::new(StatusCode::CONFLICT, "the run has not ended yet"));
    }
    output::result_tar(&call, &record).await
}

pub(super) async fn find(call: &Call, key: &JobKey) -> Result<RunRecord, ApiError> {
    call.api.server.find_run(key).await?.ok_or_else(|| ApiError::not_found("run not found"))
}

/// The record, with the reason if the run waits.
pub(super) fn describe(call: &Call, record: &RunRecord) -> Run {
    let state = call.visible(call.api.server.store().load());
    state.run(record)
}
