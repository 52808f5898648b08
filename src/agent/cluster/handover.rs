//! A leader whose machine goes down names its successor. The cluster would otherwise have no leader until an election times out.

use std::time::Duration;

use pannier_raft::Raft;
use tracing::{info, warn};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when another server leads. Does nothing on a follower, or if no other voter answers.
pub async fn hand_over_leadership(raft: &Raft) {
    let successor = raft.members().into_iter().find(|member| member.voter && member.alive == Some(true) && member.id != raft.id());
    let Some(successor) = successor else { return };
    let mut term = raft.watch_term();
    let handover = async { raft.transfer_leadership(successor.id).await.is_ok() && term.changed().await.is_ok() };
    match tokio::time::timeout(TIMEOUT, handover).await {
        Ok(true) => info!(to = successor.name, "handed over the leadership"),
        _ => warn!(to = successor.name, "the leadership could not be handed over; the other servers will elect a leader"),
    }
}
