//! `alert ...`: the conditions of the cluster, and the commands about channels and silences.

mod channel;
mod silence;

use anyhow::bail;
use clap::{Args, Subcommand};

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::style::{Paint, Style, printable};
use crate::time;
use pannier_client::{ApiRequest, Client};
use pannier_util::clock::Timestamp;
use pannier_util::glob;
use pannier_wire::types::alert::{AlertFilter, Condition};

#[derive(Subcommand)]
pub enum AlertCommand {
    List(ListArgs),
    Test(TestArgs),
    /// Manage the channels that alerts are sent to
    #[command(subcommand, after_help = "Examples:\n  pannier alert channel add ops -webhook URL\n  pannier alert channel list")]
    Channel(channel::ChannelCommand),
    /// Hold back alerts for a time
    #[command(subcommand, after_help = "Examples:\n  pannier alert silence add -job web -for 2h\n  pannier alert silence list")]
    Silence(silence::SilenceCommand),
}

impl AlertCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::List(args) => {
                let session = args.connection.open()?;
                let mut conditions = session.client.conditions().await?;
                let namespace = args.connection.namespace_flag();
                if !matches!(namespace, "" | "*") {
                    conditions.retain(|row| row.namespace == namespace || row.jobs.iter().any(|job| job.namespace == namespace));
                }
                show(args.json, &conditions, || render(&conditions, session.style, Timestamp::now()))?;
            }
            Self::Test(args) => args.run().await?,
            Self::Channel(command) => command.run().await?,
            Self::Silence(command) => command.run().await?,
        }
        Ok(Exit::Ok)
    }
}

/// List what is wrong in the cluster, causes first, and which channels were told
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alert list
  pannier alert list -namespace shop -json")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Send a test message from the leader to a channel
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alert test ops")]
pub struct TestArgs {
    /// Name of the channel; it may be left out if there is only one
    channel: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl TestArgs {
    async fn run(self) -> anyhow::Result<()> {
        let client = self.connection.open()?.client;
        let name = match self.channel {
            Some(name) => name,
            None => match &client.alert_channels().await?[..] {
                [] => bail!("there is no channel: add one with `pannier alert channel add`"),
                [only] => only.name.clone(),
                _ => bail!("there are several channels: name one of `pannier alert channel list`"),
            },
        };
        client.test_alert_channel(&name).await?;
        Ok(print(&format!("The test message was delivered to {name}."))?)
    }
}

/// The flags that select conditions, together with `-namespace`.
#[derive(Args)]
struct FilterArgs {
    /// Only this job of the namespace; repeatable, and `*` stands for any text, also in -namespace
    #[arg(long, value_name = "JOB", help_heading = "Selection")]
    job: Vec<String>,
    /// Only the node or server with this name; repeatable
    #[arg(long, value_name = "NAME", help_heading = "Selection")]
    node: Vec<String>,
    /// Only this kind of condition, such as node-down; repeatable
    #[arg(long, value_name = "KIND", help_heading = "Selection")]
    kind: Vec<String>,
}

impl FilterArgs {
    /// The namespace of the environment applies only to jobs. Otherwise it would narrow a channel that is meant for everything.
    fn filter(self, connection: &Connection, session: &Session) -> AlertFilter {
        let namespace = if self.job.is_empty() { connection.namespace_flag() } else { session.client.namespace().unwrap_or("default") };
        AlertFilter { namespace: namespace.to_owned(), jobs: self.job, nodes: self.node, kinds: self.kind }
    }
}

/// A line for each name in the filter that selects nothing. It may be misspelled, and would then hide all alerts. What the caller may
/// not list is not checked.
async fn unknown_names(client: &Client, filter: &AlertFilter) -> String {
    let line = |noun: &str, name: &str| format!("\nThere is no {noun} {} yet: check its name.", printable(name));
    let is_one_namespace = !filter.namespace.is_empty() && !filter.namespace.contains('*');
    if is_one_namespace && client.execute(ApiRequest::get(&["namespace", &filter.namespace])).await.is_err_and(|error| error.is_not_found())
    {
        return line("namespace", &filter.namespace);
    }
    let client = client.in_namespace(if is_one_namespace { &filter.namespace } else { "*" });
    let mut lines = String::new();
    for pattern in &filter.jobs {
        let prefix = pattern.split('*').next().unwrap_or_default();
        let Ok(jobs) = client.list_jobs(prefix).await else { continue };
        if !jobs.iter().any(|job| glob::matches(pattern, &job.id) && glob::matches(&filter.namespace, &job.namespace)) {
            lines += &line("job", pattern);
        }
    }
    lines
}

fn render(conditions: &[Condition], style: Style, now: Timestamp) -> String {
    let mut lines = Vec::new();
    for condition in conditions {
        let paint = if condition.critical && !condition.minor { Paint::Bad } else { Paint::Waiting };
        let since = if condition.since == 0 { String::new() } else { format!(", began {}", time::ago(condition.since, now)) };
        lines.push(format!(
            "{} ({}{since}, {})",
            style.paint(paint, &printable(&condition.title)),
            condition.kind,
            condition.alert_status()
        ));
        lines.push(format!("  {}", printable(&condition.cause)));
        if !condition.jobs.is_empty() {
            let jobs: Vec<String> = condition.jobs.iter().map(|job| format!("{}/{}", job.namespace, job.id)).collect();
            lines.push(format!("  affected jobs: {}", printable(&jobs.join(", "))));
        }
        lines.extend(condition.commands.iter().map(|command| format!("  {}", printable(command))));
    }
    if lines.is_empty() { "Nothing is wrong.".to_owned() } else { lines.join("\n") }
}
