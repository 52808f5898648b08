//! A Compose file in the place of a job file, for `job run`, `job plan` and `job validate`.

use anyhow::bail;

use super::deployed::{self, DeployedProject, StoredJob};
use super::release::Release;
use super::{ProjectFlags, flags, prepare, target};
use crate::jobs::jobspec_input::JobspecArgs;
use crate::output::note;
use pannier_client::Client;
use pannier_compose::{Options, Project, Target};
use pannier_wire::types::job::{JobRegisterRequest, JobRegisterResponse};
use pannier_wire::types::project::{ConvertedProject, ReleaseRequest};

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

/// Releases the main job of a project. Its other jobs stay as they are.
pub async fn release(
    client: &Client,
    project: &Project,
    mut request: JobRegisterRequest,
) -> anyhow::Result<(JobRegisterResponse, Release)> {
    let before = DeployedProject::find(client, &project.name).await?;
    if let Some(current) = before.job(&project.name).filter(|_| request.preserve_counts || request.preserve_resources) {
        preserve(&mut request, current)?;
    }
    let is_left = |job: &&StoredJob| {
        job.id != project.name && !job.stop && job.task_groups.iter().any(|group| project.service(&group.name).is_none())
    };
    let left: Vec<&StoredJob> = before.jobs.iter().filter(is_left).collect();
    let inactive = left.iter().flat_map(|job| &job.task_groups).map(|group| group.name.clone()).collect();
    let eval_priority = request.eval_priority;
    let converted = ConvertedProject { inactive, remove_orphans: true, keep_stopped: true, ..prepare::converted(project, vec![request]) };
    let request = ReleaseRequest { converted: Some(converted), commit: prepare::commit(&project.directory), ..ReleaseRequest::default() };
    let release = Box::pin(Release::submit(client, &project.name, request)).await?;
    for job in left.iter().filter(|job| job.periodic.is_some()) {
        note(&format!("warning: the file does not name the scheduled job {0}, which goes on; `pannier job stop {0}` ends it", job.id));
    }
    let written = release.response.jobs.iter().find(|job| job.id == project.name);
    let mut response = JobRegisterResponse::default();
    // A release evaluates no unchanged job, and has no priority. A registration of the stored job only adds such an evaluation.
    if written.is_none() || eval_priority != 0 {
        let stored = client.job(&project.name).await?;
        let job_modify_index = stored.job_modify_index;
        let again =
            JobRegisterRequest { job: stored.json().clone(), enforce_index: true, job_modify_index, eval_priority, ..Default::default() };
        response = client.register_job(&again).await?;
    }
    if let Some(job) = written {
        response = JobRegisterResponse { eval_id: job.eval_id.clone(), job_modify_index: job.job_modify_index, ..Default::default() };
    }
    response.warnings = release.response.plan.warnings.join("\n");
    Ok((response, release))
}

/// Applies `-preserve-counts` and `-preserve-resources`.
fn preserve(request: &mut JobRegisterRequest, current: &StoredJob) -> anyhow::Result<()> {
    let running = &current.model;
    let mut job = deployed::model(&request.job)?;
    job.node_pool = request.job["NodePool"].as_str().unwrap_or_default().into();
    for group in job.groups.iter_mut() {
        let Some(known) = running.group(&group.name) else { continue };
        if request.preserve_counts {
            group.count = group.scaling.as_ref().map_or(known.count, |scaling| known.count.min(scaling.max).max(scaling.min));
        }
        for task in &mut group.tasks {
            if let Some(known) = known.task(&task.name).filter(|_| request.preserve_resources) {
                task.resources.clone_from(&known.resources);
            }
        }
    }
    request.job = pannier_jobspec::json::job_to_value(&job);
    // If the job is scaled in the meantime, the release fails instead of undoing that.
    if !request.enforce_index {
        request.enforce_index = true;
        request.job_modify_index = current.job_modify_index;
    }
    Ok(())
}
