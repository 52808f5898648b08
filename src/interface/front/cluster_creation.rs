//! A new cluster has a leader a moment before that leader creates the authority and the operator's token. Writes of tokens wait for that.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, Response};

use crate::forwarding::wire::{no_leader, unavailable};
use pannier_server::Server;

/// A new leader begins to create the cluster within five seconds.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the request needs a cluster that this server does not know yet.
pub fn is_too_early(server: &Server, request: &Request<Body>) -> bool {
    let is_write = !matches!(*request.method(), Method::GET | Method::HEAD);
    is_write && request.uri().path().starts_with("/v1/acl/") && !is_created(server)
}

/// Waits until the cluster is created. Returns the response for a request that has waited in vain.
pub async fn wait(server: &Server) -> Option<Response<Body>> {
    let mut applied = server.store().watch_applied();
    let created = async { while !is_created(server) && applied.changed().await.is_ok() {} };
    // The state decides, not the time-out.
    let _ = tokio::time::timeout(TIMEOUT, created).await;
    if is_created(server) {
        return None;
    }
    Some(if server.raft().leader().is_some() { unavailable("the cluster is still being created: try again") } else { no_leader() })
}

fn is_created(server: &Server) -> bool {
    server.store().load().security().is_initialized()
}
