//! Stops a release that would put an empty volume in the place of one with data. The servers decide that, as for `apply` and sources.

use std::collections::BTreeSet;

use anyhow::bail;
use hyper::Method;

use super::deployed::{DeployedProject, items, name_of};
use super::target::unless_denied;
use pannier_client::{ApiRequest, Client, VolumeQuery};
use pannier_compose::Project;
use pannier_gitops::plan::{ApplyObject, ApplyPlanRequest, ApplyPlanResponse};
use pannier_wire::types::job::JobRegisterRequest;

pub async fn refuse(client: &Client, file: &Project, before: &DeployedProject, requests: &[JobRegisterRequest]) -> anyhow::Result<()> {
    if !leaves_volume(client, file, before).await? {
        return Ok(());
    }
    let objects = requests.iter().map(|request| ApplyObject { job: request.job.clone(), ..ApplyObject::default() }).collect();
    let body = serde_json::to_vec(&ApplyPlanRequest { objects, ..ApplyPlanRequest::default() })?;
    let plan: ApplyPlanResponse = match client.fetch(ApiRequest::new(Method::PUT, &["apply", "plan"]).bytes(body)).await {
        // Early releases of the servers have no such plan.
        Err(error) if error.is_not_found() => return Ok(()),
        response => response?,
    };
    let problems: Vec<String> = plan.steps.into_iter().flat_map(|step| step.empty_volumes).collect();
    if !problems.is_empty() {
        bail!("{}\nNothing was deployed. To start without that data, run `pannier compose up --start-empty`.", problems.join("\n"));
    }
    Ok(())
}

/// Whether the project has had a volume that its files no longer name. A command for some services leaves none by that alone.
async fn leaves_volume(client: &Client, file: &Project, before: &DeployedProject) -> anyhow::Result<bool> {
    let named: BTreeSet<&str> = file.volumes.iter().map(|volume| volume.name.as_str()).collect();
    // The job of a project that is down is collected after a while. Only the names of its volumes are known then.
    if before.jobs.is_empty() && file.inactive_services.is_empty() && !named.is_empty() {
        let prefix = format!("{}_", file.name);
        let volumes = unless_denied(client.list_volumes(&VolumeQuery::default()).await)?;
        let mut names = volumes.iter().filter_map(|volume| volume.name.split('[').next());
        return Ok(names.any(|name| name.starts_with(&prefix) && !named.contains(name)));
    }
    let groups = before.jobs.iter().flat_map(|job| items(job.json(), "TaskGroups"));
    let active = groups.filter(|group| file.inactive_services.iter().all(|name| name != name_of(group)));
    let blocks = active.filter_map(|group| group["Volumes"].as_object()).flat_map(serde_json::Map::values);
    Ok(blocks.filter_map(|block| block["Source"].as_str()).any(|name| !named.contains(name)))
}
