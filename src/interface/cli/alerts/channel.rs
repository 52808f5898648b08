//! `alert channel ...`.

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};

use super::FilterArgs;
use crate::connection::Connection;
use crate::output::{print, show};
use crate::style::{Style, printable};
use crate::table::{Cell, Table};
use crate::{stdin, time};
use pannier_util::clock::Timestamp;
use pannier_wire::types::alert::{AlertChannel, AlertChannelRequest};

#[derive(Subcommand)]
pub enum ChannelCommand {
    Add(Box<AddArgs>),
    List(ListArgs),
    #[command(alias = "delete")]
    Remove(RemoveArgs),
}

impl ChannelCommand {
    pub async fn run(self) -> Result<()> {
        match self {
            Self::Add(args) => args.run().await,
            Self::List(args) => {
                let session = args.connection.open()?;
                let channels = session.client.alert_channels().await?;
                show(args.json, &channels, || render(&channels, session.style, Timestamp::now()))
            }
            Self::Remove(args) => {
                let client = args.connection.open()?.client;
                // The removal does not need the permission to list.
                let channels = client.alert_channels().await.unwrap_or_default();
                let incidents = channels.iter().find(|channel| channel.name == args.name).map_or(0, |channel| channel.open_incidents);
                client.delete_alert_channel(&args.name).await?;
                Ok(print(&format!("Removed the channel {}.{}", args.name, incidents_note(incidents)))?)
            }
        }
    }
}

/// Add a channel: a webhook, mail, a job that repairs things, or a heartbeat
#[derive(Args)]
#[command(group(ArgGroup::new("target").required(true).args(["webhook", "mail", "dispatch", "heartbeat"])), after_help = "\
A URL, key or password that is given as - is read from standard input. They are stored encrypted, and never shown again.

Examples:
  pannier alert channel add ops -webhook https://hooks.slack.com/services/T0/B0/secret
  pannier alert channel add shop -webhook https://ntfy.example.org/shop -format ntfy -namespace shop
  pannier alert channel add chat -webhook https://api.telegram.org/botTOKEN/sendMessage -chat=-1001234567890
  pannier alert channel add pager -webhook https://events.pagerduty.com/v2/enqueue -routing-key -
  pannier alert channel add mail -mail ops@example.org -smtp smtp://mail.example.org -smtp-user ops -smtp-password -
  pannier alert channel add repair -dispatch clean-disk -kind disk-filling
  pannier alert channel add alive -heartbeat https://monitor.example.org/ping/secret")]
pub struct AddArgs {
    /// Name of the channel
    name: String,
    /// Post messages to this URL
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// Format of the webhook: json, slack, discord, ntfy, teams, telegram or pagerduty; by default the URL's host decides
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Chat that Telegram posts to: its id, or @name of a channel
    #[arg(long, value_name = "ID", allow_negative_numbers = true)]
    chat: Option<String>,
    /// Key of the integration at PagerDuty
    #[arg(long, value_name = "SECRET")]
    routing_key: Option<String>,
    /// Send mail to this address; repeatable
    #[arg(long, value_name = "ADDRESS", requires = "smtp")]
    mail: Vec<String>,
    /// Mail server: smtp://HOST (STARTTLS, port 587), smtps://HOST (TLS, 465) or smtp+plain://HOST (25)
    #[arg(long, value_name = "URL")]
    smtp: Option<String>,
    /// User at the mail server
    #[arg(long, value_name = "NAME")]
    smtp_user: Option<String>,
    /// Password at the mail server
    #[arg(long, value_name = "SECRET")]
    smtp_password: Option<String>,
    /// Sender of the mail; by default the first recipient
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Dispatch this parameterized job, with the alerts as its payload
    #[arg(long, value_name = "JOB")]
    dispatch: Option<String>,
    /// Namespace of that job, if it is not `default`
    #[arg(long, value_name = "NAME")]
    dispatch_namespace: Option<String>,
    /// Request this URL regularly while the cluster works
    #[arg(long, value_name = "URL")]
    heartbeat: Option<String>,
    /// How long a condition must last, and how long it must be over; 30s by default
    #[arg(long, value_name = "DURATION")]
    wait: Option<String>,
    /// Time between reminders, 0 for none; 4h by default, and 1m between heartbeats
    #[arg(long, value_name = "DURATION")]
    repeat: Option<String>,
    /// Most messages in a time; 10/10m by default, 5/1h for a job, and 100/1m for PagerDuty
    #[arg(long, value_name = "COUNT/DURATION")]
    limit: Option<String>,
    /// Replace all settings of the channel with this name
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    connection: Connection,
}

impl AddArgs {
    async fn run(self) -> Result<()> {
        let session = self.connection.open()?;
        let mut request = AlertChannelRequest {
            webhook: self.webhook.unwrap_or_default(),
            format: self.format.unwrap_or_default(),
            chat: self.chat.unwrap_or_default(),
            routing_key: self.routing_key.unwrap_or_default(),
            mail_to: self.mail,
            mail_from: self.from.unwrap_or_default(),
            mail_server: self.smtp.unwrap_or_default(),
            mail_user: self.smtp_user.unwrap_or_default(),
            mail_password: self.smtp_password.unwrap_or_default(),
            job: self.dispatch.unwrap_or_default(),
            job_namespace: self.dispatch_namespace.unwrap_or_default(),
            heartbeat: self.heartbeat.unwrap_or_default(),
            filter: self.filter.filter(&self.connection, &session),
            wait: self.wait.unwrap_or_default(),
            repeat: self.repeat.unwrap_or_default(),
            limit: self.limit.unwrap_or_default(),
            replace: self.replace,
        };
        let secrets = [&mut request.webhook, &mut request.routing_key, &mut request.mail_password, &mut request.heartbeat];
        if let Some(secret) = secrets.into_iter().find(|secret| secret.as_str() == "-") {
            let text = stdin::read_text().await?;
            text.trim_end_matches(['\r', '\n']).clone_into(secret);
        }
        let AlertChannel { name, kind, target, filter, wait, repeat, abandoned_incidents, .. } =
            session.client.put_alert_channel(&self.name, &request).await?;
        let mut effect = if request.heartbeat.is_empty() {
            format!("Alerts begin after {wait}, and cover: {}.", filter.describe())
        } else {
            format!("The URL is requested every {repeat}.")
        };
        effect += &super::unknown_names(&session.client, &filter).await;
        effect += &incidents_note(abandoned_incidents);
        Ok(print(&format!("Saved the channel {name} ({kind}, {target}). {effect}\nTry it with: pannier alert test {name}"))?)
    }
}

/// List the channels, and why one fails
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alert channel list")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Remove a channel
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alert channel remove ops")]
pub struct RemoveArgs {
    /// Name of the channel
    name: String,
    #[command(flatten)]
    connection: Connection,
}

/// A line about the incidents that no channel will resolve.
fn incidents_note(count: u64) -> String {
    match count {
        0 => String::new(),
        1 => "\n1 incident that it has opened stays open: resolve it in PagerDuty.".to_owned(),
        _ => format!("\n{count} incidents that it has opened stay open: resolve them in PagerDuty."),
    }
}

fn render(channels: &[AlertChannel], style: Style, now: Timestamp) -> String {
    let mut table = Table::new(["Name", "Type", "Target", "About", "Last Sent", "Unsent", "Status"]);
    let mut errors = String::new();
    for channel in channels {
        let AlertChannel { name, kind, target, filter, error, .. } = channel;
        let (sent, status) = (time::ago(channel.sent_time, now), Cell::status(channel.status()));
        table.row([name.into(), kind.into(), target.into(), filter.describe().into(), sent.into(), channel.unsent.into(), status]);
        if !error.is_empty() {
            errors.push_str(&format!("\n{name}: {}", printable(error)));
        }
    }
    table.render_or("No channels. Add one with: pannier alert channel add ops -webhook URL", style) + &errors
}
