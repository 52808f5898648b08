//! `compose ps`: list the containers of a project.

use clap::Args;
use serde::Serialize;

use super::control::{Selected, Selection};
use super::deployed::{self, DeployedProject, number};
use super::format::{RowFormat, aligned};
use super::names::full_name;
use super::service_state::{Health, State, States, exit_code, has_ended, is_unreachable};
use super::{docker_name, history, schedules};
use crate::exit::{Exit, Outcome};
use crate::local_view::Scope;
use crate::output::{note, print_bytes};
use crate::progress::{is_unplaced, short};
use crate::sites::choice::Place;
use crate::style::Style;
use crate::table::{Cell, Table};
use pannier_client::{Client, ClientError};
use pannier_model::{Task, TaskGroup, pushed_image};
use pannier_releases::edit::created_count;
use pannier_wire::types::allocation::AllocationListStub;

/// The state of a container that no node can run now.
const WAITING: &str = "waiting";
/// The state of a container at a site between the runs of its schedule.
const SCHEDULED: &str = "scheduled";
/// The state of a container whose node is down or cut off.
const UNKNOWN: &str = "unknown";
/// Only Docker's containers are ever `removing` or `dead`.
const STATES: [&str; 11] =
    ["created", WAITING, SCHEDULED, "starting", "running", "paused", "restarting", "exited", UNKNOWN, "removing", "dead"];

/// List the containers of a project
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose ps
  pannier compose ps --services --status running
  pannier compose ps --site shop-17
  pannier compose -p shop ps -a -json")]
pub struct PsArgs {
    /// Also list containers that have ended
    #[arg(short = 'a', long)]
    all: bool,
    /// Only containers in this state; may be given several times
    #[arg(long, alias = "filter", value_name = "STATE", value_parser = parse_state)]
    status: Vec<&'static str>,
    /// Print only the ids of their allocations
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Print only the names of their services
    #[arg(long = "services", id = "service_names", conflicts_with = "quiet")]
    service_names: bool,
    /// With `false`, leave out the services that the file does not have
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    orphans: Option<bool>,
    /// Do not shorten ids and commands
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    format: RowFormat,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Args)]
pub struct Format {
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// `json` is the same as -json
    #[arg(long, hide = true, value_name = "FORMAT", value_parser = ["table", "pretty", "json"])]
    format: Option<String>,
}

impl Format {
    pub fn is_json(&self) -> bool {
        self.json || self.format.as_deref() == Some("json")
    }
}

fn parse_state(text: &str) -> Result<&'static str, String> {
    STATES
        .into_iter()
        .find(|state| *state == text.trim_start_matches("status="))
        .ok_or_else(|| format!("expected one of {}", STATES.join(", ")))
}

/// The fields have the names that `docker compose ps` gives them.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    /// The id of its allocation. Empty before `compose start`, and while it waits for a node.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    project: String,
    pub service: String,
    pub image: String,
    node: String,
    /// Only in a project with `sites`.
    #[serde(skip_serializing_if = "String::is_empty")]
    site: String,
    state: &'static str,
    health: &'static str,
    status: String,
    exit_code: i64,
    pub publishers: Vec<Publisher>,
    #[serde(skip)]
    pub number: u32,
    #[serde(skip)]
    is_live: bool,
    #[serde(skip)]
    command: String,
    #[serde(skip)]
    created: String,
}

/// A container as Compose shows it in tables and to templates.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DockerRow {
    #[serde(flatten)]
    container: Container,
    names: String,
    command: String,
    created_at: String,
    ports: String,
}

#[derive(Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Publisher {
    #[serde(rename = "URL")]
    host: String,
    pub target_port: u16,
    published_port: u16,
    /// `None`: both.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<&'static str>,
    #[serde(skip)]
    host_network: String,
}

/// The `host_network` of a group's port.
fn host_network_of<'a>(group: Option<&'a TaskGroup>, label: &str) -> &'a str {
    let port = group.and_then(|group| group.ports().find(|port| *port.label == *label));
    port.map_or("", |port| &port.host_network)
}

impl Publisher {
    pub fn address(&self) -> String {
        let Self { host, published_port, .. } = self;
        if host.contains(':') { format!("[{host}]:{published_port}") } else { format!("{host}:{published_port}") }
    }

    /// Such as `10.0.0.1:8080->80/tcp`, once for each protocol.
    fn mappings(&self) -> Vec<String> {
        let protocols = ["tcp", "udp"].into_iter().filter(|name| self.protocol.is_none_or(|own| own == *name));
        protocols.map(|protocol| format!("{}->{}/{protocol}", self.address(), self.target_port)).collect()
    }

    /// Whether the file asks for all addresses, and the node gives only one.
    pub fn is_limited(&self) -> bool {
        pannier_model::host_network::is_wildcard(&self.host_network) && !pannier_model::host_network::is_wildcard(&self.host)
    }

    /// Scripts expect the address that stands for all in place of the node's main one.
    pub fn address_as_docker(&self) -> String {
        match self.host.parse::<std::net::Ipv4Addr>() {
            Ok(host) if !host.is_loopback() && matches!(&*self.host_network, "" | "default") => format!("0.0.0.0:{}", self.published_port),
            _ => self.address(),
        }
    }
}

impl PsArgs {
    pub async fn run(self) -> Outcome {
        let session = self.selection.connection.open()?;
        let is_for_scripts = self.quiet || self.service_names || self.format.is_for_scripts();
        let local = Box::pin(session.local_view(Scope::overview(is_for_scripts))).await;
        let is_local = local.is_some();
        let session = local.unwrap_or(session);
        let project = match self.selection.services.as_slice() {
            [] => DeployedProject::find(&session.client, &self.selection.project.bare_name()?).await?,
            services if is_local => DeployedProject::require(&session.client, &self.selection.project.bare_name()?, services).await?,
            _ => self.selection.find().await.map(|Selected { project, .. }| project)?,
        };
        let mut rows = project.existing(&session.client, &self.selection.services).await?;
        let chosen = Box::pin(self.place.resolve(&session.client, &rows)).await?;
        if let Some(absence) = Box::pin(chosen.absence(&session.client)).await {
            note(&format!("Warning: {absence}"));
        }
        rows.retain(|row| chosen.contains(row));
        let rows = States::default().fetch(&session.client, rows).await;
        let mut containers = describe(&session.client, &project, &self.selection.services, rows).await?;
        if !is_local && !chosen.is_limited() {
            Box::pin(add_waiting(&session.client, &project, &self.selection.services, &mut containers)).await?;
        }
        containers.retain(
            |container| if self.status.is_empty() { self.all || container.is_live } else { self.status.contains(&container.state) },
        );
        if self.orphans == Some(false)
            && let (_, Some(file)) = self.selection.project.name(&self.selection.connection).await?
        {
            containers
                .retain(|container| file.service(&container.service).is_some() || file.inactive_services.contains(&container.service));
        }
        if self.quiet || self.service_names {
            let mut lines: Vec<&str> =
                containers.iter().map(|container| if self.quiet { &*container.id } else { &*container.service }).collect();
            lines.dedup();
            print_bytes(lines.iter().filter(|line| !line.is_empty()).flat_map(|line| [*line, "\n"]).collect::<String>().as_bytes())?;
        } else {
            let rows: Vec<DockerRow> = containers.iter().map(|container| docker_row(container, self.no_trunc)).collect();
            if self.format.is_template() {
                self.format.show(&rows, String::new)?;
            } else if docker_name::is_active() {
                self.format.show(&containers, || render_as_docker(rows))?;
            } else {
                self.format.show(&containers, || render(&project.name, &containers, self.no_trunc, session.style))?;
            }
            if !is_local {
                Box::pin(history::note_failure(&session.client, &project.name)).await?;
                for job in &project.jobs {
                    if job.stop {
                        Box::pin(crate::jobs::offline::note_unconfirmed_stop(&session.client, &job.id)).await;
                    }
                }
            }
            for group in project.jobs.iter().filter(|job| schedules::is_paused(job)).flat_map(|job| &job.task_groups) {
                note(&schedules::paused_note(&group.name));
            }
        }
        Ok(Exit::Ok)
    }
}

pub async fn containers(client: &Client, project: &DeployedProject, services: &[String]) -> anyhow::Result<Vec<Container>> {
    let rows = States::default().fetch(client, project.existing(client, services).await?).await;
    describe(client, project, services, rows).await
}

/// Adds the containers for which the scheduler has found no node.
async fn add_waiting(
    client: &Client,
    project: &DeployedProject,
    services: &[String],
    containers: &mut Vec<Container>,
) -> Result<(), ClientError> {
    for job in project.jobs.iter().filter(|job| !job.stop && job.periodic.is_none()) {
        for problem in client.job_summary(&job.id).await?.condition.unwrap_or_default().problems {
            if !is_unplaced(&problem) || !(services.is_empty() || services.contains(&problem.group)) {
                continue;
            }
            let image = job.model.group(&problem.group).and_then(|group| group.tasks.first()?.image());
            for number in free_numbers(containers, &problem.group, problem.count) {
                containers.push(Container {
                    name: full_name(project, &problem.group, number),
                    project: project.name.clone(),
                    service: problem.group.clone(),
                    image: image.unwrap_or_default().to_owned(),
                    state: WAITING,
                    status: format!("waiting for a node: {}", problem.message),
                    number,
                    is_live: true,
                    ..Container::default()
                });
            }
        }
    }
    Ok(())
}

/// The lowest numbers that no container of the service has. The successor of an unreachable container gets its number.
fn free_numbers(containers: &[Container], service: &str, count: u32) -> Vec<u32> {
    let is_free =
        |number: &u32| !containers.iter().any(|other| other.service == service && other.number == *number && other.state != UNKNOWN);
    (1..u32::MAX).filter(is_free).take(count as usize).collect()
}

/// The word for the state, and the text with its reason.
fn state_and_status(row: &AllocationListStub, state: &State) -> (&'static str, String) {
    if is_unreachable(row) {
        (UNKNOWN, format!("{UNKNOWN} (its node {} is down or unreachable)", row.node_name))
    } else if let Some(status) = super::service_state::schedule_status(row) {
        (SCHEDULED, format!("{SCHEDULED} ({status})"))
    } else if *state == State::Running(Health::Unchecked) && row.health.as_ref().is_some_and(|health| health.reason == "crashed") {
        let event = if exit_code(row) == Some(0) { "restarted" } else { "crashed" };
        (state.name(), format!("{state} ({event} recently)"))
    } else {
        (state.name(), state.to_string())
    }
}

/// Like [`containers`] for all services, but the nodes are not asked for their health.
pub async fn containers_without_health(
    client: &Client,
    project: &DeployedProject,
    rows: Vec<AllocationListStub>,
) -> anyhow::Result<Vec<Container>> {
    let with_state = |row| {
        let state = State::of(&row);
        (row, state)
    };
    describe(client, project, &[], rows.into_iter().map(with_state).collect()).await
}

async fn describe(
    client: &Client,
    project: &DeployedProject,
    services: &[String],
    rows: Vec<(AllocationListStub, State)>,
) -> anyhow::Result<Vec<Container>> {
    let is_at_sites = project.is_at_sites();
    let mut containers = Vec::new();
    for (mut row, state) in rows {
        let is_live = !has_ended(&row) || super::service_state::awaits_schedule(&row);
        // During an update, the allocation may have an older version than the project.
        let current = project.job(&row.job_id).filter(|job| job.version == row.job_version && row.allocated_resources.is_some());
        let own;
        let (job, resources) = match current {
            Some(job) => (Some(&job.model), row.allocated_resources.take()),
            None => {
                let allocation = client.allocation(&row.id).await?;
                own = allocation.job.as_ref().map(deployed::stored_model).transpose()?;
                (own.as_ref(), allocation.allocated_resources)
            }
        };
        let group = job.and_then(|job| job.group(&row.task_group));
        let task = group.and_then(|group| group.tasks.first());
        let resources = resources.filter(|_| is_live);
        let ports = resources.into_iter().flat_map(|resources| resources.shared.ports);
        let published = ports.filter(|port| host_network_of(group, &port.label) != pannier_model::host_network::CLUSTER);
        let publishers = published.map(|port| Publisher {
            target_port: u16::try_from(port.to).ok().filter(|to| *to > 0).unwrap_or(port.value),
            published_port: port.value,
            protocol: ["tcp", "udp"]
                .into_iter()
                .find(|name| task.is_some_and(|task| task.config.texts(&format!("{name}_ports")).any(|label| label == port.label))),
            host_network: host_network_of(group, &port.label).to_owned(),
            host: port.host_ip,
        });
        let is_outdated = matches!(state, State::Failed(_))
            && project.is_step(&row.task_group)
            && project.job(&row.job_id).is_some_and(|job| job.version > row.job_version);
        let (word, status) = state_and_status(&row, &state);
        containers.push(Container {
            name: full_name(project, &row.task_group, number(&row)),
            project: project.name.clone(),
            image: task.map_or("", |task| task.config.text("image")).to_owned(),
            state: word,
            health: state.health(),
            status: if is_outdated { format!("{status} in an earlier release") } else { status },
            exit_code: exit_code(&row).filter(|_| !is_live).unwrap_or(0),
            publishers: publishers.collect(),
            number: number(&row),
            is_live,
            command: task.into_iter().flat_map(|task| task.config.texts("args")).collect::<Vec<_>>().join(" "),
            created: pannier_util::clock::Timestamp(row.create_time).rfc3339(),
            id: row.id,
            service: row.task_group,
            node: row.node_name,
            site: if is_at_sites { row.site } else { String::new() },
        });
    }
    for group in project.groups().filter(|group| services.is_empty() || services.iter().any(|name| **name == *group.name)) {
        containers.extend((1..=created_count(group).unwrap_or(0)).map(|number| Container {
            name: full_name(project, &group.name, number),
            project: project.name.clone(),
            service: group.name.to_string(),
            image: group.tasks.first().and_then(Task::image).unwrap_or_default().to_owned(),
            state: "created",
            status: "created".to_owned(),
            number,
            ..Container::default()
        }));
    }
    Ok(containers)
}

/// Without the digest, and without what the cluster adds to the name of a pushed image.
pub fn short_image(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    match name.split_once('/') {
        Some((pushed_image::REGISTRY, name)) => name.strip_suffix(":latest").unwrap_or(name),
        _ => name,
    }
}

fn render(project: &str, containers: &[Container], is_full: bool, style: Style) -> String {
    let mut table = Table::new(["Name", "Image", "Service", "Allocation", "Node", "Status", "Ports"]);
    for Container { id, name, service, image, node, state, health, status, publishers, .. } in containers {
        let ports: Vec<String> = publishers.iter().flat_map(Publisher::mappings).collect();
        let colour = if *health == UNKNOWN { UNKNOWN } else { *state };
        let [name, image, service, id, node, ports] =
            [name.as_str(), short_image(image), service, if is_full { id.as_str() } else { short(id) }, node, &ports.join(", ")]
                .map(Cell::from);
        table.row([name, image, service, id, node, Cell::status(colour).with_text(status), ports]);
    }
    if containers.iter().any(|container| !container.site.is_empty()) {
        table.column("Site", containers.iter().map(|container| Cell::from(&container.site)));
    }
    table.render_or(&format!("Project {project:?} has no running containers"), style)
}

/// Scripts search the status for `Up`, `(healthy)` and `Exited`.
fn docker_row(container: &Container, is_full: bool) -> DockerRow {
    let Container { name, image, state, health, status, exit_code, publishers, command, created, .. } = container;
    let status = match (*state, *health) {
        ("running", "") => "Up".to_owned(),
        ("running", "starting") => "Up (health: starting)".to_owned(),
        ("running", health) => format!("Up ({health})"),
        ("paused", _) => "Up (Paused)".to_owned(),
        ("exited", _) => format!("Exited ({exit_code})"),
        ("restarting", _) => "Restarting".to_owned(),
        (WAITING | UNKNOWN, _) => status.clone(),
        _ => "Created".to_owned(),
    };
    let ports =
        publishers.iter().map(|port| format!("{}->{}/{}", port.address_as_docker(), port.target_port, port.protocol.unwrap_or("tcp")));
    DockerRow {
        container: Container { status, image: short_image(image).to_owned(), ..container.clone() },
        names: name.clone(),
        command: if is_full { format!("\"{command}\"") } else { format!("\"{command:.20}\"") },
        created_at: created.clone(),
        ports: ports.collect::<Vec<_>>().join(", "),
    }
}

fn render_as_docker(rows: Vec<DockerRow>) -> String {
    let mut cells = vec![["NAME", "IMAGE", "COMMAND", "SERVICE", "CREATED", "STATUS", "PORTS"].map(str::to_owned)];
    for DockerRow { container, names, command, created_at, ports } in rows {
        cells.push([names, container.image, command, container.service, created_at, container.status, ports]);
    }
    aligned(&cells)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_container_on_a_dead_node_is_unknown_and_its_successor_has_its_number() {
        for status in ["unknown", "lost"] {
            let row: AllocationListStub = serde_json::from_value(json!({"NodeName": "c2", "ClientStatus": status})).unwrap();
            assert_eq!(state_and_status(&row, &State::of(&row)), (UNKNOWN, "unknown (its node c2 is down or unreachable)".to_owned()));
        }
        let container = |number: u32, state: &'static str| Container { service: "web".to_owned(), number, state, ..Container::default() };
        assert_eq!(free_numbers(&[container(1, "running"), container(2, UNKNOWN), container(3, "exited")], "web", 2), [2, 4]);
    }

    #[test]
    fn a_port_is_listed_for_each_protocol() {
        let port = |protocol: Option<&'static str>| Publisher {
            host: "10.0.0.1".to_owned(),
            target_port: 53,
            published_port: 5353,
            protocol,
            host_network: String::new(),
        };
        assert_eq!(port(Some("udp")).mappings(), ["10.0.0.1:5353->53/udp"]);
        assert_eq!(port(None).mappings(), ["10.0.0.1:5353->53/tcp", "10.0.0.1:5353->53/udp"]);
    }

    #[test]
    fn up_lists_an_address_that_all_sites_have_once() {
        let till = |host: &str| {
            let port =
                Publisher { host: host.to_owned(), target_port: 80, published_port: 8000, protocol: None, host_network: String::new() };
            Container { service: "till".to_owned(), publishers: vec![port], ..Container::default() }
        };
        let table = super::super::summary::address_table(&["0.0.0.0", "1.2.3.4", "0.0.0.0"].map(till));
        let text = table.render(crate::style::Style::PLAIN);
        assert_eq!(text.lines().skip(1).collect::<Vec<_>>(), ["till     0.0.0.0:8000  80", "till     1.2.3.4:8000  80"]);
    }

    #[test]
    fn a_restart_after_exit_code_0_is_no_crash() {
        let tasks = json!({"web": {"Events": [{"Type": "Terminated", "ExitCode": 0}]}});
        let row = json!({"ClientStatus": "running", "Health": {"Reason": "crashed"}, "TaskGroup": "web", "TaskStates": tasks});
        let row: AllocationListStub = serde_json::from_value(row).unwrap();
        assert_eq!(state_and_status(&row, &State::Running(Health::Unchecked)).1, "running (restarted recently)");
    }

    #[test]
    fn the_status_between_two_crashes_names_the_crash() {
        let row: AllocationListStub = serde_json::from_value(json!({"ClientStatus": "running", "Health": {"Reason": "crashed"}})).unwrap();
        assert_eq!(state_and_status(&row, &State::Running(Health::Unchecked)), ("running", "running (crashed recently)".to_owned()));
    }
}
