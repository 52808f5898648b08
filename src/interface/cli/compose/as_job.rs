//! A Compose file in the place of a job file, for `job run`, `job plan` and `job validate`.

use anyhow::bail;

use super::deployed::DeployedProject;
use super::variables::StoredVariables;
use super::{ProjectFlags, empty_volumes, flags, target};
use crate::jobs::jobspec_input::{JobspecArgs, JobspecInput};
use crate::output::note;
use pannier_client::{Client, ClientError};
use pannier_compose::{Options, Project, ProjectVariables, Target};
use pannier_wire::types::job::{JobRegisterRequest, JobRegisterResponse};

/// The text of the job, and its project. `source` is the content of the file.
///
/// # Errors
/// All problems of the project.
pub fn convert(args: &JobspecArgs, source: String, target: Target) -> anyhow::Result<(String, Project)> {
    if args.hcl2_strict && !(args.var.is_empty() && args.var_file.is_empty()) {
        bail!("-var and -var-file are for job files; a Compose file takes its variables from the shell and from `.env`");
    }
    let project = flags::read(&Options { target, ..ProjectFlags::of_file(&args.path, source).options(&[])? })?;
    flags::print_warnings(&project);
    let Some(jobspec) = project.jobspecs().pop().filter(|jobspec| jobspec.id == project.name) else {
        bail!("the global and the scheduled services of this project are jobs of their own; use `pannier compose up`");
    };
    note_builds(&project);
    Ok((jobspec.text, project))
}

/// What the project of this file has decided in the cluster.
///
/// # Errors
/// Also if another job has its name, which is that of a directory.
pub async fn recorded(client: &Client, path: &str, source: &str) -> anyhow::Result<Target> {
    let outline = ProjectFlags::of_file(path, source.to_owned()).outline(client, &[]).await?;
    Ok(target::recorded(client, &DeployedProject::find(client, &outline.name).await?).await?.0)
}

pub fn note_builds(project: &Project) {
    let images: Vec<&str> =
        project.services.iter().filter(|service| service.build.is_some()).map(|service| service.image.as_str()).collect();
    if !images.is_empty() {
        note(&format!("Only `pannier compose up` builds images. Without it, the nodes must be able to get {}.", images.join(", ")));
    }
}

/// Registers a job. That of a Compose file gets its variables first, and they are restored if the job is refused.
pub async fn register(
    client: &Client,
    input: &JobspecInput,
    mut request: JobRegisterRequest,
    explain: fn(ClientError) -> anyhow::Error,
) -> anyhow::Result<JobRegisterResponse> {
    let mut stored = StoredVariables::default();
    let mut result = Ok(());
    if let Some(project) = &input.compose_project {
        let before = DeployedProject::find(client, &project.name).await?;
        Box::pin(empty_volumes::refuse(client, project, &before, std::slice::from_ref(&request))).await?;
        result = stored.store(client, &project.variables).await;
        stored.mark(&mut request.job);
    }
    let response = match result {
        Ok(()) => client.register_job(&request).await.map_err(explain),
        Err(error) => Err(error),
    };
    if let Some(project) = input.compose_project.as_ref().filter(|_| response.is_ok()) {
        Box::pin(note_left_schedules(client, &project.name, &[])).await;
    }
    if response.is_err()
        && let Err(error) = stored.undo(client).await
    {
        note(&format!("The variables could not be restored: {error:#}"));
    }
    response
}

/// For commands that stop no job: names the scheduled services of a project whose jobs are not among the `written` ones.
pub async fn note_left_schedules(client: &Client, name: &str, written: &[&str]) {
    let Ok(project) = DeployedProject::find(client, name).await else { return };
    for job in project.jobs.iter().filter(|job| job.periodic.is_some() && !job.stop && !written.contains(&job.id.as_str())) {
        note(&format!("warning: the file does not name the scheduled job {0}, which goes on; `pannier job stop {0}` ends it", job.id));
    }
}

/// After the revert of a job: names the parts of its Compose project that are not in the job.
pub async fn note_what_stays(client: &Client, id: &str) {
    let Ok(project) = DeployedProject::find(client, id).await else { return };
    for job in project.jobs.iter().filter(|job| job.id != id && !job.stop) {
        note(&format!("warning: the project's job {0} has not gone back; `pannier job revert {0}` does that", job.id));
    }
    if target::items_at(client, &ProjectVariables::path(id)).await.is_ok_and(|items| !items.is_empty()) {
        note("The values of `pannier compose env` stay, and the next `up` or sync applies them again.");
    }
}
