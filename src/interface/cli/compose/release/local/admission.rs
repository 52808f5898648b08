//! What the servers would add to a plan: stored variables, pinned images, and their checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hyper::Method;

use crate::compose::deployed;
use crate::compose::target::unless_denied;
use pannier_client::{ApiRequest, Client, VolumeQuery};
use pannier_gitops::plan::{ApplyObject, ApplyPlanRequest, ApplyPlanResponse};
use pannier_jobspec::json::job_to_value;
use pannier_model::pushed_image::{pinned_id, short_name};
use pannier_model::volume::Generation;
use pannier_model::{ConfigValue, Job, Task, Text};
use pannier_releases::{Change, Deployed, Files, Plan, StoredVariable, Submission};
use pannier_wire::types::project::{PlanRefusal, ReleaseRequest};
use pannier_wire::types::status::RefusalCode;

/// Fails if a job belongs to someone else, or does not have the expected index.
pub async fn check_jobs(client: &Client, before: &Deployed, request: &ReleaseRequest) -> anyhow::Result<()> {
    for converted in request.converted.iter().flat_map(|project| &project.jobs) {
        let id = converted.job["ID"].as_str().unwrap_or_default();
        if before.job(id).is_none() && deployed::job(client, id).await?.is_some() {
            return Err(deployed::foreign(id));
        }
        let index = before.job(id).map_or(0, |current| current.job.job_modify_index);
        ensure!(
            converted.check_index.is_none_or(|expected| expected == index),
            "job {id:?} has the modify index {index}; the job was changed by someone else, so plan it again"
        );
    }
    Ok(())
}

pub async fn variables(client: &Client, before: &Deployed, submission: &Submission) -> anyhow::Result<BTreeMap<Text, StoredVariable>> {
    let mut variables = BTreeMap::new();
    for path in submission.variable_paths(before) {
        let stored = match client.variable(&path).await {
            Err(error) if error.is_not_found() => continue,
            other => other.with_context(|| format!("cannot read the variable {path}"))?,
        };
        variables.insert(path, StoredVariable { items: stored.items.unwrap_or_default(), modify_index: stored.modify_index });
    }
    Ok(variables)
}

/// Takes from the deployed job what the servers would fill in again. Only a dry run guesses what it cannot find out.
pub async fn complete(client: &Client, before: &Deployed, job: &mut Job, is_dry_run: bool) -> anyhow::Result<()> {
    let Some(current) = before.running_job(&job.key.id) else { return Ok(()) };
    if job.node_pool.is_empty() {
        job.node_pool.clone_from(&current.node_pool);
    }
    let mut pushed = Vec::new();
    if current.images().any(|image| pinned_id(image).is_some()) {
        pushed = unless_denied(client.pushed_images(0, Duration::ZERO).await.map(|listed| listed.value))?;
    }
    // Only the servers know which mark stands for the values that a revert has restored.
    let keeps_marks =
        is_dry_run && client.job_versions(&job.key.id, false).await?.releases.iter().any(|release| release.reverts_to.is_some());
    for group in job.groups.iter_mut() {
        let Some(former) = current.group(&group.name) else { continue };
        if let Some(mark) = former.variable_mark().filter(|_| keeps_marks && group.variable_mark() > Some(0)) {
            group.set_variable_mark(mark);
        }
        for task in &mut group.tasks {
            let Some((written, stored)) = task.image().zip(former.task(&task.name).and_then(Task::image)) else { continue };
            let is_pushed = |id: &str| {
                (is_dry_run && pushed.is_empty()) || pushed.iter().any(|image| image.id == id && image.names.contains(&short_name(written)))
            };
            let is_followed = task.follow_image.is_some() && stored.split('@').next() == Some(written);
            if (is_followed || pinned_id(stored).is_some_and(is_pushed))
                && let ConfigValue::Map(config) = &mut task.config
            {
                config.insert("image".to_owned(), ConfigValue::String(stored.to_owned()));
            }
        }
    }
    Ok(())
}

/// Asks the servers whether an empty volume would take the place of one with data.
pub async fn empty_volumes(client: &Client, before: &Deployed, submission: &Submission, plan: &Plan) -> anyhow::Result<Vec<PlanRefusal>> {
    let Change::Files(files) = &submission.change else { return Ok(Vec::new()) };
    if submission.switches_volumes || !leaves_volume(client, before, files).await? {
        return Ok(Vec::new());
    }
    let objects = plan.jobs.iter().map(|job| ApplyObject { job: job_to_value(job), ..ApplyObject::default() }).collect();
    let body = serde_json::to_vec(&ApplyPlanRequest { objects, ..ApplyPlanRequest::default() })?;
    let response: ApplyPlanResponse = match client.fetch(ApiRequest::new(Method::PUT, &["apply", "plan"]).bytes(body)).await {
        // Early releases of the servers have no such plan.
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        response => response?,
    };
    let problems = response.steps.into_iter().flat_map(|step| step.empty_volumes);
    Ok(problems.map(|message| PlanRefusal { code: RefusalCode::Volume, message }).collect())
}

/// Whether the project has had a volume that its files no longer name. A command for some services leaves none by that alone.
async fn leaves_volume(client: &Client, before: &Deployed, files: &Files) -> anyhow::Result<bool> {
    let written = files.jobs.iter().flat_map(|submitted| &submitted.job.groups);
    let named: BTreeSet<&str> =
        written.flat_map(|group| group.volumes.values()).map(|request| Generation::of(&request.source).first).collect();
    // The job of a project that is down is collected after a while. Only the names of its volumes are known then.
    if before.jobs.is_empty() && files.inactive.is_empty() && !named.is_empty() {
        let prefix = format!("{}_", before.key.id);
        let volumes = unless_denied(client.list_volumes(&VolumeQuery::default()).await)?;
        let mut names = volumes.iter().filter_map(|volume| volume.name.split('[').next());
        return Ok(names.any(|name| name.starts_with(&prefix) && !named.contains(Generation::of(name).first)));
    }
    let active = before.jobs.iter().flat_map(|deployed| &deployed.job.groups).filter(|group| !files.inactive.contains(&group.name));
    Ok(active.flat_map(|group| group.volumes.values()).any(|request| !named.contains(Generation::of(&request.source).first)))
}
