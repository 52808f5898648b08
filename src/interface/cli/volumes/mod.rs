//! `volume ...`: dynamic host volumes.

mod backup;
mod backups;
mod claim;
mod copies;
mod create;
mod delete;
mod failover;
mod init;
mod local_snapshots;
mod move_volume;
mod restore;
mod specification;
pub mod status;
mod transfer;

use std::collections::BTreeSet;

use anyhow::{anyhow, bail};
use clap::{Args, Subcommand};

pub use move_volume::follow_departure;

use super::connection::Session;
use super::exit::Outcome;
use pannier_client::{Client, VolumeQuery};
use pannier_wire::types::volume::HostVolume;

/// A mistyped name should not match an id by chance.
const MIN_PREFIX_LENGTH: usize = 4;

#[derive(Subcommand)]
pub enum VolumeCommand {
    Init(init::InitArgs),
    Create(create::CreateArgs),
    Register(create::RegisterArgs),
    Status(status::StatusArgs),
    Delete(delete::DeleteArgs),
    Recover(delete::RecoverArgs),
    Move(move_volume::MoveArgs),
    Failover(failover::FailoverArgs),
    Backup(backup::BackupArgs),
    Backups(backups::BackupsArgs),
    Restore(restore::RestoreArgs),
    Import(transfer::ImportArgs),
    Export(transfer::ExportArgs),
    Copies(copies::CopiesArgs),
    Adopt(copies::AdoptArgs),
    Discard(copies::DiscardArgs),
    /// Manage the claims that bind groups to their sticky volumes
    #[command(subcommand, after_help = "Examples:\n  pannier volume claim list\n  pannier volume claim delete 5e1f")]
    Claim(claim::ClaimCommand),
}

impl VolumeCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Init(args) => args.run(),
            Self::Create(args) => args.run().await,
            Self::Register(args) => args.run().await,
            Self::Status(args) => args.run().await,
            Self::Delete(args) => args.run().await,
            Self::Recover(args) => args.run().await,
            Self::Move(args) => args.run().await,
            Self::Failover(args) => args.run().await,
            Self::Backup(args) => args.run().await,
            Self::Backups(args) => args.run().await,
            Self::Restore(args) => args.run().await,
            Self::Import(args) => Box::pin(args.run()).await,
            Self::Export(args) => Box::pin(args.run()).await,
            Self::Copies(args) => args.run().await,
            Self::Adopt(args) => args.run().await,
            Self::Discard(args) => args.run().await,
            Self::Claim(command) => command.run().await,
        }
    }
}

/// Nomad's commands need this flag for host volumes.
#[derive(Args)]
struct VolumeType {
    /// Accepted for compatibility: all volumes are of the type `host`
    #[arg(long = "type", id = "type", value_name = "TYPE", value_parser = ["host"], hide_possible_values = true)]
    _name: Option<String>,
}

/// A volume, and a client for its namespace.
pub struct VolumeTarget {
    pub client: Client,
    pub volume: HostVolume,
}

/// Finds a volume by its name, its id, or the beginning of its id. Deleted volumes are not found.
pub async fn find(session: &Session, name: &str) -> anyhow::Result<VolumeTarget> {
    AtSite { site: None }.find(session, name).await
}

/// All sites of a project have volumes of the same names.
#[derive(Args)]
struct AtSite {
    /// Only volumes of this site
    #[arg(long, value_name = "SITE")]
    site: Option<String>,
}

impl AtSite {
    /// See [`find`].
    async fn find(&self, session: &Session, name: &str) -> anyhow::Result<VolumeTarget> {
        let volumes = self.list(&session.client, &VolumeQuery::default()).await?;
        let names: BTreeSet<String> = volumes.iter().map(|volume| volume.name.clone()).collect();
        let volume = pick(volumes, name).map_err(|error| match &self.site {
            Some(site) if names.is_empty() => anyhow!("{error}; the site {site} has no volumes"),
            Some(site) if !names.contains(name) => anyhow!("{error}; the site {site} has {}", Vec::from_iter(names).join(", ")),
            _ => error,
        })?;
        Ok(VolumeTarget { client: session.client.in_namespace(&volume.namespace), volume })
    }

    /// Fails for a site that does not exist.
    async fn list(&self, client: &Client, query: &VolumeQuery<'_>) -> anyhow::Result<Vec<HostVolume>> {
        let mut volumes = client.list_volumes(query).await?;
        if let Some(site) = &self.site {
            volumes.retain(|volume| volume.site == *site);
            if volumes.is_empty() {
                Box::pin(crate::sites::find(client, site)).await?;
            }
        }
        Ok(volumes)
    }
}

/// A name takes precedence over the beginning of an id.
fn pick(mut volumes: Vec<HostVolume>, name: &str) -> anyhow::Result<HostVolume> {
    let is_name = volumes.iter().any(|volume| volume.name == name);
    volumes.retain(|volume| if is_name { volume.name == name } else { name.len() >= MIN_PREFIX_LENGTH && volume.id.starts_with(name) });
    if volumes.len() > 1 {
        let line = |volume: &HostVolume| {
            let site = if volume.site.is_empty() { String::new() } else { format!(" at {}", volume.site) };
            format!("\n  {}  {} on {}{site} in {}, {}", volume.id, volume.name, volume.node_name, volume.namespace, volume.state)
        };
        let lines: String = volumes.iter().map(line).collect();
        let has_sites = volumes.iter().any(|volume| volume.site != volumes[0].site);
        let other_way = if has_sites { ", or with -site if the command has that flag" } else { "" };
        bail!("{name:?} matches {} volumes; choose one by its id{other_way}:{lines}", volumes.len());
    }
    let Some(volume) = volumes.pop() else { bail!("no volume with name, prefix or id {name:?} found") };
    Ok(volume)
}
