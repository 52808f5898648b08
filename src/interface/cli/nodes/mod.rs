//! `node ...`: the machines of the cluster.

pub mod disks;
mod drain;
mod drain_progress;
mod drain_volumes;
pub mod eligibility;
mod exec;
mod hold;
mod list;
mod maintenance;
mod meta;
pub mod pool;
pub mod purge;
mod reset_identity;
mod site;
pub mod status;
mod usage;

use clap::{Args, Subcommand};

pub use self::status::StatusArgs;
use super::compatibility::agent_verbs::NodeConfigArgs;
use super::connection::Session;
use super::exit::Outcome;
use super::resolve;
use super::stopped_agent::Repairs;

#[derive(Subcommand)]
pub enum NodeCommand {
    Status(status::StatusArgs),
    Drain(drain::DrainArgs),
    Maintenance(maintenance::MaintenanceArgs),
    Eligibility(eligibility::EligibilityArgs),
    Exec(exec::ExecArgs),
    Hold(hold::HoldArgs),
    Site(site::SiteArgs),
    Purge(purge::PurgeArgs),
    ResetIdentity(reset_identity::ResetIdentityArgs),
    Config(NodeConfigArgs),
    /// Show and change the metadata of nodes, which jobs can select nodes by
    #[command(subcommand, after_help = "Examples:\n  pannier node meta read\n  pannier node meta apply rack=r2")]
    Meta(meta::MetaCommand),
    /// Manage node pools: groups of nodes for certain jobs
    #[command(subcommand, after_help = "Examples:\n  pannier node pool list\n  pannier node pool apply gpu.nomad.hcl")]
    Pool(pool::PoolCommand),
}

impl NodeCommand {
    pub async fn run(self, repairs: Repairs) -> Outcome {
        match self {
            Self::Status(args) => args.run().await,
            Self::Drain(args) => args.run().await,
            Self::Eligibility(args) => args.run().await,
            Self::Maintenance(args) => Box::pin(args.run()).await,
            Self::Exec(args) => Box::pin(args.run()).await,
            Self::Hold(args) => args.run().await,
            Self::Site(args) => args.run().await,
            Self::Purge(args) => args.run().await,
            Self::ResetIdentity(args) => Box::pin(args.run(repairs)).await,
            Self::Config(args) => args.run().await,
            Self::Meta(command) => command.run().await,
            Self::Pool(command) => command.run().await,
        }
    }
}

/// The node that a command changes. It has no default, so that no node is changed by accident.
#[derive(Args)]
pub struct OneNode {
    /// Name or id of the node, or the beginning of its id
    #[arg(value_name = "NODE", required_unless_present = "own")]
    node: Option<String>,
    /// The node of the agent that you are connected to
    #[arg(long = "self", id = "own", conflicts_with = "node")]
    own: bool,
}

impl OneNode {
    async fn id(&self, session: &Session) -> anyhow::Result<String> {
        match &self.node {
            Some(prefix) => resolve::node(session, prefix).await,
            None => resolve::own_node(&session.client).await,
        }
    }
}
