//! `namespace ...`: manage namespaces, which separate jobs, services and variables.

mod apply;

use anyhow::bail;
use clap::{Args, Subcommand};

use self::apply::ApplyArgs;
use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::objects::{CliObject, DeleteArgs};
use super::output::{print_json, show};
use super::quota;
use super::style::Style;
use super::table::{Pairs, Table};
use crate::nomad;
use pannier_client::{ClientError, Rows};
use pannier_wire::types::namespace::Namespace;

const NOMAD_FACTS: &str = "Name|Description|Quota|Enabled Drivers|Disabled Drivers|Enabled Network Modes|Disabled Network Modes|Meta?|\
    Default Node Pool?|Allowed Node Pools?|Denied Node Pools?";

#[derive(Subcommand)]
pub enum NamespaceCommand {
    Apply(ApplyArgs),
    /// Delete an empty namespace
    #[command(after_help = "Examples:\n  pannier namespace delete team-a")]
    Delete(DeleteArgs<Namespace>),
    Inspect(InspectArgs),
    List(ListArgs),
    Status(StatusArgs),
}

impl NamespaceCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Apply(args) => args.run().await,
            Self::Delete(args) => args.run().await,
            Self::Inspect(args) => args.run().await,
            Self::List(args) => args.run().await,
            Self::Status(args) => args.run().await,
        }
    }
}

impl CliObject for Namespace {
    const ARGUMENT: &str = "NAMESPACE";

    fn table(namespaces: &[Self]) -> Table {
        let mut table = Table::new(["Name", "Description"]);
        namespaces.iter().for_each(|row| table.row([(&row.name).into(), (&row.description).into()]));
        table
    }

    fn render(&self, style: Style) -> String {
        let mut facts = Pairs::default();
        facts.add("Name", &self.name);
        facts.add("Description", &self.description);
        facts.add_some("Quota", &self.quota);
        let meta: Vec<String> = self.meta.iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
        facts.add_some("Meta", &meta.join(", "));
        if let Some(capabilities) = &self.capabilities {
            facts.add_some("Enabled Drivers", &capabilities.enabled_task_drivers.join(", "));
            facts.add_some("Disabled Drivers", &capabilities.disabled_task_drivers.join(", "));
            facts.add_some("Enabled Network Modes", &capabilities.enabled_network_modes.join(", "));
            facts.add_some("Disabled Network Modes", &capabilities.disabled_network_modes.join(", "));
        }
        if let Some(pools) = &self.node_pool_configuration {
            facts.add("Default Node Pool", &pools.default);
            if let Some(allowed) = &pools.allowed {
                facts.add("Allowed Node Pools", if allowed.is_empty() { "only the default".to_owned() } else { allowed.join(", ") });
            }
            facts.add_some("Denied Node Pools", &pools.denied.join(", "));
        }
        if nomad::is_active() {
            // The first pair of a name counts.
            facts.add("Enabled Drivers", "*");
            facts.add("Enabled Network Modes", "*");
        }
        facts.for_nomad(NOMAD_FACTS).render(style)
    }

    fn delete_error(_: &str, error: ClientError) -> anyhow::Error {
        error.into()
    }
}

/// Print a namespace as JSON
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier namespace inspect team-a")]
pub struct InspectArgs {
    /// Name of the namespace
    #[arg(value_name = "NAMESPACE")]
    name: String,
    /// Print JSON, as without this flag
    #[arg(long, hide = true)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl InspectArgs {
    async fn run(self) -> Outcome {
        print_json(&find(&self.connection, &self.name).await?)?;
        Ok(Exit::Ok)
    }
}

/// Show a namespace, with the usage of its quota
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier namespace status team-a")]
pub struct StatusArgs {
    /// Name of the namespace
    #[arg(value_name = "NAMESPACE")]
    name: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl StatusArgs {
    async fn run(self) -> Outcome {
        let found = find(&self.connection, &self.name).await?;
        let session = self.connection.open()?;
        let mut text = found.render(session.style);
        if !self.json && !found.quota.is_empty() {
            text.push_str(&quota::render_usage(&session.client.quota_usage(&found.quota).await?, session.style));
        }
        show(self.json, &found, || text)?;
        Ok(Exit::Ok)
    }
}

async fn find(connection: &Connection, name: &str) -> anyhow::Result<Namespace> {
    let all = connection.open()?.client.list_objects::<Namespace>(Rows::default()).await?.value;
    match all.into_iter().find(|row| row.name == name) {
        Some(found) => Ok(found),
        None => bail!("there is no namespace {name:?}"),
    }
}

/// List namespaces
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier namespace list\n  pannier namespace list -json")]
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
        let all = session.client.list_objects::<Namespace>(Rows::default()).await?.value;
        show(self.json, &all, || Namespace::table(&all).render(session.style))?;
        Ok(Exit::Ok)
    }
}
