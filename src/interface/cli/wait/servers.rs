//! Waits until the servers are healthy, or have another leader.

use std::time::Duration;

use anyhow::bail;
use tokio::time::{Instant, sleep};

use super::retry::retry;
use pannier_client::{Client, ClientError};
use pannier_model::autopilot::LATE_SERVER_WAIT;
use pannier_wire::types::operator::AutopilotHealth;

const PAUSE: Duration = Duration::from_millis(250);

/// A successor that does not lead this long after a transfer has lost the election.
const ELECTION_WAIT: Duration = Duration::from_secs(10);

const MAX_TRANSFERS: u32 = 4;

/// Returns the health as soon as all servers are healthy, or else after [`LATE_SERVER_WAIT`]. An upgrade cannot leave this wait to the
/// leader, which runs an earlier release.
pub async fn await_health(client: &Client) -> Result<AutopilotHealth, ClientError> {
    let began = Instant::now();
    loop {
        let health = retry(|| client.autopilot_health()).await?;
        if health.healthy || began.elapsed() >= LATE_SERVER_WAIT {
            return Ok(health);
        }
        sleep(PAUSE).await;
    }
}

/// Transfers the leadership, and waits until the server `to` leads, or without it any other one. The leader responds before the election,
/// which a slow successor can lose.
pub async fn hand_over(client: &Client, to: Option<(&str, &str)>) -> anyhow::Result<()> {
    let before = client.autopilot_health().await?;
    let has_succeeded = |health: &AutopilotHealth| match to {
        Some((_, named)) => leads(health, named),
        None => leader_id(health) != leader_id(&before),
    };
    for _ in 0..MAX_TRANSFERS {
        match client.transfer_leadership(to).await {
            Ok(()) => {}
            Err(error) if error.lacks_leader() => {}
            Err(error) => return Err(error.into()),
        }
        let asked_at = Instant::now();
        while asked_at.elapsed() < ELECTION_WAIT {
            sleep(PAUSE).await;
            if has_succeeded(&retry(|| client.autopilot_health()).await?) {
                return Ok(());
            }
        }
    }
    bail!("the successor has not won any of {MAX_TRANSFERS} elections: see `pannier operator autopilot health`")
}

fn leader_id(health: &AutopilotHealth) -> Option<&str> {
    health.servers.iter().find(|server| server.leader).map(|server| server.id.as_str())
}

/// Whether the leader has this id, address or name. The name may end with a region.
fn leads(health: &AutopilotHealth, named: &str) -> bool {
    let Some(leader) = health.servers.iter().find(|server| server.leader) else { return false };
    let has_name = leader.name == named || named.rsplit_once('.').is_some_and(|(name, _)| leader.name == name);
    leader.id == named || leader.address == named || has_name
}
