//! `POST /v1/runs`. The handler only starts the run. The front serves `wait`, by reading the `Location` of the response.

use std::sync::Arc;

use axum::http::{HeaderValue, StatusCode, header};

use super::{input_files, single, specification, wait};
use crate::call::{Call, HandlerResult};
use crate::handles::{DispatchInput, DispatchJob, RegisterJob};
use crate::router::add_warning;
use crate::{ApiError, audit, jobs};
use pannier_auth::{Capability, Resource};
use pannier_model::run::{IMAGE_RUN_PREFIX, RunSpec};
use pannier_model::run_archive::{RunCursor, RunQuery};
use pannier_model::run_text::Literal;
use pannier_model::{Job, JobKey, Text};
use pannier_state::request_id;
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
    // Runs have the same format level as releases.
    if !call.api.server.can_release().await {
        return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, "runs need pannier 0.17 on all servers; until then, register a batch job"));
    }
    let Started { key, warnings } =
        if request.job.is_empty() { register(&call, &request).await? } else { dispatch(&call, request).await? };

    let record = call.api.server.find_run(&key).await?.ok_or_else(removed_since)?;
    let mut response = call.plain(&single::describe(&call, &record))?;
    *response.status_mut() = StatusCode::ACCEPTED;
    let location = format!("/v1/run/{}?namespace={}", percent::encode(&key.id), percent::encode(&key.namespace));
    let location = HeaderValue::try_from(location).expect("percent-encoded text is valid in a header");
    response.headers_mut().insert(header::LOCATION, location);
    for warning in &warnings {
        add_warning(&mut response, warning);
    }
    Ok(audit::with_job(response, &key))
}

fn read_request(call: &Call) -> Result<RunRequest, ApiError> {
    let request: RunRequest = call.json()?;
    // A run with a misspelt limit must not start. The router adds the names to the error.
    if !call.warnings.all().is_empty() {
        return Err(ApiError::bad_request("no run was started, because a field would have no effect:"));
    }
    let namespace = call.one_namespace()?;
    if !request.namespace.is_empty() && *request.namespace != *namespace {
        return Err(ApiError::bad_request("Namespace differs from that of the request: set it with ?namespace="));
    }
    specification::check(&request)?;
    // These are used after the start, when it is too late to refuse them.
    wait::requested(call)?;
    call.query.flag("output", true)?;
    Ok(request)
}

/// A caller who could not see the end is refused before anything starts.
fn require_read_for_wait(call: &Call, key: &JobKey) -> Result<(), ApiError> {
    if wait::requested(call)?.is_zero() { Ok(()) } else { call.require(Capability::ReadJob, Resource::Job(key)) }
}

async fn dispatch(call: &Call, request: RunRequest) -> Result<Started, ApiError> {
    let parent = JobKey::new(call.one_namespace()?, request.job);
    call.require(Capability::DispatchJob, Resource::Job(&parent))?;
    require_read_for_wait(call, &parent)?;
    let state = call.api.server.store().load();
    if state.job(&parent).is_some_and(|job| job.periodic.is_some()) {
        return Err(ApiError::bad_request(format!("job {:?} is periodic, so its schedule starts its runs", &*parent.id)));
    }
    let input = DispatchInput {
        literal: jobs::launch::literal_meta(request.literal, &request.meta),
        payload: request.payload,
        meta: request.meta.into_iter().map(|(key, value)| (Text::from(key), Text::from(value))).collect(),
        priority: jobs::register::priority(request.priority)?,
        idempotency_token: jobs::launch::token(call.query.get("idempotency_token").unwrap_or_default())?,
        inputs: input_files(&state, &parent.namespace, &request.inputs)?,
        submitter: call.submitter(),
        ..DispatchInput::default()
    };
    let dispatched = call.api.server.submit(DispatchJob { key: parent.clone(), input }).await?;
    Ok(Started { key: JobKey::new(parent.namespace, dispatched.job_id), warnings: Vec::new() })
}

async fn register(call: &Call, request: &RunRequest) -> Result<Started, ApiError> {
    if call.query.get("idempotency_token").is_some() {
        return Err(ApiError::bad_request("idempotency_token cannot be used with Image: send the header X-Pannier-Request-Id"));
    }
    // The archive relies on IDs that sort by time. The suffix is the same in each attempt of this request, but the time is not.
    let suffix = format!("-{:012x}", request_id::new_object() & 0xffff_ffff_ffff);
    let id = format!("{IMAGE_RUN_PREFIX}{}{suffix}", Timestamp::now().seconds());
    let parsed = jobs::json::from_request(call, Capability::RegisterJob, specification::job(&id, request)?)
        .map_err(|error| ApiError { message: specification::with_request_fields(&error.message), ..error })?;
    let mut key = parsed.job.key.clone();
    require_read_for_wait(call, &key)?;
    let inputs = input_files(&call.api.server.store().load(), &key.namespace, &request.inputs)?;
    let literal = if request.literal { Literal::Everything } else { Literal::Nothing };
    let registration = RegisterJob {
        job: Job { submitter: call.submitter(), run: Some(Arc::new(RunSpec { inputs, literal, ..RunSpec::default() })), ..parsed.job },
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
    let warnings = parsed.warnings.iter().map(|warning| specification::with_request_fields(warning)).collect();
    Ok(Started { key, warnings })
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
