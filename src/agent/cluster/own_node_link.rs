//! The link of the node in a server's process. It uses that server while it is in contact with the leader, and otherwise any other one.
//!
//! Each heartbeat tries the own server first, and the path that answers it carries all other calls.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, FusedFuture as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::attach::keep_attached;
use pannier_front::Front;
use pannier_model::cluster_network::NetworkReport;
use pannier_model::download::{DownloadKey, DownloadStatus};
use pannier_model::job_keys::{KeyReply, KeyRequest};
use pannier_model::node_usage::NodeUsage;
use pannier_model::registry_login::{LoginsRequest, RegistryLogin};
use pannier_model::{AllocId, AllocationUpdate, Node, NodeId};
use pannier_raft::LEADER_WAIT;
use pannier_rpc::cluster_network::{FeedVersion, NetworkUpdate};
use pannier_rpc::ingress::{IngressReport, TableVersion};
use pannier_rpc::node_data::{DataBatch, Followed};
use pannier_rpc::restart_turn::TurnRequest;
use pannier_rpc::route_change::RouteChange;
use pannier_rpc::stored_files::InputTransfer;
use pannier_rpc::transfers::TransferReport;
use pannier_rpc::volumes::VolumeReport;
use pannier_rpc::{AssignmentBatch, Channel, HeartbeatReply, LinkError, NodeLink, RemoteLink, TokenRequest, WorkloadToken};
use pannier_server::node_link::LocalLink;
use pannier_tls::TlsContext;

/// A heartbeat without a response also goes to another server after this time. It then arrives before the node becomes suspect.
const HEARTBEAT_DELAY: Duration = Duration::from_millis(600);

/// The same for a registration, which waits for the disks of the servers.
const REGISTRATION_DELAY: Duration = Duration::from_secs(2);

/// How often a registration that waits for a leader is tried again.
const LEADER_RETRY: Duration = Duration::from_millis(200);

/// The node also uses another server for a moment during an election. That needs neither a tunnel nor a warning.
const TUNNEL_DELAY: Duration = Duration::from_secs(3);

type Reply = Result<HeartbeatReply, LinkError>;

pub struct OwnNodeLink {
    local: LocalLink,
    /// Created at its first use.
    remote: OnceLock<Arc<RemoteLink>>,
    is_remote: watch::Sender<bool>,
    tls: TlsContext,
    /// The servers that this one joins, for the time in which its log names none.
    joined: Vec<String>,
}

impl OwnNodeLink {
    pub fn new(local: LocalLink, tls: TlsContext, joined: Vec<String>) -> Self {
        Self { local, remote: OnceLock::new(), is_remote: watch::Sender::new(false), tls, joined }
    }

    /// Keeps a tunnel open while the node uses another server, so that its logs and files can be reached. Never returns.
    pub async fn keep_attached(self: Arc<Self>, node: NodeId, front: Arc<Front>) {
        let mut is_remote = self.is_remote.subscribe();
        loop {
            let remote = self.remote.get().filter(|_| *is_remote.borrow_and_update());
            let attached = async {
                let Some(remote) = remote else { return std::future::pending().await };
                sleep(TUNNEL_DELAY).await;
                tracing::warn!(
                    "this server has no contact with the leader, so its node uses another one; check the firewalls between them"
                );
                keep_attached(Arc::clone(remote), Arc::clone(&front), Some(node)).await;
            };
            tokio::select! {
                _ = is_remote.changed() => {}
                () = attached => {}
            }
        }
    }

    fn current(&self) -> &dyn NodeLink {
        match self.remote.get() {
            Some(remote) if *self.is_remote.borrow() => &**remote,
            _ => &self.local,
        }
    }

    /// The link to the other servers. `None` if there are none, or if they would only forward to this one.
    fn others(&self) -> Option<&RemoteLink> {
        let raft = self.local.0.raft();
        let members = raft.members();
        let channels = members.iter().filter_map(|member| raft.channel_to(member.id, &member.address));
        let addresses: Vec<String> =
            if members.is_empty() { self.joined.clone() } else { channels.map(|channel| channel.address().to_owned()).collect() };
        if addresses.is_empty() || (raft.is_leader() && raft.staleness().is_zero()) {
            return None;
        }
        if let Some(remote) = self.remote.get() {
            remote.set_servers(addresses);
            return Some(remote);
        }
        let remote = RemoteLink::new(self.tls.clone(), addresses)?.of_server();
        Some(self.remote.get_or_init(|| Arc::new(remote)))
    }

    /// Returns the leader's reply by the path that delivers it first, and chooses that path. The other servers are asked after `delay`.
    async fn race<'a>(
        &'a self,
        local: BoxFuture<'a, Reply>,
        delay: Duration,
        ask: impl FnOnce(&'a RemoteLink) -> BoxFuture<'a, Reply>,
    ) -> Reply {
        let remote = async {
            sleep(delay).await;
            let reply = ask(self.others()?).await;
            (!matches!(reply, Err(LinkError::NoLeader | LinkError::Unreachable(_) | LinkError::Refused(_)))).then_some(reply)
        };
        let mut remote = pin!(remote.fuse());
        let (reply, is_remote) = tokio::select! {
            biased;
            reply = local => match reply {
                Err(LinkError::NoLeader) if !remote.is_terminated() => (remote.await.ok_or(LinkError::NoLeader)?, true),
                reply => (reply, false),
            },
            Some(reply) = &mut remote => (reply, true),
        };
        self.is_remote.send_if_modified(|before| std::mem::replace(before, is_remote) != is_remote);
        reply
    }

    async fn register_locally(&self, node: Node) -> Reply {
        let deadline = Instant::now() + LEADER_WAIT;
        loop {
            match self.local.register(node.clone()).await {
                Err(LinkError::NoLeader) if Instant::now() < deadline => sleep(LEADER_RETRY).await,
                reply => return reply,
            }
        }
    }

    /// Repeats a call that waits for news whenever the path changes. On the old path, it would wait in vain.
    async fn poll<'a, T>(&'a self, mut call: impl FnMut() -> BoxFuture<'a, T>) -> T {
        let mut is_remote = self.is_remote.subscribe();
        loop {
            tokio::select! {
                biased;
                response = call() => return response,
                _ = is_remote.changed() => {}
            }
        }
    }
}

impl NodeLink for OwnNodeLink {
    fn relay_servers(&self) -> Vec<Channel> {
        self.local.relay_servers()
    }

    fn register(&self, node: Node) -> BoxFuture<'_, Reply> {
        self.race(self.register_locally(node.clone()).boxed(), REGISTRATION_DELAY, move |remote| remote.register(node)).boxed()
    }

    fn heartbeat(&self, node: NodeId) -> BoxFuture<'_, Reply> {
        self.race(self.local.heartbeat(node), HEARTBEAT_DELAY, move |remote| remote.heartbeat(node)).boxed()
    }

    fn assignments(&self, node: NodeId, after: u64) -> BoxFuture<'_, Result<AssignmentBatch, LinkError>> {
        self.poll(move || self.current().assignments(node, after)).boxed()
    }

    fn follow(&self, node: NodeId, followed: Followed) -> BoxFuture<'_, Result<DataBatch, LinkError>> {
        self.poll(move || self.current().follow(node, followed.clone())).boxed()
    }

    fn route_change(&self, node: NodeId, known: TableVersion) -> BoxFuture<'_, Result<Option<RouteChange>, LinkError>> {
        self.poll(move || self.current().route_change(node, known)).boxed()
    }

    fn network_update(&self, node: NodeId, known: FeedVersion) -> BoxFuture<'_, Result<NetworkUpdate, LinkError>> {
        self.poll(move || self.current().network_update(node, known)).boxed()
    }

    fn token(&self, node: NodeId, request: TokenRequest) -> BoxFuture<'_, Result<WorkloadToken, LinkError>> {
        self.current().token(node, request)
    }

    fn restart_turn(&self, node: NodeId, request: TurnRequest) -> BoxFuture<'_, Result<bool, LinkError>> {
        self.current().restart_turn(node, request)
    }

    fn registry_logins(&self, node: NodeId, request: LoginsRequest) -> BoxFuture<'_, Result<Vec<RegistryLogin>, LinkError>> {
        self.current().registry_logins(node, request)
    }

    fn input_transfer(&self, node: NodeId, transfer: InputTransfer) -> BoxFuture<'_, Result<pannier_transfer::Reply, LinkError>> {
        self.current().input_transfer(node, transfer)
    }

    fn keys(&self, node: NodeId, request: KeyRequest) -> BoxFuture<'_, Result<KeyReply, LinkError>> {
        self.current().keys(node, request)
    }

    fn report_ingress(&self, node: NodeId, report: IngressReport) -> BoxFuture<'_, Result<(), LinkError>> {
        self.current().report_ingress(node, report)
    }

    fn is_drained(&self, node: NodeId, allocation: AllocId) -> BoxFuture<'_, Result<bool, LinkError>> {
        self.current().is_drained(node, allocation)
    }

    fn report_download(&self, key: DownloadKey, status: DownloadStatus) -> BoxFuture<'_, Result<(), LinkError>> {
        self.current().report_download(key, status)
    }

    fn report_volumes(&self, node: NodeId, report: VolumeReport) -> BoxFuture<'_, Result<(), LinkError>> {
        self.current().report_volumes(node, report)
    }

    fn report_transfers(&self, node: NodeId, reports: Vec<TransferReport>) -> BoxFuture<'_, Result<(), LinkError>> {
        self.current().report_transfers(node, reports)
    }

    fn report_usage(&self, node: NodeId, usage: NodeUsage) -> BoxFuture<'_, Result<(), LinkError>> {
        self.current().report_usage(node, usage)
    }

    fn report_network(&self, node: NodeId, report: NetworkReport) -> BoxFuture<'_, Result<(), LinkError>> {
        self.current().report_network(node, report)
    }

    fn update_allocations(&self, node: NodeId, updates: Vec<AllocationUpdate>) -> BoxFuture<'_, Result<(), LinkError>> {
        self.current().update_allocations(node, updates)
    }
}
