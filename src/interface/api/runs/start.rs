//! `POST /v1/runs`. The handler only starts the run. The front serves `wait`, by reading the `Location` of the response.

use std::sync::Arc;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;

use super::{parameters, rules, single, specification, wait};
use crate::call::{Call, HandlerResult};
use crate::handles::{DispatchInput, DispatchJob, RegisterJob};
use crate::router::add_warning;
use crate::{ApiError, audit};
use pannier_auth::{Capability, Resource};
use pannier_model::run::{IMAGE_RUN_PREFIX, RunSpec};
use pannier_model::run_archive::{RunCursor, RunQuery};
use pannier_model::run_text::Literal;
use pannier_model::{Job, JobKey, Text};
use pannier_state::requests::request_id;
use pannier_util::clock::Timestamp;
use pannier_util::percent;
use pannier_wire::types::run::RunRequest;

/// How far back the run of an earlier attempt is searched. Most repetitions come at once; a request id counts for a day.
const SEARCHED_SECONDS: [i64; 2] = [600, 2 * 24 * 3600];

struct Started {
    key: JobKey,
    warnings: Vec<String>,
}

pub async fn start(call: Call) -> HandlerResult {
    let request = read_request(&call)?;
    let Started { key, warnings } =
        if request.job.is_empty() { register(&call, &request).await? } else { dispatch(&call, request).await? };

    let record = call.api.server.find_run(&key).await?.ok_or_else(removed_since)?;
    Ok(accepted(call.plain(&single::describe(&call, &record))?, "run", &key.id, &key, &warnings))
}

/// Completes the response for a new run or batch, which is read at `/v1/<noun>/<id>`. The audit log names `job`.
pub(super) fn accepted(mut response: Response, noun: &str, id: &str, job: &JobKey, warnings: &[String]) -> Response {
    *response.status_mut() = StatusCode::ACCEPTED;
    let location = format!("/v1/{noun}/{}?namespace={}", percent::encode(id), percent::encode(&job.namespace));
    let location = HeaderValue::try_from(location).expect("percent-encoded text is valid in a header");
    response.headers_mut().insert(header::LOCATION, location);
    for warning in warnings {
        add_warning(&mut response, warning);
    }
    audit::with_job(response, job)
}

fn read_request(call: &Call) -> Result<RunRequest, ApiError> {
    // A run with a misspelt limit must not start.
    let mut request: RunRequest = call.strict_json("no run was started")?;
    if let Some(token) = call.query.get("idempotency_token") {
        if !request.idempotency_token.is_empty() && request.idempotency_token != token {
            return Err(ApiError::bad_request("IdempotencyToken differs from the parameter idempotency_token: send only one"));
        }
        token.clone_into(&mut request.idempotency_token);
    }
    rules::check(&request, &call.one_namespace()?)?;
    // These are used after the start, when it is too late to refuse them.
    wait::requested(call)?;
    call.query.flag("output", true)?;
    Ok(request)
}

/// A caller who could not see the end is refused before anything starts.
pub(super) fn require_read_for_wait(call: &Call, key: &JobKey) -> Result<(), ApiError> {
    if wait::requested(call)?.is_zero() { Ok(()) } else { call.require(Capability::ReadJob, Resource::Job(key)) }
}

async fn dispatch(call: &Call, request: RunRequest) -> Result<Started, ApiError> {
    let parent = JobKey::new(call.one_namespace()?, request.job.as_str());
    call.require(Capability::DispatchJob, Resource::Job(&parent))?;
    require_read_for_wait(call, &parent)?;
    let state = call.api.server.store().load();
    if state.job(&parent).is_some_and(|job| job.periodic.is_some()) {
        return Err(ApiError::bad_request(format!("job {:?} is periodic, so its schedule starts its runs", &*parent.id)));
    }
    let input = DispatchInput { submitter: call.submitter(), ..parameters::dispatch_of(&state, &parent.namespace, request)? };
    let repeatable = input.idempotency_token.as_ref().and(state.job(&parent));
    let asked = repeatable.map(|job| job.dispatch(input.parameters(Text::default()), None, None));
    let dispatched = call.api.server.submit(DispatchJob { key: parent.clone(), input }).await?;
    let key = JobKey::new(parent.namespace, dispatched.job_id);
    // A known token has started nothing.
    if let Some(asked) = asked
        && let Some(problem) = call.api.server.find_run(&key).await?.and_then(|record| state.token_conflict(&record, &asked))
    {
        return Err(ApiError::bad_request(format!("no run was started: {problem}")));
    }
    Ok(Started { key, warnings: Vec::new() })
}

async fn register(call: &Call, request: &RunRequest) -> Result<Started, ApiError> {
    if !request.idempotency_token.is_empty() {
        let problem = "idempotency_token cannot be used without Job: send the header X-Pannier-Request-Id, or start a batch";
        return Err(ApiError::bad_request(problem));
    }
    // The archive relies on IDs that sort by time. The suffix is the same in each attempt of this request, but the time is not.
    let suffix = format!("-{:012x}", request_id::new_object() & 0xffff_ffff_ffff);
    let id = format!("{IMAGE_RUN_PREFIX}{}{suffix}", Timestamp::now().seconds());
    let parsed = specification::parse(call, &id, request)?;
    let mut key = parsed.job.key.clone();
    require_read_for_wait(call, &key)?;
    let input = parameters::input_of(&call.api.server.store().load(), &key.namespace, request)?;
    let literal = if request.literal { Literal::Everything } else { Literal::Nothing };
    let registration = RegisterJob {
        job: Job { submitter: call.submitter(), run: Some(Arc::new(RunSpec { literal, ..input })), ..parsed.job },
        submission: None,
        enforce_index: Some(0),
        eval_priority: None,
        preserve_counts: false,
        preserve_resources: false,
    };
    call.api.server.submit(registration).await?;
    // The state skips the registration if it has applied that of an earlier attempt.
    if call.api.server.store().load().job(&key).is_none() {
        key = started_before(call, &key.namespace, &suffix).await?;
    }
    Ok(Started { key, warnings: parsed.warnings })
}

async fn started_before(call: &Call, namespace: &Text, suffix: &str) -> Result<JobKey, ApiError> {
    for seconds in SEARCHED_SECONDS {
        let first_id = format!("{IMAGE_RUN_PREFIX}{}", Timestamp::now().seconds() - seconds);
        let mut cursor = Some(RunCursor { id: first_id.into(), start_index: 0 });
        while cursor.is_some() {
            let page = call.api.server.list_runs(RunQuery { cursor, ..RunQuery::new(namespace.clone()) }).await?;
            if let Some(record) = page.records.iter().find(|record| record.key.id.ends_with(suffix)) {
                return Ok(record.key.clone());
            }
            cursor = page.next.filter(|next| next.id.starts_with(IMAGE_RUN_PREFIX));
        }
    }
    Err(removed_since())
}

fn removed_since() -> ApiError {
    ApiError::not_found("the run was started, and has been removed since")
}
