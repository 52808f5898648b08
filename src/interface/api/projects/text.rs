//! Converts the text of a Compose file on the server.

use serde_json::Value;

use crate::ApiError;
use crate::call::Call;
use crate::jobs::json;
use pannier_auth::{Capability, Resource};
use pannier_compose::{Diagnostic, Jobspec, Project, ProjectVariables, Storage, StorageKind, Target, TextOptions};
use pannier_jobspec::{MAX_SOURCE, Parsed};
use pannier_model::project::values_path;
use pannier_model::{JobKey, Task};
use pannier_state::State;
use pannier_wire::project::InvalidRequest;
use pannier_wire::types::job::JobSubmission;
use pannier_wire::types::project::{ConvertedJob, ConvertedProject, ReleaseRequest};

/// Replaces `Compose` by `Converted`. Returns the warnings.
pub(super) fn convert(call: &Call, state: &State, key: &JobKey, request: &mut ReleaseRequest) -> Result<Vec<String>, ApiError> {
    let Some(text) = request.compose.take() else { return Ok(Vec::new()) };
    if request.converted.is_some() {
        return Err(ApiError::bad_request(InvalidRequest::NotOneChange.to_string()));
    }
    if text.len() > MAX_SOURCE {
        return Err(ApiError::bad_request(format!("the Compose file has more than {MAX_SOURCE} bytes")));
    }
    let values = request.values.take().unwrap_or_default();
    let mut target = target(call, state, key)?;
    target.variables.0.extend(values.clone());
    let options =
        TextOptions { environment: std::mem::take(&mut request.environment), profiles: std::mem::take(&mut request.profiles), target };
    let project = pannier_compose::load_text(&text, Some(&*key.id), options).map_err(|problems| invalid(&problems))?;
    require_bound_files(state, key, &project)?;
    request.converted = Some(ConvertedProject {
        jobs: project.jobspecs().into_iter().map(|jobspec| job(&project, jobspec)).collect::<Result<_, _>>()?,
        variables: project.variables.iter().map(|variable| (variable.path.clone(), variable.items.clone())).collect(),
        values,
        remove_orphans: true,
        keep_stopped: true,
        ..ConvertedProject::of_definition(&project.definition)
    });
    let built = project.services.iter().filter(|service| service.build.is_some());
    let unbuilt =
        built.map(|service| format!("only `pannier compose up` builds images, so the nodes must be able to get {}", service.image));
    Ok(project.warnings.iter().map(line_of).chain(unbuilt).collect())
}

/// Refuses a text that would empty the binds of a deployed service.
fn require_bound_files(state: &State, key: &JobKey, project: &Project) -> Result<(), ApiError> {
    let jobs = state.jobs_of_project(key);
    for Storage { service, source, .. } in project.storage.iter().filter(|bind| !matches!(bind.kind, StorageKind::Path(_))) {
        if jobs.iter().filter_map(|job| job.group(service)).flat_map(|group| &group.tasks).any(has_sent_files) {
            return Err(ApiError::bad_request(format!(
                "service {service:?} would lose the files of {source}, which a text alone lacks; run `pannier compose up` in its directory"
            )));
        }
    }
    Ok(())
}

/// Whether the service mounts files that came with its job.
fn has_sent_files(task: &Task) -> bool {
    task.templates.iter().any(|template| template.destination.split('/').nth(1) == Some("binds"))
        || !task.config.blocks("image_mount").is_empty()
        || task.config.blocks("volume_setting").iter().any(|setting| setting.get("sync_from").is_some())
}

fn target(call: &Call, state: &State, key: &JobKey) -> Result<Target, ApiError> {
    let mut target = Target::default();
    for job in state.jobs_of_project(key) {
        target.note_job(job);
    }
    if let Some(row) = state.variable(&key.namespace, &Target::home_path(&key.id)) {
        target.note_home(call.api.server.variable_items(state, row)?);
    }
    target.defaults = Some(state.project_defaults(key));
    let path = values_path(&key.id);
    if let Some(row) = state.variable(&key.namespace, &path) {
        // Without the stored values, the defaults of the file would replace them.
        call.require(Capability::VariablesRead, Resource::Variable { namespace: &key.namespace, path: &path })?;
        target.variables = ProjectVariables(call.api.server.variable_items(state, row)?);
    }
    Ok(target)
}

fn job(project: &Project, jobspec: Jobspec) -> Result<ConvertedJob, ApiError> {
    let job = match project.parsed(&jobspec) {
        Some(parsed) => to_value(parsed),
        None => to_value(&json::from_hcl(&jobspec.text, "").map_err(|problems| invalid(&problems))?),
    };
    let submission = JobSubmission { source: jobspec.text, format: "hcl2".to_owned(), ..JobSubmission::default() };
    Ok(ConvertedJob { job, submission: Some(submission), check_index: None })
}

fn to_value(parsed: &Parsed) -> Value {
    let mut job = pannier_jobspec::json::job_to_value(&parsed.job);
    if !json::names_node_pool(&parsed.as_written) {
        job["NodePool"] = Value::Null;
    }
    job
}

fn invalid(problems: &[Diagnostic]) -> ApiError {
    ApiError::bad_request(problems.iter().map(line_of).collect::<Vec<_>>().join("\n"))
}

/// It does not quote the file, whose line may have a password.
fn line_of(problem: &Diagnostic) -> String {
    let place = problem.position.as_ref().map(|position| format!("line {}: ", position.line)).unwrap_or_default();
    format!("{place}{}", json::line_of(problem))
}
