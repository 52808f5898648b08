//! Requests that start children of parameterized and periodic jobs.

use std::num::NonZeroU32;

use serde_json::{Value, json};

use super::register::priority;
use crate::ApiError;
use crate::call::{Call, ENVELOPE, HandlerResult, undecodable};
use crate::handles::{DispatchInput, DispatchJob, Dispatched, ForcePeriodicJob, ServerError};
use crate::runs::entries::{read_strictly, take_list};
use crate::runs::parameters::{dispatch_of, optional_text};
use crate::runs::{batches, rules};
use pannier_config::reading;
use pannier_model::batch::BatchLimits;
use pannier_model::{JobKey, Text};
use pannier_state::requests::batches::DispatchBatch;
use pannier_wire::convert::optional_id;
use pannier_wire::types::job::{
    DispatchOutcome, JobDispatchBatchRequest, JobDispatchBatchResponse, JobDispatchRequest, JobDispatchResponse, PeriodicForceResponse,
};
use pannier_wire::types::run::RunRequest;

/// The fields of a dispatch that the request of a run does not have.
const OWN_FIELDS: [&str; 2] = ["JobID", "IdPrefixTemplate"];

/// `PUT /v1/job/:id/dispatch`. The idempotency token can be in the query or in the body.
pub async fn dispatch(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let body = body_of(&call)?;
    let mut run: RunRequest = reading::read(&body).map_err(undecodable)?;
    // Nomad's clients send their default, which the query overrides.
    run.namespace.clear();
    if let Some(token) = call.query.get("idempotency_token") {
        token.clone_into(&mut run.idempotency_token);
    }
    let request: JobDispatchRequest = reading::read(&body).map_err(undecodable)?;
    let run = checked(&key, &request, run)?;
    // This only adds warnings for the remaining fields, which may be those of a newer Nomad.
    call.json_or_default::<JobDispatchRequest>()?;
    let input = dispatch_of(&call.api.server.store().load(), &key.namespace, run)?;
    accept(&call, DispatchInput { id_prefix: request.id_prefix_template, ..input }).await
}

/// `PUT /v1/job/:id/dispatch/batch`. Some of the dispatches can fail while others succeed. The idempotency token in the query takes
/// the place of a request id, which the front has checked.
pub async fn dispatch_batch(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let mut body = body_of(&call)?;
    let entries = take_list(&mut body, "Dispatches")?;
    let request: JobDispatchBatchRequest = read_strictly(&body, &ENVELOPE)?;
    let mut runs = Vec::new();
    let mut prefixes = Vec::new();
    // One for each dispatch of the request.
    let mut refusals = Vec::new();
    let mut refused = Vec::new();
    for (ordinal, entry) in entries.into_iter().enumerate() {
        let dispatch: JobDispatchRequest =
            reading::read(&entry).map_err(|problem| undecodable(format!("Dispatches[{ordinal}]: {problem}")))?;
        match read_strictly(&entry, &OWN_FIELDS).and_then(|run| checked(&key, &dispatch, run)) {
            Ok(run) => {
                runs.push(run);
                prefixes.push(dispatch.id_prefix_template);
                refusals.push(None);
            }
            Err(refusal) => {
                refusals.push(Some(refusal.message));
                refused.push(token(&dispatch.idempotency_token).unwrap_or_default());
            }
        }
    }
    let state = call.api.server.store().load();
    let mut dispatches = Vec::new();
    for (run, id_prefix) in runs.into_iter().zip(prefixes) {
        // A missing file refuses the whole request: each attempt of it must submit the same dispatches.
        dispatches.push(DispatchInput { id_prefix, ..dispatch_of(&state, &key.namespace, run)? });
    }
    let batch = optional_text(&request.batch_id);
    let limits = BatchLimits { max_running: NonZeroU32::new(request.max_running), max_failures: NonZeroU32::new(request.max_failures) };
    let tokens = dispatches.iter().filter_map(|input| input.idempotency_token.as_ref());
    batches::require_for_limits(&call, &key, batch.as_ref(), tokens, limits)?;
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

fn body_of(call: &Call) -> Result<Value, ApiError> {
    if call.body.is_empty() { Ok(json!({})) } else { call.json_body() }
}

/// A dispatch is a run with `Job`, and follows the same rules. `dispatch` and `run` were read from the same JSON.
fn checked(parent: &JobKey, dispatch: &JobDispatchRequest, run: RunRequest) -> Result<RunRequest, ApiError> {
    if [&dispatch.job_id, &run.job].into_iter().any(|id| !id.is_empty() && **id != *parent.id) {
        return Err(ApiError::bad_request("Job ID does not match"));
    }
    if !run.image.is_empty() {
        return Err(ApiError::bad_request("Image cannot be used in a dispatch: the parameterized job sets it"));
    }
    // Dispatches have their own text for this error.
    priority(run.priority)?;
    let run = RunRequest { job: parent.id.to_string(), ..run };
    rules::check(&run, &parent.namespace)?;
    Ok(run)
}

fn token(text: &str) -> Result<Option<Text>, ApiError> {
    rules::check_token(text)?;
    Ok(optional_text(text))
}

/// `PUT /v1/job/:id/dispatch/payload`. The body is the payload.
pub async fn dispatch_payload(call: Call) -> HandlerResult {
    let idempotency_token = token(call.query.get("idempotency_token").unwrap_or_default())?;
    let request = DispatchInput { payload: call.body.to_vec(), idempotency_token, ..DispatchInput::default() };
    accept(&call, request).await
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dispatch_has_no_field_that_is_ignored() {
        let check = |entry: Value| {
            let dispatch: JobDispatchRequest = reading::read(&entry).unwrap();
            read_strictly(&entry, &OWN_FIELDS).and_then(|run| checked(&JobKey::new("default", "sweep"), &dispatch, run))
        };
        check(serde_json::to_value(JobDispatchRequest { job_id: "sweep".to_owned(), ..JobDispatchRequest::default() }).unwrap()).unwrap();
        for (entry, expected) in [
            (json!({"Env": {"RATE": "7"}}), "Env cannot"),
            (json!({"Image": "alpine"}), "Image cannot"),
            (json!({"JobID": "other"}), "does not match"),
            (json!({"Mta": {"N": "1"}}), "Mta is not a field"),
        ] {
            let error = check(entry).unwrap_err();
            assert!(error.message.contains(expected), "{error}");
        }
    }
}
