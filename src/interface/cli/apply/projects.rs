//! Submits the release of a Compose project, and waits for its verdict.

use crate::compose::deployed::DeployedProject;
use crate::compose::{deploy_request, follow_release, in_turn};
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::output::note;
use crate::output::{self, is_closed_pipe};
use pannier_client::{Client, ClientError};
use pannier_gitops::directory::Directory;
use pannier_gitops::plan::Step;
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

/// The response has a release only if the cluster carries it out. If the servers cannot, this command does, as long as it `waits`.
pub async fn submit(session: &Session, project: &str, request: ReleaseRequest, waits: bool) -> anyhow::Result<ReleaseResponse> {
    let submitted = in_turn(|| session.client.submit_release(project, &request)).await;
    match submitted {
        Err(error) if error.downcast_ref().is_some_and(ClientError::lacks_releases) => {
            let response = Box::pin(deploy_request(session, project, request, waits)).await?;
            Ok(ReleaseResponse { release: None, ..response })
        }
        response => response,
    }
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

/// Servers before 0.17 plan a project job by job, so nothing stops a schedule that has left its file.
pub async fn note_left_schedules(client: &Client, directory: &Directory, steps: &[Step]) {
    let jobs = steps.iter().filter(|step| step.project.is_none()).filter_map(|step| directory.objects.get(step.object)?.model());
    let names: Vec<&str> = jobs.filter_map(|job| job.project().filter(|name| **name == *job.key.id)).collect();
    for name in names {
        // The token may only be allowed to submit.
        let Ok(project) = DeployedProject::find(client, name).await else { continue };
        for job in project.jobs.iter().filter(|job| job.periodic.is_some() && !job.stop && steps.iter().all(|step| step.name != job.id)) {
            note(&format!("warning: the file does not name the scheduled job {0}, which goes on; `pannier job stop {0}` ends it", job.id));
        }
    }
}
