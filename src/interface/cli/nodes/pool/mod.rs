//! `node pool ...`: groups of nodes with their own scheduler settings.

mod init;
mod members;
mod specification;

use clap::Subcommand;

use crate::exit::Outcome;
use crate::objects::{ApplyArgs, CliObject, DeleteArgs, InfoArgs, ListArgs};
use crate::style::Style;
use crate::table::{Pairs, Table, section};
use pannier_wire::types::node::NodePool;

#[derive(Subcommand)]
pub enum PoolCommand {
    /// Create or update a node pool
    #[command(after_help = "\
Examples:
  pannier node pool apply gpu.nomad.hcl
  pannier node pool info -json gpu | pannier node pool apply -json -")]
    Apply(ApplyArgs<NodePool>),
    /// Delete a node pool without nodes and jobs
    #[command(after_help = "Examples:\n  pannier node pool delete gpu")]
    Delete(DeleteArgs<NodePool>),
    /// Show a node pool with its settings
    #[command(after_help = "\
Examples:
  pannier node pool info gpu
  pannier node pool info -json gpu")]
    Info(InfoArgs<NodePool>),
    Init(init::InitArgs),
    Jobs(members::JobsArgs),
    /// List the node pools
    #[command(after_help = "\
Examples:
  pannier node pool list
  pannier node pool list -filter 'Meta.team == \"ml\"'
  pannier node pool list -json")]
    List(ListArgs<NodePool>),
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

impl CliObject for NodePool {
    const ARGUMENT: &str = "POOL";

    fn table(pools: &[Self]) -> Table {
        let mut table = Table::new(["Name", "Description"]);
        pools.iter().for_each(|pool| table.row([(&pool.name).into(), (&pool.description).into()]));
        table
    }

    fn render(&self, style: Style) -> String {
        let mut facts = Pairs::default();
        facts.add("Name", &self.name);
        facts.add("Description", &self.description);
        let meta: Vec<String> = self.meta.iter().flatten().map(|(name, value)| format!("{name} = {value}")).collect();
        let meta = if meta.is_empty() { "No metadata".to_owned() } else { meta.join("\n") };
        let scheduler = self.scheduler_configuration.clone().unwrap_or_default();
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
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pool_is_shown_with_its_own_and_inherited_settings() {
        let pool = json!({"Name": "gpu", "Meta": {"team": "ml"}, "SchedulerConfiguration": {"SchedulerAlgorithm": "spread"}});
        let text = serde_json::from_value::<NodePool>(pool).unwrap().render(Style::PLAIN);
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
