//! Finds the other jobs in the networks of a project.
//!
//! Without the cluster network, `up` prefers one node for the projects of an external network, and otherwise warns.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::deployed::{self, DeployedProject};
use super::target::unless_denied;
use crate::output::note;
use crate::style::printable;
use pannier_client::Client;
use pannier_compose::Project;
use pannier_model::{Job, TaskGroup};
use pannier_wire::types::status::JobStatus;

/// The number of jobs that are read at once.
const PARALLEL_REQUESTS: usize = 16;

/// Each other job that shares one of the project's own networks with `services`, and that network.
pub async fn find(
    client: &Client,
    project: &DeployedProject,
    from_file: Option<&Project>,
    services: &[String],
) -> anyhow::Result<BTreeSet<(String, String)>> {
    // Only the file says which networks are external. Without it, the name decides.
    let prefix = format!("{}_", project.name);
    let groups = services.iter().filter_map(|name| project.group(name));
    let mut own: BTreeSet<String> = groups.flat_map(networks_of).collect();
    own.retain(|name| from_file.map_or_else(|| name.starts_with(&prefix), |file| !file.external_networks.contains(name)));
    let mut users = BTreeSet::new();
    if own.is_empty() {
        return Ok(users);
    }
    let (mut others, one_off) = (unless_denied(client.list_jobs("").await)?, Job::one_off_prefix(&project.name));
    others.retain(|job| !job.stop && job.status != JobStatus::Dead && job.parent_id.is_empty());
    others.retain(|job| project.job(&job.id).is_none() && !job.id.starts_with(&one_off));
    for batch in others.chunks(PARALLEL_REQUESTS) {
        let mut requests = Vec::new();
        for listed in batch {
            requests.push(deployed::job(client, &listed.id));
        }
        for response in join_all(requests).await {
            let Some(job) = unless_denied(response)? else { continue };
            let model = deployed::stored_model(job.json())?;
            let joined = model.groups.iter().flat_map(networks_of).filter(|name| own.contains(name));
            users.extend(joined.map(|name| (job.id.clone(), name)));
        }
    }
    Ok(users)
}

/// A network exists while it has members, so a wrong name would give the project a network of its own.
pub async fn warn_of_unused(client: &Client, project: &Project) -> anyhow::Result<()> {
    if project.external_networks.is_empty() {
        return Ok(());
    }
    let others = deployed::jobs_of_others(client, &project.name).await?;
    let used: BTreeSet<String> = others.iter().flat_map(|job| &job.model.groups).flat_map(networks_of).collect();
    for name in project.external_networks.iter().filter(|name| !used.contains(*name)) {
        note(&printable(&format!(
            "warning: no other project is in the external network {name:?}. Unlike in Docker, it need not exist first: check its name."
        )));
    }
    Ok(())
}

fn networks_of(group: &TaskGroup) -> impl Iterator<Item = String> {
    group.container_networks().map(|network| network.name.to_owned())
}
