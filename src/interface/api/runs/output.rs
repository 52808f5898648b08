//! Reads the output and the result files of ended runs: by key where they are kept so, and otherwise from the logs and the node.

use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use futures_util::future::join_all;

use super::node;
use crate::call::{Call, HandlerResult};
use crate::handles::{ResultError, RunOutput};
use crate::{ApiError, framing};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::kept_result::KeptResult;
use pannier_model::run::{RunRecord, RunTask};
use pannier_model::run_result::{MAX_STREAM_BYTES, OUTPUT_BUDGET};
use pannier_util::task::OwnedTask;
use pannier_wire::types::run::Run;

/// A tar archive without entries has only its end.
const EMPTY_TAR: &[u8] = &[0; 1024];

/// The most memory that the output of the run can take.
pub(super) fn max_bytes(record: &RunRecord) -> u64 {
    if !record.status.has_ended() || node::started_task(record).is_none() {
        return 0;
    }
    record.result.as_ref().filter(|kept| kept.is_whole()).map_or(OUTPUT_BUDGET, KeptResult::size)
}

/// Adds the output to each of `runs` that has ended. The outcome is known without it, so missing output does not fail the request.
pub(super) async fn add(call: &Call, records: &[RunRecord], runs: &mut [Run]) {
    let mut readable_records = Vec::new();
    let mut readable_runs = Vec::new();
    for (record, run) in records.iter().zip(runs) {
        if !record.status.has_ended() {
            continue;
        }
        if authorize(&call.principal, Capability::ReadLogs, Resource::Job(&record.key)) {
            readable_records.push(record.clone());
            readable_runs.push(run);
        } else {
            run.output_error = Some(format!("the output needs the capability {}", Capability::ReadLogs.name()));
        }
    }
    let readable_records: Arc<[RunRecord]> = readable_records.into();
    let outputs = read(call, Arc::clone(&readable_records)).await;
    for ((run, output), record) in readable_runs.into_iter().zip(outputs).zip(readable_records.iter()) {
        match output {
            Ok(output) => {
                let (stdout, exact_stdout) = text_and_bytes(output.stdout);
                let (stderr, exact_stderr) = text_and_bytes(output.stderr);
                run.stdout = Some(stdout);
                run.stderr = output.stderr_error.is_none().then_some(stderr);
                run.output_error = output.stderr_error.map(|error| format!("stderr cannot be read: {error}"));
                run.stdout_base64 = exact_stdout;
                run.stderr_base64 = exact_stderr;
                run.stdout_truncated = output.is_stdout_cut;
                run.stderr_truncated = output.is_stderr_cut;
            }
            Err(error) => {
                run.output_error = Some(error.message);
                // The loss may have become known during the read.
                run.result_lost = call.visible(call.api.server.store().load()).run(record).result_lost;
            }
        }
    }
}

/// The bytes are empty unless the text differs from them.
fn text_and_bytes(stream: Vec<u8>) -> (String, Vec<u8>) {
    match String::from_utf8(stream) {
        Ok(text) => (text, Vec::new()),
        Err(error) => {
            let bytes = error.into_bytes();
            (String::from_utf8_lossy(&bytes).into_owned(), bytes)
        }
    }
}

/// The output of each of the ended runs. The caller must have checked the permissions.
pub(super) async fn read(call: &Call, records: Arc<[RunRecord]>) -> Vec<Result<RunOutput, ApiError>> {
    if records.is_empty() {
        return Vec::new();
    }
    let server = Arc::clone(&call.api.server);
    let wanted = Arc::clone(&records);
    // In a task of its own, a request to a node does not count as part of the caller's request in the audit log.
    let by_key = match OwnedTask::spawn(async move { server.read_outputs(&wanted).await }).await {
        Ok(outputs) => outputs,
        Err(error) => return records.iter().map(|_| Err(ApiError::internal(format!("cannot read the output: {error}")))).collect(),
    };
    let mut readings = Vec::new();
    for (record, output) in records.iter().zip(by_key) {
        readings.push(or_from_logs(call, record, output));
    }
    join_all(readings).await
}

async fn or_from_logs(call: &Call, record: &RunRecord, by_key: Result<RunOutput, ResultError>) -> Result<RunOutput, ApiError> {
    match by_key {
        Ok(output) => Ok(output),
        Err(ResultError::OnlyInLogs) => Box::pin(node::output_from_logs(call, record, MAX_STREAM_BYTES as usize)).await,
        Err(ResultError::Unavailable(message)) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)),
    }
}

/// The result directory of the run's only allocation, or of the one in the parameter `allocation`.
pub(super) async fn result_tar(call: &Call, record: &RunRecord) -> HandlerResult {
    let Some(task) = task_with_result(&record.tasks, call.query.get("allocation"))? else {
        return Ok(framing::tar(Body::from(EMPTY_TAR)));
    };
    // The servers copy only the result of the task that stands for the run.
    let copy = if record.tasks.first() == Some(task) { call.api.server.read_result_files(record).await } else { Ok(None) };
    match copy {
        Ok(Some(archive)) => Ok(framing::tar(Body::from(archive))),
        Ok(None) | Err(ResultError::OnlyInLogs) => node::result_tar(call, task).await,
        Err(ResultError::Unavailable(problem)) => {
            let original = node::result_tar(call, task).await;
            original.map_err(|error| ApiError::new(error.status, format!("{problem}; {error}")))
        }
    }
}

/// A task of the allocation whose result is meant. `None` if no task of it has started.
fn task_with_result<'a>(tasks: &'a [RunTask], allocation: Option<&str>) -> Result<Option<&'a RunTask>, ApiError> {
    let is_meant = |task: &&RunTask| allocation.is_none_or(|id| id.eq_ignore_ascii_case(&task.allocation.to_string()));
    let meant: Vec<&RunTask> = tasks.iter().filter(is_meant).collect();
    if allocation.is_some() && meant.is_empty() {
        return Err(ApiError::not_found("the record of the run has no such allocation"));
    }
    if meant.windows(2).any(|pair| pair[0].allocation != pair[1].allocation) {
        return Err(ApiError::bad_request("the run has several allocations: set `allocation` to an `AllocID` of its `Tasks`"));
    }
    Ok(meant.into_iter().find(|task| task.started_at.is_some()))
}
