//! `node drain -move-volumes`: follows the moves that the leader makes before the drain.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{bail, ensure};

use crate::connection::Session;
use crate::output::print;
use crate::style::printable;
use crate::volumes::follow_departure;
use crate::wait::retry::retry;
use pannier_client::Client;
use pannier_wire::types::allocation::Allocation;
use pannier_wire::types::node::NodeDrainRequest;
use pannier_wire::types::status::DrainStatus;

const PAUSE: Duration = Duration::from_millis(250);

/// The pause between two reports while a volume is copied, which can take hours.
const COPY_PAUSE: Duration = Duration::from_secs(5);

/// Returns when the drain has started, with the allocations that the node had after the moves.
pub async fn start(session: &Session, request: &NodeDrainRequest) -> anyhow::Result<Vec<Allocation>> {
    let client = &session.client;
    let id = &request.node_id;
    let earlier = client.node(id).await?.last_drain;
    let mut remaining = allocations(client, id).await;
    client.drain_node_with_volumes(id, request).await?;
    let mut shown = 0;
    loop {
        let report = retry(|| client.node_maintenance(id)).await?;
        if let Some(departure) = report.progress.as_ref().and_then(|progress| progress.departures.get(shown)) {
            tokio::select! {
                outcome = Box::pin(follow_departure(client, id, departure, false)) => outcome?,
                Err(error) = show_obstacles(client, id) => return Err(error),
            }
            remaining = allocations(client, id).await;
            shown += 1;
        } else if let Some(cause) = report.failure() {
            bail!("{}", printable(cause));
        } else if report.is_active() {
            tokio::time::sleep(PAUSE).await;
        } else {
            let latest = retry(|| client.node(id)).await?.last_drain;
            let has_started = latest != earlier && latest.is_some_and(|drain| drain.status != DrainStatus::Canceled);
            ensure!(has_started, "somebody has ended it");
            return Ok(remaining);
        }
    }
}

/// The list is empty for a token that may not read allocations.
pub async fn allocations(client: &Client, node: &str) -> Vec<Allocation> {
    client.node_allocations(node).await.unwrap_or_default()
}

/// Prints why the users of a moving volume may not stop.
async fn show_obstacles(client: &Client, node: &str) -> anyhow::Result<Infallible> {
    let mut printed = Vec::new();
    loop {
        tokio::time::sleep(COPY_PAUSE).await;
        let report = retry(|| client.node_maintenance(node)).await?;
        if report.progress.is_some_and(|progress| progress.move_blocked) {
            for line in report.pending.iter().filter(|line| !printed.contains(*line)) {
                print(&format!("Waiting: {}", printable(line)))?;
            }
            printed = report.pending;
        }
    }
}
