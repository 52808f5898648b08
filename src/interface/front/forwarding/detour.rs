//! Forwarding on a server that has lost contact with the leader. Another server may still have it, and then serves the request.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, Uri};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use super::client::{SMALL, hangs};
use super::wire::{self, BufferedRequest, FORWARDED, no_leader};
use pannier_raft::{LEADER_WAIT, Raft};
use pannier_rpc::Channel;
use pannier_util::query_string;

const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a request needs the leader, which has been silent for longer than an election takes.
pub fn is_needed(raft: &Raft, request: &Request<Body>) -> bool {
    let uri = request.uri();
    let asks_for_own_view = || {
        ["/v1/agent/", "/v1/status/"].iter().any(|prefix| uri.path().starts_with(prefix))
            || query_string::raw_pairs(uri.query().unwrap_or_default()).any(|(name, value)| name == "stale" && value != "false")
    };
    raft.staleness() >= raft.multiplier().scale(LEADER_WAIT) && !request.headers().contains_key(FORWARDED) && !asks_for_own_view()
}

/// Tries the `direct` way during the search, so that a cluster without a leader says so in the usual time. Both ways use the same request
/// id, so a change is applied once.
pub async fn serve<F: Future<Output = Response<Body>>>(
    raft: &Raft,
    request: Request<Body>,
    direct: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    let extensions = request.extensions().clone();
    let buffered = match BufferedRequest::read(request).await {
        Ok(buffered) => buffered,
        Err(rejection) => return *rejection,
    };
    let mut request = buffered.to_request();
    *request.extensions_mut() = extensions;
    let channel = tokio::select! {
        biased;
        response = direct(request) => return response,
        Ok(Some(channel)) = timeout(SEARCH_TIMEOUT, find_server(raft)) => channel,
    };
    tokio::select! {
        sent = wire::send_on_detour(&channel, buffered.to_request()) => sent.unwrap_or_else(|_| no_leader()),
        () = hangs(&channel), if buffered.body.len() <= SMALL => no_leader(),
    }
}

/// The first other server that reports a leader.
async fn find_server(raft: &Raft) -> Option<Channel> {
    let ask = |channel: Channel| async move {
        let mut probe = Request::new(Body::empty());
        *probe.uri_mut() = Uri::from_static("/v1/status/leader");
        let has_leader = wire::send(&channel, probe, true).await.ok()?.status().is_success();
        has_leader.then_some(channel)
    };
    let mut asked: FuturesUnordered<_> =
        raft.members().into_iter().filter_map(|member| raft.channel_to(member.id, &member.address)).map(ask).collect();
    loop {
        if let Some(channel) = asked.next().await? {
            return Some(channel);
        }
    }
}
