//! The server's side of node connections. The node in the same process calls it directly, and all others through `link_requests`.
//!
//! Nodes may ask any server. A server forwards changes to the leader, at most once. It answers assignments from its own state, and first
//! waits for that state to catch up where an old one would do harm.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::{Server, ServerError, cluster_network};
use pannier_model::cluster_network::NetworkReport;
use pannier_model::download::{DownloadKey, DownloadStatus};
use pannier_model::job_keys::{KeyReply, KeyRequest};
use pannier_model::node_usage::NodeUsage;
use pannier_model::plan::PlacementMetrics;
use pannier_model::registry_login::{LoginsRequest, RegistryLogin};
use pannier_model::{AllocId, Allocation, AllocationUpdate, Node, NodeId, NodeStatus, metered_link};
use pannier_raft::{Consistency, LEADER_WAIT};
use pannier_rpc::cluster_network::{FeedVersion, NetworkUpdate};
use pannier_rpc::ingress::{IngressReport, TableVersion};
use pannier_rpc::node_data::{DataBatch, Followed};
use pannier_rpc::node_link::path;
use pannier_rpc::restart_turn::TurnRequest;
use pannier_rpc::route_change::RouteChange;
use pannier_rpc::stored_files::InputTransfer;
use pannier_rpc::transfers::TransferReport;
use pannier_rpc::volumes::VolumeReport;
use pannier_rpc::{Assignment, AssignmentBatch, HeartbeatReply, LinkError, NodeLink, RpcError, TokenRequest, WorkloadToken};
use pannier_state::{State, Table};
use pannier_util::random::random_u128;

/// How long a request of a node waits for a change.
const POLL: Duration = Duration::from_secs(60);

/// Time-out for requests that are forwarded to the leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(8);

/// How often a heartbeat that waits for a leader is tried again.
const LEADER_RETRY: Duration = Duration::from_millis(200);

/// How long a leader may take to regain its lease. A busy leader may briefly miss answers of its followers.
const LEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long this server may take to catch up with a state that the node has seen on another server.
const CATCH_UP: Duration = Duration::from_secs(5);

impl Server {
    pub(crate) fn poll_time(&self, node: NodeId) -> Duration {
        if self.store().load().node(node).is_some_and(|row| row.is_metered) { metered_link::POLL } else { POLL }
    }
}

/// The link of the node in this process.
#[derive(Clone)]
pub struct LocalLink(pub Arc<Server>);

impl NodeLink for LocalLink {
    fn relay_servers(&self) -> Vec<pannier_rpc::Channel> {
        self.0.raft().new_channels()
    }

    fn register(&self, node: Node) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                self.check_contact()?;
                return self.forward(path::REGISTER, node).await;
            }
            let id = node.id;
            self.await_first_heartbeat(id);
            let complete = self.0.register_node(node).await.map_err(link_error)?;
            let reply = self.granted(id);
            self.await_first_heartbeat(id);
            Ok(HeartbeatReply { complete, ..reply })
        }
        .boxed()
    }

    fn heartbeat(&self, node: NodeId) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>> {
        async move {
            // The heartbeat waits for an election. An error would make every node move to another server.
            let deadline = Instant::now() + LEADER_WAIT;
            loop {
                match self.try_heartbeat(node).await {
                    Err(LinkError::NoLeader) if Instant::now() < deadline => tokio::time::sleep(LEADER_RETRY).await,
                    result => return result,
                }
            }
        }
        .boxed()
    }

    fn assignments(&self, node: NodeId, after: u64) -> BoxFuture<'_, Result<AssignmentBatch, LinkError>> {
        async move {
            // Boxed, so that its memory is free while the request waits.
            Box::pin(self.catch_up(after)).await?;
            let store = self.0.store();
            let mut changed = store.watch_node(node);
            let deadline = Instant::now() + self.0.poll_time(node);
            loop {
                changed.mark_unchanged();
                if has_changes(&store.load(), node, after) {
                    // When thousands of nodes have updates, each waits for its turn and then gets everything that came in the meantime.
                    self.0.push_turn().await;
                    return Ok(assignments_since(&self.0, &store.load(), node, after));
                }
                match tokio::time::timeout_at(deadline, changed.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_)) => return Err(LinkError::Unreachable("the server is shutting down".to_owned())),
                    Err(_) => return Ok(assignments_since(&self.0, &store.load(), node, after)),
                }
            }
        }
        .boxed()
    }

    fn follow(&self, node: NodeId, followed: Followed) -> BoxFuture<'_, Result<DataBatch, LinkError>> {
        self.0.follow(node, followed).boxed()
    }

    fn token(&self, node: NodeId, request: TokenRequest) -> BoxFuture<'_, Result<WorkloadToken, LinkError>> {
        async move {
            if self.0.lacks_key_for(node, &request) && !self.0.raft().is_leader() {
                return self.forward(path::TOKEN, (node, request)).await;
            }
            self.0.sign_token(node, &request).await
        }
        .boxed()
    }

    fn restart_turn(&self, node: NodeId, request: TurnRequest) -> BoxFuture<'_, Result<bool, LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::RESTART_TURN, (node, request)).await;
            }
            self.0.restart_turn(node, request).await
        }
        .boxed()
    }

    fn registry_logins(&self, node: NodeId, request: LoginsRequest) -> BoxFuture<'_, Result<Vec<RegistryLogin>, LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::REGISTRY_LOGINS, (node, request)).await;
            }
            let state = self.0.store().load();
            if !super::logins::is_needed(&state, node, &request.namespace, &request.registry) {
                return Err(LinkError::Refused("this node has no task of that namespace with an image from that registry".to_owned()));
            }
            self.0.registry_logins(&request.namespace, &request.registry, &request.repository).map_err(link_error)
        }
        .boxed()
    }

    fn input_transfer(&self, node: NodeId, transfer: InputTransfer) -> BoxFuture<'_, Result<pannier_transfer::Reply, LinkError>> {
        self.0.input_transfer(node, transfer).boxed()
    }

    fn keys(&self, node: NodeId, request: KeyRequest) -> BoxFuture<'_, Result<KeyReply, LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::KEYS, (node, request)).await;
            }
            self.0.use_keys(node, request).await.map_err(link_error)
        }
        .boxed()
    }

    fn route_change(&self, node: NodeId, known: TableVersion) -> BoxFuture<'_, Result<Option<RouteChange>, LinkError>> {
        async move {
            Box::pin(self.catch_up(known.index)).await?;
            self.0.next_route_change(node, known).await
        }
        .boxed()
    }

    fn report_ingress(&self, node: NodeId, report: IngressReport) -> BoxFuture<'_, Result<(), LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::INGRESS_REPORT, (node, report)).await;
            }
            self.0.record_ingress_report(node, report)
        }
        .boxed()
    }

    fn is_drained(&self, node: NodeId, allocation: AllocId) -> BoxFuture<'_, Result<bool, LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::DRAINED, (node, allocation)).await;
            }
            let (is_idle, ()) = tokio::join!(self.0.is_drained(allocation), Box::pin(self.0.wait_for_service_addresses(allocation)));
            Ok(is_idle)
        }
        .boxed()
    }

    fn report_download(&self, key: DownloadKey, status: DownloadStatus) -> BoxFuture<'_, Result<(), LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::DOWNLOAD_REPORT, (key, status)).await;
            }
            self.0.finish_download(key, status).await.map_err(link_error)
        }
        .boxed()
    }

    fn report_transfers(&self, node: NodeId, reports: Vec<TransferReport>) -> BoxFuture<'_, Result<(), LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::TRANSFER_REPORT, (node, reports)).await;
            }
            self.0.record_transfers(node, reports);
            Ok(())
        }
        .boxed()
    }

    fn report_usage(&self, node: NodeId, usage: NodeUsage) -> BoxFuture<'_, Result<(), LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::USAGE_REPORT, (node, usage)).await;
            }
            self.0.record_usage(node, usage);
            Ok(())
        }
        .boxed()
    }

    fn network_update(&self, node: NodeId, known: FeedVersion) -> BoxFuture<'_, Result<NetworkUpdate, LinkError>> {
        async move {
            Box::pin(self.catch_up(known.index)).await?;
            self.0.next_network_update(node, known).await
        }
        .boxed()
    }

    fn report_network(&self, node: NodeId, report: NetworkReport) -> BoxFuture<'_, Result<(), LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::NETWORK_REPORT, (node, report)).await;
            }
            self.0.record_network_report(node, report).await.map_err(link_error)
        }
        .boxed()
    }

    fn report_volumes(&self, node: NodeId, report: VolumeReport) -> BoxFuture<'_, Result<(), LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::VOLUME_REPORT, (node, report)).await;
            }
            self.0.record_volume_report(node, report).await.map_err(link_error)
        }
        .boxed()
    }

    fn update_allocations(&self, node: NodeId, updates: Vec<AllocationUpdate>) -> BoxFuture<'_, Result<(), LinkError>> {
        async move {
            if !self.0.raft().is_leader() {
                return self.forward(path::UPDATE, (node, updates)).await;
            }
            let updates = self.own(node, updates);
            super::late_reports::check(&self.0.store().load(), &updates)?;
            self.0.report(updates).await.map_err(link_error)
        }
        .boxed()
    }
}

impl LocalLink {
    async fn forward<Q, A>(&self, path: &str, message: Q) -> Result<A, LinkError>
    where
        Q: Serialize + DeserializeOwned,
        A: Serialize + DeserializeOwned,
    {
        let raft = self.0.raft();
        let (id, address) = raft.leader().ok_or(LinkError::NoLeader)?;
        let leader = raft.channel_to(id, &address).ok_or(LinkError::NoLeader)?;
        let response = tokio::select! {
            biased;
            response = leader.call(path, message, FORWARD_TIMEOUT) => response,
            // A dead machine closes no connection.
            () = raft.leader_is_gone(id, Instant::now() + FORWARD_TIMEOUT) => return Err(LinkError::NoLeader),
        };
        response.map_err(|error| match error {
            RpcError::Failed(reason) => LinkError::Refused(reason),
            error @ RpcError::Unknown(_) => LinkError::Refused(format!("the leader: {error}")),
            // This includes a revoked server: its nodes have to find another one.
            _ => LinkError::NoLeader,
        })?
    }

    /// Waits until this server's state is recent enough for the node. An old state without the newest allocations would make the node stop
    /// them, and what the node has seen on another server must be here as well.
    async fn catch_up(&self, after: u64) -> Result<(), LinkError> {
        if after == 0 {
            return self.0.raft().read_barrier(Consistency::Lease).await.map_err(|_| LinkError::NoLeader);
        }
        let mut applied = self.0.store().watch_applied();
        let caught_up = tokio::time::timeout(CATCH_UP, applied.wait_for(|index| *index >= after)).await;
        match caught_up {
            Ok(Ok(_)) => Ok(()),
            _ => Err(LinkError::Unreachable("this server has fallen behind".to_owned())),
        }
    }

    pub(super) async fn try_heartbeat(&self, node: NodeId) -> Result<HeartbeatReply, LinkError> {
        if !self.0.raft().is_leader() {
            self.check_contact()?;
            return self.forward(path::HEARTBEAT, node).await;
        }
        // A leader that is cut off still believes that it leads. Its nodes must learn that they are cut off, too.
        if !self.0.raft().regains_lease(LEASE_TIMEOUT).await {
            return Err(LinkError::NoLeader);
        }
        match self.0.store().load().node(node).filter(|row| !row.is_awaited()).map(|row| row.status) {
            // A node that was marked as down, disconnected or awaited must register again, so that its jobs are evaluated again.
            Some(NodeStatus::Down | NodeStatus::Disconnected) | None => Err(LinkError::UnknownNode),
            Some(_) => Ok(self.granted(node)),
        }
    }

    /// A follower that reaches the leader but does not hear it has no new work for its nodes. They have to use another server.
    fn check_contact(&self) -> Result<(), LinkError> {
        if self.0.raft().hears_leader() { Ok(()) } else { Err(LinkError::NoLeader) }
    }

    fn await_first_heartbeat(&self, node: NodeId) {
        let pace = self.0.with_heartbeats(|heartbeats| heartbeats.pace());
        self.0.with_suspicion(|suspicion| suspicion.record_registration(node, pace, Instant::now()));
    }

    /// Records a heartbeat, and tells the node when to send the next one.
    fn granted(&self, node: NodeId) -> HeartbeatReply {
        let (now, jitter) = (Instant::now(), (random_u128() % 1024) as f64 / 1024.0);
        let state = self.0.store().load();
        let boot = state.node(node).and_then(|row| row.boot());
        let level_in_use = self.0.raft().level_in_use();
        let Some(row) = state.node(node).filter(|row| row.follows_heartbeat_interval) else {
            let ttl = self.0.with_heartbeats(|heartbeats| heartbeats.record_heartbeat(node, now, jitter));
            // An older leader may have dropped the field from the registration. Older nodes ignore `complete` in a heartbeat.
            return HeartbeatReply { ttl, complete: self.0.raft().is_standalone(), interval: None, boot, level_in_use };
        };
        // The jitter goes into the interval instead of the ttl, so that a dead node is down after a fixed time.
        let pace = self.0.with_heartbeats(|heartbeats| {
            heartbeats.record_heartbeat(node, now, 0.0);
            heartbeats.allow_own_pace(row, now)
        });
        self.0.with_suspicion(|suspicion| suspicion.record_heartbeat(node, pace, now));
        HeartbeatReply { ttl: pace.ttl, complete: true, interval: Some(pace.interval.mul_f64(1.0 - jitter / 10.0)), boot, level_in_use }
    }

    /// Keeps only reports on the node's own allocations.
    fn own(&self, node: NodeId, mut updates: Vec<AllocationUpdate>) -> Vec<AllocationUpdate> {
        let state = self.0.store().load();
        let before = updates.len();
        if state.allocations_with_ids(updates.iter().map(|update| update.id)).flatten().any(|row| row.node_id != node) {
            updates.retain(|update| state.allocation(update.id).is_none_or(|row| row.node_id == node));
        }
        updates.iter_mut().for_each(|update| cluster_network::drop_foreign_addresses(&state, node, &mut update.endpoints));
        if updates.len() < before {
            tracing::warn!(%node, dropped = before - updates.len(), "a node reported on allocations of other nodes");
        }
        updates
    }
}

/// Whether [`assignments_since`] would return any assignment, or the work on volumes.
fn has_changes(state: &State, node: NodeId, after: u64) -> bool {
    after == 0
        || state.last_collection(node) > after
        || state.volume_work_index() > after
        || state.memory_limits_index() > after
        || state.table_index(Table::ClusterNetworks) > after
        || state.table_index(Table::Downloads) > after
        || state.allocations_changed_on_node(node, after).next().is_some()
}

/// The assignments that changed for the node after index `after`. When the node starts or one of its allocations was collected, this is the
/// complete list, including ended allocations: their files are kept until they are collected. Otherwise it holds what plans and operators
/// changed, but not the node's own reports.
fn assignments_since(server: &Server, state: &State, node: NodeId, after: u64) -> AssignmentBatch {
    let complete = after == 0 || state.last_collection(node) > after;
    let needs_all = complete || state.memory_limits_index() > after;
    let mut changed: Vec<_> = state.allocations_changed_on_node(node, if needs_all { 0 } else { after }).collect();
    if !complete && may_have_new_ties(state, node, after) {
        for row in state.allocations_on_node(node).filter(|row| !row.is_terminal()) {
            let has_volumes = state.specification(&row.job).is_some_and(|job| job.groups.iter().any(|group| !group.volumes.is_empty()));
            if has_volumes && changed.iter().all(|other| other.id != row.id) {
                changed.push(row);
            }
        }
    }
    let no_reasons = Arc::default();
    let mut assignments: Vec<_> = changed.into_iter().filter_map(|row| assignment(state, row, &no_reasons)).collect();
    limit_memory(state, &mut assignments);
    let volumes = (complete || state.volume_work_index() > after).then(|| server.volume_work(state, node));
    let volumes = volumes.filter(|work| !(complete && work.is_empty()));
    let downloads = (complete || state.table_index(Table::Downloads) > after).then(|| super::downloads::orders(state, node));
    let downloads = downloads.filter(|orders| !(complete && orders.is_empty()));
    let cluster_network = state.network_settings().is_some();
    let site = state.security().sites.nodes.get(&node).cloned();
    AssignmentBatch { index: state.index(), complete, assignments, volumes, downloads, cluster_network, site }
}

/// Neighbours with the same job keep sharing it, so that it is encoded once.
fn limit_memory(state: &State, assignments: &mut [Assignment]) {
    for same_job in assignments.chunk_by_mut(|one, other| Arc::ptr_eq(&one.job, &other.job)) {
        let job = state.with_memory_limits_in_force(&same_job[0].job);
        same_job.iter_mut().for_each(|assignment| assignment.job = Arc::clone(&job));
    }
}

/// What a node gets for an allocation. `no_reasons` is the empty value that replaces the placement metrics.
pub(crate) fn assignment(state: &State, row: &Arc<Allocation>, no_reasons: &Arc<PlacementMetrics>) -> Option<Assignment> {
    let mut allocation = Allocation::clone(row);
    // The placement metrics are most of a row's bytes, and nodes only use them for a rare warning.
    if row.metrics.left_volumes.is_empty() {
        allocation.metrics = Arc::clone(no_reasons);
    }
    // A user on site may start a failed instance again.
    let has_given_up = row.has_failed() && !row.is_server_terminal() && row.history.next.is_none();
    if (!row.is_terminal() || has_given_up) && pannier_scheduler::is_tied(&crate::View(state), row) {
        allocation.mark_tied();
    }
    let job = state.specification(&row.job)?;
    let may_have_stand_in = row.is_reverted() || (row.is_client_terminal() && row.is_current());
    if may_have_stand_in && job.reverts_nodes() && pannier_scheduler::has_lost_its_place(&crate::View(state), row) {
        allocation.desired_status = pannier_model::AllocDesiredStatus::Stop;
        allocation.desired_description = pannier_model::StopReason::NotNeeded.code().into();
    }
    if let Some(stopped) = super::stopped_tasks::inherited(state, job, row).filter(|states| states.values().next().is_some()) {
        allocation.task_states = stopped;
    }
    Some(Assignment { allocation: Arc::new(allocation), job: crate::jobs::steps::job_for_node(job, row) })
}

/// A volume loses its standby some time after its job has changed. The opposite needs no message: tasks then wait for the volume's lease.
fn may_have_new_ties(state: &State, node: NodeId, after: u64) -> bool {
    state.volume_work_index() > after && state.volumes_of_node(node).any(|volume| volume.modify_index > after && volume.standby.is_none())
}

fn link_error(error: ServerError) -> LinkError {
    match error {
        ServerError::NoLeader => LinkError::NoLeader,
        other => LinkError::Refused(other.to_string()),
    }
}
