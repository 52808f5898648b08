//! `network status`: the settings, the nodes, and the paths between them.

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::show;
use crate::style::{Paint, Style, printable};
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_model::cluster_network::Phase;
use pannier_wire::types::network::{NetworkPeer, NetworkStatus};

/// Show the cluster network: its nodes, the paths between them, and denied connections
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier network status
  pannier network status edge-1")]
pub struct StatusArgs {
    /// Only the node with this name or id, with its events
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl StatusArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let status = session.client.network_status(self.node.as_deref().unwrap_or_default()).await?;
        show(self.json, &status, || render(&status, self.node.is_some(), session.style))?;
        Ok(Exit::Ok)
    }
}

pub(super) fn settings(status: &NetworkStatus, style: Style) -> String {
    let mut pairs = Pairs::default();
    pairs.add("Network", Cell::status(&status.phase));
    pairs.add("Range", &status.range);
    pairs.add("MTU", status.mtu.to_string());
    pairs.add("UDP Port", status.port.to_string());
    pairs.add("Default Rule", if status.deny_by_default { "deny" } else { "allow the same namespace" });
    pairs.add("Allocations", status.allocations.to_string());
    pairs.render(style)
}

fn render(status: &NetworkStatus, has_events: bool, style: Style) -> String {
    if status.phase == Phase::Off.name() {
        return "The cluster network is off. `pannier network enable` turns it on; see `pannier docs networking`.".to_owned();
    }
    let mut nodes = Table::new(["Node", "Status", "Blocks", "Tunnel"]);
    let mut peers = Table::new(["Node", "Peer", "Path", "Round Trip", "Last Handshake", "MTU"]);
    let mut denied = Table::new(["Node", "Target", "Connections"]);
    let mut events = Table::new(["Time", "Node", "Event"]);
    let mut problems = Vec::new();
    for node in &status.nodes {
        let name = || Cell::from(&node.name);
        nodes.row([name(), Cell::status(&node.status), node.blocks.join(", ").into(), (&node.tunnel).into()]);
        for peer in &node.peers {
            let round_trip = peer.round_trip.map(|nanos| format!("{:.1} ms", nanos as f64 / 1e6)).unwrap_or_default();
            let handshake =
                peer.handshake_age.map_or_else(|| "never".to_owned(), |nanos| format!("{} ago", time::span(nanos / 1_000_000_000)));
            peers.row([name(), (&peer.name).into(), path(peer), round_trip.into(), handshake.into(), peer.mtu.to_string().into()]);
        }
        for row in &node.denied {
            let target = [&*row.allocation, &*row.address, "its allocations"].into_iter().find(|target| !target.is_empty());
            denied.row([name(), target.unwrap_or_default().into(), row.connections.to_string().into()]);
        }
        for (at, message) in node.events.iter().filter(|_| has_events).filter_map(|event| event.split_once(' ')) {
            events.row([time::at_text(Some(at)).into(), name(), message.into()]);
        }
        problems.extend(node.problems.iter().map(|problem| style.paint(Paint::Bad, &printable(&format!("{}: {problem}", node.name)))));
    }
    let mut text = format!("{}\n", settings(status, style));
    for (title, table) in [("Nodes", nodes), ("Peers", peers), ("Denied Connections", denied), ("Events", events)] {
        if !table.is_empty() {
            text.push_str(&section(style, title, &table.render(style)));
        }
    }
    if !problems.is_empty() {
        text.push_str(&section(style, "Problems", &problems.join("\n")));
    }
    if !status.warnings.is_empty() {
        text.push_str(&format!("\nNote: {}\n", printable(&status.warnings)));
    }
    text
}

fn path(peer: &NetworkPeer) -> Cell {
    if peer.path == NetworkPeer::NO_PATH {
        Cell::status("failed").with_text(&peer.path)
    } else {
        format!("{} {}", peer.path, peer.endpoint).trim_end().into()
    }
}
