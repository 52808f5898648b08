//! Forwards commands inside tasks to their node. The bodies of these requests stream in both directions at the same time.
//!
//! Such a request cannot be sent twice. But the client sends nothing before it has a response, so each channel is tried with an empty body
//! that stays open. The first channel that reaches the node then gets the client's data.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode, request::Parts};
use axum::response::IntoResponse as _;
use futures_util::StreamExt as _;
use http_body_util::BodyExt as _;
use tokio::task::JoinSet;

use super::wire::{self, FORWARDED};
use super::{Forwarder, Role, Tunnels, is_no_path, no_path, node_response, read_barrier};
use pannier_api::exec_socket::open_body;
use pannier_model::security::Identity;
use pannier_rpc::Channel;
use pannier_server::Server;

impl Forwarder {
    pub(super) async fn serve_session(&self, request: Request<Body>) -> Response<Body> {
        match &self.role {
            Role::Standalone { .. } => self.local(request).await,
            Role::Server { server, tunnels } => self.forward_to_node(server, tunnels, request).await,
            Role::Client { link } => {
                let (head, body) = request.into_parts();
                let (sender, own) = open_body();
                let response = self.local(Request::from_parts(head.clone(), own)).await;
                // This node does not have it. The servers know which node does.
                if response.status() != StatusCode::NOT_FOUND || head.headers.contains_key(FORWARDED) {
                    return connect(body, sender, response);
                }
                attempt(&link.channel(), &head, false).await.map_or_else(no_path, |(response, sender)| connect(body, sender, response))
            }
        }
    }

    async fn forward_to_node(&self, server: &Arc<Server>, tunnels: &Tunnels, mut request: Request<Body>) -> Response<Body> {
        match pannier_api::action_as_command(&server.store().load(), request.uri()) {
            Some(Ok(uri)) => *request.uri_mut() = uri,
            Some(Err(rejection)) => return rejection.into_response(),
            None => {}
        }
        let mut node = self.node_of(server, &request);
        if node.is_none() {
            // The allocation may have been placed a moment ago. Without a leader, the state of this server has to be enough.
            drop(read_barrier(server).await);
            node = self.node_of(server, &request);
        }
        let Some(node) = node.filter(|node| self.local_node != Some(*node)) else { return self.local(request).await };
        // The tunnel of a revoked node may still be open.
        let is_member = server.store().load().security().admits(&Identity::client(node));
        let own = tunnels.get(node).filter(|_| is_member);
        let (head, body) = request.into_parts();
        let raft = server.raft();
        let members = raft.members().into_iter().filter(|_| !head.headers.contains_key(FORWARDED));
        let others = members.filter_map(|member| raft.channel_to(member.id, &member.address));
        for channel in own.into_iter().chain(others) {
            if let Some((response, sender)) = attempt(&channel, &head, true).await {
                return connect(body, sender, response);
            }
        }
        no_path()
    }
}

type Sender = tokio::sync::mpsc::Sender<Result<bytes::Bytes, std::convert::Infallible>>;

/// `None` if the node cannot be reached through this channel.
async fn attempt(channel: &Channel, head: &Parts, is_last_hop: bool) -> Option<(Response<Body>, Sender)> {
    let (sender, body) = open_body();
    let response = node_response(wire::send(channel, Request::from_parts(head.clone(), body), is_last_hop)).await;
    (!is_no_path(&response)).then_some((response, sender))
}

/// Forwards the client's data until either side closes the connection. The response's body owns the task that does this.
fn connect(body: Body, sender: Sender, response: Response<Body>) -> Response<Body> {
    let mut input = JoinSet::new();
    input.spawn(async move {
        let mut pieces = body.into_data_stream();
        while let Some(Ok(piece)) = pieces.next().await {
            if sender.send(Ok(piece)).await.is_err() {
                return;
            }
        }
    });
    response.map(|output| {
        Body::new(output.map_err(move |error| {
            input.abort_all();
            error
        }))
    })
}
