//! Accepts any request of the HTTP API on any agent, and forwards it to the agent that can serve it.
//!
//! | request | served by |
//! |---|---|
//! | about a node's files, logs, usage (`/v1/client/...`) | that node, through whichever server it is attached to |
//! | a command inside a task, which streams in both directions | that node, see `sessions` |
//! | about the pushed images that a server holds | that server |
//! | a new program for an agent | that agent, see `program_upload` |
//! | an input file for runs | the leader, see `leader_upload` |
//! | a write, and the servers' health | the leader; forwarded over at most one hop, and retried with the same id if the leader changes |
//! | a read | this server: the API asks the leader how new the state must be, unless the read is `stale` |
//! | a read or a write on a server without contact to the leader | another server that has contact; see `detour` |
//! | any request to an agent that is not a server | its own node if the request is about that node, otherwise a server; see `client` |

pub mod caller;
mod client;
mod detour;
mod leader_upload;
mod node_history;
mod node_images;
mod node_registries;
mod node_restarts;
mod node_results;
mod node_routes;
mod other_nodes;
mod program_upload;
mod sessions;
mod tunnels;
pub mod wire;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

use self::caller::ForwardedCaller;
pub(crate) use self::client::ask_servers;
pub use self::tunnels::Tunnels;
use self::wire::{BufferedRequest, FORWARDED, HEAD_TIMEOUT, NOT_LEADER, no_leader};
use crate::audit::{self, Auditor};
use crate::repetition::{self, Repetitions};
use crate::response::text;
use crate::revocation::Revocation;
use pannier_api::budget::Budget;
use pannier_api::routes::{ServedBy, Transfer};
use pannier_api::{NO_PATH_TO_NODE, Target, exec_socket};
use pannier_auth::Principal;
use pannier_model::NodeId;
use pannier_model::security::Identity;
use pannier_raft::{Consistency, LEADER_WAIT};
use pannier_rpc::{Channel, RemoteLink, RpcError};
use pannier_server::{Server, request_id};
use pannier_state::nodes::image_holders::holder_id;
use pannier_state::requests::{AddRsaKey, ServerError};
use pannier_util::query_string;

const RETRY: Duration = Duration::from_millis(50);

/// If a node has not responded after this time, this server also tries to reach it through other servers.
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// Serves the authorized requests of this agent, here or on another agent.
pub struct Forwarder {
    /// This agent's own API.
    pub api: axum::Router,
    pub local_node: Option<NodeId>,
    pub role: Role,
    pub auditor: Arc<Auditor>,
    pub repetitions: Arc<Repetitions>,
}

/// The role of an agent, with its connections to other agents.
#[derive(Clone)]
pub enum Role {
    /// A server that is not part of a cluster. It serves every request itself.
    Standalone {
        server: Arc<Server>,
    },
    Server {
        server: Arc<Server>,
        tunnels: Arc<Tunnels>,
    },
    /// An agent without a server.
    Client {
        link: Arc<RemoteLink>,
    },
}

impl Role {
    pub(crate) fn server(&self) -> Option<&Arc<Server>> {
        match self {
            Self::Standalone { server } | Self::Server { server, .. } => Some(server),
            Self::Client { .. } => None,
        }
    }
}

impl Forwarder {
    /// Serves a request as `principal`, who was authorized for it.
    pub(crate) fn serve(&self, principal: Principal, mut request: Request<Body>) -> BoxFuture<'_, Response<Body>> {
        audit::note_admission(&principal);
        request.extensions_mut().insert(principal);
        match &self.role {
            Role::Standalone { .. } => request_id::scope(repetition::header::hashed(request.headers()), self.local(request)).boxed(),
            _ if exec_socket::is_socket(&request) => exec_socket::bridge(request, |request| self.route(request)).boxed(),
            _ => self.route(request).boxed(),
        }
    }

    async fn route(&self, mut request: Request<Body>) -> Response<Body> {
        match request.extensions_mut().remove::<Revocation>() {
            Some(revocation) => revocation.serve(request, |request| self.route_to_agent(request).boxed()).await,
            None => self.route_to_agent(request).boxed().await,
        }
    }

    async fn route_to_agent(&self, request: Request<Body>) -> Response<Body> {
        let target = Target::of(&request);
        match target.transfer() {
            Transfer::Session => return self.serve_session(request).await,
            Transfer::Program => return self.send_program(request).await,
            Transfer::Upload => return self.send_upload(request).boxed().await,
            Transfer::Message | Transfer::Archive => {}
        }
        let request = match with_node_id(&target, request).await {
            Ok(request) => request,
            Err(rejection) => return *rejection,
        };
        let served_by = match &self.role {
            Role::Server { server, .. } if needs_new_key(server, &request) || needs_leaders_memory(&target, &request) => ServedBy::Leader,
            Role::Server { .. } if crate::upgrades::needs_progress(&request) => ServedBy::Leader,
            _ => target.served_by(),
        };
        match (&self.role, served_by) {
            (Role::Server { server, .. }, ServedBy::Server | ServedBy::Leader) if detour::is_needed(server.raft(), &request) => {
                detour::serve(server.raft(), request, |request| self.serve_directly(&target, served_by, request).boxed()).boxed().await
            }
            _ => self.serve_directly(&target, served_by, request).await,
        }
    }

    async fn serve_directly(&self, target: &Target, served_by: ServedBy, request: Request<Body>) -> Response<Body> {
        match (&self.role, served_by) {
            (Role::Client { link }, _) => self.serve_on_client(link, target, request).await,
            (Role::Server { server, tunnels }, ServedBy::Node) => self.serve_node_request(server, tunnels, request).await,
            (Role::Server { server, .. }, ServedBy::Leader) => on_leader(server, request, |request| self.local(request)).await,
            (Role::Server { .. }, ServedBy::Server | ServedBy::Agent) | (Role::Standalone { .. }, _) => self.local(request).await,
        }
    }

    /// Serves a request with this agent's own API, as the principal in its extensions.
    pub(crate) async fn local(&self, request: Request<Body>) -> Response<Body> {
        self.repetitions.serve(&self.api, self.role.server(), request).await
    }

    async fn serve_node_request(&self, server: &Arc<Server>, tunnels: &Tunnels, request: Request<Body>) -> Response<Body> {
        if let Some(channel) = other_server(server, &request) {
            return node_response(wire::send(&channel, request, true)).await;
        }
        let mut node = self.node_of(server, &request);
        if node.is_none() && Target::of(&request).allocation().is_some() {
            // The allocation may have been placed a moment ago. Without a leader, the state of this server has to be enough.
            drop(read_barrier(server).await);
            node = self.node_of(server, &request);
        }
        let Some(node) = node else { return self.local(request).await };
        if self.local_node == Some(node) {
            return self.local(request).await;
        }
        if let Some(holder) = server.raft().members().into_iter().find(|member| holder_id(member.id) == node) {
            return match server.raft().channel_to(holder.id, &holder.address) {
                Some(channel) => node_response(wire::send(&channel, request, true)).await,
                None => self.local(request).await,
            };
        }
        // The tunnel of a revoked node may still be open.
        let is_member = server.store().load().security().admits(&Identity::client(node));
        let own = tunnels.get(node).filter(|_| is_member);
        let was_forwarded = request.headers().contains_key(FORWARDED);
        let buffered = match BufferedRequest::read(request).await {
            Ok(buffered) => buffered,
            Err(rejection) => return *rejection,
        };
        // The node may have moved to another server, and its tunnel here may be dead. Other servers are therefore asked too, but a request
        // that changes something is sent only once.
        let asks_others = !was_forwarded && (own.is_none() || buffered.method == Method::GET);
        let after = if own.is_some() { HEDGE_DELAY } else { Duration::ZERO };
        let ask = |channel: Channel, after| {
            let request = buffered.to_request();
            async move {
                tokio::time::sleep(after).await;
                node_response(wire::send(&channel, request, true)).await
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
    fn node_of(&self, server: &Server, request: &Request<Body>) -> Option<NodeId> {
        let query = request.uri().query().unwrap_or_default();
        let named = query_string::raw_value(query, "node_id").and_then(|id| id.parse().ok());
        named.or_else(|| Some(server.store().load().allocation(Target::of(request).allocation()?)?.node_id))
    }
}

/// Waits until the state of this server has every write that was acknowledged before.
pub(crate) async fn read_barrier(server: &Server) -> Result<(), ServerError> {
    server.raft().read_barrier(Consistency::Lease).boxed().await.map_err(ServerError::from)
}

/// Serves a request with `serve` if this server leads, and forwards it to the leader otherwise. Without a leader, this waits for at
/// most [`LEADER_WAIT`].
pub async fn on_leader<F: Future<Output = Response<Body>>>(
    server: &Server,
    request: Request<Body>,
    serve: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let raft = server.raft();
    let is_detour = ForwardedCaller::read(request.headers()).is_some_and(|caller| caller.is_detour);
    let is_last_hop = request.headers().contains_key(FORWARDED) && !is_detour;
    let buffered = match BufferedRequest::read(request).await {
        Ok(buffered) => buffered,
        Err(rejection) => return *rejection,
    };
    let begun = Instant::now();
    let mut deadline = begun + LEADER_WAIT;
    let mut term = raft.watch_term();
    loop {
        let attempted_at = Instant::now();
        if raft.holds_lease().await {
            let work = request_id::scope(buffered.id(), serve(buffered.to_request()));
            tokio::select! {
                response = work => if response.status() != StatusCode::SERVICE_UNAVAILABLE { return response },
                () = raft.quorum_is_lost(deadline) => {}
            }
            // This server no longer leads, or leads without a quorum. Its last proposals may or may not be committed. The request goes
            // to the next leader with the same id, so it is applied only once.
        }
        if is_last_hop {
            return no_leader();
        }
        if let Some((id, address)) = raft.leader()
            && let Some(channel) = raft.channel_to(id, &address)
        {
            tokio::select! {
                sent = wire::send_to_leader(&channel, buffered.to_request()) => match sent {
                    Ok(response) if !response.headers().contains_key(NOT_LEADER) => return response,
                    Ok(_) | Err(RpcError::Unreachable(_) | RpcError::Timeout(_)) => {}
                    Err(error) => return text(StatusCode::BAD_GATEWAY, error.to_string()),
                },
                // The request goes to the next leader with the same id.
                () = raft.leader_is_gone(id, deadline) => {}
            }
        }
        // The wait for a release must not use up the time for an election.
        if attempted_at.elapsed() >= LEADER_WAIT / 4 && wire::awaits_release(&buffered.uri) {
            deadline = (Instant::now() + LEADER_WAIT).min(begun + wire::timeout(&buffered.uri));
        }
        if Instant::now() >= deadline {
            if raft.is_out_of_space() {
                return no_leader().map(|_| Body::from("the disk of this server is full: it returns when you free some space"));
            }
            return no_leader();
        }
        // A new leader ends the pause.
        let _ = tokio::time::timeout(RETRY, term.changed()).await;
    }
}

/// The channel to the server that the request names with `server_id`. `None` if it names no other server.
fn other_server(server: &Server, request: &Request<Body>) -> Option<Channel> {
    let may_name_a_server = Target::of(request).has_parameter("server_id") && !request.headers().contains_key(FORWARDED);
    let query = request.uri().query().filter(|_| may_name_a_server)?;
    let asked = query_string::raw_value(query, "server_id")?;
    let raft = server.raft();
    let leader = raft.leader().map(|(id, _)| id);
    let region = &server.config().region;
    let is_meant = |id: u64, name: &str| {
        asked == name || asked == format!("{name}.{region}") || asked == id.to_string() || (asked == "leader" && leader == Some(id))
    };
    let member = raft.members().into_iter().find(|member| is_meant(member.id, &member.name))?;
    raft.channel_to(member.id, &member.address)
}

/// Adds the node to the query if only the body names it, as when Nomad's clients change a node's metadata.
async fn with_node_id(target: &Target, request: Request<Body>) -> Result<Request<Body>, Box<Response<Body>>> {
    let uri = request.uri();
    let is_named = uri.query().is_some_and(|query| query.contains("node_id="));
    if is_named || !matches!(*request.method(), Method::PUT | Method::POST) || !target.has_parameter("node_id") {
        return Ok(request);
    }
    let mut buffered = BufferedRequest::read(request).await?;
    let body: serde_json::Value = Budget::DEFAULT.parse(&buffered.body).unwrap_or_default();
    if let Some(id) = body["NodeID"].as_str().and_then(|id| id.parse::<NodeId>().ok()) {
        let query = buffered.uri.query().map_or_else(String::new, |query| format!("{query}&"));
        // Neither part needs escaping: the id was parsed, and the rest was already a query string.
        buffered.uri = format!("{}?{query}node_id={id}", buffered.uri.path()).parse().unwrap_or(buffered.uri);
    }
    Ok(buffered.to_request())
}

/// Returns the node's response, or the error text that clients know for an unreachable node.
async fn node_response(sending: impl Future<Output = Result<Response<Body>, RpcError>>) -> Response<Body> {
    match tokio::time::timeout(HEAD_TIMEOUT, sending).await {
        Ok(Ok(response)) => response,
        _ => no_path(),
    }
}

fn no_path() -> Response<Body> {
    let mut response = text(StatusCode::NOT_FOUND, NO_PATH_TO_NODE);
    response.headers_mut().insert(NO_PATH, HeaderValue::from_static("1"));
    response
}

/// Distinguishes "the node is not connected here" from a 404 of the node itself.
const NO_PATH: axum::http::HeaderName = axum::http::HeaderName::from_static("x-pannier-no-path");

fn is_no_path(response: &Response<Body>) -> bool {
    response.headers().contains_key(NO_PATH)
}

/// Only the leader knows when it has read the DNS records, and how far transfers are. A stale or blocking read stays on this server.
fn needs_leaders_memory(target: &Target, request: &Request<Body>) -> bool {
    let is_such_read = |template: &str| matches!(template, "/v1/ingress/addresses" | "/v1/job/{*id}/fleet");
    let mut parameters = query_string::raw_pairs(request.uri().query().unwrap_or_default());
    target.route.is_some_and(|route| is_such_read(route.template)) && !parameters.any(|(name, _)| name == "stale" || name == "index")
}

/// The first read of the key set adds an RSA key, which only the leader can do. Without a leader, each server sends the keys that it has.
fn needs_new_key(server: &Server, request: &Request<Body>) -> bool {
    request.uri().path() == "/.well-known/jwks.json"
        && AddRsaKey::is_needed(&server.store().load())
        && server.raft().leader().is_some()
        && server.raft().staleness() < LEADER_WAIT
}
