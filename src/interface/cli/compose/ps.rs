//! `compose ps`: list the containers of a project.

use clap::Args;
use serde::Serialize;

use super::ProjectFlags;
use super::deployed::{DeployedProject, container_name, items};
use super::service_state::State;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print_bytes, show};
use crate::progress::short;
use crate::style::Style;
use crate::table::{Cell, Table};
use pannier_client::{Client, ClientError};
use pannier_model::pushed_image;

/// List the containers of a project
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose ps
  pannier compose -p shop ps -a -json")]
pub struct PsArgs {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also list containers that have ended
    #[arg(short = 'a', long)]
    all: bool,
    /// Print only the ids of their allocations
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// `json` is the same as -json
    #[arg(long, value_name = "FORMAT", value_parser = ["table", "json"])]
    format: Option<String>,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

/// The fields have the names that `docker compose ps` gives them.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    /// The id of its allocation.
    #[serde(rename = "ID")]
    id: String,
    name: String,
    project: String,
    pub service: String,
    image: String,
    node: String,
    state: &'static str,
    health: &'static str,
    status: String,
    pub publishers: Vec<Publisher>,
    #[serde(skip)]
    has_ended: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Publisher {
    #[serde(rename = "URL")]
    host: String,
    pub target_port: u16,
    published_port: u16,
}

impl Publisher {
    pub fn address(&self) -> String {
        let Self { host, published_port, .. } = self;
        if host.contains(':') { format!("[{host}]:{published_port}") } else { format!("{host}:{published_port}") }
    }
}

impl PsArgs {
    pub async fn run(self) -> Outcome {
        let (name, _) = self.project.name()?;
        let session = self.connection.open()?;
        let project = match self.services.as_slice() {
            [] => DeployedProject::find(&session.client, &name).await?,
            services => DeployedProject::require(&session.client, &name, services).await?,
        };
        let mut containers = containers(&session.client, &project, &self.services).await?;
        containers.retain(|container| self.all || !container.has_ended);
        if self.quiet {
            print_bytes(containers.iter().map(|container| container.id.clone() + "\n").collect::<String>().as_bytes())?;
        } else {
            show(self.json || self.format.as_deref() == Some("json"), &containers, || render(&name, &containers, session.style))?;
        }
        Ok(Exit::Ok)
    }
}

pub async fn containers(client: &Client, project: &DeployedProject, services: &[String]) -> Result<Vec<Container>, ClientError> {
    let mut containers = Vec::new();
    for row in project.containers(client, services).await? {
        let state = State::fetch(client, &row).await;
        let has_ended = row.client_status.is_terminal();
        let allocation = client.allocation(&row.id).await?;
        let resources = allocation.allocated_resources.filter(|_| !has_ended);
        let publishers = resources.into_iter().flat_map(|resources| resources.shared.ports).map(|port| Publisher {
            target_port: u16::try_from(port.to).ok().filter(|to| *to > 0).unwrap_or(port.value),
            published_port: port.value,
            host: port.host_ip,
        });
        // During an update, the allocation may have an older version than the project.
        let groups = allocation.job.as_ref().map_or(&[][..], |job| items(job, "TaskGroups"));
        let group = groups.iter().find(|group| group["Name"] == row.task_group.as_str());
        containers.push(Container {
            name: format!("{}-{}", project.name, container_name(&row)),
            project: project.name.clone(),
            image: group.and_then(|group| group["Tasks"][0]["Config"]["image"].as_str()).unwrap_or_default().to_owned(),
            state: state.name(),
            health: state.health(),
            status: state.to_string(),
            publishers: publishers.collect(),
            has_ended,
            id: row.id,
            service: row.task_group,
            node: row.node_name,
        });
    }
    Ok(containers)
}

/// Without the digest, and without what the cluster adds to the name of a pushed image.
fn short_image(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    match name.split_once('/') {
        Some((pushed_image::REGISTRY, name)) => name.strip_suffix(":latest").unwrap_or(name),
        _ => name,
    }
}

fn render(project: &str, containers: &[Container], style: Style) -> String {
    let mut table = Table::new(["Name", "Image", "Service", "Allocation", "Node", "Status", "Ports"]);
    for Container { id, name, service, image, node, state, status, publishers, .. } in containers {
        let ports: Vec<String> = publishers.iter().map(|port| format!("{}->{}", port.address(), port.target_port)).collect();
        let [name, image, service, id, node, ports] =
            [name.as_str(), short_image(image), service, short(id), node, &ports.join(", ")].map(Cell::from);
        table.row([name, image, service, id, node, Cell::status(*state).with_text(status), ports]);
    }
    table.render_or(&format!("Project {project:?} has no running containers"), style)
}
