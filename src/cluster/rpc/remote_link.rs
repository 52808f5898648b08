//! The connection of a node to a server over the network. If that server fails, the node moves to another one.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::cluster_network::{FeedVersion, NetworkUpdate};
use super::ingress::{IngressReport, TableVersion};
use super::node_data::{DataBatch, Followed};
use super::node_link::path;
use super::restart_turn::TurnRequest;
use super::route_change::RouteChange;
use super::stored_files::InputTransfer;
use super::transfers::TransferReport;
use super::volumes::VolumeReport;
use super::{AssignmentBatch, Channel, HeartbeatReply, LinkError, NodeLink, PackedBatch, RpcError, TokenRequest, WorkloadToken};
use pannier_model::cluster_network::NetworkReport;
use pannier_model::download::{DownloadKey, DownloadStatus};
use pannier_model::job_keys::{KeyReply, KeyRequest};
use pannier_model::node_usage::NodeUsage;
use pannier_model::registry_login::{LoginsRequest, RegistryLogin};
use pannier_model::standby::StandbyReport;
use pannier_model::{AllocId, AllocationUpdate, Node, NodeId, metered_link};
use pannier_tls::TlsContext;
use pannier_util::random::random_u128;
use pannier_util::sync::lock;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Must be longer than a server waits for news.
const POLL_TIMEOUT: Duration = Duration::from_secs(75);

const METERED_POLL_TIMEOUT: Duration = metered_link::POLL.saturating_add(POLL_TIMEOUT);

/// After a failure a node waits for a random time up to this. When a server dies, its nodes then do not all move to the next one at once.
const SPREAD: Duration = Duration::from_millis(500);

/// A heartbeat without a response also goes to another server after this time, or after two round trips if that is longer. It then arrives
/// before the node becomes suspect.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(600);

/// A new connection costs as much as ten heartbeats, so a lost packet or a modem that wakes up must not cause one.
const METERED_HEDGE_DELAY: Duration = Duration::from_secs(5);

type Response<A> = Result<Result<A, LinkError>, RpcError>;

/// Sends each call to the current server.
pub struct RemoteLink {
    dial: Box<dyn Fn(&str) -> Channel + Send + Sync>,
    servers: Mutex<Servers>,
    moved: Notify,
    is_of_server: bool,
    is_metered: bool,
}

struct Servers {
    /// `host:port`; never empty.
    addresses: Vec<String>,
    current: Channel,
    /// The duration of the last heartbeat that the current server responded to first.
    round_trip: Duration,
}

impl Servers {
    /// The address that follows `address` in the list.
    fn after(&self, address: &str) -> String {
        let at = self.addresses.iter().position(|other| other == address);
        self.addresses[at.map_or(0, |at| (at + 1) % self.addresses.len())].clone()
    }
}

impl RemoteLink {
    /// Starts at a random position in `addresses`, so that nodes spread over the servers. `None` if there are no addresses.
    pub fn new(tls: TlsContext, addresses: Vec<String>) -> Option<Self> {
        Self::through(move |address| Channel::new(address, tls.clone(), None), addresses)
    }

    /// Like [`Self::new`], for a node with a metered link.
    pub fn metered(tls: TlsContext, addresses: Vec<String>) -> Option<Self> {
        let link = Self::through(move |address| Channel::metered(address, tls.clone()), addresses)?;
        Some(Self { is_metered: true, ..link })
    }

    /// Like [`Self::new`], with channels created by `dial`.
    pub fn through(dial: impl Fn(&str) -> Channel + Send + Sync + 'static, mut addresses: Vec<String>) -> Option<Self> {
        if addresses.is_empty() {
            return None;
        }
        let start = (random_u128() % addresses.len() as u128) as usize;
        addresses.rotate_left(start);
        let current = dial(&addresses[0]);
        Some(Self {
            dial: Box::new(dial),
            servers: Mutex::new(Servers { addresses, current, round_trip: Duration::ZERO }),
            moved: Notify::new(),
            is_of_server: false,
            is_metered: false,
        })
    }

    /// Makes this the link of a node that uses the certificate of the server in its process.
    #[must_use]
    pub fn of_server(self) -> Self {
        Self { is_of_server: true, ..self }
    }

    fn target<'a>(&self, route: &'a str) -> Cow<'a, str> {
        if self.is_of_server { format!("{route}?{}", path::OWN_NODE).into() } else { route.into() }
    }

    pub fn is_metered(&self) -> bool {
        self.is_metered
    }

    /// The time-out of a request that waits for a change.
    pub fn poll_timeout(&self) -> Duration {
        if self.is_metered { METERED_POLL_TIMEOUT } else { POLL_TIMEOUT }
    }

    fn min_hedge_delay(&self) -> Duration {
        if self.is_metered { METERED_HEDGE_DELAY } else { MIN_HEDGE_DELAY }
    }

    /// A new channel of the kind that this link uses.
    pub fn channel_to(&self, address: &str) -> Channel {
        (self.dial)(address)
    }

    /// The channel to the current server.
    pub fn channel(&self) -> Channel {
        lock(&self.servers).current.clone()
    }

    /// Replaces the list of servers. The current server stays in use.
    pub fn set_servers(&self, mut addresses: Vec<String>) {
        addresses.retain(|address| !address.is_empty());
        if !addresses.is_empty() {
            lock(&self.servers).addresses = addresses;
        }
    }

    /// Moves to the next server, unless another call has already moved away from `failed`.
    pub fn move_on(&self, failed: &Channel) {
        let next = lock(&self.servers).after(failed.address());
        if next != failed.address() {
            self.move_to(failed, (self.dial)(&next));
        }
    }

    /// Like [`Self::move_on`], to a given server.
    pub fn move_to(&self, failed: &Channel, next: Channel) {
        let mut servers = lock(&self.servers);
        if servers.current.address() == failed.address() {
            tracing::info!(from = failed.address(), to = next.address(), "moving to another server");
            servers.current = next;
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

    /// Sends a call to the current server. It fails when the node moves to another one.
    async fn call<Q, A>(&self, path: &str, message: Q, timeout: Duration) -> Result<A, LinkError>
    where
        Q: Serialize + DeserializeOwned,
        A: Serialize + DeserializeOwned,
    {
        let channel = self.channel();
        let calling = async { self.settle(&channel, channel.call(&self.target(path), message, timeout).await).await };
        tokio::select! {
            biased;
            result = calling => result,
            () = self.left(&channel) => {
                spread().await;
                Err(LinkError::Unreachable(format!("{} does not answer any more", channel.address())))
            }
        }
    }

    /// Converts the response of a server, and moves to another server if this one is of no use.
    async fn settle<A>(&self, channel: &Channel, response: Response<A>) -> Result<A, LinkError> {
        let error = match response {
            // That server may be cut off from the others.
            Ok(Err(error @ (LinkError::NoLeader | LinkError::Unreachable(_)))) => error,
            Ok(result) => return result,
            // A server with an older release answers all other requests, so the node stays with it.
            Err(error @ RpcError::Unknown(_)) => return Err(LinkError::Refused(format!("{}: {error}", channel.address()))),
            Err(RpcError::Forbidden(reason)) => LinkError::Refused(reason),
            Err(error) => LinkError::Unreachable(error.to_string()),
        };
        // The pause comes first: `call` cancels this function when the node moves, and the error would be lost.
        spread().await;
        self.move_on(channel);
        Err(error)
    }

    /// Sends a heartbeat to the current server and, while no response comes, also to others. A short time-out would find a dead server as
    /// quickly, but no heartbeat would ever succeed on a slow link.
    async fn hedged_heartbeat(&self, node: NodeId) -> Result<HeartbeatReply, LinkError> {
        let (current, began) = (self.channel(), Instant::now());
        let mut first = pin!(self.send_heartbeat(&current, node));
        let (other, reply, round_trip) = tokio::select! {
            biased;
            response = &mut first => {
                if matches!(response, Ok(Ok(_))) {
                    lock(&self.servers).round_trip = began.elapsed();
                }
                return self.settle(&current, response).await;
            }
            delivered = self.hedge(&current, node) => delivered,
        };
        if other.address() == current.address() {
            return Ok(reply);
        }
        // Moving ends sessions and downloads. So the node stays if only its connection is congested, or if the server was just late.
        let fresh = (self.dial)(current.address());
        let responds = tokio::select! {
            biased;
            Ok(Ok(_)) = &mut first => true,
            Ok(Ok(_)) = self.send_heartbeat(&fresh, node) => true,
            () = tokio::time::sleep(self.min_hedge_delay() + round_trip * 2) => false,
        };
        if !responds {
            self.move_to(&current, other);
        }
        Ok(reply)
    }

    async fn send_heartbeat(&self, channel: &Channel, node: NodeId) -> Response<HeartbeatReply> {
        channel.call(&self.target(path::HEARTBEAT), node, CALL_TIMEOUT).await
    }

    /// Sends heartbeats over new connections, to one server after another, until one succeeds. Returns its channel, reply and duration.
    async fn hedge(&self, current: &Channel, node: NodeId) -> (Channel, HeartbeatReply, Duration) {
        let mut delay = (lock(&self.servers).round_trip * 2).max(self.min_hedge_delay());
        let mut address = current.address().to_owned();
        let mut attempts = FuturesUnordered::new();
        let mut timer = pin!(tokio::time::sleep(delay));
        loop {
            tokio::select! {
                biased;
                Some(delivered) = attempts.next() => match delivered {
                    Some(delivered) => return delivered,
                    None => continue,
                },
                () = &mut timer => {}
            }
            address = lock(&self.servers).after(&address);
            let (channel, began) = ((self.dial)(&address), Instant::now());
            attempts.push(async move {
                let reply = self.send_heartbeat(&channel, node).await.ok()?.ok()?;
                Some((channel, reply, began.elapsed()))
            });
            delay += delay / 2;
            timer.as_mut().reset(began + delay);
        }
    }

    /// A lease may end before the node has moved away from a dead server. So a request that the leader has not answered soon also goes to
    /// all other servers. It never moves the node: during an election, the next server may be the dead one.
    async fn ask_for_lease(&self, node: NodeId, request: StandbyReport) -> Result<(), LinkError> {
        let current = self.channel();
        let mut others = lock(&self.servers).addresses.clone();
        others.retain(|address| address != current.address());
        let delay = (lock(&self.servers).round_trip * 2).max(self.min_hedge_delay());
        let request = &request;
        let mut attempts = FuturesUnordered::new();
        attempts.push(self.send_lease_request(current, node, request).boxed());
        for address in others {
            attempts.push(Box::pin(async move {
                tokio::time::sleep(delay).await;
                self.send_lease_request((self.dial)(&address), node, request).await
            }));
        }
        let mut failure = LinkError::NoLeader;
        while let Some(response) = attempts.next().await {
            failure = match response {
                Ok(Err(error @ (LinkError::NoLeader | LinkError::Unreachable(_)))) => error,
                Ok(result) => return result,
                Err(error) => LinkError::Unreachable(error.to_string()),
            };
        }
        Err(failure)
    }

    async fn send_lease_request(&self, channel: Channel, node: NodeId, request: &StandbyReport) -> Response<()> {
        channel.call(&self.target(path::VOLUME_REPORT), (node, VolumeReport::Standby(request.clone())), CALL_TIMEOUT).await
    }
}

async fn spread() {
    tokio::time::sleep(SPREAD.mul_f64((random_u128() % 1024) as f64 / 1024.0)).await;
}

impl NodeLink for RemoteLink {
    fn relay_servers(&self) -> Vec<Channel> {
        lock(&self.servers).addresses.iter().map(|address| (self.dial)(address)).collect()
    }

    fn register(&self, node: Node) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>> {
        self.call(path::REGISTER, node, CALL_TIMEOUT).boxed()
    }

    fn heartbeat(&self, node: NodeId) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>> {
        self.hedged_heartbeat(node).boxed()
    }

    fn assignments(&self, node: NodeId, after: u64) -> BoxFuture<'_, Result<AssignmentBatch, LinkError>> {
        async move {
            let packed: PackedBatch = self.call(path::ASSIGNMENTS, (node, after), self.poll_timeout()).await?;
            packed.unpack().map_err(|error| LinkError::Unreachable(error.to_string()))
        }
        .boxed()
    }

    fn follow(&self, node: NodeId, followed: Followed) -> BoxFuture<'_, Result<DataBatch, LinkError>> {
        self.call(path::DATA, (node, followed), self.poll_timeout()).boxed()
    }

    fn token(&self, node: NodeId, request: TokenRequest) -> BoxFuture<'_, Result<WorkloadToken, LinkError>> {
        self.call(path::TOKEN, (node, request), CALL_TIMEOUT).boxed()
    }

    fn restart_turn(&self, node: NodeId, request: TurnRequest) -> BoxFuture<'_, Result<bool, LinkError>> {
        self.call(path::RESTART_TURN, (node, request), CALL_TIMEOUT).boxed()
    }

    fn registry_logins(&self, node: NodeId, request: LoginsRequest) -> BoxFuture<'_, Result<Vec<RegistryLogin>, LinkError>> {
        self.call(path::REGISTRY_LOGINS, (node, request), CALL_TIMEOUT).boxed()
    }

    fn input_transfer(&self, node: NodeId, transfer: InputTransfer) -> BoxFuture<'_, Result<pannier_transfer::Reply, LinkError>> {
        self.call(path::INPUT_TRANSFER, (node, transfer), POLL_TIMEOUT).boxed()
    }

    fn keys(&self, node: NodeId, request: KeyRequest) -> BoxFuture<'_, Result<KeyReply, LinkError>> {
        self.call(path::KEYS, (node, request), CALL_TIMEOUT).boxed()
    }

    fn route_change(&self, node: NodeId, known: TableVersion) -> BoxFuture<'_, Result<Option<RouteChange>, LinkError>> {
        self.call(path::ROUTE_CHANGE, (node, known), self.poll_timeout()).boxed()
    }

    fn report_ingress(&self, node: NodeId, report: IngressReport) -> BoxFuture<'_, Result<(), LinkError>> {
        self.call(path::INGRESS_REPORT, (node, report), CALL_TIMEOUT).boxed()
    }

    fn is_drained(&self, node: NodeId, allocation: AllocId) -> BoxFuture<'_, Result<bool, LinkError>> {
        self.call(path::DRAINED, (node, allocation), CALL_TIMEOUT).boxed()
    }

    fn report_download(&self, key: DownloadKey, status: DownloadStatus) -> BoxFuture<'_, Result<(), LinkError>> {
        self.call(path::DOWNLOAD_REPORT, (key, status), CALL_TIMEOUT).boxed()
    }

    fn report_transfers(&self, node: NodeId, reports: Vec<TransferReport>) -> BoxFuture<'_, Result<(), LinkError>> {
        self.call(path::TRANSFER_REPORT, (node, reports), CALL_TIMEOUT).boxed()
    }

    fn report_usage(&self, node: NodeId, usage: NodeUsage) -> BoxFuture<'_, Result<(), LinkError>> {
        self.call(path::USAGE_REPORT, (node, usage), CALL_TIMEOUT).boxed()
    }

    fn report_volumes(&self, node: NodeId, report: VolumeReport) -> BoxFuture<'_, Result<(), LinkError>> {
        match report {
            VolumeReport::Standby(request @ StandbyReport::Lease { .. }) => self.ask_for_lease(node, request).boxed(),
            _ => self.call(path::VOLUME_REPORT, (node, report), CALL_TIMEOUT).boxed(),
        }
    }

    fn network_update(&self, node: NodeId, known: FeedVersion) -> BoxFuture<'_, Result<NetworkUpdate, LinkError>> {
        self.call(path::NETWORK_UPDATE, (node, known), self.poll_timeout()).boxed()
    }

    fn report_network(&self, node: NodeId, report: NetworkReport) -> BoxFuture<'_, Result<(), LinkError>> {
        self.call(path::NETWORK_REPORT, (node, report), CALL_TIMEOUT).boxed()
    }

    fn update_allocations(&self, node: NodeId, updates: Vec<AllocationUpdate>) -> BoxFuture<'_, Result<(), LinkError>> {
        self.call(path::UPDATE, (node, updates), CALL_TIMEOUT).boxed()
    }
}

#[cfg(test)]
mod tests;
