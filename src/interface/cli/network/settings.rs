//! `network enable`, `network disable` and `network rotate`.

use clap::Args;

use super::status::settings;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print, show};
use crate::style::{Style, printable};
use pannier_model::cluster_network::Phase;
use pannier_wire::types::network::{NetworkRequest, NetworkStatus};

/// Enable the cluster network, or change its settings
///
/// New allocations with a network of their own then get addresses that all nodes reach through encrypted tunnels. Running allocations keep
/// their addresses. A setting that is left out keeps its value.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier network enable
  pannier network enable -range 100.96.0.0/14 -mtu 1340
  pannier network enable -deny-by-default")]
pub struct EnableArgs {
    /// Addresses of allocations and services; 10.72.0.0/13 at first. It changes only while the network is off
    #[arg(long, value_name = "CIDR")]
    range: Option<String>,
    /// Largest packet inside the network, 80 bytes less than between the nodes; 1420 at first
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u16>,
    /// UDP port of the tunnels on all nodes; 4649 at first
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Whether a service without `allow` admits nobody, instead of its namespace
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    deny_by_default: Option<bool>,
    /// Enable it although the range overlaps a route of a node
    #[arg(long)]
    force: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl EnableArgs {
    pub async fn run(self) -> Outcome {
        let Self { range, mtu, port, deny_by_default, force, json, connection } = self;
        let session = connection.open()?;
        let status =
            session.client.enable_network(&NetworkRequest { range, mtu, port, deny_by_default, force, rotate_keys: false }).await?;
        report(&status, json, session.style)
    }
}

/// Disable the cluster network, without interrupting running allocations
///
/// New allocations get the node's bridge again. The network is off when the last allocation with a cluster address has ended. Until then,
/// `pannier network enable` takes it back.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier network disable")]
pub struct DisableArgs {
    /// Disable it although jobs use `allow`, `virtual_port` or `transparent_proxy`
    #[arg(long)]
    force: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl DisableArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        report(&session.client.disable_network(self.force).await?, self.json, session.style)
    }
}

/// Have every node replace its key now; nodes also do so by themselves
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier network rotate")]
pub struct RotateArgs {
    #[command(flatten)]
    connection: Connection,
}

impl RotateArgs {
    pub async fn run(self) -> Outcome {
        self.connection.open()?.client.enable_network(&NetworkRequest { rotate_keys: true, ..NetworkRequest::default() }).await?;
        print("The nodes replace their keys. `pannier network status NODE` has an event for each new one.")?;
        Ok(Exit::Ok)
    }
}

fn report(status: &NetworkStatus, json: bool, style: Style) -> Outcome {
    status.warnings.lines().for_each(|warning| note(&format!("Warning: {}", printable(warning))));
    show(json, status, || {
        if status.phase == Phase::On.name() {
            let next = "New allocations join the network. `pannier job restart -reschedule JOB` moves running ones into it.";
            format!(
                "{}\n\n{next}\nOpen UDP port {} between the nodes; `pannier network status` shows the paths.",
                settings(status, style),
                status.port
            )
        } else if status.allocations == 0 {
            "The cluster network is off.".to_owned()
        } else {
            let next = "The network is off when these allocations have ended. `pannier job restart -reschedule JOB` replaces them.";
            format!("{}\n\n{next}", settings(status, style))
        }
    })?;
    Ok(Exit::Ok)
}
