//! `volume backup`: saves a volume now.

use clap::Args;

use super::{AtSite, local_snapshots};
use crate::backups::run::{BackupFlags, Place};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::sites::choice;

const STARTS_EMPTY: &str = "The volume starts empty. The earlier backups stay at the target, and its own will become the newest.";

/// Save a volume now, as its backup block says
///
/// The volumes of the same project or instance on its node are saved at the same moment, if they have the same schedule.
///
/// With -local, it takes a snapshot of this one volume on its own node. That needs no backup block, and does not count as a backup.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume backup shop-db
  pannier volume backup -verify shop-db
  pannier volume backup -local shop-db
  pannier volume backup -local -delete shop-db
  pannier volume backup -site shop-17 shop-db
  pannier volume backup -cancel shop-db")]
pub struct BackupArgs {
    /// Name or id of the volume
    #[arg(value_name = "VOLUME")]
    volume: String,
    #[command(flatten)]
    at: AtSite,
    /// Take a snapshot on the volume's own node. The last 3 are kept
    #[arg(long, conflicts_with_all = ["cancel", "forget_earlier", "confirm_retention", "verify", "force"])]
    local: bool,
    /// Delete all local snapshots of the volume, and save nothing
    #[arg(long, requires = "local", conflicts_with_all = ["cancel", "forget_earlier", "confirm_retention", "verify", "force"])]
    delete: bool,
    /// End the backup or restore that is in progress
    #[arg(long, conflicts_with_all = ["verify", "force", "detach", "json"])]
    cancel: bool,
    /// Stop listing the backups in the volume's earlier repositories, and save nothing. Their files stay at the target
    #[arg(long, conflicts_with_all = ["cancel", "confirm_retention", "verify", "force", "detach", "json"])]
    forget_earlier: bool,
    /// Put the lower keep_ numbers of the backup block into effect, and delete the backups that they do not keep
    #[arg(long, conflicts_with = "cancel")]
    confirm_retention: bool,
    #[command(flatten)]
    flags: BackupFlags,
    #[command(flatten)]
    connection: Connection,
}

impl BackupArgs {
    pub async fn run(self) -> Outcome {
        let super::VolumeTarget { client, volume } = self.at.find(&self.connection.open()?, &self.volume).await?;
        if self.delete {
            let started = client.delete_local_snapshots(&volume.id).await?;
            return Box::pin(self.flags.waiting.follow(&client, &started, Place::Local, None)).await;
        }
        if self.local {
            return Box::pin(local_snapshots::take(&client, &volume.id, &self.flags.waiting)).await;
        }
        if self.forget_earlier {
            client.forget_earlier_backups(&volume.id).await?;
            print("The earlier backups are no longer listed")?;
            return Ok(Exit::Ok);
        }
        if self.cancel {
            client.cancel_backup(&volume.id).await?;
            print("Cancelled")?;
            return Ok(Exit::Ok);
        }
        if volume.state == "unavailable"
            && !volume.site.is_empty()
            && let Some(absence) = Box::pin(choice::absence(&client, &volume.site, Some(&volume.node_id))).await
        {
            anyhow::bail!(absence);
        }
        if self.flags.force && volume.host_path.is_empty() {
            let started = client.start_backup(&volume.id, false, true, false).await?;
            show(self.flags.waiting.json, &started, || STARTS_EMPTY.to_owned())?;
            return Ok(Exit::Ok);
        }
        self.flags.back_up(&client, &volume.id, self.confirm_retention).await
    }
}
