//! `site ...`: the sites of a fleet.

pub mod choice;
mod close;
mod list;
mod replace;
mod status;

use clap::Subcommand;

use crate::exit::Outcome;
use crate::table::Cell;
use crate::time;
use pannier_client::Client;
use pannier_util::clock::Timestamp;
use pannier_wire::types::site::{BackupState, SiteStatus};

#[derive(Subcommand)]
pub enum SiteCommand {
    List(list::ListArgs),
    Status(status::StatusArgs),
    Replace(replace::Replace),
    Add(replace::Add),
    Close(close::CloseArgs),
}

impl SiteCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::List(args) => args.run().await,
            Self::Status(args) => args.run().await,
            Self::Replace(args) => Box::pin(args.run()).await,
            Self::Close(args) => Box::pin(args.run()).await,
            Self::Add(args) => Box::pin(args.run()).await,
        }
    }
}

/// Reads a site that the user has named.
pub async fn find(client: &Client, name: &str) -> anyhow::Result<SiteStatus> {
    match client.site(name).await {
        Err(error) if error.is_not_found() => anyhow::bail!("there is no site {name:?}; `pannier site list` shows all"),
        other => Ok(other?),
    }
}

/// The age of a time in RFC 3339.
fn age(at: Option<&str>, now: Timestamp) -> String {
    time::ago(at.map_or(0, time::nanos), now)
}

fn contact_age(at: Option<&str>, now: Timestamp) -> String {
    if at.is_some() { age(at, now) } else { "unknown".to_owned() }
}

fn backup_age(state: BackupState, at: Option<&str>, now: Timestamp) -> Cell {
    if state == BackupState::Saved { age(at, now).into() } else { state.name().into() }
}
