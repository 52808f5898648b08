//! `log ...`: copies, sinks and the deletion of logs.

pub mod archived;
pub mod filter;
pub mod pages;
pub mod requests;
mod sink;

use anyhow::bail;
use clap::{Args, Subcommand, ValueEnum};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::stdin;
use crate::style::{Style, printable};
use pannier_wire::types::logs::LogSettings;

#[derive(Subcommand)]
pub enum LogCommand {
    Status(StatusArgs),
    Copies(CopiesArgs),
    /// Forward the logs of all tasks by OTLP or syslog
    #[command(
        subcommand,
        after_help = "Examples:\n  pannier log sink add loki https://loki.example.org/otlp/v1/logs\n  pannier log sink list"
    )]
    Sink(sink::SinkCommand),
    Delete(DeleteArgs),
}

/// Show whether logs are copied and forwarded, and what fails
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier log status")]
pub struct StatusArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Let each node send its new lines to a second node, so that they outlive the machine
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier log copies enable")]
pub struct CopiesArgs {
    /// Whether nodes send copies
    switch: Switch,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Switch {
    Enable,
    Disable,
}

/// Delete what a job and its runs have logged so far, on all nodes
#[derive(Args)]
#[command(after_help = "Lines that a sink has received stay there.\n\nExamples:\n  pannier log delete -yes shop")]
pub struct DeleteArgs {
    /// The whole id of the job or of one run
    job: String,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

impl LogCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Status(args) => {
                let session = args.connection.open()?;
                let settings = session.client.log_settings().await?;
                show(args.json, &settings, || render(&settings, session.style))?;
            }
            Self::Copies(args) => {
                let is_on = args.connection.open()?.client.set_log_copies(args.switch == Switch::Enable).await?.copies;
                print(if is_on {
                    "Each node sends its new lines to a second node, if there is one."
                } else {
                    "Nodes send no more copies."
                })?;
            }
            Self::Sink(command) => command.run().await?,
            Self::Delete(args) => args.run().await?,
        }
        Ok(Exit::Ok)
    }
}

fn render(settings: &LogSettings, style: Style) -> String {
    let copies = match (settings.copies, settings.copy_error.as_str()) {
        (false, _) => "Copies are off; `pannier log copies enable` lets logs outlive their machine.".to_owned(),
        (true, "") => "Copies are on.".to_owned(),
        (true, error) => format!("Copies are on, but fail {}.", printable(error)),
    };
    format!("{copies}\n\n{}", sink::render(&settings.sinks, style))
}

impl DeleteArgs {
    async fn run(self) -> anyhow::Result<()> {
        let (client, job) = (self.connection.open()?.client, &self.job);
        // A token that may delete logs need not be able to read them.
        let found = client.log_page(&[("job", job.clone()), ("runs", "true".to_owned()), ("per_page", "1".to_owned())]).await;
        if found.is_ok_and(|page| page.runs.is_empty() && page.lines.is_empty() && page.missing_nodes.is_empty()) {
            bail!("no node has logs of a job {job:?}: give its whole id, and its namespace with -namespace");
        }
        match if self.yes { Some(true) } else { stdin::ask(&format!("Delete all logs of {job:?}? They cannot be recovered.")).await? } {
            Some(true) => {}
            Some(false) => return Ok(()),
            None => bail!("the logs cannot be recovered: add -yes to delete them"),
        }
        let missing = client.delete_logs(job).await?.missing_nodes;
        if !missing.is_empty() {
            let nodes: Vec<String> = missing.iter().map(|node| format!("{} {}", node.name, node.reason)).collect();
            bail!("the other nodes have deleted them, but {}: repeat the command later", printable(&nodes.join(", and ")));
        }
        Ok(print(&format!("Deleted the logs of {job:?}."))?)
    }
}
