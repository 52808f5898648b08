//! What `up` tells about a project: its addresses, where its data is, and what its nodes have warned of.

use std::collections::BTreeSet;

use super::deployed::{self, DeployedProject, is_running};
use super::ps;
use super::service_state::task;
use crate::connection::Session;
use crate::ingress;
use crate::output::{note, print};
use crate::style::printable;
use crate::table::Table;
use pannier_client::Client;
use pannier_compose::{Project, Storage, StorageKind};
use pannier_model::TaskGroup;
use pannier_model::event_cause::EventCause;
use pannier_wire::types::allocation::AllocationListStub;

/// Tells a dry run which binds cannot be the paths that they name.
pub fn print_substitutes(project: &Project) {
    let mut lines = BTreeSet::new();
    for Storage { source, kind, .. } in &project.storage {
        let substitute = match kind {
            StorageKind::Path(_) => continue,
            StorageKind::Volume { name, .. } => format!("the volume {name} takes its place"),
            StorageKind::Copy => "the container gets a copy".to_owned(),
        };
        lines.insert(format!("{source} is not mounted itself: {substitute}."));
    }
    lines.iter().for_each(|line| note(&printable(line)));
}

/// The running containers of other projects in the project's external networks.
pub async fn neighbours(client: &Client, project: &Project) -> anyhow::Result<Vec<AllocationListStub>> {
    let mut rows = Vec::new();
    if project.external_networks.is_empty() {
        return Ok(rows);
    }
    for job in deployed::jobs_of_others(client, &project.name).await? {
        let mut networks = job.model.groups.iter().flat_map(TaskGroup::container_networks);
        if networks.any(|network| project.external_networks.iter().any(|name| name == network.name)) {
            rows.extend(client.job_allocations(&job.id, false).await?.into_iter().filter(is_running));
        }
    }
    Ok(rows)
}

/// Prints to standard error. `before` are the containers from before the command.
pub async fn print_notes(
    client: &Client,
    project: &Project,
    before: &[AllocationListStub],
    now: &[AllocationListStub],
) -> anyhow::Result<()> {
    let [_, global_job] = Project::job_ids(&project.name);
    let (of_global, of_others): (Vec<&Storage>, Vec<&Storage>) =
        project.storage.iter().partition(|storage| project.service(&storage.service).is_some_and(|service| service.job == global_job));
    let substitutes = of_global.into_iter().filter(|storage| !matches!(storage.kind, StorageKind::Path(_)));
    for line in substitutes.map(|storage| describe(storage, "each node")).collect::<BTreeSet<_>>() {
        note(&printable(&line));
    }
    let is_spread = |row: &&AllocationListStub| project.service(&row.task_group).is_some_and(|service| service.is_spread);
    let Some(node) = now.iter().filter(|row| row.job_id == project.name).min_by_key(is_spread).map(|row| &row.node_name) else {
        return Ok(());
    };
    let mounted = of_others.into_iter().filter(|storage| now.iter().any(|row| row.task_group == storage.service));
    let mut lines: Vec<String> = mounted.map(|storage| describe(storage, node)).collect();
    lines.extend(
        project.volumes.iter().filter(|volume| volume.bind.is_none()).map(|volume| format!("The volume {} is on {node}.", volume.name)),
    );
    lines.extend(project.home.iter().map(|(node, _)| format!("The project stays on {node}, which has its directories.")));
    for row in now.iter().filter(|row| before.iter().all(|old| old.id != row.id)) {
        lines.extend(warnings_of(row));
    }
    for row in neighbours(client, project).await?.iter().filter(|row| row.node_name != *node) {
        if client.network_status(&row.node_id).await.is_ok_and(|status| status.phase == "on") {
            break;
        }
        lines.push(format!(
            "warning: the project {} runs on {}, and an external network joins nodes only after `pannier network enable`; `node` in \
             `x-pannier` chooses the node",
            row.job_id, row.node_name
        ));
    }
    let mut seen = BTreeSet::new();
    lines.iter().filter(|line| seen.insert(*line)).for_each(|line| note(&printable(line)));
    Ok(())
}

/// Says what a bind has become.
fn describe(Storage { source, kind, .. }: &Storage, node: &str) -> String {
    match kind {
        StorageKind::Path(path) => format!("{source} is {} on {node}.", path.display()),
        StorageKind::Volume { name, is_filled: true } => {
            format!("{source} is the volume {name} on {node}; `up` sends local changes to it.")
        }
        StorageKind::Volume { name, .. } => format!("{source} is the volume {name} on {node}."),
        StorageKind::Copy => format!("{source} is a copy; `up` sends local changes."),
    }
}

/// What the node of a container has warned of.
pub fn warnings_of(row: &AllocationListStub) -> Vec<String> {
    let events = task(row).into_iter().flat_map(|task| &task.events);
    let warnings = events.filter(|event| event.cause().is_some_and(EventCause::is_warning));
    warnings.map(|event| format!("{}: {}.", row.task_group, event.display_message)).collect()
}

/// Lists the published ports. Equal rows appear once, because a project with sites has the same ports at each site.
pub(super) fn address_table(containers: &[ps::Container]) -> Table {
    let mut table = Table::new(["Service", "Address", "Container Port"]);
    let mut seen = BTreeSet::new();
    for container in containers {
        for port in &container.publishers {
            if seen.insert((&container.service, port.address(), port.target_port)) {
                table.row([container.service.as_str().into(), port.address().into(), port.target_port.into()]);
            }
        }
    }
    table
}

/// `is_proved`: no release of the project is still being judged, or has failed.
pub async fn print_addresses(
    session: &Session,
    project: &Project,
    deployed: &DeployedProject,
    containers: &[ps::Container],
    is_proved: bool,
) -> anyhow::Result<()> {
    let table = address_table(containers);
    print(&format!("Project {:?} {}.", project.name, if is_proved { "is up" } else { "has started" }))?;
    if !table.is_empty() {
        print(&format!("\n{}", table.render(session.style)))?;
    }
    if containers.iter().flat_map(|container| &container.publishers).any(ps::Publisher::is_limited) {
        note(
            "Unlike in Docker, these ports answer only at this address and on loopback, because the node has `network_interface` or was \
             installed with -subnet.",
        );
    }
    for job in deployed.jobs.iter().filter(|job| !job.stop && job.periodic.is_some()) {
        let service = job.task_groups.first().map_or("", |group| &group.name);
        if super::schedules::is_paused(job) {
            print(&super::schedules::paused_note(service))?;
            continue;
        }
        print(&format!("{service} runs on its schedule; `pannier job status {}` shows the next run and the last ones.", job.id))?;
    }
    for job in deployed.jobs.iter().filter(|job| !job.stop && job.has_ingress()) {
        match session.client.ingress_routes(&job.id).await {
            Ok(routes) if routes.is_empty() => {}
            Ok(routes) => print(&format!("\n{}", ingress::render(&routes, session.style)))?,
            Err(error) => note(&format!("The routes of the project cannot be shown: {error}")),
        }
    }
    Ok(())
}
