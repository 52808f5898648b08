//! `ingress ...`: the addresses at which jobs are reached from outside.

mod address;
mod dns;
mod maintenance;

use clap::{Args, Subcommand};

use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::{print, print_json};
use super::style::{Paint, Style, printable};
use super::table::{Cell, Table};
use super::time;
use pannier_wire::types::ingress::IngressRoute;

#[derive(Subcommand)]
pub enum IngressCommand {
    List(ListArgs),
    Logs(Box<super::logs::requests::RequestsArgs>),
    /// Keep an IP address on one working node
    #[command(subcommand, after_help = "Examples:\n  pannier ingress address add 192.0.2.10\n  pannier ingress address list")]
    Address(address::AddressCommand),
    /// Keep the DNS records of the hosts at the working nodes
    #[command(subcommand, after_help = "Examples:\n  pannier ingress dns add example.org -provider cloudflare < token.txt")]
    Dns(dns::DnsCommand),
    /// The same as `pannier operator resume`
    Resume(crate::operator::ResumeArgs),
    Maintenance(maintenance::MaintenanceArgs),
    #[command(flatten)]
    Certificates(super::certificates::Command),
}

impl IngressCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::List(args) => args.run().await,
            Self::Logs(args) => Box::pin(args.run()).await,
            Self::Address(command) => Box::pin(command.run()).await,
            Self::Dns(command) => Box::pin(command.run()).await,
            Self::Resume(args) => args.run().await,
            Self::Maintenance(args) => args.run().await,
            Self::Certificates(command) => command.run().await,
        }
    }
}

/// List the addresses that the ingress serves, with their instances, certificates and errors
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier ingress list
  pannier ingress list -namespace '*' -json")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ListArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let routes = session.client.ingress_routes("").await?;
        if self.json {
            print_json(&routes)?;
        } else if routes.is_empty() {
            print("No routes: the block `ingress` of a service defines one; see `pannier docs ingress`")?;
        } else {
            let mut table = table(&routes);
            table.column("Job", routes.iter().map(|route| (&route.job_id).into()));
            if session.client.namespace() == Some("*") {
                table.column("Namespace", routes.iter().map(|route| (&route.namespace).into()));
            }
            print(&with_errors(&table, &routes, session.style))?;
        }
        Ok(Exit::Ok)
    }
}

/// The routes of one job.
pub fn render(routes: &[IngressRoute], style: Style) -> String {
    with_errors(&table(routes), routes, style)
}

fn table(routes: &[IngressRoute]) -> Table {
    let mut table = Table::new(["Address", "Service", "Instances", "Certificate", "Expires"]);
    for route in routes {
        let instances = match route.instances.iter().filter(|instance| instance.canary).count() {
            _ if route.is_of_api() => "the agents".to_owned(),
            _ if route.maintenance => "maintenance".to_owned(),
            _ if route.asleep => "asleep".to_owned(),
            0 => route.instances.len().to_string(),
            canaries => format!("{} ({canaries} canary)", route.instances.len()),
        };
        let certificate = match &route.certificate {
            None => Cell::from("none"),
            Some(found) if found.issuer.is_empty() => Cell::status(&found.status),
            Some(found) => Cell::status(&found.status).with_text(&format!("{} ({})", found.status, found.issuer)),
        };
        let expires = time::at_text(route.certificate.as_ref().and_then(|found| found.expires_at.as_deref()));
        let address = if route.is_disabled() {
            format!("{}{} (disabled)", route.host, route.path).trim_start().to_owned()
        } else {
            route.address.clone()
        };
        table.row([address.into(), (&route.service_name).into(), instances.into(), certificate, expires.into()]);
    }
    table
}

fn with_errors(table: &Table, routes: &[IngressRoute], style: Style) -> String {
    let mut lines = vec![table.render(style)];
    for route in routes {
        let subject = if route.is_disabled() {
            format!("job {}, service {}, {}", route.job_id, route.service_name, route.address)
        } else {
            route.address.clone()
        };
        lines.extend(route.errors().map(|error| style.paint(Paint::Bad, &printable(&format!("{subject}: {error}")))));
        if let Some(next) = route.certificate.as_ref().and_then(|found| found.retry_at.as_deref()) {
            let next = time::at_text(Some(next));
            lines.push(format!("  The next attempt to get the certificate is at {next}; `pannier ingress retry HOST` starts it now"));
        }
        if route.certificate.as_ref().is_some_and(|found| found.status == "pending" && found.error.is_empty()) {
            let text = format!("{}: the certificate is still being ordered; `pannier ingress list` shows the result", route.address);
            lines.push(printable(&text));
        }
    }
    lines.join("\n")
}
