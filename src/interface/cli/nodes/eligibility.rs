//! `node eligibility`: allow or prevent new allocations on a node.

use clap::Args;

use super::OneNode;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::print;

/// Allow or prevent new allocations on a node
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node eligibility -disable 0a1b2c3d
  pannier node eligibility -enable -self")]
#[group(id = "switch", required = true, multiple = false, args = ["enable", "disable"])]
pub struct EligibilityArgs {
    #[command(flatten)]
    node: OneNode,
    /// Allow new allocations on the node
    #[arg(long)]
    enable: bool,
    /// Allow no new allocations on the node; running ones continue
    #[arg(long)]
    disable: bool,
    #[command(flatten)]
    connection: Connection,
}

impl EligibilityArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let id = self.node.id(&session).await?;
        session.client.set_node_eligibility(&id, self.enable).await?;
        let word = if self.enable { "eligible for" } else { "ineligible for" };
        print(&format!("Node {id:?} {} {word} scheduling", nomad::choose("is", "scheduling eligibility set:")))?;
        Ok(Exit::Ok)
    }
}
