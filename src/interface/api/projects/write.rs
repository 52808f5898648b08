//! Submits and cancels releases.

use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::{Planned, read, request};
use crate::ApiError;
use crate::call::{Call, CarriedOut, HandlerResult};
use crate::handles::ServerError;
use pannier_model::project_release::{ProjectRelease, ReleasePhase};
use pannier_model::{Job, JobKey};
use pannier_releases::Writes;
use pannier_state::{Rejection, Table};
use pannier_util::blocking;
use pannier_wire::convert::optional_id;
use pannier_wire::types::project::{self as api, ReleasePlan, ReleaseResponse, ReleasedJob};

/// A large request takes seconds and much memory.
static PLANNING: Semaphore = Semaphore::const_new(4);

/// How often a request is planned while others change the project.
const MAX_ATTEMPTS: usize = 5;

/// No write to a release announces that it waits for its sites, so a request looks at this interval.
const SITES_INTERVAL: Duration = Duration::from_millis(500);

/// The pause between the attempts of a request that waits for its turn.
const TURN_INTERVAL: Duration = Duration::from_secs(1);

/// What a request has done.
#[derive(Default)]
struct Submitted {
    plan: ReleasePlan,
    is_dry_run: bool,
    created: Option<Arc<ProjectRelease>>,
    jobs: Vec<ReleasedJob>,
}

pub async fn submit(call: Call) -> HandlerResult {
    let call = Arc::new(call);
    let key = call.job_key()?;
    let deadline = call.query.written("wait").map(|_| call.query.wait()).transpose()?.map(|wait| Instant::now() + wait);
    call.api.server.read_barrier(false).await?;
    let Submitted { plan, is_dry_run, created, jobs } = match submitted_before(&call, &key) {
        Some(submitted) => submitted,
        None => Box::pin(write_in_turn(&call, &key, deadline)).await?,
    };
    let deadline = if is_dry_run { None } else { deadline };
    // Sending the files of a failed release again is no success.
    let is_unfinished = |latest: &Arc<ProjectRelease>| {
        // A caller that waits by itself sees the state of the containers, but not that of their routes.
        let is_told = deadline.is_some() || pannier_releases::has_broken_route(latest);
        latest.phase.is_open() || (is_told && !plan.files.is_empty() && latest.phase == ReleasePhase::Failed)
    };
    let release = created.clone().or_else(|| call.api.server.store().load().latest_release(&key).cloned().filter(is_unfinished));
    let store = call.api.server.store();
    let (status, release) = match (release, deadline) {
        (Some(release), Some(deadline)) => {
            let (status, shown) = Box::pin(follow(&call, release, deadline)).await?;
            (status, Some(shown))
        }
        (Some(release), None) => (StatusCode::OK, Some(read::describe(&call, &call.visible(store.load()), &release))),
        (None, _) => (StatusCode::OK, None),
    };
    let index = store.load().index();
    let mut response = call.written(index, &ReleaseResponse { plan, created: created.is_some(), release, jobs, index })?;
    *response.status_mut() = status;
    response.extensions_mut().insert(CarriedOut);
    Ok(response)
}

pub async fn cancel(call: Call) -> HandlerResult {
    call.api.server.read_barrier(false).await?;
    let release = read::named_release(&call, &call.api.server.store().load())?;
    call.api.server.cancel_release(&release.project, release.number).await?;
    let state = call.visible(call.api.server.store().load());
    let cancelled = read::named_release(&call, state.unfiltered())?;
    call.written(state.index(), &read::describe(&call, &state, &cancelled))
}

/// Without a deadline, a release that has to wait is answered at once, and its caller repeats the request.
async fn write_in_turn(call: &Arc<Call>, key: &JobKey, deadline: Option<Instant>) -> Result<Submitted, ApiError> {
    loop {
        let result = Box::pin(write(call, key)).await;
        let has_to_wait = result.as_ref().is_err_and(|error| error.status == StatusCode::LOCKED);
        if !has_to_wait || deadline.is_none_or(|deadline| deadline <= Instant::now() + TURN_INTERVAL) {
            return result;
        }
        tokio::select! {
            () = tokio::time::sleep(TURN_INTERVAL) => {}
            () = call.api.stopped() => return Err(ServerError::NoLeader.into()),
        }
    }
}

/// The repetitions of a request have the same body.
fn ticket(call: &Call) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(&call.body);
    hasher.finish()
}

async fn write(call: &Arc<Call>, key: &JobKey) -> Result<Submitted, ApiError> {
    let server = &call.api.server;
    for _ in 0..MAX_ATTEMPTS {
        let (Planned { plan, mut shown, failures }, is_dry_run) = plan_request(Arc::clone(call)).await?;
        if is_dry_run {
            shown.warnings.retain(|warning| failures.iter().all(|failure| failure.message != *warning));
            shown.refusals.extend(failures);
            return Ok(Submitted { plan: shown, is_dry_run, ..Submitted::default() });
        }
        if let Some(refusal) = shown.refusal() {
            return Err(ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, refusal));
        }
        let number = plan.release().map(|release| release.number);
        let planned: Vec<&Job> = plan.jobs.iter().collect();
        let _reserved = crate::jobs::claims::reserve(call, &planned).await?;
        let written = match server.write_project(key, Writes { ticket: Some(ticket(call)), ..plan.writes }).await {
            Err(ServerError::Rejected(
                Rejection::JobIndexConflict { .. } | Rejection::VariableConflict | Rejection::ObjectConflict { .. },
            )) => continue,
            other => other?,
        };
        let state = server.store().load();
        let mut jobs = Vec::new();
        for (id, registered) in written {
            let job = state.job(&JobKey::new(key.namespace.clone(), id.clone())).filter(|job| !job.stop);
            shown.warnings.extend(job.and_then(|job| crate::images::follow::missing_digest(job)));
            let eval_id = optional_id(registered.eval_id);
            jobs.push(ReleasedJob { id: id.to_string(), eval_id, job_modify_index: registered.job_modify_index });
        }
        // The number is lower if an earlier attempt of the request has made the write.
        let created = number.and_then(|number| state.releases_of_project(key).rfind(|release| release.number <= number)).cloned();
        return Ok(Submitted { plan: shown, is_dry_run, created, jobs });
    }
    Err(ApiError::new(StatusCode::CONFLICT, "nothing was deployed, because others keep changing the project; try again"))
}

/// Also tells whether the request is a dry run. Other threads than those of heartbeats do the work.
async fn plan_request(call: Arc<Call>) -> Result<(Planned, bool), ApiError> {
    let turn = PLANNING.acquire().await;
    let planning = blocking::run(move || -> Result<(Planned, bool), ApiError> {
        let _turn = turn;
        let request = request::read(&call)?;
        let is_dry_run = request.dry_run;
        let state = call.api.server.store().load();
        Ok((super::plan(&call, &state, &call.job_key()?, request)?, is_dry_run))
    });
    planning.await.map_err(|error| ApiError::internal(format!("the plan could not be made: {error}")))?
}

/// The release of an interrupted attempt of this request. Its notes and warnings are lost.
fn submitted_before(call: &Call, key: &JobKey) -> Option<Submitted> {
    let index = call.api.server.written_before()?;
    let visible = call.visible(call.api.server.store().load());
    let state = visible.unfiltered();
    let release = state.releases_of_project(key).rfind(|release| release.create_index == index)?;
    let mut jobs = Vec::new();
    for job in state.jobs_of_project(key) {
        if state.job_versions(&job.key).iter().any(|version| version.job_modify_index == index) {
            let evaluation = state.evaluations_of_job(&job.key).find(|row| row.create_index == index).map(|row| row.id);
            jobs.push(ReleasedJob { id: job.key.id.to_string(), eval_id: optional_id(evaluation), job_modify_index: index });
        }
    }
    let shown = read::describe(call, &visible, release);
    let files = shown.files.into_iter().map(|file| file.name).collect();
    let plan = ReleasePlan { files, changes: shown.changes, ..ReleasePlan::default() };
    Some(Submitted { plan, is_dry_run: false, created: Some(Arc::clone(release)), jobs })
}

/// Returns when the release has ended or is `waiting`, as the commands do, or at the deadline. If the agent stops, the error lets
/// the next leader continue the request.
async fn follow(call: &Call, mut release: Arc<ProjectRelease>, deadline: Instant) -> Result<(StatusCode, api::ProjectRelease), ApiError> {
    let store = call.api.server.store();
    let mut changes = store.watch_table(Table::ProjectReleases);
    let is_at_sites = store.load().jobs_of_project(&release.project).iter().any(|job| job.is_project_at_sites());
    loop {
        changes.mark_unchanged();
        let stored = store.load().releases_of_project(&release.project).rfind(|row| row.create_index == release.create_index).cloned();
        // A release is deleted with its project.
        release = stored.unwrap_or_else(|| Arc::new(ProjectRelease { phase: ReleasePhase::Abandoned, ..(*release).clone() }));
        let is_over = !release.phase.is_open() || deadline <= Instant::now();
        if is_over || is_at_sites {
            let shown = read::describe(call, &call.visible(store.load()), &release);
            if is_over || shown.waiting {
                return Ok((status_of(release.phase, shown.waiting), shown));
            }
        }
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = tokio::time::sleep(SITES_INTERVAL), if is_at_sites => {}
            () = tokio::time::sleep_until(deadline) => {}
            () = call.api.stopped() => return Err(ServerError::NoLeader.into()),
        }
    }
}

fn status_of(phase: ReleasePhase, is_waiting: bool) -> StatusCode {
    match phase {
        ReleasePhase::Succeeded => StatusCode::OK,
        ReleasePhase::RollingOut | ReleasePhase::Observing if is_waiting => StatusCode::ACCEPTED,
        // A script must not take this for a success. A repetition with the same id goes on waiting.
        ReleasePhase::RollingOut | ReleasePhase::Observing => StatusCode::GATEWAY_TIMEOUT,
        // A superseded release has no verdict, and its successor may still undo it.
        ReleasePhase::Superseded | ReleasePhase::GoingBack | ReleasePhase::RolledBack | ReleasePhase::Failed | ReleasePhase::Abandoned => {
            StatusCode::CONFLICT
        }
    }
}
