//! Requests that start children of parameterized and periodic jobs.

use axum::http::StatusCode;
use futures_util::future::join_all;

use super::register::priority;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::{DispatchInput, DispatchJob, ForcePeriodicJob};
use pannier_model::Text;
use pannier_state::request_id;
use pannier_wire::convert::optional_id;
use pannier_wire::types::job::{
    DispatchOutcome, JobDispatchBatchRequest, JobDispatchBatchResponse, JobDispatchRequest, JobDispatchResponse, PeriodicForceResponse,
};

/// `PUT /v1/job/:id/dispatch`. The idempotency token can be in the query or in the body.
pub async fn dispatch(call: Call) -> HandlerResult {
    let request: JobDispatchRequest = call.json_or_default()?;
    if !request.job_id.is_empty() && request.job_id != call.parameter() {
        return Err(ApiError::bad_request("Job ID does not match"));
    }
    let token = call.query.get("idempotency_token").map(str::to_owned);
    let request = JobDispatchRequest { idempotency_token: token.unwrap_or(request.idempotency_token), ..request };
    accept(&call, input_of(request)?).await
}

/// `PUT /v1/job/:id/dispatch/batch`. Some of the dispatches can fail while others succeed. The idempotency token in the query takes
/// the place of a request id, which the front has checked.
pub async fn dispatch_batch(call: Call) -> HandlerResult {
    let JobDispatchBatchRequest { dispatches } = call.json_or_default()?;
    if dispatches.len() > MAX_DISPATCHES {
        return Err(ApiError::bad_request(format!("{} dispatches are more than the {MAX_DISPATCHES} of one request", dispatches.len())));
    }
    let key = call.job_key()?;
    let submitter = call.submitter();
    let mut response = JobDispatchBatchResponse::default();
    let mut rest = (0..).zip(dispatches).peekable();
    while rest.peek().is_some() {
        // Concurrent dispatches share a write to the log.
        let together = rest.by_ref().take(DISPATCH_CONCURRENCY).map(|(position, request)| {
            request_id::item(position, async {
                let input = DispatchInput { submitter: submitter.clone(), ..input_of(request)? };
                Ok::<_, ApiError>(call.api.server.submit(DispatchJob { key: key.clone(), input }).await?)
            })
        });
        for outcome in join_all(together).await {
            let outcome = match outcome {
                Ok(dispatched) => {
                    response.index = response.index.max(dispatched.index);
                    DispatchOutcome {
                        dispatched_job_id: dispatched.job_id.to_string(),
                        eval_id: optional_id(dispatched.eval_id),
                        ..DispatchOutcome::default()
                    }
                }
                // The run may exist, so it must not be reported as failed. The next leader continues the batch.
                Err(error) if matches!(error.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT) => return Err(error),
                Err(error) => DispatchOutcome { error: error.to_string(), ..DispatchOutcome::default() },
            };
            response.dispatched.push(outcome);
        }
    }
    call.written(response.index, &response)
}

fn input_of(request: JobDispatchRequest) -> Result<DispatchInput, ApiError> {
    Ok(DispatchInput {
        payload: request.payload,
        meta: request.meta.into_iter().map(|(key, value)| (Text::from(key), Text::from(value))).collect(),
        id_prefix: request.id_prefix_template,
        priority: priority(request.priority)?,
        idempotency_token: token(&request.idempotency_token)?,
        submitter: None,
    })
}

fn token(text: &str) -> Result<Option<Text>, ApiError> {
    if text.len() > MAX_TOKEN {
        return Err(ApiError::bad_request(format!("the idempotency token is longer than {MAX_TOKEN} bytes")));
    }
    Ok(Some(text).filter(|text| !text.is_empty()).map(Text::from))
}

/// `PUT /v1/job/:id/dispatch/payload`. The body is the payload.
pub async fn dispatch_payload(call: Call) -> HandlerResult {
    let idempotency_token = token(call.query.get("idempotency_token").unwrap_or_default())?;
    let request = DispatchInput { payload: call.body.to_vec(), idempotency_token, ..DispatchInput::default() };
    accept(&call, request).await
}

/// Largest size of an idempotency token in bytes. It is kept as long as its child.
const MAX_TOKEN: usize = 1024;

/// Largest number of dispatches in one batch.
const MAX_DISPATCHES: usize = 10_000;

const DISPATCH_CONCURRENCY: usize = 200;

async fn accept(call: &Call, input: DispatchInput) -> HandlerResult {
    let input = DispatchInput { submitter: call.submitter(), ..input };
    let dispatched = call.api.server.submit(DispatchJob { key: call.job_key()?, input }).await?;
    let response = JobDispatchResponse {
        dispatched_job_id: dispatched.job_id.to_string(),
        eval_id: optional_id(dispatched.eval_id),
        eval_create_index: dispatched.eval_id.map_or(0, |_| dispatched.index),
        job_create_index: dispatched.job_create_index,
        index: dispatched.index,
    };
    call.written(dispatched.index, &response)
}

/// `PUT /v1/job/:id/periodic/force`.
pub async fn force_periodic(call: Call) -> HandlerResult {
    let launched = call.api.server.submit(ForcePeriodicJob { key: call.job_key()?, submitter: call.submitter() }).await?;
    let response =
        PeriodicForceResponse { eval_id: optional_id(launched.eval_id), eval_create_index: launched.index, index: launched.index };
    call.written(launched.index, &response)
}
