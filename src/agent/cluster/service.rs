//! Routes requests that arrive over mTLS, and checks which members may send them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Method, Request, Response};

use super::membership::Membership;
use super::messages::{
    ADD_MEMBER, ANNOUNCE, AUTHORITIES, AWAIT_AUTHORITIES, AWAIT_SERVERS, BOOT, CHECK_BOOT, JOIN, PEER_STATUS, REACHED, RENEW, REPORT_CLONE,
    SERVERS,
};
use crate::upgrade::sender::{self, ProgramSender};
use pannier_front::{API_PREFIX, Front, Tunnels};
use pannier_model::boot::BootId;
use pannier_model::security::Identity;
use pannier_model::{NodeId, metered_link};
use pannier_rpc::node_link::path::PREFIX as NODE_PREFIX;
use pannier_rpc::relay::{self, RelayHub};
use pannier_rpc::{Body, Caller, Handler, RpcError};
use pannier_server::node_link::LocalLink;

const RAFT_PREFIX: &str = "/v1/raft/";

/// Size limit of small messages, in bytes. A certificate request fits.
const SMALL: usize = 64 * 1024;

/// How often the server looks for the change that a node with a metered link waits for.
const CHANGE_INTERVAL: Duration = Duration::from_secs(15);

/// Answers requests of other members.
pub struct ClusterService {
    pub membership: Arc<Membership>,
    pub link: LocalLink,
    pub tunnels: Arc<Tunnels>,
    pub front: Arc<Front>,
    pub relay: Arc<RelayHub>,
    pub programs: Arc<ProgramSender>,
    pub boot: BootId,
}

impl Handler for ClusterService {
    fn handle(self: Arc<Self>, caller: Caller, mut request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        let forbidden = |reason: &str| std::future::ready(pannier_rpc::rejection(&RpcError::Forbidden(reason.to_owned()))).boxed();
        let path = request.uri().path();
        if path == JOIN {
            return async move { pannier_rpc::respond(request, SMALL, |join| self.membership.join(caller, join)).await }.boxed();
        }
        let Some(identity) = caller.identity else {
            return forbidden("a certificate of this cluster is needed: join first");
        };
        if !self.membership.server.store().load().security().admits(&identity) {
            return std::future::ready(pannier_rpc::rejection(&RpcError::revocation())).boxed();
        }
        // Every node has such requests open at all times. Their future must not have the size of the largest other request.
        if path.starts_with(NODE_PREFIX) {
            request.extensions_mut().insert(caller);
            return self.link.clone().handle_incoming(identity, request);
        }
        self.handle_member(caller, identity, request).boxed()
    }
}

impl ClusterService {
    async fn handle_member(self: Arc<Self>, caller: Caller, identity: Identity, request: Request<Incoming>) -> Response<Body> {
        let path = request.uri().path();
        if request.method() == Method::CONNECT {
            let named = || request.headers().get(pannier_rpc::NODE_HEADER)?.to_str().ok()?.parse().ok();
            let node = if identity.is_server() { named() } else { identity.node() };
            return match node {
                Some(node) => self.attach(node, request),
                None => pannier_rpc::rejection(&RpcError::Forbidden("only nodes attach".to_owned())),
            };
        }
        if path.starts_with(API_PREFIX) {
            return self.front.serve_member(identity, caller.address.ip(), request).await;
        }
        match path {
            relay::PATH => {
                let hub = Arc::clone(&self.relay);
                hub.serve(caller, request, Box::new(move || self.membership.server.store().load().security().admits(&identity)))
            }
            RENEW => pannier_rpc::respond(request, SMALL, |renew| async move { self.membership.renew(caller, &renew).await }).await,
            AUTHORITIES => pannier_rpc::respond(request, SMALL, |(): ()| async move { Ok(self.membership.authorities()) }).await,
            SERVERS => pannier_rpc::respond(request, SMALL, |(): ()| async move { Ok(self.membership.servers()) }).await,
            AWAIT_SERVERS => {
                let changed = |known: Vec<String>| await_change(move || self.membership.servers() != known);
                pannier_rpc::respond(request, SMALL, changed).await
            }
            AWAIT_AUTHORITIES => {
                let changed = |known: Vec<Vec<u8>>| await_change(move || self.membership.authorities() != known);
                pannier_rpc::respond(request, SMALL, changed).await
            }
            sender::PATH => {
                let answer = |(node, asked): (NodeId, pannier_transfer::Request)| self.programs.answer(identity, node, asked).boxed();
                pannier_rpc::respond(request, SMALL, answer).await
            }
            CHECK_BOOT => pannier_rpc::respond(request, SMALL, |claim| self.membership.check_boot(identity, claim)).await,
            REPORT_CLONE => pannier_rpc::respond(request, SMALL, |claim| self.membership.report_clone(identity, claim)).await,
            _ if !identity.is_server() => {
                pannier_rpc::rejection(&RpcError::Forbidden(format!("{path} is for servers, this is the certificate of {identity}")))
            }
            ANNOUNCE => pannier_rpc::respond(request, SMALL, |announcement| self.membership.announce(caller, announcement)).await,
            ADD_MEMBER => pannier_rpc::respond(request, SMALL, |(node, key)| self.membership.add_member(node, key, true)).await,
            BOOT => pannier_rpc::respond(request, SMALL, |(): ()| async move { Ok(self.boot) }).await,
            REACHED => {
                let reached = |(): ()| async move { Ok(self.membership.server.raft().builds().await.into_keys().collect::<Vec<u64>>()) };
                pannier_rpc::respond(request, SMALL, reached).await
            }
            PEER_STATUS => pannier_rpc::respond(request, SMALL, |(): ()| async move { Ok(self.membership.peer_status()) }).await,
            _ if path.starts_with(RAFT_PREFIX) => self.membership.server.raft().handle(request).await,
            other => pannier_rpc::rejection(&RpcError::Unknown(other.to_owned())),
        }
    }

    fn attach(self: Arc<Self>, node: NodeId, request: Request<Incoming>) -> Response<Body> {
        let (response, upgrading) = pannier_rpc::tunnel_of(request);
        // The upgrade completes or fails as soon as the response is sent.
        pannier_util::task::detach(async move {
            match upgrading.await {
                Ok(stream) => self.tunnels.insert(node, pannier_rpc::tunnel_channel(stream, format!("node {node}"))),
                Err(error) => tracing::debug!(%node, %error, "a node could not attach"),
            }
        });
        response
    }
}

async fn await_change(has_changed: impl Fn() -> bool) -> Result<(), RpcError> {
    let began = tokio::time::Instant::now();
    while !has_changed() && began.elapsed() < metered_link::POLL {
        tokio::time::sleep(CHANGE_INTERVAL).await;
    }
    Ok(())
}
