//! `log sink ...`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::output::{print, show};
use crate::stdin;
use crate::style::{Style, printable};
use crate::table::Table;
use pannier_wire::types::logs::{LogSink, LogSinkRequest};

#[derive(Subcommand)]
pub enum SinkCommand {
    Add(Box<AddArgs>),
    List(ListArgs),
    #[command(alias = "delete")]
    Remove(RemoveArgs),
}

/// Add a receiver, which gets all lines from now on
#[derive(Args)]
#[command(after_help = "\
A URL or the value of a header that is given as - is read from standard input. They are stored encrypted, and never shown again.

Examples:
  pannier log sink add victoria http://logs.example.org:9428/insert/opentelemetry/v1/logs
  pannier log sink add loki https://loki.example.org/otlp/v1/logs -header Authorization=-
  pannier log sink add central syslog+tls://logs.example.org -receiver-ca ca.pem")]
pub struct AddArgs {
    /// Name of the sink
    name: String,
    /// https:// or http:// for OTLP, syslog+tls://HOST (port 6514), or syslog://HOST (TCP, port 514)
    url: String,
    /// Send this header with OTLP; repeatable
    #[arg(long, value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// Trust only the certificates in this PEM file
    #[arg(long, value_name = "FILE")]
    receiver_ca: Option<PathBuf>,
    /// Forward only the logs of this namespace
    #[arg(long, value_name = "NAME")]
    only_namespace: Option<String>,
    /// Replace the sink with this name; lines that wait go to the new receiver
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    connection: Connection,
}

/// List the sinks, and why one fails
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier log sink list")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Remove a sink; lines that wait for it are not sent
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier log sink remove central")]
pub struct RemoveArgs {
    /// Name of the sink
    name: String,
    #[command(flatten)]
    connection: Connection,
}

impl SinkCommand {
    pub async fn run(self) -> Result<()> {
        match self {
            Self::Add(args) => args.run().await,
            Self::List(args) => {
                let session = args.connection.open()?;
                let sinks = session.client.log_settings().await?.sinks;
                show(args.json, &sinks, || render(&sinks, session.style))
            }
            Self::Remove(args) => {
                args.connection.open()?.client.delete_log_sink(&args.name).await?;
                Ok(print(&format!("Removed the sink {}.", args.name))?)
            }
        }
    }
}

impl AddArgs {
    async fn run(self) -> Result<()> {
        let header = |text: &String| text.split_once(['=', ':']).map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()));
        let read = |path: &PathBuf| pannier_util::text_file::read(path).with_context(|| format!("cannot read {}", path.display()));
        let mut request = LogSinkRequest {
            url: self.url,
            headers: self.header.iter().map(header).collect::<Option<_>>().context("a header must be NAME=VALUE")?,
            ca: self.receiver_ca.as_ref().map(read).transpose()?.unwrap_or_default(),
            namespace: self.only_namespace.unwrap_or_default(),
            replace: self.replace,
        };
        let mut secrets: Vec<_> = request.headers.values_mut().chain([&mut request.url]).filter(|secret| secret.as_str() == "-").collect();
        anyhow::ensure!(secrets.len() <= 1, "only one value can be read from standard input");
        if let Some(secret) = secrets.pop() {
            let text = stdin::read_text().await?;
            text.trim().clone_into(secret);
        }
        let LogSink { name, address, .. } = self.connection.open()?.client.put_log_sink(&self.name, &request).await?;
        Ok(print(&format!("Saved the sink {name}. Each node sends its new lines to {address}; `pannier log status` shows failures."))?)
    }
}

pub(super) fn render(sinks: &[LogSink], style: Style) -> String {
    let mut table = Table::new(["Name", "Address", "Namespace", "Dropped", "Status"]);
    for sink in sinks {
        let status = if sink.error.is_empty() { "no failure reported".to_owned() } else { format!("fails {}", printable(&sink.error)) };
        let namespace = if sink.namespace.is_empty() { "*" } else { &sink.namespace };
        table.row([
            sink.name.as_str().into(),
            sink.address.as_str().into(),
            namespace.into(),
            sink.dropped.to_string().into(),
            status.into(),
        ]);
    }
    table.render_or("There are no sinks; `pannier log sink add` forwards logs.", style)
}
