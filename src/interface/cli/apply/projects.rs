//! Submits the release of a Compose project, and waits for its verdict.

use crate::compose::{follow_release, in_turn};
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{self, is_closed_pipe};
use pannier_gitops::release::{Release, ReleaseJob};
use pannier_wire::types::project::{ConvertedJob, ConvertedProject, ReleaseRequest, ReleaseResponse};
use pannier_wire::types::status::FailureCode;

pub fn request(release: Release<'_>, switch_volumes: bool, commit: String) -> serde_json::Result<ReleaseRequest> {
    let mut converted = ConvertedProject {
        variables: release.variables,
        inactive: release.project.kept_services.clone(),
        remove_orphans: true,
        keep_stopped: true,
        ..ConvertedProject::of_definition(release.definition)
    };
    for ReleaseJob { job, submission, check_index } in release.jobs {
        converted.jobs.push(ConvertedJob { job, submission: serde_json::from_value(submission.clone())?, check_index: Some(check_index) });
    }
    Ok(ReleaseRequest { converted: Some(converted), switch_volumes, commit, ..ReleaseRequest::default() })
}

/// Waits for the turn of the release.
pub async fn submit(session: &Session, project: &str, request: ReleaseRequest) -> anyhow::Result<ReleaseResponse> {
    in_turn(|| session.client.submit_release(project, &request)).await
}

/// A failed release is reported here, so that the command can go on to the other deployments.
pub async fn follow(session: &Session, project: &str, number: u64) -> Outcome {
    let Err(error) = Box::pin(follow_release(session, project, number)).await else { return Ok(Exit::Ok) };
    if is_closed_pipe(&error) {
        return Err(error);
    }
    let release = Box::pin(session.client.release(project, number)).await;
    let Some(release) = release.ok().filter(|release| !release.status.is_open()) else { return Err(error) };
    output::report(&error);
    let awaits_place = release.rollback.is_none() && release.failure.is_some_and(|failure| failure.code == FailureCode::Unplaced);
    Ok(if awaits_place { Exit::NotAchieved } else { Exit::DeploymentFailed })
}
