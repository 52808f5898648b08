//! Actions on jobs and their deployments.

use std::collections::BTreeMap;

use axum::http::Method;
use serde_json::{Value, json};

use super::{Outcome, unknown};
use crate::components::{self, encoded_segment};
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use pannier_model::{DeploymentId, JobKey};
use pannier_wire::types::deployment::DeploymentPromoteRequest;
use pannier_wire::types::job::{EvalOptions, JobEvaluateRequest, JobRegisterRequest, JobRevertRequest, JobSubmission};
use pannier_wire::types::restart::JobRestartRequest;
use pannier_wire::types::scale::ScaleRequest;

pub async fn change(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    let key = JobKey { id: form.needed("job")?.into(), namespace: form.needed("namespace")?.into() };
    let id = key.id.to_string();
    let at = |rest: &str| format!("/v1/job/{}{rest}?namespace={}", encoded_segment(&key.id), encoded_segment(&key.namespace));
    let back = Ok(Outcome::Back(components::job_address(&key) + if form.get("tab") == "project" { "/project" } else { "" }));
    let put = |path: String, body: Value| async move { context.call::<Value>(Method::PUT, &path, &body).await };
    match name {
        "stop-job" => context.call::<Value>(Method::DELETE, &at(""), &()).await?,
        "purge-job" => {
            context.call::<Value>(Method::DELETE, &format!("{}&purge=true", at("")), &()).await?;
            return Ok(Outcome::Back("/ui/jobs".to_owned()));
        }
        "start-job" => start(context, &at).await?,
        "scale-job" => {
            let request = ScaleRequest {
                count: Some(i64::try_from(form.number("count")?).map_err(|_| RequestError::bad("the count is too large"))?),
                target: BTreeMap::from([("Group".to_owned(), form.needed("group")?.to_owned())]),
                message: "submitted using the web interface".to_owned(),
                ..ScaleRequest::default()
            };
            put(at("/scale"), json!(request)).await?
        }
        "revert-job" => {
            let request = JobRevertRequest { job_id: id, job_version: form.number("version")?, ..JobRevertRequest::default() };
            put(at("/revert"), json!(request)).await?
        }
        "retry-job" => {
            let request = JobEvaluateRequest { job_id: id, eval_options: EvalOptions { force_reschedule: true } };
            put(at("/evaluate"), json!(request)).await?
        }
        "retry-steps-job" => put(at("/retry"), json!({})).await?,
        "launch-job" => put(at("/periodic/force"), Value::Null).await?,
        "restart-job" => {
            let groups = Vec::from_iter(form.has("group").then(|| form.get("group").to_owned()));
            let request = JobRestartRequest { groups, ..JobRestartRequest::default() };
            put(at("/restart"), json!(request)).await?
        }
        "continue-restart-job" => put(at("/restart/continue"), json!({})).await?,
        "cancel-restart-job" => put(at("/restart/cancel"), json!({})).await?,
        _ => return Err(unknown(name)),
    };
    back
}

/// Registers a stopped or finished job again without changes, with its source.
async fn start(context: &PageContext, at: &impl Fn(&str) -> String) -> Result<Value, RequestError> {
    let mut job: Value = context.get(&at("")).await?;
    let version = job["Version"].as_u64().unwrap_or(0);
    let submission: Option<JobSubmission> = context.get(&format!("{}&version={version}", at("/submission"))).await.ok();
    if job["Stop"] != true {
        // Without a change, only a stopped job runs again.
        context.call::<Value>(Method::DELETE, &at(""), &()).await?;
    }
    job["Stop"] = Value::Bool(false);
    context.call(Method::PUT, "/v1/jobs", &JobRegisterRequest { job, submission, ..JobRegisterRequest::default() }).await
}

pub async fn change_deployment(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    let id: DeploymentId = form.needed("deployment")?.parse().map_err(|_| RequestError::bad("invalid deployment ID"))?;
    let key = context.state.deployment(id).map(|deployment| deployment.job.key.clone());
    let key = key.ok_or_else(|| RequestError::bad("the deployment no longer exists"))?;
    let body = match name {
        "promote" => json!(DeploymentPromoteRequest { deployment_id: id.to_string(), all: true, groups: Vec::new() }),
        "fail" | "skip-windows" => json!({}),
        _ => json!({ "DeploymentID": id.to_string(), "Pause": name == "pause" }),
    };
    let verb = if name == "resume" { "pause" } else { name };
    context.call::<Value>(Method::PUT, &format!("/v1/deployment/{verb}/{id}"), &body).await?;
    Ok(Outcome::Back(components::job_address(&key)))
}
