//! Requests that start children of parameterized and periodic jobs.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use super::register::priority;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::{DispatchInput, DispatchJob, Dispatched, ForcePeriodicJob, ServerError};
use crate::runs::input_files;
use pannier_model::Text;
use pannier_model::batch::BatchLimits;
use pannier_model::run_text::Literal;
use pannier_state::batch_requests::DispatchBatch;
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
    let inputs = input_files(&call.api.server.store().load(), &call.one_namespace()?, &request.inputs)?;
    accept(&call, DispatchInput { inputs, ..input_of(request)? }).await
}

/// `PUT /v1/job/:id/dispatch/batch`. Some of the dispatches can fail while others succeed. The idempotency token in the query takes
/// the place of a request id, which the front has checked.
pub async fn dispatch_batch(call: Call) -> HandlerResult {
    let request: JobDispatchBatchRequest = call.json_or_default()?;
    let key = call.job_key()?;
    let state = call.api.server.store().load();
    let mut dispatches = Vec::new();
    // One for each dispatch of the request.
    let mut refusals = Vec::new();
    let mut refused = Vec::new();
    for dispatch in request.dispatches {
        // A missing file refuses the whole request: each attempt of it must submit the same dispatches.
        let inputs = input_files(&state, &key.namespace, &dispatch.inputs)?;
        let valid_token = token(&dispatch.idempotency_token).unwrap_or_default();
        match input_of(dispatch) {
            Ok(input) => {
                dispatches.push(DispatchInput { inputs, ..input });
                refusals.push(None);
            }
            Err(refusal) => {
                refusals.push(Some(refusal.message));
                refused.push(valid_token);
            }
        }
    }
    let batch = (!request.batch_id.is_empty()).then(|| Text::from(request.batch_id));
    let limits = BatchLimits { max_running: NonZeroU32::new(request.max_running), max_failures: NonZeroU32::new(request.max_failures) };
    let started = call.api.server.submit(DispatchBatch { key, batch, dispatches, refused, limits, submitter: call.submitter() }).await?;

    let mut outcomes = started.outcomes.into_iter();
    let mut batches = started.batches.into_iter();
    let mut dispatched = Vec::new();
    for refusal in refusals {
        dispatched.push(match refusal {
            Some(error) => DispatchOutcome { error, ..DispatchOutcome::default() },
            None => {
                let outcome = outcomes.next().ok_or_else(|| ApiError::internal("a dispatch has no outcome"))?;
                let own_batch = if started.batch.is_none() { batches.next().flatten() } else { None };
                outcome_of(outcome, own_batch)?
            }
        });
    }
    call.written(started.index, &JobDispatchBatchResponse { batch_id: optional_id(started.batch), dispatched, index: started.index })
}

fn outcome_of(outcome: Result<Dispatched, ServerError>, batch: Option<Text>) -> Result<DispatchOutcome, ApiError> {
    match outcome {
        Ok(run) => Ok(DispatchOutcome {
            dispatched_job_id: run.job_id.to_string(),
            eval_id: optional_id(run.eval_id),
            error: String::new(),
            batch_id: optional_id(batch),
        }),
        // The run may exist, so it must not be reported as failed. The next leader continues the batch.
        Err(error @ (ServerError::NoLeader | ServerError::Timeout)) => Err(error.into()),
        Err(error) => Ok(DispatchOutcome { error: error.to_string(), ..DispatchOutcome::default() }),
    }
}

fn input_of(request: JobDispatchRequest) -> Result<DispatchInput, ApiError> {
    Ok(DispatchInput {
        literal: literal_meta(request.literal, &request.meta),
        payload: request.payload,
        meta: request.meta.into_iter().map(|(key, value)| (Text::from(key), Text::from(value))).collect(),
        id_prefix: request.id_prefix_template,
        priority: priority(request.priority)?,
        idempotency_token: token(&request.idempotency_token)?,
        ..DispatchInput::default()
    })
}

pub(crate) fn literal_meta(is_literal: bool, meta: &BTreeMap<String, String>) -> Literal {
    if is_literal { Literal::Meta(meta.keys().map(|key| Text::from(key.as_str())).collect()) } else { Literal::Nothing }
}

pub(crate) fn token(text: &str) -> Result<Option<Text>, ApiError> {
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
