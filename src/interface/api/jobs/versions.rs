//! Versions of a job: lists them with their source texts, returns to one, and marks one as stable.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{existing_job, index_of_job};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::RevertJob;
use pannier_auth::{Capability, Resource};
use pannier_model::Job;
use pannier_model::actor::Actor;
use pannier_state::{Command, Table};
use pannier_wire::types::job::{
    JobRegisterResponse, JobRevertRequest, JobStabilityRequest, JobStabilityResponse, JobSubmission, JobVersionsResponse,
};

pub async fn versions(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let view = call.view(&[Table::Jobs], |state| index_of_job(state, &key)).await?;
    existing_job(&view.state, &key)?;
    let known = view.state.job_versions(&key);
    let versions: Vec<Value> = known.iter().map(|job| crate::jobs::json::for_round_trip(&call, view.state.job_in_full(job))).collect();
    // Newest first. Each difference is to the next version in the list.
    let one = |version: Option<u64>, tag: Option<&str>| {
        let by_tag = tag.map(|tag| view.state.tagged_version(&key, tag));
        let by_version = version.map(|version| known.iter().find(|job| job.version == version).cloned());
        by_tag.or(by_version).map(|found| found.ok_or_else(|| ApiError::not_found("job version not found"))).transpose()
    };
    let tag = call.query.get("diff_tag");
    let base = one(call.query.number("diff_version")?, tag)?;
    let diff = |old: &Job, new: &Job| {
        crate::jobs::json::diff(Some(&view.state.specification(old)), &view.state.specification(new), &BTreeMap::new())
    };
    let diffs = if let Some(base) = base {
        known.iter().filter(|job| job.version != base.version).map(|job| diff(&base, job)).collect()
    } else if call.query.flag("diffs", false)? {
        known.iter().zip(known.iter().skip(1)).map(|(new, old)| diff(old, new)).collect()
    } else {
        Vec::new()
    };
    let releases = super::releases::describe(&call, view.state.unfiltered(), &known);
    let revert_version = super::releases::revert_version(view.state.unfiltered(), &known);
    call.found(&view, &JobVersionsResponse { versions, diffs, releases, revert_version })
}

pub async fn revert(call: Call) -> HandlerResult {
    let request: JobRevertRequest = call.json()?;
    crate::jobs::privileges::require_for_version(&call.principal, &call.api.server.store().load(), &call.job_key()?, request.job_version)?;
    check_body_id(&call, &request.job_id)?;
    let mut versions = call.api.server.store().load().job_versions(&call.job_key()?);
    versions.retain(|job| job.version == request.job_version);
    if versions.iter().filter_map(|job| job.submitter.as_deref()).any(Actor::has_parked_routes) {
        return Err(ApiError::bad_request(format!(
            "version {} has no routes, because its source made it for a handover: revert the commit in Git, or name another version",
            request.job_version
        )));
    }
    if let Some(job) = versions.first().filter(|job| job.project() == Some(call.parameter())) {
        crate::projects::require_for_revert(&call, &call.api.server.store().load(), &job.key, job.version)?;
    }
    let restored: Vec<&Job> = versions.iter().map(|job| &**job).collect();
    let _reserved = super::claims::reserve(&call, &restored).await?;
    let revert = RevertJob {
        key: call.job_key()?,
        version: request.job_version,
        enforce_prior: request.enforce_prior_version,
        submitter: call.submitter(),
        repeats_steps: request.rerun,
    };
    let registered = call.api.server.submit(revert).await?;
    if let Some(job) = versions.first() {
        call.warnings.add(crate::backups::job_warnings(&call.api.server.store().load(), job));
    }
    call.written(registered.index, &JobRegisterResponse::from(&registered))
}

pub async fn stable(call: Call) -> HandlerResult {
    let request: JobStabilityRequest = call.json()?;
    check_body_id(&call, &request.job_id)?;
    // A failed deployment returns to a stable version.
    if request.stable {
        crate::jobs::privileges::require_for_version(
            &call.principal,
            &call.api.server.store().load(),
            &call.job_key()?,
            request.job_version,
        )?;
    }
    let command = Command::SetJobStability { key: call.job_key()?, version: request.job_version, stable: request.stable };
    let index = call.api.server.submit(command).await?;
    call.written(index, &JobStabilityResponse { index, job_modify_index: index })
}

/// `version=N` selects a version. The default is the newest one.
pub async fn submission(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let version = call.query.number("version")?;
    let view = call.view(&[Table::Jobs], |state| index_of_job(state, &key)).await?;
    let job = match version {
        None => existing_job(&view.state, &key)?.clone(),
        Some(version) => {
            let versions = view.state.job_versions(&key);
            versions.into_iter().find(|job| job.version == version).ok_or_else(|| ApiError::not_found("job source not found"))?
        }
    };
    if view.state.hides_credentials_of(&job) {
        return Err(ApiError::denied(Capability::RegisterJob, Resource::Job(&key)));
    }
    let submission = view.state.submission(&job).ok_or_else(|| ApiError::not_found("job source not found"))?;
    let mut submission = JobSubmission::from(&**submission);
    if let Some(source) = crate::jobs::json::source_for_start(&call, &job, &submission) {
        submission = JobSubmission { source, format: "json".to_owned(), ..JobSubmission::default() };
    }
    call.found(&view, &submission)
}

/// The body can contain the job's id, which must then be the one in the path.
fn check_body_id(call: &Call, id: &str) -> Result<(), ApiError> {
    if id.is_empty() || id == call.parameter() { Ok(()) } else { Err(ApiError::bad_request("Job ID does not match")) }
}
