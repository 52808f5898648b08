//! `node pool ...`: groups of nodes with their own scheduler settings.

mod apply;
mod init;
mod members;

use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print, print_json, show};
use crate::resolve;
use crate::style::Style;
use crate::table::{Pairs, Table, section};
use pannier_api::client::{Indexed, Rows};
use pannier_api::types::node::NodePool;

#[derive(Subcommand)]
pub enum PoolCommand {
    Apply(apply::ApplyArgs),
    Delete(DeleteArgs),
    Info(InfoArgs),
    Init(init::InitArgs),
    Jobs(members::JobsArgs),
    List(ListArgs),
    Nodes(members::NodesArgs),
}

impl PoolCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Apply(args) => args.run().await,
            Self::Delete(args) => args.run().await,
            Self::Info(args) => args.run().await,
            Self::Init(args) => args.run(),
            Self::Jobs(args) => args.run().await,
            Self::List(args) => args.run().await,
            Self::Nodes(args) => args.run().await,
        }
    }
}

/// The filter and pagination flags of a list.
#[derive(Args)]
pub struct PageArgs {
    /// Show only entries that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// The largest number of entries to show
    #[arg(long, value_name = "COUNT")]
    per_page: Option<u64>,
    /// Token for the next page, printed with the previous one
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
}

impl PageArgs {
    pub fn rows(&self) -> Rows<'_> {
        Rows {
            filter: self.filter.as_deref().unwrap_or_default(),
            per_page: self.per_page.unwrap_or_default(),
            next_token: self.page_token.as_deref().unwrap_or_default(),
            ..Rows::default()
        }
    }
}

pub fn note_next<T>(page: &Indexed<T>) {
    if !page.next_token.is_empty() {
        note(&format!("There are more results: continue with -page-token {}", page.next_token));
    }
}

/// List the node pools
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node pool list
  pannier node pool list -filter 'Meta.team == \"ml\"'
  pannier node pool list -json")]
pub struct ListArgs {
    #[command(flatten)]
    page: PageArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ListArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let page = session.client.list_node_pools(self.page.rows()).await?;
        if self.json {
            print_json(&page.value)?;
        } else {
            let mut table = Table::new(["Name", "Description"]);
            page.value.iter().for_each(|pool| table.row([(&pool.name).into(), (&pool.description).into()]));
            print(&table.render(session.style))?;
        }
        note_next(&page);
        Ok(Exit::Ok)
    }
}

/// Show a node pool with its settings
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node pool info gpu
  pannier node pool info -json gpu")]
pub struct InfoArgs {
    /// Name of the pool, or the beginning of it
    #[arg(value_name = "POOL")]
    pool: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl InfoArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let name = resolve::node_pool(&session, &self.pool).await?;
        let pool = session.client.node_pool(&name).await?;
        show(self.json, &pool, || render(&pool, session.style))?;
        Ok(Exit::Ok)
    }
}

fn render(pool: &NodePool, style: Style) -> String {
    let mut facts = Pairs::default();
    facts.add("Name", &pool.name);
    facts.add("Description", &pool.description);
    let meta: Vec<String> = pool.meta.iter().flatten().map(|(name, value)| format!("{name} = {value}")).collect();
    let meta = if meta.is_empty() { "No metadata".to_owned() } else { meta.join("\n") };
    let scheduler = pool.scheduler_configuration.clone().unwrap_or_default();
    let cluster = "as in the cluster";
    let mut settings = Pairs::default();
    let algorithm = scheduler.scheduler_algorithm.as_str();
    settings.add("Scheduler Algorithm", if algorithm.is_empty() { cluster } else { algorithm });
    let oversubscription = scheduler.memory_oversubscription_enabled.map_or(cluster.to_owned(), |enabled| enabled.to_string());
    settings.add("Memory Oversubscription", oversubscription);
    format!(
        "{}\n{}{}",
        facts.render(style),
        section(style, "Metadata", &meta),
        section(style, "Scheduler Configuration", &settings.render(style))
    )
}

/// Delete a node pool without nodes and jobs
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier node pool delete gpu")]
pub struct DeleteArgs {
    /// Name of the pool
    #[arg(value_name = "POOL")]
    pool: String,
    #[command(flatten)]
    connection: Connection,
}

impl DeleteArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        resolve::or_missing("node pool", &self.pool, session.client.delete_node_pool(&self.pool).await)?;
        print(&format!("Successfully deleted node pool {:?}!", self.pool))?;
        Ok(Exit::Ok)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pool_is_shown_with_its_own_and_inherited_settings() {
        let pool = json!({"Name": "gpu", "Meta": {"team": "ml"}, "SchedulerConfiguration": {"SchedulerAlgorithm": "spread"}});
        let text = render(&serde_json::from_value(pool).unwrap(), Style::PLAIN);
        for part in [
            "Name        = gpu\n",
            "Description = <none>",
            "\nMetadata\nteam = ml\n",
            "= spread\n",
            "Memory Oversubscription = as in the cluster",
        ] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
    }
}
