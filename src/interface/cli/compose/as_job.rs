//! A Compose file in the place of a job file, for `job run`, `job plan` and `job validate`.

use anyhow::bail;

use super::ProjectFlags;
use super::deployed::DeployedProject;
use super::variables::StoredVariables;
use crate::jobs::jobspec_input::{JobspecArgs, JobspecInput};
use crate::output::note;
use pannier_client::{Client, ClientError};
use pannier_compose::Project;
use pannier_wire::types::job::{JobRegisterRequest, JobRegisterResponse};

/// The text of the job, and its project. `source` is the content of the file.
///
/// # Errors
/// All problems of the project.
pub fn convert(args: &JobspecArgs, source: String) -> anyhow::Result<(String, Project)> {
    if args.hcl2_strict && !(args.var.is_empty() && args.var_file.is_empty()) {
        bail!("-var and -var-file are for job files; a Compose file takes its variables from the shell and from `.env`");
    }
    let project = ProjectFlags::of_file(&args.path, source).load()?;
    let Some(jobspec) = project.jobspecs().pop().filter(|jobspec| jobspec.id == project.name) else {
        bail!("the global services of this project are a job of their own; use `pannier compose up`");
    };
    note_builds(&project);
    Ok((jobspec.text, project))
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
        // The job has the name of a directory, which another job may have by chance.
        let deployed = DeployedProject::find(client, input.id()).await?;
        super::binds::check(client, &deployed, &project.displaced_volumes).await?;
        result = stored.store(client, &project.variables).await;
        stored.mark(&mut request.job);
    }
    let response = match result {
        Ok(()) => client.register_job(&request).await.map_err(explain),
        Err(error) => Err(error),
    };
    if response.is_err()
        && let Err(error) = stored.undo(client).await
    {
        note(&format!("The variables could not be restored: {error:#}"));
    }
    response
}
