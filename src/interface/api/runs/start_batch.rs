//! `POST /v1/batches`. The handler only starts the batch. The front serves `wait`, by reading the `Location` of the response.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;

use axum::http::StatusCode;
use serde_json::Value;

use super::entries::{Defaults, read_strictly, take_field, take_list};
use super::parameters::{dispatch_of, optional_text};
use super::start::{accepted, require_read_for_wait};
use super::templates::Templates;
use super::{batches, wait};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::DispatchInput;
use pannier_auth::Resource;
use pannier_model::JobKey;
use pannier_model::batch::{BatchLimits, MAX_RUNS_PER_REQUEST};
use pannier_model::run::{IMAGE_RUNS, RunParameters};
use pannier_state::State;
use pannier_state::requests::batches::{BatchRun, RunSource, StartBatch};
use pannier_wire::types::run::{BatchRequest, RunRequest};

/// The runs of a parameterized job each store their values from `Defaults`, and all are in one entry of the log.
const MAX_PARAMETER_BYTES: usize = 24 << 20;

/// An estimate for the hash and the size of an input file.
const BYTES_PER_INPUT: usize = 80;

/// Each warning is a header, and the size of all headers is limited.
const MAX_WARNINGS: usize = 10;

struct Prepared {
    start: StartBatch,
    warnings: BTreeSet<String>,
}

pub async fn start(call: Call) -> HandlerResult {
    let call = Arc::new(call);
    let shared = Arc::clone(&call);
    // Thousands of runs take too long for a thread that also serves heartbeats.
    let prepared = tokio::task::spawn_blocking(move || prepare(&shared)).await;
    let Prepared { start, warnings } =
        prepared.map_err(|error| ApiError::internal(format!("the runs could not be checked: {error}")))??;
    let outcome = call.api.server.submit(start).await?;
    let started = outcome.map_err(|refused| in_run(refused.ordinal, refused.error.into()))?;

    let batch = batches::find(&call, &started.batch)?;
    let response = call.written(started.index, &batches::describe(&call, &batch))?;
    let warnings: Vec<String> = warnings.into_iter().take(MAX_WARNINGS).collect();
    let mut response = accepted(response, "batch", &batch.id, &batch.parent, &warnings);
    if batch.has_ended() {
        *response.status_mut() = StatusCode::OK;
    }
    Ok(response)
}

fn prepare(call: &Call) -> Result<Prepared, ApiError> {
    let namespace = call.one_namespace()?;
    // This is used after the start, when it is too late to refuse it.
    wait::requested(call)?;
    if call.query.get("idempotency_token").is_some() {
        let problem = "idempotency_token cannot be used here: give each run an IdempotencyToken, or send the header X-Pannier-Request-Id";
        return Err(ApiError::bad_request(problem));
    }
    let mut body = call.json_body()?;
    let entries = take_list(&mut body, "Runs")?;
    let defaults = Defaults::read(take_field(&mut body, "Defaults")).map_err(|error| error.at("Defaults"))?;
    let options: BatchRequest = read_strictly(&body, &[])?;
    let job = job_of_first(&entries, &defaults, &namespace)?;
    let parent = JobKey::new(namespace.clone(), if job.is_empty() { IMAGE_RUNS } else { job.as_str() });
    call.require(batches::starting_capability(job.is_empty()), Resource::Job(&parent))?;
    require_read_for_wait(call, &parent)?;

    let state = call.api.server.store().load();
    let mut templates = Templates::new(call, &state, &namespace, &defaults.request);
    let mut bytes = 0;
    let mut run_of = |entry: Value| -> Result<BatchRun, ApiError> {
        let request = defaults.complete(entry, &namespace)?;
        if request.job != job {
            return Err(ApiError::bad_request("all runs of a batch must have the same Job, or none; start several batches"));
        }
        let idempotency_token = optional_text(&request.idempotency_token);
        let parameters = if job.is_empty() { templates.add_run(request)? } else { dispatched(&state, &namespace, request, &mut bytes)? };
        Ok(BatchRun { parameters, idempotency_token })
    };
    let mut runs = Vec::new();
    for (ordinal, entry) in entries.into_iter().enumerate() {
        runs.push(run_of(entry).map_err(|error| in_run(ordinal, error))?);
    }
    let batch = optional_text(&options.batch_id);
    let limits = BatchLimits { max_running: NonZeroU32::new(options.max_running), max_failures: NonZeroU32::new(options.max_failures) };
    let tokens = runs.iter().filter_map(|run| run.idempotency_token.as_ref());
    batches::require_for_limits(call, &parent, batch.as_ref(), tokens, limits)?;
    let Templates { jobs, warnings, .. } = templates;
    let start = StartBatch {
        namespace: parent.namespace,
        source: if job.is_empty() { RunSource::Images(jobs) } else { RunSource::Job(parent.id) },
        batch,
        runs,
        limits,
        submitter: call.submitter(),
    };
    Ok(Prepared { start, warnings })
}

/// The `Job` that all runs must have. It is empty for images.
fn job_of_first(entries: &[Value], defaults: &Defaults, namespace: &str) -> Result<String, ApiError> {
    if entries.len() > MAX_RUNS_PER_REQUEST {
        let problem = format!("Runs: one request can have at most {MAX_RUNS_PER_REQUEST} runs; send the others with the BatchID");
        return Err(ApiError::bad_request(problem));
    }
    let first = entries.first().ok_or_else(|| ApiError::bad_request("Runs is empty: a batch needs at least one run, such as {}"))?;
    let request = defaults.complete(first.clone(), namespace).map_err(|error| in_run(0, error))?;
    Ok(request.job)
}

/// The parameters of a run with `Job`. Adds their size to `bytes`.
fn dispatched(state: &State, namespace: &str, request: RunRequest, bytes: &mut usize) -> Result<RunParameters, ApiError> {
    // A run without literal text can also start on an older node.
    let request = RunRequest { literal: !request.meta.is_empty(), ..request };
    let DispatchInput { payload, meta, priority, inputs, literal, stdin, input_directories, .. } = dispatch_of(state, namespace, request)?;
    *bytes += payload.len() + stdin.len();
    *bytes += meta.iter().map(|(key, value)| 2 * key.len() + value.len()).sum::<usize>();
    *bytes += inputs.keys().map(|name| name.len() + BYTES_PER_INPUT).sum::<usize>();
    if *bytes > MAX_PARAMETER_BYTES {
        return Err(ApiError::bad_request(format!(
            "the runs up to here have more than {} MiB of parameters, with those of Defaults counted for each; use Inputs, or send the \
             others with the BatchID",
            MAX_PARAMETER_BYTES >> 20
        )));
    }
    Ok(RunParameters { payload, meta, priority, inputs, literal, stdin, input_directories, ..RunParameters::default() })
}

fn in_run(ordinal: usize, error: ApiError) -> ApiError {
    error.at(&format!("Runs[{ordinal}]"))
}
