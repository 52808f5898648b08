//! `volume restore`: makes a new volume of a backup, or replaces the data of one.

use anyhow::bail;
use clap::Args;

use super::AtSite;
use super::backups::Source;
use crate::backups::run::{Place, Waiting};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::note;
use crate::style::printable;
use crate::{resolve, stdin};
use pannier_client::Client;
use pannier_model::backup_repository::without_id;
use pannier_wire::types::backup::{CUT_OFF_WARNING, RestoreRequest};
use pannier_wire::types::volume::HostVolume;

/// Restore a backup into a new volume, or replace the data of a volume by it
///
/// The backup is written beside the data in use. Only when it is complete are the volume's tasks stopped, and started on it. The replaced
/// data stays on its node for a day. If the volume's node is down, the volume moves to another one, and the old data stays until you
/// remove it. A standby keeps its copy of the old data for a day.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume restore -into shop-db-copy shop-db
  pannier volume restore -backup 4f2a9c1e shop-db
  pannier volume restore -local shop-db
  pannier volume restore -site shop-17 shop-db
  pannier volume restore -node worker-2 -yes shop-db
  pannier volume restore -from s3://acme-backups shop-db")]
pub struct RestoreArgs {
    /// Name or id of the volume that was saved
    #[arg(value_name = "VOLUME")]
    volume: String,
    #[command(flatten)]
    at: AtSite,
    /// Id of the backup [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Restore a snapshot from the volume's own node, which `volume backup -local` has taken
    #[arg(long, conflicts_with_all = ["from", "bucket_region", "variable", "node"])]
    local: bool,
    /// Name of the volume that gets the data [default: the one that was saved]
    #[arg(long, value_name = "NAME")]
    into: Option<String>,
    /// Node for the data [default: that of the volume if it is up, else any]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    source: Source,
    /// Replace the data of a volume without asking, even if its node does not answer and may still run its tasks
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    connection: Connection,
}

impl RestoreArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let from = self.source.block();
        let (client, name) = match from {
            Some(_) => (session.client.clone(), self.volume.clone()),
            None => self.at.find(&session, &self.volume).await.map(|found| (found.client, found.volume.id))?,
        };
        // An older server would ignore the field, and restore a backup.
        if self.local && client.local_snapshots(&name).await?.backups.is_empty() {
            bail!("the volume has no local snapshot on its node: `pannier volume backup -local` takes one");
        }
        let node_id = match &self.node {
            Some(node) => resolve::node(&session, node).await?,
            None => String::new(),
        };
        let site = if from.is_some() { self.at.site.clone().unwrap_or_default() } else { String::new() };
        let at_site = Box::pin(volume_at_site(&client, &site, without_id(&name))).await;
        let destination = self.into.as_deref().or(at_site.as_deref()).unwrap_or_else(|| without_id(&name));
        // The destination may be new, or the token may not read it.
        let replaced = Box::pin(client.volume(destination, 0)).await.ok().map(|found| found.value);
        if let Some(warning) = replaced.as_ref().and_then(HostVolume::restore_warning) {
            note(&printable(&warning));
        }
        let is_unavailable = replaced.as_ref().is_some_and(|volume| volume.state == "unavailable" && !volume.host_path.is_empty());
        if is_unavailable && !self.local {
            note(CUT_OFF_WARNING);
        }
        // The answer to the question counts only after that warning.
        let abandon_node = Some(self.yes || is_unavailable);
        let has_no_data = replaced.as_ref().is_some_and(|volume| volume.host_path.is_empty());
        let replace = self.yes || has_no_data || Box::pin(self.confirm(&client, destination)).await?;
        let retired = replaced.as_ref().and_then(retired_note);
        let (backup, into) = (self.backup.clone().unwrap_or_default(), self.into.clone().unwrap_or_default());
        let request = RestoreRequest { name, backup, into, node_id, from, replace, abandon_node, site, local: self.local };
        let started = client.restore_volume(&request).await?;
        let followed = self.waiting.follow(&client, &started, self.place(), retired).await;
        followed.map_err(|error| self.source.with_advice(error, &session, self.at.site.as_deref(), &self.volume))
    }

    fn place(&self) -> Place {
        if self.local { Place::Local } else { Place::Target }
    }

    /// Whether the user agrees to replace data. `false` if there is none.
    async fn confirm(&self, client: &Client, destination: &str) -> anyhow::Result<bool> {
        let status = match self.place().status(client, destination).await {
            Ok(status) if !status.awaits_restore => status,
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => return Ok(false),
        };
        let is_own = self.into.is_none() && self.source.block().is_none();
        let asked = self.backup.as_deref().unwrap_or_default();
        if is_own && !self.local && status.policy.is_none() {
            bail!("the volume has no `backup` block: name the target with -from, or use -local for a local snapshot");
        }
        let noun = self.place().noun();
        let backup = match status.backups.iter().rfind(|backup| is_own && backup.id.starts_with(asked)) {
            Some(backup) if asked.is_empty() => format!("its newest {noun} (the last known one is of {})", crate::time::at(backup.time)),
            Some(backup) => format!("its {noun} of {}", crate::time::at(backup.time)),
            None => format!("the {noun}"),
        };
        let effect = format!("the data of volume {:?} by {backup}", status.name);
        match stdin::ask(&format!("Replace {effect}? Its tasks restart without the changes since then.")).await? {
            Some(true) => Ok(true),
            Some(false) => bail!("nothing was restored"),
            None => bail!("this replaces {effect}: confirm with -yes, or restore into a new volume with -into NAME"),
        }
    }
}

/// The id of the site's only volume of this name. Other sites have volumes of the same name.
async fn volume_at_site(client: &Client, site: &str, name: &str) -> Option<String> {
    if site.is_empty() {
        return None;
    }
    let mut volumes = client.list_volumes(&Default::default()).await.ok()?;
    volumes.retain(|volume| volume.site == site && volume.name == name);
    if volumes.len() == 1 { volumes.pop().map(|volume| volume.id) } else { None }
}

/// Where the volume's node will keep the data that a restore replaces. `None` if there is no data.
fn retired_note(volume: &HostVolume) -> Option<String> {
    if volume.state != "ready" {
        return None;
    }
    Some(format!("The data from before the restore stays for a day on {}. `pannier volume copies` shows its path.", volume.node_name))
}
