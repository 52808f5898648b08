//! Accepts any request of the HTTP API on any agent, and forwards it to the agent that can answer it.
//!
//! | request | answered by |
//! |---|---|
//! | about a node's files, logs, usage (`/v1/client/...`) | that node, through whichever server it is attached to |
//! | a command inside a task, which streams in both directions | that node, see [`super::sessions`] |
//! | a new program for an agent | that agent, see [`super::program_upload`] |
//! | a write, and the servers' health | the leader; forwarded over at most one hop, and retried with the same id if the leader changes |
//! | a read | this server: the API asks the leader how new the state must be, unless the read is `stale` |
//! | any request to an agent that is not a server | its own node if the request is about that node, otherwise a server |

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;
use tower::ServiceExt as _;

use super::forward::{self, FORWARDED, HEAD_TIMEOUT, NOT_LEADER, Whole, no_leader};
use super::tunnels::Tunnels;
use pannier_api::routes::ServedBy;
use pannier_api::{NO_PATH_TO_NODE, body_limit, exec_socket};
use pannier_model::security::Identity;
use pannier_model::{AllocId, NodeId};
use pannier_node::{DataStream, NoData, OtherNodes};
use pannier_raft::{Consistency, LEADER_WAIT};
use pannier_rpc::{Channel, RemoteLink, RpcError};
use pannier_server::{Server, request_id};
use pannier_state::State;

const RETRY: Duration = Duration::from_millis(50);

/// If a node has not answered after this time, this server also tries to reach it through other servers.
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// The interval of checks whether a server hangs, and the time-out of such a check. Two servers can be tried within [`LEADER_WAIT`].
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const HANG_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Size limit of a small body, in bytes. A larger body may itself delay a check that is sent after it.
const SMALL: usize = 64 << 10;

/// Forwards the requests of this agent.
pub struct Gateway {
    /// This agent's own API.
    pub router: axum::Router,
    pub local_node: Option<NodeId>,
    pub place: Place,
}

/// The role of this agent in the cluster.
pub enum Place {
    Server { server: Arc<Server>, tunnels: Arc<Tunnels> },
    Client { link: Arc<RemoteLink> },
}

impl Gateway {
    /// Answers a request whose permissions were already checked.
    pub async fn serve(&self, request: Request<Body>) -> Response<Body> {
        if exec_socket::is_socket(&request) {
            return exec_socket::bridge(request, |request| self.serve_session(request)).await;
        }
        if exec_socket::is_streamed(request.method(), request.uri().path()) {
            return self.serve_session(request).await;
        }
        if pannier_api::is_program_upload(request.method(), request.uri().path()) {
            return self.send_program(request).await;
        }
        let request = match with_node_id(request).await {
            Ok(request) => request,
            Err(refusal) => return *refusal,
        };
        match &self.place {
            Place::Client { link } => self.serve_on_client(link, request).await,
            Place::Server { server, tunnels } => match served_by(&request) {
                ServedBy::Node => self.serve_node_request(server, tunnels, request).await,
                ServedBy::Leader => self.write(server, request).await,
                ServedBy::Server | ServedBy::Agent => self.local(request).await,
            },
        }
    }

    pub(super) async fn local(&self, request: Request<Body>) -> Response<Body> {
        match self.router.clone().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }

    /// Without a leader, this waits for at most [`LEADER_WAIT`].
    async fn write(&self, server: &Arc<Server>, request: Request<Body>) -> Response<Body> {
        let raft = server.raft();
        let was_forwarded = request.headers().contains_key(FORWARDED);
        let limit = body_limit(request.uri().path());
        let whole = match Whole::read(request, limit).await {
            Ok(whole) => whole,
            Err(refusal) => return *refusal,
        };
        let deadline = Instant::now() + LEADER_WAIT;
        loop {
            if raft.holds_lease().await {
                let work = request_id::scope(whole.id(), self.local(whole.to_request()));
                tokio::select! {
                    response = work => if response.status() != StatusCode::SERVICE_UNAVAILABLE { return response },
                    () = raft.quorum_is_lost(deadline) => {}
                }
                // This server no longer leads, or leads without a quorum. Its last proposals may or may not be committed. The request goes
                // to the next leader with the same id, so it is applied only once.
            }
            if was_forwarded {
                return no_leader();
            }
            if let Some((id, address)) = raft.leader()
                && let Some(channel) = raft.channel_to(id, &address)
            {
                tokio::select! {
                    sent = forward::send(&channel, whole.to_request(), true) => match sent {
                        Ok(response) if !response.headers().contains_key(NOT_LEADER) => return response,
                        Ok(_) | Err(RpcError::Unreachable(_) | RpcError::Timeout(_)) => {}
                        Err(error) => return forward::answer(StatusCode::BAD_GATEWAY, error.to_string()),
                    },
                    // The request goes to the next leader with the same id.
                    () = raft.leader_is_gone(id, deadline) => {}
                }
            }
            if Instant::now() >= deadline {
                return no_leader();
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn serve_node_request(&self, server: &Arc<Server>, tunnels: &Tunnels, request: Request<Body>) -> Response<Body> {
        if let Some(channel) = other_server(server, &request) {
            return node_response(forward::send(&channel, request, true)).await;
        }
        let mut node = self.node_of(server, &request);
        if node.is_none() && allocation_of(request.uri().path()).is_some() {
            // The allocation may have been placed a moment ago. Without a leader, the state of this server has to be enough.
            drop(server.raft().read_barrier(Consistency::Lease).await);
            node = self.node_of(server, &request);
        }
        let Some(node) = node else { return self.local(request).await };
        if self.local_node == Some(node) {
            return self.local(request).await;
        }
        // The tunnel of a revoked node may still be open.
        let is_member = server.store().load().security().admits(&Identity::client(node));
        let own = tunnels.get(node).filter(|_| is_member);
        let was_forwarded = request.headers().contains_key(FORWARDED);
        let limit = body_limit(request.uri().path());
        let whole = match Whole::read(request, limit).await {
            Ok(whole) => whole,
            Err(refusal) => return *refusal,
        };
        // The node may have moved to another server, and its tunnel here may be dead. Other servers are therefore asked too, but a request
        // that changes something is sent only once.
        let asks_others = !was_forwarded && (own.is_none() || whole.method == Method::GET);
        let after = if own.is_some() { HEDGE_DELAY } else { Duration::ZERO };
        let ask = |channel: Channel, after| {
            let request = whole.to_request();
            async move {
                tokio::time::sleep(after).await;
                node_response(forward::send(&channel, request, true)).await
            }
        };
        let raft = server.raft();
        let members = raft.members().into_iter().filter(|_| asks_others);
        let others = members.filter_map(|member| raft.channel_to(member.id, &member.address)).map(|channel| ask(channel, after));
        let mut asked: FuturesUnordered<_> = own.map(|channel| ask(channel, Duration::ZERO)).into_iter().chain(others).collect();
        while let Some(response) = asked.next().await {
            if !is_no_path(&response) {
                return response;
            }
        }
        no_path()
    }

    /// The node for a request below `/v1/client/`: that of the allocation in its path, or the one named in its query.
    pub(super) fn node_of(&self, server: &Server, request: &Request<Body>) -> Option<NodeId> {
        let query = request.uri().query().unwrap_or_default();
        let named = query.split('&').find_map(|pair| pair.strip_prefix("node_id=")).and_then(|id| id.parse().ok());
        named.or_else(|| Some(server.store().load().allocation(allocation_of(request.uri().path())?)?.node_id))
    }

    async fn serve_on_client(&self, link: &RemoteLink, request: Request<Body>) -> Response<Body> {
        let served_by = served_by(&request);
        if served_by == ServedBy::Agent || request.headers().contains_key(FORWARDED) {
            return self.local(request).await;
        }
        let names_a_node = pannier_api::route_of(request.method(), request.uri().path()).is_some_and(|route| route.template.contains('{'))
            || request.uri().query().is_some_and(|query| query.contains("node_id=") || query.contains("server_id="));
        if served_by == ServedBy::Node && !names_a_node {
            return self.local(request).await;
        }
        let limit = body_limit(request.uri().path());
        let whole = match Whole::read(request, limit).await {
            Ok(whole) => whole,
            Err(refusal) => return *refusal,
        };
        if served_by == ServedBy::Node {
            let own = self.local(whole.to_request()).await;
            // This node does not have it. The servers know which node does.
            if own.status() != StatusCode::NOT_FOUND {
                return own;
            }
        }
        // Nodes do not deduplicate requests by their id, so a write to a node must not be repeated.
        let may_repeat = whole.method == Method::GET || served_by != ServedBy::Node;
        let begun = Instant::now();
        let mut deadline = None;
        loop {
            let channel = link.channel();
            let reason = tokio::select! {
                sent = tokio::time::timeout(forward::timeout(&whole.uri), forward::send(&channel, whole.to_request(), false)) => match sent {
                    Ok(Ok(response)) => return response,
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => "no answer in time".to_owned(),
                },
                () = link.left(&channel) => "the node has moved to another one".to_owned(),
                () = hangs(&channel), if whole.body.len() <= SMALL => "none answers".to_owned(),
            };
            link.move_on(&channel);
            // A blocking query may already have waited for a long time. There must still be time to try another server.
            let deadline = *deadline.get_or_insert_with(|| (begun + LEADER_WAIT).max(Instant::now() + LEADER_WAIT / 2));
            if !may_repeat || Instant::now() >= deadline {
                return forward::unavailable(format!("no server can be reached: {reason}"));
            }
            // The next server gets the same request with the same id.
            tokio::time::sleep(RETRY).await;
        }
    }
}

impl OtherNodes for Gateway {
    fn data_of(&self, alloc: AllocId) -> BoxFuture<'_, Result<DataStream, NoData>> {
        async move {
            let mut request = Request::new(Body::empty());
            *request.uri_mut() = data_path(alloc).parse().map_err(|error| NoData::Unreachable(format!("{error}")))?;
            let response = self.serve(request).await;
            match response.status() {
                StatusCode::OK => Ok(response.into_body().into_data_stream().map_err(std::io::Error::other).boxed()),
                StatusCode::BAD_REQUEST => Err(NoData::StillRuns),
                other => Err(NoData::Unreachable(format!("its node does not answer ({other})"))),
            }
        }
        .boxed()
    }
}

fn data_path(alloc: AllocId) -> String {
    format!("/v1/client/allocation/{alloc}/snapshot")
}

/// Whether a node requests the data that one of its allocations takes over. It needs no token for this.
pub fn takes_over_data(state: &State, node: NodeId, request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let Some(alloc) = allocation_of(path).filter(|alloc| request.method() == Method::GET && path == data_path(*alloc)) else {
        return false;
    };
    state.allocations_on_node(node).any(|successor| successor.history.previous == Some(alloc))
}

/// Resolves when a server does not answer a simple request in time. The original request itself may take long.
async fn hangs(channel: &Channel) {
    loop {
        tokio::time::sleep(HANG_CHECK_INTERVAL).await;
        let mut question = Request::new(Body::empty());
        *question.uri_mut() = Uri::from_static("/v1/status/peers");
        if !matches!(tokio::time::timeout(HANG_CHECK_TIMEOUT, forward::send(channel, question, true)).await, Ok(Ok(_))) {
            return;
        }
    }
}

/// The channel to the server that the request names with `server_id`. `None` if it names no other server.
pub(super) fn other_server(server: &Server, request: &Request<Body>) -> Option<Channel> {
    let may_name_a_server = route_has_parameter(request, "server_id") && !request.headers().contains_key(FORWARDED);
    let query = request.uri().query().filter(|_| may_name_a_server)?;
    let asked = query.split('&').find_map(|pair| pair.strip_prefix("server_id="))?;
    let raft = server.raft();
    let leader = raft.leader().map(|(id, _)| id);
    let region = &server.config().region;
    let is_meant = |id: u64, name: &str| {
        asked == name || asked == format!("{name}.{region}") || asked == id.to_string() || (asked == "leader" && leader == Some(id))
    };
    let member = raft.members().into_iter().find(|member| is_meant(member.id, &member.name))?;
    raft.channel_to(member.id, &member.address)
}

fn route_has_parameter(request: &Request<Body>, name: &str) -> bool {
    pannier_api::route_of(request.method(), request.uri().path()).is_some_and(|route| route.parameters.contains(&name))
}

/// The agent itself answers unknown paths with an error.
pub fn served_by(request: &Request<Body>) -> ServedBy {
    pannier_api::route_of(request.method(), request.uri().path()).map_or(ServedBy::Agent, |route| route.served_by)
}

pub(super) fn allocation_of(path: &str) -> Option<AllocId> {
    path.split('/').find_map(|segment| segment.parse().ok())
}

/// Adds the node to the query if only the body names it, as when Nomad's clients change a node's metadata.
async fn with_node_id(request: Request<Body>) -> Result<Request<Body>, Box<Response<Body>>> {
    let uri = request.uri();
    let is_named = uri.query().is_some_and(|query| query.contains("node_id="));
    if is_named || !matches!(*request.method(), Method::PUT | Method::POST) || !route_has_parameter(&request, "node_id") {
        return Ok(request);
    }
    let limit = body_limit(uri.path());
    let mut whole = Whole::read(request, limit).await?;
    let body: serde_json::Value = serde_json::from_slice(&whole.body).unwrap_or_default();
    if let Some(id) = body["NodeID"].as_str().and_then(|id| id.parse::<NodeId>().ok()) {
        let query = whole.uri.query().map_or_else(String::new, |query| format!("{query}&"));
        // Neither part needs escaping: the id was parsed, and the rest was already a query string.
        whole.uri = format!("{}?{query}node_id={id}", whole.uri.path()).parse().unwrap_or(whole.uri);
    }
    Ok(whole.to_request())
}

/// Returns the node's response, or the error text that clients know for an unreachable node.
pub(super) async fn node_response(sending: impl Future<Output = Result<Response<Body>, RpcError>>) -> Response<Body> {
    match tokio::time::timeout(HEAD_TIMEOUT, sending).await {
        Ok(Ok(response)) => response,
        _ => no_path(),
    }
}

pub(super) fn no_path() -> Response<Body> {
    let mut response = forward::answer(StatusCode::NOT_FOUND, NO_PATH_TO_NODE);
    response.headers_mut().insert(NO_PATH, HeaderValue::from_static("1"));
    response
}

/// Distinguishes "the node is not connected here" from a 404 of the node itself.
const NO_PATH: axum::http::HeaderName = axum::http::HeaderName::from_static("x-pannier-no-path");

pub(super) fn is_no_path(response: &Response<Body>) -> bool {
    response.headers().contains_key(NO_PATH)
}

/// The node's side of a tunnel: answers the requests that servers forward to it. The API answers that unknown paths do not exist.
pub async fn answer_tunnel(gateway: Arc<Gateway>, request: hyper::Request<hyper::body::Incoming>) -> Response<pannier_rpc::Body> {
    let is_for_nodes = |request: &Request<Body>| {
        pannier_api::route_of(request.method(), request.uri().path()).is_none_or(|route| route.served_by == ServedBy::Node)
    };
    match forward::from_wire(request) {
        Some(request) if is_for_nodes(&request) => forward::to_wire(gateway.local(request).await),
        _ => pannier_rpc::refusal(&RpcError::Forbidden("a node answers for its allocations only".to_owned())),
    }
}
