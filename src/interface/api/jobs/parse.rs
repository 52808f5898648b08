//! `PUT /v1/jobs/parse` and `PUT /v1/validate/job`: check a job without registering it.

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::objects::{namespaces, node_pools};
use crate::query::Namespace;
use pannier_auth::{Capability, Resource};
use pannier_jobspec::{Diagnostic, Severity};
use pannier_model::JobKey;
use pannier_wire::types::job::{JobParseRequest, JobValidateRequest, JobValidateResponse};

/// A file near the limits takes seconds and much memory, so one is parsed at a time.
static PARSING: Semaphore = Semaphore::const_new(1);

/// Errors are sent as text with the lines of the source, or, with `?diagnostics`, as JSON: `{"Diagnostics": [...]}`.
pub async fn parse(call: Call) -> HandlerResult {
    let request: JobParseRequest = call.json()?;
    if request.job_hcl.trim().is_empty() {
        return Err(ApiError::bad_request("Job spec is empty"));
    }
    let turn = PARSING.acquire().await;
    // Other threads than those of heartbeats do the work. It keeps its turn if the client disconnects.
    let parsing = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        crate::jobs::json::from_hcl(&request.job_hcl, &request.variables)
    });
    let problems = match parsing.await.map_err(|error| ApiError::internal(format!("the job could not be parsed: {error}")))? {
        // Without defaults, clients fill in their own.
        Ok(mut parsed) if !request.canonicalize => {
            parsed.as_written["Name"] = Value::from(&*parsed.job.name);
            return call.plain(&crate::jobs::json::for_round_trip(&call, parsed.as_written));
        }
        Ok(mut parsed) => {
            let namespace = registered_key(&call, &parsed.job.key).namespace;
            let may_know = call.require(Capability::NamespaceRead, Resource::Namespace(&namespace)).is_ok();
            if may_know && !crate::jobs::json::names_node_pool(&parsed.as_written) {
                namespaces::use_default_pool(&call.api.server.store().load(), &namespace, &mut parsed.job);
            }
            return call.plain(&crate::jobs::json::for_round_trip(&call, crate::jobs::json::to_value(&parsed.job)));
        }
        Err(problems) => problems,
    };
    if call.query.flag("diagnostics", false)? {
        let body = json!({ "Diagnostics": crate::jobs::json::diagnostics_to_value(&problems) });
        return Ok((StatusCode::BAD_REQUEST, Json(body)).into_response());
    }
    Err(ApiError::bad_request(crate::jobs::json::rendered(&problems)))
}

/// The status is 200 for invalid jobs, too: the request itself succeeds, and its result is the list of errors.
pub async fn validate(call: Call) -> HandlerResult {
    let request: JobValidateRequest = call.json()?;
    if request.job == Value::Null {
        return Err(ApiError::bad_request("Job must be specified"));
    }
    let has_pool = crate::jobs::json::names_node_pool(&request.job);
    let diagnostics = match crate::jobs::json::judged(request.job) {
        Ok((mut job, mut warnings)) => {
            job.key = registered_key(&call, &job.key);
            call.require(Capability::ReadJob, Resource::Job(&job.key))?;
            let state = call.api.server.store().load();
            if !has_pool {
                namespaces::use_default_pool(&state, &job.key.namespace.clone(), &mut job);
            }
            let no_pool = node_pools::job_warning(&call, &state, &job);
            warnings.extend(no_pool.map(|text| Diagnostic::without_position(Severity::Warning, "node-pool", "", text)));
            let mut not_allowed = namespaces::problems(&state, &job);
            match crate::network::jobs::check(&call.principal, &state, &job) {
                Ok(found) => {
                    warnings.extend(found.into_iter().map(|text| Diagnostic::without_position(Severity::Warning, "network", "", text)));
                }
                Err(problem) => not_allowed.push(problem),
            }
            let refused = call.api.server.problems(&job).into_iter().chain(not_allowed);
            warnings.extend(refused.map(|problem| Diagnostic::without_position(Severity::Error, "refused", "", problem)));
            warnings
        }
        Err(problems) => problems,
    };
    let lines = |severity| diagnostics.iter().filter(move |problem| problem.severity == severity).map(crate::jobs::json::line_of);
    let validation_errors: Vec<String> = lines(Severity::Error).collect();
    let response = JobValidateResponse {
        // Means that the drivers have checked the job, with any result.
        driver_config_validated: true,
        error: validation_errors.join("\n"),
        warnings: lines(Severity::Warning).collect::<Vec<_>>().join("\n"),
        validation_errors,
        diagnostics: crate::jobs::json::diagnostics_to_value(&diagnostics),
    };
    call.plain(&response)
}

/// The key that a registration would give the job: the namespace of the request replaces `default`.
fn registered_key(call: &Call, key: &JobKey) -> JobKey {
    match call.query.namespace() {
        Namespace::One(namespace) if &*key.namespace == "default" => JobKey { namespace, id: key.id.clone() },
        _ => key.clone(),
    }
}
