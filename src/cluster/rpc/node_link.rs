//! The connection from a node to the servers, as a trait.
//!
//! Nodes connect to servers, never the other way round. In an agent that is both server and node, the trait is implemented by direct calls;
//! for other nodes, by HTTP/2 over mTLS.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::cluster_network::{FeedVersion, NetworkUpdate};
use super::ingress::{IngressReport, TableVersion};
use super::node_data::{DataBatch, Followed};
use super::restart_turn::TurnRequest;
use super::route_change::RouteChange;
use super::stored_files::InputTransfer;
use super::transfers::TransferReport;
use super::volumes::{VolumeReport, VolumeWork};
use super::{Channel, Message, RpcError, body};
use pannier_codec::Persisted;
use pannier_model::boot::BootId;
use pannier_model::cluster_network::NetworkReport;
use pannier_model::download::{DownloadKey, DownloadStatus};
use pannier_model::job_keys::{KeyReply, KeyRequest};
use pannier_model::node_usage::NodeUsage;
use pannier_model::registry_login::{LoginsRequest, RegistryLogin};
use pannier_model::workload_identity::TokenName;
use pannier_model::{AllocId, Allocation, AllocationUpdate, Job, Node, NodeId, Text};

/// Request paths. Each response is the method's `Result` as a message.
pub mod path {
    pub const PREFIX: &str = "/v1/node/";
    /// The query with which a server marks the requests of its own node. Its other requests are forwarded ones.
    pub const OWN_NODE: &str = "own-node";
    pub const REGISTER: &str = "/v1/node/register";
    pub const HEARTBEAT: &str = "/v1/node/heartbeat";
    pub const ASSIGNMENTS: &str = "/v1/node/assignments";
    pub const UPDATE: &str = "/v1/node/update";
    pub const DATA: &str = "/v1/node/data";
    pub const TOKEN: &str = "/v1/node/token";
    pub const RESTART_TURN: &str = "/v1/node/restart-turn";
    pub const REGISTRY_LOGINS: &str = "/v1/node/registry-logins";
    pub const KEYS: &str = "/v1/node/keys";
    pub const ROUTE_CHANGE: &str = "/v1/node/route-change";
    pub const INGRESS_REPORT: &str = "/v1/node/ingress-report";
    pub const DRAINED: &str = "/v1/node/drained";
    pub const DOWNLOAD_REPORT: &str = "/v1/node/download-report";
    /// Only the leader asks this, of the other servers.
    pub const NETWORK_APPLIED: &str = "/v1/node/network-applied";
    pub const TRANSFER_REPORT: &str = "/v1/node/transfer-report";
    pub const USAGE_REPORT: &str = "/v1/node/usage-report";
    pub const VOLUME_REPORT: &str = "/v1/node/volume-report";
    pub const NETWORK_UPDATE: &str = "/v1/node/network-update";
    pub const NETWORK_REPORT: &str = "/v1/node/network-report";
    pub const INPUT_TRANSFER: &str = "/v1/node/input-transfer";
    /// Only servers ask this and the next three, of each other.
    pub const HAS_FILE: &str = "/v1/node/has-file";
    pub const FILE_TRANSFER: &str = "/v1/node/file-transfer";
    pub const FETCH_FILE: &str = "/v1/node/fetch-file";
    pub const RELEASE_INPUTS: &str = "/v1/node/release-inputs";
}

/// An allocation that the node has to run, with its job specification.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    pub allocation: Arc<Allocation>,
    pub job: Arc<Job>,
}

/// Assignments are also stored in the node's journal.
impl Persisted for Assignment {
    const KIND: u8 = 32;
    const VERSION: u16 = 2;
}

/// Asks a node to fetch the images and artifacts of a group, and to keep them for as long as it has this order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DownloadOrder {
    pub key: DownloadKey,
    /// What is known of the coming allocation. `None` once the servers have the result.
    pub assignment: Option<Assignment>,
}

/// The assignments of one node that changed after a given index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AssignmentBatch {
    /// The index for the next request.
    pub index: u64,
    /// Whether `assignments` is the complete list, including allocations that have ended but are not yet collected. The node stops
    /// everything that is not in it, and removes its directories and journal entries.
    pub complete: bool,
    pub assignments: Vec<Assignment>,
    /// `None`: the work is unchanged, or in a complete batch, there is none.
    pub volumes: Option<VolumeWork>,
    /// Whether the cluster network is on or draining. Only then the node asks for its table.
    pub cluster_network: bool,
    /// All orders of the node. `None`: they are unchanged, or in a complete batch, there are none.
    pub downloads: Option<Vec<DownloadOrder>>,
    /// The site to which the node is assigned.
    pub site: Option<Text>,
}

/// An encoded [`AssignmentBatch`]. It contains the specification of a job once, even for many instances.
#[derive(Debug, Serialize, Deserialize)]
pub struct PackedBatch {
    index: u64,
    complete: bool,
    /// Already encoded, because a specification may go to thousands of nodes.
    jobs: Vec<Bytes>,
    /// Each allocation, with the position of its job in `jobs`.
    allocations: Vec<(u32, Arc<Allocation>)>,
    #[serde(default)]
    volumes: Option<VolumeWork>,
    #[serde(default)]
    cluster_network: bool,
    #[serde(default)]
    downloads: Option<Vec<DownloadOrder>>,
    #[serde(default)]
    site: Option<Text>,
}

impl PackedBatch {
    /// `pack` encodes a specification with [`pack_job`], or returns a cached encoding.
    pub fn new(batch: AssignmentBatch, mut pack: impl FnMut(&Arc<Job>) -> Result<Bytes, RpcError>) -> Result<Self, RpcError> {
        let mut positions: BTreeMap<*const Job, u32> = BTreeMap::new();
        let mut jobs = Vec::new();
        let mut allocations = Vec::with_capacity(batch.assignments.len());
        for Assignment { allocation, job } in batch.assignments {
            let position = match positions.entry(Arc::as_ptr(&job)) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    jobs.push(pack(&job)?);
                    *new.insert(jobs.len() as u32 - 1)
                }
            };
            allocations.push((position, allocation));
        }
        Ok(Self {
            index: batch.index,
            complete: batch.complete,
            jobs,
            allocations,
            volumes: batch.volumes,
            cluster_network: batch.cluster_network,
            downloads: batch.downloads,
            site: batch.site,
        })
    }

    pub fn unpack(self) -> Result<AssignmentBatch, RpcError> {
        let jobs: Vec<Arc<Job>> = self.jobs.iter().map(|bytes| Ok(body::decode(bytes)?.0)).collect::<Result<_, RpcError>>()?;
        let mut assignments = Vec::with_capacity(self.allocations.len());
        for (position, allocation) in self.allocations {
            let job = jobs.get(position as usize).ok_or_else(|| RpcError::Protocol("an allocation came without its job".to_owned()))?;
            assignments.push(Assignment { allocation, job: Arc::clone(job) });
        }
        Ok(AssignmentBatch {
            index: self.index,
            complete: self.complete,
            assignments,
            volumes: self.volumes,
            cluster_network: self.cluster_network,
            downloads: self.downloads,
            site: self.site,
        })
    }
}

/// Encodes a specification for nodes that understand `level`.
pub fn pack_job(job: &Arc<Job>, level: u32) -> Result<Bytes, RpcError> {
    Ok(body::encode(&Message(Arc::clone(job)), level)?.into())
}

/// The response to a registration or heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatReply {
    /// The node must send its next heartbeat within this time.
    pub ttl: Duration,
    /// Whether everything that the node registered was stored. While a server runs an older release, some of it may not be; the node then
    /// registers again later.
    #[serde(default)]
    pub complete: bool,
    /// The time between two heartbeats that the leader requests. A node that misses some of them becomes suspect. `None`: half of `ttl`.
    #[serde(default)]
    pub interval: Option<Duration>,
    /// The boot that has registered the node. A node with another one has to register again.
    #[serde(default)]
    pub boot: Option<BootId>,
    /// The newest format level of the servers' data. The cluster cannot go back to an earlier one. 0: unknown.
    #[serde(default)]
    pub level_in_use: u32,
}

impl HeartbeatReply {
    /// The time from the start of one heartbeat to the start of the next.
    pub fn period(&self) -> Duration {
        self.interval.unwrap_or(self.ttl / 2)
    }
}

/// Requests a token for a task on the calling node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRequest {
    pub allocation: AllocId,
    pub task: Text,
    pub name: TokenName,
}

/// A signed identity token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadToken {
    pub token: String,
    /// `None`: the token is valid as long as the allocation runs.
    pub ttl: Option<Duration>,
}

/// The token is left out because whoever has it can act as the workload.
impl fmt::Debug for WorkloadToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WorkloadToken(for {:?})", self.ttl)
    }
}

/// Errors of the calls below.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LinkError {
    #[error("no server can be reached: {0}")]
    Unreachable(String),
    #[error("the cluster has no leader")]
    NoLeader,
    #[error("the servers do not know this node: register again")]
    UnknownNode,
    #[error("{0}")]
    Refused(String),
    /// Ask again after [`CONTEST_INTERVAL`].
    #[error("the leader is checking whether another machine runs as this node")]
    Contested,
    #[error("another machine runs as this node")]
    Cloned,
}

impl LinkError {
    /// Whether a server has said that this node was revoked.
    pub fn is_revocation(&self) -> bool {
        matches!(self, Self::Refused(reason) if reason == crate::error::REVOKED)
    }
}

/// The pause after [`LinkError::Contested`].
pub const CONTEST_INTERVAL: Duration = Duration::from_millis(100);

/// The connection from a node to the servers.
pub trait NodeLink: Send + Sync + 'static {
    /// A new channel to each server, for the relay of the cluster network. They connect at their first use.
    fn relay_servers(&self) -> Vec<Channel> {
        Vec::new()
    }

    /// Registers the node with its attributes. Called again when they change. Durable when it returns.
    fn register(&self, node: Node) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>>;

    fn heartbeat(&self, node: NodeId) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>>;

    /// Waits for a change after index `after` that concerns this node. `after = 0` returns the complete list at once. May return early with
    /// an empty batch; ask again with its index.
    fn assignments(&self, node: NodeId, after: u64) -> BoxFuture<'_, Result<AssignmentBatch, LinkError>>;

    /// Waits until one of the subjects has another version than the node has. May return early without data.
    fn follow(&self, node: NodeId, followed: Followed) -> BoxFuture<'_, Result<DataBatch, LinkError>>;

    /// Signs a new token for a task on this node.
    fn token(&self, node: NodeId, request: TokenRequest) -> BoxFuture<'_, Result<WorkloadToken, LinkError>>;

    /// Returns whether the allocation holds its turn to restart. Waits some seconds for that.
    fn restart_turn(&self, node: NodeId, request: TurnRequest) -> BoxFuture<'_, Result<bool, LinkError>>;

    /// All logins for one repository, in the order in which they are tried.
    fn registry_logins(&self, _node: NodeId, _request: LoginsRequest) -> BoxFuture<'_, Result<Vec<RegistryLogin>, LinkError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// A piece of an input file of a run on this node.
    fn input_transfer(&self, _node: NodeId, _transfer: InputTransfer) -> BoxFuture<'_, Result<pannier_transfer::Reply, LinkError>> {
        Box::pin(std::future::ready(Err(LinkError::Refused("the servers keep no input files".to_owned()))))
    }

    /// Reads or changes the keys and sessions of a task's job, at the leader.
    fn keys(&self, _node: NodeId, _request: KeyRequest) -> BoxFuture<'_, Result<KeyReply, LinkError>> {
        Box::pin(std::future::ready(Err(LinkError::NoLeader)))
    }

    /// Waits until the route table is another one than `known`. A server that still has that table sends only the difference. May return
    /// early without a change.
    fn route_change(&self, node: NodeId, known: TableVersion) -> BoxFuture<'_, Result<Option<RouteChange>, LinkError>>;

    /// Tells the leader what the ingress of this node does.
    fn report_ingress(&self, node: NodeId, report: IngressReport) -> BoxFuture<'_, Result<(), LinkError>>;

    /// Returns whether no service address leads to the withdrawn instances of an allocation, and no ingress has requests in flight to them.
    /// Waits some seconds for that.
    fn is_drained(&self, node: NodeId, allocation: AllocId) -> BoxFuture<'_, Result<bool, LinkError>>;

    /// Tells the leader the result of a [`DownloadOrder`]. Durable when it returns.
    fn report_download(&self, key: DownloadKey, status: DownloadStatus) -> BoxFuture<'_, Result<(), LinkError>>;

    /// Tells the leader how far all running downloads have come.
    fn report_transfers(&self, _node: NodeId, _reports: Vec<TransferReport>) -> BoxFuture<'_, Result<(), LinkError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Tells the leader about the volumes of this node.
    fn report_volumes(&self, node: NodeId, report: VolumeReport) -> BoxFuture<'_, Result<(), LinkError>>;

    /// Tells the leader what the machine uses.
    fn report_usage(&self, _node: NodeId, _usage: NodeUsage) -> BoxFuture<'_, Result<(), LinkError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Waits until the table of the cluster network has changed since `known`. May return early without changes.
    fn network_update(&self, node: NodeId, known: FeedVersion) -> BoxFuture<'_, Result<NetworkUpdate, LinkError>>;

    /// Tells the leader about this node's part of the cluster network. Durable when it returns.
    fn report_network(&self, node: NodeId, report: NetworkReport) -> BoxFuture<'_, Result<(), LinkError>>;

    /// Reports the status of allocations. Durable when it returns.
    fn update_allocations(&self, node: NodeId, updates: Vec<AllocationUpdate>) -> BoxFuture<'_, Result<(), LinkError>>;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::assert_golden;
    use pannier_codec::LEVEL;
    use pannier_model::allocation::HealthReport;
    use pannier_model::{DeploymentId, JobType, fixtures};

    #[test]
    fn a_specification_goes_along_once() {
        let job = Arc::new(fixtures::job("web", JobType::Service, 9));
        let allocation = |index| Arc::new(fixtures::allocation(&job, index, NodeId(1)));
        let assignments = (0..9).map(|index| Assignment { allocation: allocation(index), job: Arc::clone(&job) }).collect();
        let batch = AssignmentBatch { index: 7, complete: true, assignments, site: Some("north".into()), ..AssignmentBatch::default() };
        let mut packed = PackedBatch::new(batch.clone(), |job| pack_job(job, LEVEL)).unwrap();
        assert_eq!(packed.jobs.len(), 1);
        assert_eq!(PackedBatch::new(batch.clone(), |job| pack_job(job, LEVEL)).unwrap().unpack(), Ok(batch));
        packed.jobs.clear();
        assert!(packed.unpack().is_err());
    }

    #[test]
    fn messages_keep_their_bytes() {
        let node = NodeId(1);
        let job = Arc::new(fixtures::job("golden", JobType::Service, 1));
        let allocation = Arc::new(fixtures::allocation(&job, 0, node));
        let update = AllocationUpdate {
            id: allocation.id,
            client_status: allocation.client_status,
            client_description: "running".into(),
            task_states: allocation.task_states.clone(),
            health: Some(HealthReport { deployment: DeploymentId(7), healthy: true }),
            at: allocation.create_time,
            endpoints: Default::default(),
            outputs: Default::default(),
        };
        let batch = AssignmentBatch {
            index: 7,
            complete: true,
            assignments: vec![Assignment { allocation, job }],
            volumes: None,
            cluster_network: false,
            downloads: None,
            site: None,
        };
        assert_golden("register", fixtures::node(1));
        assert_golden("heartbeat", node);
        assert_golden(
            "heartbeat-reply",
            Ok::<_, LinkError>(HeartbeatReply {
                ttl: Duration::from_secs(12),
                complete: false,
                interval: None,
                boot: None,
                level_in_use: 0,
            }),
        );
        assert_golden("assignments", (node, 5u64));
        assert_golden("assignments-reply", Ok::<_, LinkError>(PackedBatch::new(batch, |job| pack_job(job, LEVEL)).unwrap()));
        assert_golden("update", (node, vec![update]));
        let errors =
            [LinkError::Unreachable("far".to_owned()), LinkError::NoLeader, LinkError::UnknownNode, LinkError::Refused("no".to_owned())];
        assert_golden("errors", errors.to_vec());
    }
}
