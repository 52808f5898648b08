//! `compose top`, `stats`, `port` and `images`: facts about running containers.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;

use super::control::{Selected, Selection};
use super::deployed::{DeployedProject, is_running, number};
use super::format::RowSelection;
use super::names::{full_name, short_name};
use super::service_state::is_paused;
use super::{ProjectFlags, ps};
use crate::allocations::channel::RemoteTask;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, print_bytes, show};
use crate::style::printable;
use crate::table::{Cell, Table};
use pannier_util::builtin::Builtin;
use pannier_util::byte_size::human_size;

const STATS_INTERVAL: Duration = Duration::from_secs(2);

pub async fn top(selection: Selection) -> Outcome {
    let Selected { session, project, containers, .. } = selection.find().await?;
    let mut table = Table::new(["Container", "UID", "PID", "PPID", "Command"]);
    for row in containers.iter().filter(|row| is_running(row) && !is_paused(row)) {
        let task = RemoteTask { client: session.client.clone(), allocation: row.id.clone(), name: row.task_group.clone(), user: None };
        for line in task.call(&Builtin::Processes, Box::new(|_| Ok(()))).await?.lines() {
            let mut fields = line.splitn(4, '\t').map(printable);
            let [user, id, parent, command] = [(); 4].map(|()| fields.next().unwrap_or_default());
            let name = short_name(&project, &row.task_group, number(row));
            table.row([name, user, id, parent, command].map(|text| Cell::from(text.as_str())));
        }
    }
    print(&table.render_or("No container runs", session.style))?;
    Ok(Exit::Ok)
}

/// Show the CPU and memory usage of containers
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose stats\n  pannier compose stats --no-stream -json")]
pub struct StatsArgs {
    /// Print the usage once, instead of until Ctrl-C
    #[arg(long)]
    no_stream: bool,
    /// Also list containers that do not run
    #[arg(short = 'a', long)]
    all: bool,
    /// Nothing is shortened
    #[arg(long, hide = true)]
    no_trunc: bool,
    #[command(flatten)]
    list: RowSelection,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage {
    name: String,
    #[serde(rename = "CPUPerc")]
    cpu: String,
    mem_usage: String,
}

impl StatsArgs {
    pub async fn run(self) -> Outcome {
        loop {
            let Selected { session, project, containers, .. } = self.list.selection.find().await?;
            let (mut usages, mut table) = (Vec::new(), Table::new(["Name", "CPU", "Memory"]));
            for row in containers.iter().filter(|row| self.all || is_running(row)) {
                let used =
                    if is_running(row) { session.client.allocation_stats(&row.id).await?.resource_usage } else { Default::default() };
                let name = full_name(&project, &row.task_group, number(row));
                let usage =
                    Usage { name, cpu: format!("{:.2}%", used.cpu_stats.percent), mem_usage: human_size(used.memory_stats.shown()) };
                table.row([&usage.name, &usage.cpu, &usage.mem_usage].map(|text| Cell::from(text.as_str())));
                usages.push(usage);
            }
            self.list.format.show(&usages, || table.render_or("No container runs", session.style))?;
            if self.no_stream {
                return Ok(Exit::Ok);
            }
            tokio::time::sleep(STATS_INTERVAL).await;
        }
    }
}

/// Print the address at which a port of a container is published
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose port web 80\n  pannier compose port --protocol udp dns 53")]
pub struct PortArgs {
    /// The service
    #[arg(value_name = "SERVICE")]
    service: String,
    /// The port in the container
    #[arg(value_name = "PORT")]
    port: u16,
    /// Its protocol
    #[arg(long, value_name = "PROTOCOL", default_value = "tcp", value_parser = ["tcp", "udp"])]
    protocol: String,
    /// The number of the container, if the service has several
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    index: u32,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl PortArgs {
    pub async fn run(self) -> Outcome {
        let (name, client, services) = (self.project.bare_name()?, self.connection.open()?.client, [self.service.clone()]);
        let containers = ps::containers(&client, &DeployedProject::require(&client, &name, &services).await?, &services).await?;
        let mut ports = containers.iter().filter(|container| container.number == self.index).flat_map(|container| &container.publishers);
        let found = ports.find(|port| port.target_port == self.port && port.protocol.is_none_or(|own| own == self.protocol));
        let missing = || format!("no running container of {:?} publishes {}/{}", self.service, self.port, self.protocol);
        let port = found.with_context(missing)?;
        print(&if super::docker_name::is_active() { port.address_as_docker() } else { port.address() })?;
        Ok(Exit::Ok)
    }
}

/// List the images of containers
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose images\n  pannier compose images -json web")]
pub struct ImagesArgs {
    /// Print only the ids of the images
    #[arg(short = 'q', long)]
    quiet: bool,
    #[command(flatten)]
    format: ps::Format,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Image {
    /// Empty if the container does not run.
    #[serde(rename = "ID")]
    id: String,
    container_name: String,
    repository: String,
    tag: String,
}

impl ImagesArgs {
    pub async fn run(self) -> Outcome {
        let Selected { session, project, containers: rows, .. } = self.selection.find().await?;
        let mut stored = Vec::new();
        for node in rows.iter().map(|row| &row.node_id).collect::<std::collections::BTreeSet<_>>() {
            stored.extend(session.client.list_images(Some(node)).await?);
        }
        let (mut images, mut table) = (Vec::new(), Table::new(["Container", "Repository", "Tag", "Image ID"]));
        for container in ps::containers(&session.client, &project, &self.selection.services).await? {
            let name = ps::short_image(&container.image);
            let (repository, tag) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"));
            let id =
                stored.iter().find(|image| image.allocations.contains(&container.id)).map(|image| image.id.clone()).unwrap_or_default();
            table.row([container.name.as_str(), repository, tag, id.get(7..19).unwrap_or_default()].map(Cell::from));
            images.push(Image { id, container_name: container.name.clone(), repository: repository.to_owned(), tag: tag.to_owned() });
        }
        if self.quiet {
            let ids: std::collections::BTreeSet<&str> = images.iter().filter_map(|image| image.id.strip_prefix("sha256:")).collect();
            print_bytes(ids.iter().flat_map(|id| [*id, "\n"]).collect::<String>().as_bytes())?;
        } else {
            show(self.format.is_json(), &images, || table.render_or("The project has no containers", session.style))?;
        }
        Ok(Exit::Ok)
    }
}
