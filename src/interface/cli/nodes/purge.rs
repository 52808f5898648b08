//! `node purge`: remove a node that will not come back.

use clap::Args;

use super::OneNode;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;

/// Remove a node that will not come back, and place its allocations on other nodes
#[derive(Args)]
#[command(after_help = "\
A node that still runs registers itself again.

Examples:
  pannier node purge 0a1b2c3d")]
pub struct PurgeArgs {
    #[command(flatten)]
    node: OneNode,
    #[command(flatten)]
    connection: Connection,
}

impl PurgeArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let id = self.node.id(&session).await?;
        let response = session.client.purge_node(&id).await?;
        print(&format!("Node {id:?} is forgotten"))?;
        for evaluation in &response.eval_ids {
            print(&format!("Evaluation ID: {evaluation}"))?;
        }
        Ok(Exit::Ok)
    }
}
