//! `ingress address ...`.

use std::net::IpAddr;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::style::{Paint, Style, printable};
use crate::table::{Cell, Table};
use pannier_client::{Client, ClientError};
use pannier_wire::types::ingress_address::{FloatingAddress, FloatingAddressRequest, IngressAddresses};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_POLLS: u32 = 120;

#[derive(Subcommand)]
pub enum AddressCommand {
    Add(AddArgs),
    List(ListArgs),
    #[command(alias = "delete")]
    Remove(RemoveArgs),
}

/// Add a floating address, which moves to another node when its own one fails
#[derive(Args)]
#[command(after_help = "\
The address must be unused, and in the subnet of the nodes' Ethernet. In a cloud, a program routes it: see `pannier docs addresses`.

Examples:
  pannier ingress address add 192.0.2.10
  pannier ingress address add 203.0.113.7 -program")]
pub struct AddArgs {
    /// An IPv4 or IPv6 address
    #[arg(value_name = "ADDRESS")]
    ip: IpAddr,
    /// The interface of the nodes; by default the one whose subnet contains the address
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// Let the servers' ingress.address_program route the address to its node
    #[arg(long)]
    program: bool,
    #[command(flatten)]
    connection: Connection,
}

/// List the floating addresses and their nodes
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier ingress address list")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Remove a floating address; its holder gives it up as soon as its agent learns that
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier ingress address remove 192.0.2.10")]
pub struct RemoveArgs {
    /// The address
    #[arg(value_name = "ADDRESS")]
    ip: IpAddr,
    #[command(flatten)]
    connection: Connection,
}

impl AddressCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Add(args) => {
                let (session, ip) = (args.connection.open()?, args.ip.to_canonical().to_string());
                let request = FloatingAddressRequest { interface: args.interface.unwrap_or_default(), program: args.program };
                session.client.add_floating_address(&ip, &request).await?;
                let mut rows =
                    settled(&session.client, |all| all.floating.iter().all(|row| row.address != ip || row.status != "pending")).await?;
                rows.floating.retain(|row| row.address == ip);
                print(&render(&rows.floating, session.style))?;
                let is_active = rows.floating.iter().all(|row| row.status == "active");
                anyhow::ensure!(
                    is_active,
                    "{ip} does not work yet. The cluster keeps trying; `pannier ingress address remove {ip}` ends that"
                );
            }
            Self::List(args) => {
                let session = args.connection.open()?;
                let rows = session.client.ingress_addresses().await?.floating;
                show(args.json, &rows, || render(&rows, session.style))?;
            }
            Self::Remove(args) => {
                args.connection.open()?.client.remove_floating_address(&args.ip.to_string()).await?;
                print(&format!("Removed the floating address {}.", args.ip))?;
            }
        }
        Ok(Exit::Ok)
    }
}

/// Waits some time for a condition, and returns the last response.
pub(super) async fn settled(
    client: &Client,
    mut condition: impl FnMut(&IngressAddresses) -> bool,
) -> Result<IngressAddresses, ClientError> {
    for _ in 0..MAX_POLLS {
        let all = client.ingress_addresses().await?;
        if condition(&all) {
            return Ok(all);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    client.ingress_addresses().await
}

fn render(rows: &[FloatingAddress], style: Style) -> String {
    let mut table = Table::new(["Address", "Node", "Moved By", "Status"]);
    for row in rows {
        let way = if row.program { "program" } else { "announcement" };
        table.row([(&row.address).into(), (&row.node_name).into(), way.into(), Cell::status(&row.status)]);
    }
    let errors = rows.iter().filter(|row| !row.error.is_empty());
    let errors = errors.map(|row| style.paint(Paint::Bad, &printable(&format!("{}: {}", row.address, row.error))));
    let table = table.render_or("There are no floating addresses; `pannier ingress address add` makes one.", style);
    [table].into_iter().chain(errors).collect::<Vec<_>>().join("\n")
}
