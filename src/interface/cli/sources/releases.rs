//! The releases of a source's Compose projects that have not succeeded.

use std::time::Duration;

use crate::style::printable;
use pannier_client::{Client, ClientError};
use pannier_model::source::SourceJobState;
use pannier_wire::types::project::ProjectRelease;
use pannier_wire::types::source::Source;

/// How often, and at which interval, a sync asks for the result of a release that follows a failed one.
const RESULT_POLLS: u32 = 60;
const RESULT_INTERVAL: Duration = Duration::from_millis(500);

/// Whether the commit is applied, but the last finished release of a project has failed.
pub fn has_failed(source: &Source) -> bool {
    source.status == "failed" && source.failure.is_none()
}

/// Waits a limited time for the releases that follow a failed one. Returns the source as it is then.
pub async fn await_repair(client: &Client, mut source: Source) -> Result<Source, ClientError> {
    for _ in 0..RESULT_POLLS {
        if source.syncing || !has_failed(&source) {
            break;
        }
        let is_open = unfinished(client, &source).await?.iter().any(|release| release.status.is_open() && !release.waiting);
        source = client.source(&source.name).await?;
        // A later poll is not the sync that was asked for.
        source.syncing = false;
        if !is_open {
            break;
        }
        tokio::time::sleep(RESULT_INTERVAL).await;
    }
    Ok(source)
}

/// The latest release of each project, if it is in progress, or if its failure keeps the source's files from running.
pub async fn unfinished(client: &Client, source: &Source) -> Result<Vec<ProjectRelease>, ClientError> {
    let projects = match client.in_namespace(&source.settings.namespace).projects().await {
        Ok(projects) => projects,
        // A token that may sync need not read jobs.
        Err(error) if error.is_denied() => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let matters = |release: &ProjectRelease| {
        let mut own = source.jobs.iter().filter(|job| release.jobs.contains_key(&job.id) && job.status != SourceJobState::Orphaned.name());
        match release.rollback {
            Some(_) => own.any(|job| job.status == SourceJobState::Reverted.name()),
            None => own.next().is_some() && (release.status.is_open() || release.failure.is_some()),
        }
    };
    Ok(projects.into_iter().filter_map(|project| project.latest_release).filter(matters).collect())
}

pub fn sentence(ProjectRelease { number, project, failure, waiting, outcome, .. }: &ProjectRelease) -> String {
    let state = match failure {
        Some(failure) => format!("has failed: {}", failure.message),
        None if *waiting => format!("is not finished. {}", outcome.trim_end_matches('.')),
        None => format!("is in progress; `pannier compose history -p {project}` will show its result"),
    };
    printable(&format!("Release {number} of the project {project:?} {state}."))
}
