//! `node meta ...`: the metadata of a node, which jobs can select nodes by.

use std::collections::BTreeMap;

use anyhow::Context as _;
use clap::{Args, Subcommand};

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::{print, show};
use crate::resolve;
use pannier_wire::types::node::NodeMetaRequest;

#[derive(Subcommand)]
pub enum MetaCommand {
    Apply(ApplyArgs),
    Read(ReadArgs),
}

impl MetaCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Apply(args) => args.run().await,
            Self::Read(args) => args.run().await,
        }
    }
}

/// Change a node's metadata while it runs
///
/// The node stores the changes. They override the metadata in its configuration.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node meta apply rack=r2 ssd=true
  pannier node meta apply -node-id 0a1b2c3d -unset rack")]
pub struct ApplyArgs {
    /// Keys with their values
    #[arg(value_name = "KEY=VALUE", required_unless_present = "unset")]
    pairs: Vec<String>,
    /// Id of the node [default: the node of the agent that you are connected to]
    #[arg(long, value_name = "NODE")]
    node_id: Option<String>,
    /// Keys to remove, separated by commas
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    unset: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

impl ApplyArgs {
    async fn run(self) -> Outcome {
        let mut meta: BTreeMap<String, Option<String>> = self.unset.iter().map(|key| (key.clone(), None)).collect();
        for pair in &self.pairs {
            let (key, value) = pair.split_once('=').with_context(|| format!("{pair:?}: expected KEY=VALUE"))?;
            meta.insert(key.to_owned(), Some(value.to_owned()));
        }
        let session = self.connection.open()?;
        let node_id = node(&session, self.node_id.as_deref()).await?;
        session.client.change_node_meta(&NodeMetaRequest { node_id, meta }).await?;
        if !nomad::is_active() {
            print("The node's metadata is changed")?;
        }
        Ok(Exit::Ok)
    }
}

/// Print a node's metadata
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node meta read
  pannier node meta read -json -node-id 0a1b2c3d")]
pub struct ReadArgs {
    /// Id of the node [default: the node of the agent that you are connected to]
    #[arg(long, value_name = "NODE")]
    node_id: Option<String>,
    /// Print JSON, including the changes and the values from the configuration
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ReadArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let id = node(&session, self.node_id.as_deref()).await?;
        let found = session.client.node_meta(&id).await?;
        show(self.json, &found, || match nomad::is_active() {
            true => nomad::node::meta(&found),
            false => found.meta.iter().map(|(key, value)| format!("{key} = {value}")).collect::<Vec<_>>().join("\n"),
        })?;
        Ok(Exit::Ok)
    }
}

async fn node(session: &Session, prefix: Option<&str>) -> anyhow::Result<String> {
    match prefix {
        Some(prefix) => resolve::node(session, prefix).await,
        None => resolve::own_node(&session.client).await,
    }
}
