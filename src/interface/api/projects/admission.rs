//! The jobs of a release pass the same checks as those that are registered one by one.

use std::sync::Arc;

use super::forecast::Forecast;
use crate::ApiError;
use crate::call::Call;
use crate::handles::ServerError;
use crate::jobs::admission;
use crate::jobs::register::MAX_SUBMISSION;
use crate::objects::namespaces;
use pannier_auth::Principal;
use pannier_jobspec::{Problem, Severity};
use pannier_model::{Job, JobKey};
use pannier_releases::{Deployed, JobAction, Plan, SubmittedJob};
use pannier_state::command::Request;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// Gives a job of the files the form in which it would be stored. Returns warnings.
pub(super) fn complete(call: &Call, state: &State, SubmittedJob { job, source }: &mut SubmittedJob) -> Result<Vec<String>, ApiError> {
    // Only the translation of tags needs a valid job. Any other is validated if it has changed.
    if job.groups.iter().any(|group| group.all_services().any(|service| !service.tags.is_empty() || !service.canary_tags.is_empty())) {
        validate(&Job { node_pool: "default".into(), ..job.clone() })?;
    }
    let has_pool = !job.node_pool.is_empty();
    if !has_pool {
        job.node_pool = "default".into();
    }
    let mut warnings = admission::complete(call, state, job, has_pool)?;
    if source.take_if(|text| text.source.len() + text.variables.len() > MAX_SUBMISSION).is_some() {
        warnings.push(format!("the job's source is longer than {MAX_SUBMISSION} bytes and is not kept"));
    }
    Ok(warnings)
}

/// Checks the jobs that get a new specification. Returns warnings. Only a dry run has a `forecast`.
pub(super) fn check(
    call: &Call,
    principal: &Principal,
    state: &State,
    deployed: &Deployed,
    plan: &Plan,
    mut forecast: Option<&mut Forecast>,
) -> Result<Vec<String>, ApiError> {
    let mut warnings = Vec::new();
    if plan.writes.jobs.is_empty() {
        return Ok(warnings);
    }
    // A job may take over the host of another, or depend on its new service. So each is checked without the old versions of the others.
    let written = plan.writes.jobs.iter().filter(|write| !matches!(write.action, JobAction::Retry));
    let replaced = written.filter_map(|write| deployed.running_job(&write.id)).filter(|job| job.periodic.is_none());
    let replaced: Vec<&JobKey> = replaced.map(|job| &job.key).collect();
    let mut result = with_stopped(state, replaced.iter().copied())?;
    for write in &plan.writes.jobs {
        let trial = with_stopped(state, replaced.iter().copied().filter(|key| key.id != write.id))?;
        let job = match &write.action {
            JobAction::Register(submitted) => {
                warnings.extend(validate(&submitted.job)?);
                warnings.extend(admission::check_in_release(call, principal, &trial, &submitted.job)?);
                require_none(&call.api.server.problems(&submitted.job))?;
                &submitted.job
            }
            JobAction::Revert(reversion) => {
                require_none(&namespaces::problems(state, &reversion.job))?;
                warnings.extend(crate::backups::job_warnings(state, &reversion.job));
                &reversion.job
            }
            JobAction::Retry | JobAction::Stop => continue,
        };
        // The write of a real run makes the remaining checks.
        if let Some(forecast) = &mut forecast {
            register(&mut result, job)?;
            forecast.add_job(call, &trial, deployed, plan, job);
        }
    }
    Ok(warnings)
}

/// Returns the warnings of a valid job.
fn validate(job: &Job) -> Result<Vec<String>, ApiError> {
    // The rules are for the routes that users write, not for those from tags.
    let mut written = job.clone();
    for group in written.groups.iter_mut() {
        for service in group.services.iter_mut().chain(group.tasks.iter_mut().flat_map(|task| &mut task.services)) {
            service.ingress.retain(|route| route.tagged.is_none());
        }
    }
    let problems = pannier_jobspec::validate(&written);
    let lines = |is_error: bool| -> Vec<String> {
        problems.iter().filter(|problem| (problem.severity == Severity::Error) == is_error).map(line_of).collect()
    };
    require_none(&lines(true))?;
    Ok(lines(false))
}

fn line_of(Problem { path, message, help, .. }: &Problem) -> String {
    format!("{path}: {message}{}", help.as_ref().map(|help| format!(" ({help})")).unwrap_or_default())
}

fn require_none(problems: &[String]) -> Result<(), ApiError> {
    if problems.is_empty() { Ok(()) } else { Err(ApiError::bad_request(problems.join("\n"))) }
}

fn with_stopped<'a>(state: &State, jobs: impl Iterator<Item = &'a JobKey>) -> Result<State, ApiError> {
    let mut trial = state.clone();
    let at = Timestamp::now();
    for key in jobs.cloned() {
        apply(&mut trial, Command::DeregisterJob { key, purge: false, evaluation: None, no_shutdown_delay: false, at, submitter: None })?;
    }
    Ok(trial)
}

fn register(trial: &mut State, job: &Job) -> Result<(), ApiError> {
    if trial.scheduler_config().reject_job_registration {
        return Err(ApiError::bad_request("job registration is disabled by the scheduler configuration"));
    }
    let job = Arc::new(Job { release: None, ..job.clone() });
    apply(trial, Command::RegisterJob { job, submission: None, enforce_index: None, evaluation: None, at: Timestamp::now() })
}

fn apply(trial: &mut State, command: Command) -> Result<(), ApiError> {
    let (result, _) = trial.apply(trial.index() + 1, &Request { id: 0, command });
    result.map(drop).map_err(|rejection| ServerError::Rejected(rejection).into())
}
