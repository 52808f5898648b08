//! The connection of a node to a server over the network. If that server fails, the node moves to another one.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::node_data::{DataBatch, Followed};
use super::node_link::path;
use super::restart_turn::TurnRequest;
use super::{AssignmentBatch, Channel, HeartbeatReply, LinkError, NodeLink, PackedBatch, RpcError, TokenRequest, WorkloadToken};
use pannier_model::{AllocationUpdate, Node, NodeId};
use pannier_tls::TlsContext;
use pannier_util::random::random_u128;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Must be longer than a server waits for news.
const POLL_TIMEOUT: Duration = Duration::from_secs(75);

/// After a failure a node waits for a random time up to this. When a server dies, its nodes then do not all move to the next one at once.
const SPREAD: Duration = Duration::from_millis(500);

/// Sends each call to the current server.
pub struct RemoteLink {
    dial: Box<dyn Fn(&str) -> Channel + Send + Sync>,
    servers: Mutex<Servers>,
    moved: Notify,
}

struct Servers {
    /// `host:port`; never empty.
    addresses: Vec<String>,
    current: Channel,
}

impl RemoteLink {
    /// Starts at a random position in `addresses`, so that nodes spread over the servers. `None` if there are no addresses.
    pub fn new(tls: TlsContext, addresses: Vec<String>) -> Option<Self> {
        Self::through(move |address| Channel::new(address, tls.clone(), None), addresses)
    }

    /// Like [`Self::new`], with channels created by `dial`.
    pub fn through(dial: impl Fn(&str) -> Channel + Send + Sync + 'static, mut addresses: Vec<String>) -> Option<Self> {
        if addresses.is_empty() {
            return None;
        }
        let start = (random_u128() % addresses.len() as u128) as usize;
        addresses.rotate_left(start);
        let current = dial(&addresses[0]);
        Some(Self { dial: Box::new(dial), servers: Mutex::new(Servers { addresses, current }), moved: Notify::new() })
    }

    /// The channel to the current server.
    pub fn channel(&self) -> Channel {
        self.servers().current.clone()
    }

    /// Replaces the list of servers. The current server stays in use.
    pub fn set_servers(&self, mut addresses: Vec<String>) {
        addresses.retain(|address| !address.is_empty());
        if !addresses.is_empty() {
            self.servers().addresses = addresses;
        }
    }

    /// Moves to the next server, unless another call has already moved away from `failed`.
    pub fn move_on(&self, failed: &Channel) {
        let mut servers = self.servers();
        if servers.current.address() != failed.address() {
            return;
        }
        let at = servers.addresses.iter().position(|address| address == failed.address());
        let next = servers.addresses[at.map_or(0, |at| (at + 1) % servers.addresses.len())].clone();
        if next != failed.address() {
            tracing::info!(from = failed.address(), to = next, "moving to another server");
            servers.current = (self.dial)(&next);
            self.moved.notify_waiters();
        }
    }

    /// Waits until the node has moved away from the server of `channel`. A server that hangs keeps its connections open, so pending calls
    /// have to be cancelled by this.
    pub async fn left(&self, channel: &Channel) {
        loop {
            let moved = self.moved.notified();
            if self.channel().address() != channel.address() {
                return;
            }
            moved.await;
        }
    }

    async fn call<Q, A>(&self, path: &str, message: Q, timeout: Duration) -> Result<A, LinkError>
    where
        Q: Serialize + DeserializeOwned,
        A: Serialize + DeserializeOwned,
    {
        let channel = self.channel();
        let answered: Result<Result<A, LinkError>, RpcError> = channel.call(path, message, timeout).await;
        let error = match answered {
            // That server may be cut off from the others.
            Ok(Err(LinkError::NoLeader)) => LinkError::NoLeader,
            Ok(Err(LinkError::Unreachable(reason))) => LinkError::Unreachable(reason),
            Ok(result) => return result,
            // A server with an older release answers all other requests, so the node stays with it.
            Err(error @ RpcError::Unknown(_)) => return Err(LinkError::Refused(format!("{}: {error}", channel.address()))),
            Err(RpcError::Forbidden(reason)) => LinkError::Refused(reason),
            Err(error) => LinkError::Unreachable(error.to_string()),
        };
        // The pause comes first: `poll` cancels this call when the node moves, and its reason would be lost.
        spread().await;
        self.move_on(&channel);
        Err(error)
    }

    /// A call that the server answers when there is news. It fails when the node moves to another server.
    async fn poll<Q, A>(&self, path: &str, message: Q) -> Result<A, LinkError>
    where
        Q: Serialize + DeserializeOwned,
        A: Serialize + DeserializeOwned,
    {
        let channel = self.channel();
        tokio::select! {
            biased;
            answer = self.call(path, message, POLL_TIMEOUT) => answer,
            () = self.left(&channel) => {
                spread().await;
                Err(LinkError::Unreachable(format!("{} does not answer any more", channel.address())))
            }
        }
    }

    fn servers(&self) -> MutexGuard<'_, Servers> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn spread() {
    tokio::time::sleep(SPREAD.mul_f64((random_u128() % 1024) as f64 / 1024.0)).await;
}

impl NodeLink for RemoteLink {
    fn register(&self, node: Node) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>> {
        self.call(path::REGISTER, node, CALL_TIMEOUT).boxed()
    }

    fn heartbeat(&self, node: NodeId) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>> {
        self.call(path::HEARTBEAT, node, CALL_TIMEOUT).boxed()
    }

    fn assignments(&self, node: NodeId, after: u64) -> BoxFuture<'_, Result<AssignmentBatch, LinkError>> {
        async move {
            let packed: PackedBatch = self.poll(path::ASSIGNMENTS, (node, after)).await?;
            packed.unpack().map_err(|error| LinkError::Unreachable(error.to_string()))
        }
        .boxed()
    }

    fn follow(&self, node: NodeId, followed: Followed) -> BoxFuture<'_, Result<DataBatch, LinkError>> {
        self.poll(path::DATA, (node, followed)).boxed()
    }

    fn token(&self, node: NodeId, request: TokenRequest) -> BoxFuture<'_, Result<WorkloadToken, LinkError>> {
        self.call(path::TOKEN, (node, request), CALL_TIMEOUT).boxed()
    }

    fn restart_turn(&self, node: NodeId, request: TurnRequest) -> BoxFuture<'_, Result<bool, LinkError>> {
        self.call(path::RESTART_TURN, (node, request), CALL_TIMEOUT).boxed()
    }

    fn update_allocations(&self, node: NodeId, updates: Vec<AllocationUpdate>) -> BoxFuture<'_, Result<(), LinkError>> {
        self.call(path::UPDATE, (node, updates), CALL_TIMEOUT).boxed()
    }
}
