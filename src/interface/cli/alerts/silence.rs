//! `alert silence ...`.

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};

use super::FilterArgs;
use crate::connection::Connection;
use crate::output::{print, show};
use crate::table::Table;
use crate::{resolve, time};
use pannier_wire::types::alert::{AlertFilter, SilenceRequest};

#[derive(Subcommand)]
pub enum SilenceCommand {
    Add(AddArgs),
    List(ListArgs),
    #[command(alias = "delete")]
    Remove(RemoveArgs),
}

impl SilenceCommand {
    pub async fn run(self) -> Result<()> {
        match self {
            Self::Add(args) => {
                let session = args.connection.open()?;
                let filter = args.filter.filter(&args.connection, &session);
                ensure!(
                    args.all == (filter == AlertFilter::default()),
                    "name what to silence with -job, -namespace, -node or -kind, or use only -all"
                );
                let request = SilenceRequest { filter, duration: args.duration, comment: args.comment.unwrap_or_default() };
                let silence = session.client.add_silence(&request).await?;
                let (about, until) = (silence.filter.describe(), time::at(silence.end_time));
                let unknown = super::unknown_names(&session.client, &silence.filter).await;
                Ok(print(&format!(
                    "Silenced until {until}: {about}{unknown}\nEnd it earlier with: pannier alert silence remove {}",
                    silence.id
                ))?)
            }
            Self::List(args) => {
                let session = args.connection.open()?;
                let silences = session.client.silences().await?;
                let mut table = Table::new(["ID", "About", "Until", "By", "Comment"]);
                for row in &silences {
                    let creator = row.creator.as_ref().map(ToString::to_string).unwrap_or_default();
                    table
                        .row([row.id.clone(), row.filter.describe(), time::at(row.end_time), creator, row.comment.clone()].map(Into::into));
                }
                show(args.json, &silences, || table.render_or("No silences", session.style))
            }
            Self::Remove(args) => {
                let client = args.connection.open()?.client;
                let ids: Vec<String> = client.silences().await?.into_iter().map(|row| row.id).collect();
                let id = resolve::pick("silence", &args.id, &ids)?;
                client.delete_silence(&id).await?;
                Ok(print(&format!("The silence {id} has ended."))?)
            }
        }
    }
}

/// Tell no channel about some conditions for a time
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alert silence add -job web -for 2h -comment 'known, fix under way'
  pannier alert silence add -node n2 -for 30m
  pannier alert silence add -all")]
pub struct AddArgs {
    /// How long the silence lasts
    #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
    duration: String,
    /// The reason, for others
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    /// Silence everything
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    connection: Connection,
}

/// List the silences that have not ended
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alert silence list")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// End a silence
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alert silence remove 5e1f")]
pub struct RemoveArgs {
    /// Id of the silence, or the beginning of it
    id: String,
    #[command(flatten)]
    connection: Connection,
}
