//! `service ...`: the services of the cluster and their instances.

use clap::{Args, Subcommand};

use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::{print, print_json};
use super::paging::{PageArgs, note_next};
use super::progress::short;
use super::table::{Cell, Pairs, Table};
use crate::nomad;
use pannier_wire::types::service::{ServiceListStub, ServiceRegistration};

const NONE_IN_NOMAD: &str = "No service registrations found";

#[derive(Subcommand)]
pub enum ServiceCommand {
    List(ListArgs),
    Info(InfoArgs),
    Delete(DeleteArgs),
}

impl ServiceCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::List(args) => args.run().await,
            Self::Info(args) => args.run().await,
            Self::Delete(args) => args.run().await,
        }
    }
}

/// List the services that have running instances
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier service list
  pannier service list -namespace '*' -json")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ListArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let namespaces = session.client.list_services().await?;
        if self.json {
            print_json(&namespaces)?;
        } else if namespaces.is_empty() {
            print(nomad::choose(
                "No services: a job's `service` blocks define them, and they are listed while their tasks run",
                NONE_IN_NOMAD,
            ))?;
        } else {
            print(&names(&namespaces, nomad::is_active() && session.client.namespace() == Some("*")).render(session.style))?;
        }
        Ok(Exit::Ok)
    }
}

fn names(namespaces: &[ServiceListStub], with_namespace: bool) -> Table {
    let several = with_namespace || namespaces.len() > 1;
    let mut table = if several { Table::new(["Service Name", "Namespace", "Tags"]) } else { Table::new(["Service Name", "Tags"]) };
    for namespace in namespaces {
        for service in &namespace.services {
            let tags = format!("[{}]", service.tags.join(","));
            if several {
                table.row([Cell::from(&service.service_name), (&namespace.namespace).into(), tags.into()]);
            } else {
                table.row([Cell::from(&service.service_name), tags.into()]);
            }
        }
    }
    table
}

/// Show where the instances of a service can be reached
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier service info web
  pannier service info -health passing -json web")]
pub struct InfoArgs {
    /// Instances to show: `passing`, `warning` (passing and warning) or `any`
    #[arg(long, value_name = "STATUS", default_value = "any")]
    health: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Also show the ids of the registrations
    #[arg(long)]
    verbose: bool,
    name: String,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    connection: Connection,
}

impl InfoArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let page = session.client.page_of_service(&self.name, &self.health, self.page.rows()).await?;
        note_next(&page);
        let instances = page.value;
        if self.json {
            print_json(&instances)?;
        } else if instances.is_empty() {
            print(nomad::choose(&format!("No instances of service {:?} were found", self.name), NONE_IN_NOMAD))?;
        } else if self.verbose && nomad::is_active() {
            print(&instances.iter().map(|instance| facts(instance).render(session.style)).collect::<Vec<_>>().join("\n\n"))?;
        } else {
            print(&table(&instances, self.verbose).for_nomad("Job ID|Address|Tags|Node ID|Alloc ID").render(session.style))?;
        }
        Ok(Exit::Ok)
    }
}

fn table(instances: &[ServiceRegistration], verbose: bool) -> Table {
    let mut table = Table::new(["Job ID", "Address", "Tags", "Node ID", "Alloc ID", "Health"]);
    for instance in instances {
        let id = |id: &String| if verbose { id.clone() } else { short(id).to_owned() };
        table.row([
            (&instance.job_id).into(),
            address(instance).into(),
            format!("[{}]", instance.tags.join(",")).into(),
            id(&instance.node_id).into(),
            id(&instance.alloc_id).into(),
            Cell::status(&instance.status),
        ]);
    }
    if verbose {
        table.column("ID", instances.iter().map(|instance| (&instance.id).into()));
    }
    table
}

fn facts(instance: &ServiceRegistration) -> Pairs {
    let mut facts = Pairs::default();
    facts.add("ID", &instance.id);
    facts.add("Service Name", &instance.service_name);
    facts.add("Namespace", &instance.namespace);
    facts.add("Job ID", &instance.job_id);
    facts.add("Alloc ID", &instance.alloc_id);
    facts.add("Node ID", &instance.node_id);
    facts.add("Datacenter", &instance.datacenter);
    facts.add("Address", address(instance));
    facts.add("Tags", format!("[{}]", instance.tags.join(",")));
    facts
}

fn address(instance: &ServiceRegistration) -> String {
    match (instance.address.contains(':'), instance.port) {
        (_, 0) => instance.address.clone(),
        (true, port) => format!("[{}]:{port}", instance.address),
        (false, port) => format!("{}:{port}", instance.address),
    }
}

/// Accepted for compatibility: registrations are removed automatically when their instance ends
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier service delete web _nomad-task-0a1b2c3d-group-web-web-http")]
pub struct DeleteArgs {
    name: String,
    id: String,
    #[command(flatten)]
    connection: Connection,
}

impl DeleteArgs {
    async fn run(self) -> Outcome {
        self.connection.open()?.client.delete_service(&self.name, &self.id).await?;
        Ok(Exit::Ok)
    }
}
