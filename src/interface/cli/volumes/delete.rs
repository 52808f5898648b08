//! `volume delete` and `volume recover`.

use std::time::Duration;

use anyhow::bail;
use clap::Args;

use super::{VolumeType, pick};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;
use crate::progress::short;
use crate::stdin;
use pannier_client::{Client, VolumeQuery};
use pannier_wire::types::status::NodeStatus;

const DELETED: VolumeQuery<'static> = VolumeQuery { node_id: "", node_pool: "", job: "", is_deleted: true };

/// The purge of a large volume goes on after the command.
const PURGE_PATIENCE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Delete a volume. Its data can be recovered for a day
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume delete shop-db
  pannier volume delete -yes -purge scratch")]
pub struct DeleteArgs {
    /// Name or id of the volume
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Remove the data at once, also of a volume that is deleted already
    #[arg(long)]
    purge: bool,
    /// Delete it although an instance may still use it on a node that does not answer
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    _type: VolumeType,
    #[command(flatten)]
    connection: Connection,
}

impl DeleteArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        let mut volumes = client.list_volumes(&VolumeQuery::default()).await?;
        if self.purge {
            // A name that a deleted and a live volume share is then ambiguous.
            volumes.extend(client.list_volumes(&DELETED).await?);
        }
        let volume = pick(volumes, &self.volume)?;
        let nodes = if self.purge { client.list_nodes("").await.unwrap_or_default() } else { Vec::new() };
        let may_be_away = match nodes.iter().find(|node| node.id == volume.node_id) {
            Some(node) => node.suspect || node.awaited || node.status != NodeStatus::Ready,
            // The user may lack the permission to list nodes.
            None => volume.state == "unavailable",
        };
        let when = if may_be_away { "as soon as its node answers" } else { "at once" };
        let fate = match (volume.plugin_id.is_empty(), self.purge) {
            (true, _) => format!("Its files stay in {}.", volume.host_path),
            (false, true) if volume.other_copies.iter().any(|copy| copy.node_id != volume.node_id) => {
                format!(
                    "Its data is removed {when}. Its copies on other nodes are removed after a day. \
                     If another node has its original disk, that copy stays until `pannier volume discard`."
                )
            }
            (false, true) => format!("Its data is removed {when}."),
            (false, false) => {
                format!("Its data is removed after a day; until then `pannier volume recover {}` brings it back.", short(&volume.id))
            }
        };
        if !self.yes {
            let jobs = if volume.jobs.is_empty() { String::new() } else { format!(" These jobs name it: {}.", volume.jobs.join(", ")) };
            match stdin::ask(&format!("{fate}{jobs}\nDelete the volume {} on {}?", volume.name, volume.node_name)).await? {
                Some(true) => {}
                Some(false) => return Ok(Exit::Ok),
                None => bail!("there is no terminal to confirm this: add -yes to delete the volume {}", volume.name),
            }
        }
        client.in_namespace(&volume.namespace).delete_volume(&volume.id, self.force, self.purge).await?;
        if self.purge && !may_be_away {
            let _ = tokio::time::timeout(PURGE_PATIENCE, until_purged(&client, &volume.id)).await;
        }
        print(&format!("Deleted volume {}. {fate}", volume.name))?;
        Ok(Exit::Ok)
    }
}

/// Until then, the volume's space and its name at a plugin are not free.
async fn until_purged(client: &Client, id: &str) {
    while client.list_volumes(&DELETED).await.is_ok_and(|deleted| deleted.iter().any(|volume| volume.id == id)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Bring back a volume that was deleted less than a day ago
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume status -deleted
  pannier volume recover shop-db")]
pub struct RecoverArgs {
    /// Name or id of the deleted volume
    #[arg(value_name = "VOLUME")]
    volume: String,
    #[command(flatten)]
    connection: Connection,
}

impl RecoverArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        let volume =
            pick(client.list_volumes(&DELETED).await?, &self.volume).map_err(|error| error.context("among the deleted volumes"))?;
        client.in_namespace(&volume.namespace).recover_volume(&volume.id).await?;
        print(&format!("Recovered volume {} on {}", volume.name, volume.node_name))?;
        Ok(Exit::Ok)
    }
}
