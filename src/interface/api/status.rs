//! The leader, the voters, and the regions.

use super::ApiError;
use super::call::{Call, HandlerResult};
use super::handles::ServerError;

pub async fn leader(call: Call) -> HandlerResult {
    let leader = call.api.server.status().leader.ok_or_else(|| ApiError::from(ServerError::NoLeader))?;
    call.plain(&leader)
}

pub async fn peers(call: Call) -> HandlerResult {
    let status = call.api.server.status();
    let voters: Vec<_> = status.peers.iter().filter(|peer| peer.voter).map(|peer| &peer.address).collect();
    call.plain(&voters)
}

pub async fn regions(call: Call) -> HandlerResult {
    call.plain(&[call.api.server.status().region])
}
