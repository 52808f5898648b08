//! `ingress dns ...`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};

use super::address::settled;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print, show};
use crate::stdin;
use crate::style::{Paint, Style, printable};
use crate::table::{Cell, Table};
use crate::terminal::Stream;
use crate::time::ago;
use pannier_util::clock::Timestamp;
use pannier_wire::types::ingress_address::{DnsZone, DnsZoneRequest};

/// The leader lists the hosts of a new zone within this time.
const LISTING_TIME: Duration = Duration::from_secs(3);

#[derive(Subcommand)]
pub enum DnsCommand {
    Add(Box<AddArgs>),
    List(ListArgs),
    #[command(alias = "delete")]
    Remove(RemoveArgs),
}

/// Let the cluster keep the A and AAAA records of its hosts in a zone, and answer dns-01 there
#[derive(Args)]
#[command(after_help = "\
The secret is read from standard input: the API token, the secret access key, or the TSIG secret. It is tested with a TXT record, stored \
encrypted, and never shown again. Records that point elsewhere are left alone.

Examples:
  pannier ingress dns add example.org -provider cloudflare < token.txt
  pannier ingress dns add example.org -provider route53 -key AKIAEXAMPLE < secret.txt
  pannier ingress dns add shop.internal -provider rfc2136 -server ns1.internal -key pannier -private < secret.txt")]
pub struct AddArgs {
    /// The zone, as the provider names it
    zone: String,
    /// Who serves the zone
    #[arg(long, value_parser = ["cloudflare", "hetzner", "route53", "rfc2136", "program"])]
    provider: String,
    /// The ID of the access key, or the name of the TSIG key
    #[arg(long, value_name = "NAME")]
    key: Option<String>,
    /// Of the TSIG key; by default hmac-sha256
    #[arg(long, value_name = "NAME")]
    algorithm: Option<String>,
    /// The name server for rfc2136, as HOST or HOST:PORT; for an API, a URL that replaces the provider's
    #[arg(long)]
    server: Option<String>,
    /// The hosted zone of route53, if it is private or its name is not unique
    #[arg(long, value_name = "ID")]
    zone_id: Option<String>,
    /// The TTL of the records; by default 60
    #[arg(long, value_name = "SECONDS")]
    ttl: Option<u32>,
    /// Also publish private addresses, for an internal zone
    #[arg(long)]
    private: bool,
    /// Leave the records of this host alone; repeatable
    #[arg(long, value_name = "HOST")]
    except: Vec<String>,
    /// Replace the credentials and all settings of a zone that was added before
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    connection: Connection,
}

/// List the records that the cluster keeps, and why one fails
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier ingress dns list")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Stop keeping the records of a zone; they stay as they are
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier ingress dns remove example.org")]
pub struct RemoveArgs {
    /// The zone
    zone: String,
    #[command(flatten)]
    connection: Connection,
}

impl DnsCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Add(args) => args.run().await?,
            Self::List(args) => {
                let session = args.connection.open()?;
                let zones = session.client.ingress_addresses().await?.zones;
                show(args.json, &zones, || render(&zones, session.style))?;
            }
            Self::Remove(args) => {
                args.connection.open()?.client.remove_dns_zone(&args.zone).await?;
                print(&format!("Removed the zone {}. Its records stay as they are, and no longer follow the nodes.", args.zone))?;
            }
        }
        Ok(Exit::Ok)
    }
}

impl AddArgs {
    async fn run(self) -> anyhow::Result<()> {
        let session = self.connection.open()?;
        let mut secret = String::new();
        if self.provider != "program" && (self.provider != "rfc2136" || self.key.is_some()) {
            if Stream::Input.is_terminal() {
                note("Type the secret, then Enter and Ctrl-D.");
            }
            secret = stdin::read_text().await?;
        }
        let request = DnsZoneRequest {
            provider: self.provider,
            secret: secret.trim().to_owned(),
            key: self.key.unwrap_or_default(),
            algorithm: self.algorithm.unwrap_or_default(),
            server: self.server.unwrap_or_default(),
            zone_id: self.zone_id.unwrap_or_default(),
            ttl: self.ttl,
            private: self.private,
            except: self.except,
            replace: self.replace,
        };
        session.client.put_dns_zone(&self.zone, &request).await?;
        let (name, saved_at) = (self.zone.trim_end_matches('.').to_ascii_lowercase(), Instant::now());
        print(&format!("Saved the zone {name}. Its credentials work."))?;
        let is_done = |zone: &DnsZone| zone.name != name || zone.hosts.iter().all(|host| host.status != "pending");
        let mut zones = settled(&session.client, |all| saved_at.elapsed() >= LISTING_TIME && all.zones.iter().all(is_done)).await?.zones;
        zones.retain(|zone| zone.name == name);
        Ok(print(&render(&zones, session.style))?)
    }
}

fn render(zones: &[DnsZone], style: Style) -> String {
    let mut table = Table::new(["Zone", "Provider", "Host", "Records", "Status", "Checked"]);
    let mut errors = Vec::new();
    for zone in zones {
        let mut row = |host: &str, records: String, status: &str, check_time: i64| {
            let checked = ago(check_time, Timestamp::now());
            let status = if zone.paused { "paused" } else { status };
            table.row([(&zone.name).into(), (&zone.provider).into(), host.into(), records.into(), Cell::status(status), checked.into()]);
        };
        if zone.hosts.is_empty() {
            row("", String::new(), "no hosts yet", 0);
        }
        errors.push((&zone.name, &zone.error));
        for host in &zone.hosts {
            row(
                &host.name,
                if host.alias.is_empty() { host.addresses.join(" ") } else { host.alias.clone() },
                &host.status,
                host.check_time,
            );
            errors.push((&host.name, &host.error));
        }
    }
    let errors = errors.into_iter().filter(|(_, error)| !error.is_empty());
    let errors = errors.map(|(name, error)| style.paint(Paint::Bad, &printable(&format!("{name}: {error}"))));
    let table = table.render_or("There are no zones; `pannier ingress dns add` lets the cluster keep its records.", style);
    [table].into_iter().chain(errors).collect::<Vec<_>>().join("\n")
}
