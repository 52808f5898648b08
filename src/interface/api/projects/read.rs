//! Reads projects and their releases.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::call::{Call, HandlerResult};
use crate::page::Page;
use crate::{ApiError, VisibleState};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::project_release as model;
use pannier_model::{JobKey, Text};
use pannier_releases::Deployed;
use pannier_state::{State, Table};
use pannier_wire::project::{self, PROJECT_NOT_FOUND, RELEASE_NOT_FOUND};
use pannier_wire::types::project::{ConvertedProject, ProjectDefaults, ProjectRelease, ProjectStatus};

const HISTORY: &[Table] = &[Table::Jobs, Table::ProjectReleases];
const PROGRESS: &[Table] =
    &[Table::Jobs, Table::ProjectReleases, Table::Allocations, Table::Evaluations, Table::Deployments, Table::Downloads];

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(HISTORY).await?;
    let namespace = call.query.namespace();
    let server = Arc::clone(&call.api.server);
    call.rendered(&view, move |state| {
        let keys: BTreeSet<JobKey> = state.jobs_for(Capability::ReadJob).filter_map(|job| job.project_key()).collect();
        let wanted = keys.iter().filter(|key| namespace.includes(&key.namespace) && may_read(state, key));
        let row = |key: &JobKey| ProjectStatus { services: Vec::new(), ..visible_status(state, server.project(state.unfiltered(), key)) };
        Ok(Page { rows: wanted.map(row).collect(), next_token: None })
    })
    .await
}

pub async fn status(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let view = call.view(PROGRESS, |state| index_of_progress(state, &key)).await?;
    call.found(&view, &visible_status(&view.state, existing(&call, &view.state)?))
}

pub async fn defaults(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    call.api.server.read_barrier(false).await?;
    let implied = call.api.server.store().load().project_defaults(&key);
    call.plain(&ProjectDefaults { defaults: implied.name().to_owned(), awaits_upgrade: false })
}

pub async fn releases(call: Call) -> HandlerResult {
    let view = call.view_of_tables(HISTORY).await?;
    let deployed = readable(&view.state, existing(&call, &view.state)?);
    call.found(&view, &deployed.releases.iter().rev().map(|release| project::release(&deployed, release)).collect::<Vec<_>>())
}

pub async fn release(call: Call) -> HandlerResult {
    let view = call.view_of_tables(HISTORY).await?;
    let stored = named_release(&call, view.state.unfiltered())?;
    let mut shown = describe(&call, &view.state, &stored);
    // The files say all that the sources of the jobs say.
    let shows_source = |(id, version): (&Text, &u64)| {
        let key = JobKey::new(stored.project.namespace.clone(), id.clone());
        let versions = view.state.job_versions(&key);
        // A version that is gone may have had secrets.
        let is_known = versions.iter().any(|job| job.version == *version);
        let hides_nothing = is_known && !versions.iter().any(|job| view.state.hides_credentials_of(job));
        may_read(&view.state, &key) && (hides_nothing || authorize(&call.principal, Capability::RegisterJob, Resource::Job(&key)))
    };
    if stored.jobs.iter().all(shows_source) {
        shown.files = ConvertedProject::of_definition(&stored.definition).files;
    }
    call.found(&view, &shown)
}

/// The release in the path.
pub(super) fn named_release(call: &Call, state: &State) -> Result<Arc<model::ProjectRelease>, ApiError> {
    let number = call.parameters.get(1).and_then(|text| text.parse::<u64>().ok());
    let found = state.releases_of_project(&call.job_key()?).find(|release| Some(release.number) == number);
    found.cloned().ok_or_else(|| ApiError::not_found(RELEASE_NOT_FOUND))
}

pub(super) fn describe(call: &Call, state: &VisibleState, release: &model::ProjectRelease) -> ProjectRelease {
    project::release(&readable(state, call.api.server.project(state.unfiltered(), &release.project)), release)
}

fn existing(call: &Call, state: &VisibleState) -> Result<Deployed, ApiError> {
    let deployed = call.api.server.project(state.unfiltered(), &call.job_key()?);
    if deployed.jobs.is_empty() { Err(ApiError::not_found(PROJECT_NOT_FOUND)) } else { Ok(deployed) }
}

fn may_read(state: &VisibleState, key: &JobKey) -> bool {
    state.allows(Capability::ReadJob, Resource::Job(key))
}

fn readable(state: &VisibleState, mut deployed: Deployed) -> Deployed {
    deployed.jobs.retain(|own| may_read(state, &own.job.key));
    deployed
}

fn visible_status(state: &VisibleState, deployed: Deployed) -> ProjectStatus {
    let whole = project::status(&deployed);
    if deployed.jobs.iter().all(|own| may_read(state, &own.job.key)) {
        return whole;
    }
    let ProjectStatus { current_release, previous_release, .. } = whole;
    ProjectStatus { current_release, previous_release, ..project::status(&readable(state, deployed)) }
}

/// The rows of other jobs do not wake those who follow a release.
fn index_of_progress(state: &State, key: &JobKey) -> u64 {
    let of_jobs = state.jobs_of_project(key).into_iter().map(|job| {
        let allocations = state.allocations_of_job(&job.key).map(|row| row.modify_index);
        let evaluations = state.evaluations_of_job(&job.key).map(|row| row.modify_index);
        let deployments = state.deployments_of_job(&job.key).map(|row| row.modify_index);
        allocations.chain(evaluations).chain(deployments).fold(job.modify_index, u64::max)
    });
    let of_jobs = of_jobs.max().unwrap_or_else(|| state.table_index(Table::Jobs));
    of_jobs.max(state.table_index(Table::Downloads)).max(state.latest_release(key).map_or(0, |latest| latest.modify_index))
}
