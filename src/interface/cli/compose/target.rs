//! Asks the cluster what the conversion of a project has to know.

use std::collections::BTreeMap;

use super::deployed::DeployedProject;
use crate::resolve;
use pannier_client::{Client, ClientError, VolumeQuery};
use pannier_compose::{Nodes, Project, ProjectVariables, Target};
use pannier_model::project::Defaults;
use pannier_model::{Job, TaskGroup, operator_paths};
use pannier_util::file_system;
use pannier_wire::types::job::{JobPlanRequest, JobRegisterRequest};
use pannier_wire::types::node::NodeListStub;
use pannier_wire::types::variable::Variable;

/// A token for one project may lack the right to see more.
pub fn unless_denied<T: Default>(result: Result<T, ClientError>) -> Result<T, ClientError> {
    match result {
        Err(error) if error.is_denied() => Ok(T::default()),
        other => other,
    }
}

fn has_driver_attribute(node: &NodeListStub, name: &str) -> bool {
    node.drivers.get("docker").is_some_and(|driver| driver.attributes.contains_key(name))
}

fn allows_paths(node: &NodeListStub) -> bool {
    has_driver_attribute(node, "driver.docker.volumes.enabled")
}

fn accepts_privileges(node: &NodeListStub) -> bool {
    has_driver_attribute(node, operator_paths::PRIVILEGES_ATTRIBUTE)
}

/// What the project has decided before, and which releases the nodes run. [`Target::nodes`] stays unknown.
pub async fn recorded(client: &Client, deployed: &DeployedProject) -> anyhow::Result<(Target, Vec<NodeListStub>)> {
    let variables = ProjectVariables(items_at(client, &ProjectVariables::path(&deployed.name)).await?);
    let mut target = Target { variables, is_of_cluster: true, ..Target::default() };
    for job in deployed.jobs.iter().map(|job| &job.model) {
        target.note_job(job);
    }
    if target.defaults.is_none() {
        target.defaults = Some(Box::pin(implied_defaults(client, &deployed.name)).await?);
    }
    // A service of an earlier release may run without the volume that its bind once had.
    if target.earlier_services.is_empty() {
        let volumes = unless_denied(client.list_volumes(&VolumeQuery::default()).await.map(Some))?;
        if volumes.is_some() && deployed.jobs.iter().all(|job| job.stop) {
            // A stopped job also names the volumes that were deleted since.
            target.volumes.clear();
        }
        target.volumes.extend(volumes.into_iter().flatten().map(|volume| volume.name));
    }
    if target.directory.is_none() {
        target.note_home(items_at(client, &Target::home_path(&deployed.name)).await?);
    }
    let nodes = unless_denied(client.list_nodes("").await)?;
    if nodes.iter().any(|node| Some(&node.name) == target.node.as_ref() && allows_paths(node)) {
        // The node now allows its paths to other tokens, too.
        target.operator_paths.clear();
    }
    let mut candidates = nodes.iter().filter(|node| target.node.as_ref().is_none_or(|name| *name == node.name)).peekable();
    if candidates.peek().is_some() && !candidates.any(accepts_privileges) {
        // The settings of the nodes now decide for all tokens.
        target.privileged_services.clear();
    }
    Ok((target, nodes))
}

/// For a command that pushes files, and may bind those of this machine.
pub async fn discover(client: &Client, deployed: &DeployedProject) -> anyhow::Result<Target> {
    let (target, nodes) = recorded(client, deployed).await?;
    let only = nodes.first().filter(|_| nodes.len() == 1);
    let own_id = if only.is_some() { None } else { resolve::own_node(client).await.ok() };
    let mut own = None;
    let mut operator_node = None;
    if let Some(node) = only.or_else(|| nodes.iter().find(|node| Some(&node.id) == own_id.as_ref())) {
        let may_be_home = only.is_some() || target.node.as_ref().is_none_or(|name| *name == node.name);
        if allows_paths(node) {
            own = name_if_here(client, node).await?;
        } else if may_be_home && has_driver_attribute(node, operator_paths::ATTRIBUTE) {
            operator_node = name_if_here(client, node).await?;
        }
    }
    // On a node with settings of its own, a service may already run without the mark.
    let mut for_containers = nodes.iter().filter(|node| node.drivers.get("docker").is_some_and(|driver| driver.healthy));
    let grants_privileges = (own.is_some() || operator_node.is_some()) && for_containers.all(accepts_privileges);
    let target = Target { grants_privileges, ..target };
    let are_all = !nodes.is_empty() && nodes.iter().all(allows_paths);
    let nodes = Nodes { only: only.filter(|node| allows_paths(node)).map(|node| node.name.clone()), own, are_all };
    let must_choose_node = only.is_none() && target.node.is_none();
    Ok(Target { nodes: Some(nodes), operator_node, must_choose_node, may_add_routes: true, can_push: true, ..target })
}

/// The name of a node that sees the same files as this process.
async fn name_if_here(client: &Client, node: &NodeListStub) -> Result<Option<String>, ClientError> {
    let attributes = client.node(&node.id).await.map(|node| node.attributes);
    let seen = unless_denied(attributes)?.remove(file_system::ATTRIBUTE);
    let has_same_files = seen.is_some() && seen == file_system::id();
    Ok(has_same_files.then(|| node.name.clone()))
}

/// Whether the servers refuse this caller a job with `operator_paths`.
pub async fn lacks_operator_rights(client: &Client, requests: &[(Job, JobRegisterRequest)]) -> bool {
    is_refused(client, requests, TaskGroup::has_operator_paths).await
}

/// Whether the servers refuse this caller a job with `node_route`.
pub async fn lacks_route_rights(client: &Client, requests: &[(Job, JobRegisterRequest)]) -> bool {
    is_refused(client, requests, |group| group.container_networks().any(|network| network.has_node_route)).await
}

async fn is_refused(client: &Client, requests: &[(Job, JobRegisterRequest)], needs_rights: fn(&TaskGroup) -> bool) -> bool {
    for (job, request) in requests {
        if job.groups.iter().any(needs_rights) {
            let plan = JobPlanRequest { job: request.job.clone(), ..JobPlanRequest::default() };
            return client.plan_job(&job.key.id, &plan).await.is_err_and(|error| error.is_forbidden());
        }
    }
    false
}

/// The defaults of a project without a job. The servers decide, because the token may not see its volumes or the nodes.
pub async fn implied_defaults(client: &Client, project: &str) -> Result<Defaults, ClientError> {
    let answer = client.project_defaults(project).await?;
    // In doubt, no port opens.
    Ok(Defaults::from_name(&answer.defaults).unwrap_or(Defaults::Legacy))
}

/// Empty if there is no such variable, or if the token may not read it.
pub async fn items_at(client: &Client, path: &str) -> Result<BTreeMap<String, String>, ClientError> {
    match client.variable(path).await {
        Err(error) if error.is_not_found() => Ok(BTreeMap::new()),
        other => unless_denied(other.map(|variable| variable.items.unwrap_or_default())),
    }
}

/// Stores where the binds of a project are, now that it runs with them. `had_directory`: whether a directory was recorded before.
pub async fn record(client: &Client, project: &Project, had_directory: bool) -> anyhow::Result<()> {
    let path = Target::home_path(&project.name);
    let sends_files = project.storage.iter().any(|storage| !matches!(storage.kind, pannier_compose::StorageKind::Path(_)));
    match &project.home {
        // A directory stays recorded while the project has no relative bind.
        None | Some((_, None)) if had_directory && !sends_files => {}
        // Nothing is lost if these are decided again.
        Some(_) if project.storage.iter().all(|storage| storage.is_read_only) => {}
        Some((node, directory)) => {
            let directory = directory.iter().map(|path| ("directory".to_owned(), path.display().to_string()));
            let mut items: BTreeMap<_, _> = directory.chain([("node".to_owned(), node.clone())]).collect();
            let of_binds = project.volumes.iter().filter(|volume| volume.bind.is_some());
            let volumes: Vec<&str> = of_binds.map(|volume| volume.name.as_str()).collect();
            if !volumes.is_empty() {
                items.insert("volumes".to_owned(), volumes.join(" "));
            }
            if items_at(client, &path).await? != items {
                // The job has the same record for as long as it exists.
                unless_denied(client.write_variable(&Variable { path, items: Some(items), ..Variable::default() }, None).await.map(drop))?;
            }
        }
        None if had_directory => match client.delete_variable(&path, None).await {
            Err(error) if error.is_not_found() => {}
            other => unless_denied(other.map(drop))?,
        },
        None => {}
    }
    Ok(())
}
