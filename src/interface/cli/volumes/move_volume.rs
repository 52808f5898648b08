//! `volume move`: moves a volume to another node, and follows the progress. `node drain -move-volumes` does it for a whole node.

use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;

use super::{VolumeTarget, find};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, print_json, show};
use crate::resolve;
use crate::style::printable;
use crate::terminal::Stream;
use crate::wait::retry::retry;
use pannier_client::Client;
use pannier_util::byte_size::human_size;
use pannier_util::progress::bar;
use pannier_wire::types::maintenance::VolumeDeparture;
use pannier_wire::types::volume_move::{MovePhase, MovedServices, VolumeMove, VolumeMoveRequest};

/// Duration of a blocking query.
const WAIT: Duration = Duration::from_secs(30);

/// Move a volume to another node, with the jobs that use it
#[derive(Args)]
#[command(after_help = "\
The data is copied while the jobs run. They stop only for the changes since then. Volumes that one instance uses move together.
Batch jobs may finish first. If a service does not work on the target, the volumes move back.

Examples:
  pannier volume move shop-db worker-2
  pannier volume move -detach -json shop-db
  pannier volume move -monitor shop-db
  pannier volume move -cancel shop-db")]
pub struct MoveArgs {
    /// Name or id of the volume
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// Name or id of the target; without it, the suitable node with the most free disk
    #[arg(value_name = "NODE", conflicts_with_all = ["cancel", "monitor"])]
    node: Option<String>,
    /// Return as soon as the move has started
    #[arg(long, conflicts_with_all = ["cancel", "monitor"])]
    detach: bool,
    /// Follow a move that has already started, or show how the last one ended
    #[arg(long, conflicts_with = "cancel")]
    monitor: bool,
    /// Cancel the move; the volume stays where it is
    #[arg(long)]
    cancel: bool,
    /// Print the move as JSON instead of its progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl MoveArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let VolumeTarget { client, volume } = find(&session, &self.volume).await?;
        let row = if self.cancel {
            client.cancel_volume_move(&volume.id).await?
        } else if self.monitor {
            let latest = client.await_volume_moves(&volume.id, 0, WAIT).await?.value.into_iter().next();
            latest.with_context(|| format!("volume {:?} has not been moved in the last day", volume.name))?
        } else {
            let node_id = match &self.node {
                Some(node) => resolve::node(&session, node).await?,
                None => String::new(),
            };
            client.move_volume(&volume.id, &VolumeMoveRequest { node_id, dry_run: false }).await?
        };
        if !self.cancel && !self.monitor {
            super::local_snapshots::warn_of_loss(&client, &row.volume_ids).await;
        }
        if self.cancel || self.detach {
            show(self.json, &row, || if self.cancel { status(&row) } else { row.headline() })?;
        } else {
            let row = follow(&client, row, self.json).await?;
            if self.json {
                print_json(&row)?;
            }
            conclude(&row, self.json)?;
        }
        Ok(Exit::Ok)
    }
}

/// Waits for the end of a move or a failover that the maintenance of a node has started.
pub async fn follow_departure(client: &Client, node_id: &str, departure: &VolumeDeparture, as_json: bool) -> anyhow::Result<()> {
    let client = &client.in_namespace(&departure.namespace);
    let Some(number) = departure.move_number else {
        let volume = retry(|| client.volume(&departure.id, 0)).await?.value;
        return super::failover::follow(client, node_id, volume, as_json).await.map(drop);
    };
    let moves = retry(|| client.await_volume_moves(&departure.id, 0, WAIT)).await?.value;
    // The servers forget a move a day after its end.
    let Some(started) = moves.into_iter().find(|known| known.number == number) else { return Ok(()) };
    conclude(&follow(client, started, as_json).await?, as_json)
}

/// Prints each phase until the move has ended.
async fn follow(client: &Client, mut row: VolumeMove, as_json: bool) -> anyhow::Result<VolumeMove> {
    let id = row.volume_ids.first().cloned().unwrap_or_default();
    let has_bar = !as_json && Stream::Error.is_terminal();
    let (mut index, mut printed) = (0, None);
    if !as_json && !row.is_settled() {
        print(&format!("{}. Ctrl-C stops monitoring, but the move continues", row.headline()))?;
    }
    while !row.is_settled() {
        if !as_json && printed.replace(status(&row)) != Some(status(&row)) {
            redraw(has_bar, "");
            print(&format!("    {}", status(&row)))?;
        }
        redraw(has_bar, &progress(&row));
        let moves = retry(|| client.await_volume_moves(&id, index, WAIT)).await?;
        index = moves.index;
        row = moves.value.into_iter().find(|other| other.number == row.number).context("the servers no longer know the move")?;
    }
    redraw(has_bar, "");
    Ok(row)
}

/// It is an error unless the volumes have moved, and their services work.
fn conclude(row: &VolumeMove, as_json: bool) -> anyhow::Result<()> {
    if row.phase != MovePhase::Done || !matches!(row.services, None | Some(MovedServices::Working)) {
        bail!("{}", status(row));
    }
    if as_json { Ok(()) } else { Ok(print(&status(row))?) }
}

/// Replaces the last line of the terminal.
fn redraw(has_bar: bool, line: &str) {
    if has_bar {
        let _ = write!(io::stderr(), "\r\x1b[K{line}");
    }
}

fn progress(row: &VolumeMove) -> String {
    if row.pass == 0 || matches!(row.phase, MovePhase::Stopping | MovePhase::Done) {
        return String::new();
    }
    let (done, total) = (row.done_bytes, row.total_bytes);
    format!("    {} {} of {}, pass {}", bar(done, total.max(1)), human_size(done), human_size(total), row.pass)
}

fn status(row: &VolumeMove) -> String {
    printable(&row.status())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_shows_the_current_pass() {
        let mut row = VolumeMove::default();
        assert_eq!(progress(&row), "");
        (row.pass, row.done_bytes, row.total_bytes) = (2, 1 << 29, 1 << 30);
        assert_eq!(progress(&row), "    [##########..........] 512.0 MiB of 1.0 GiB, pass 2");
    }
}
