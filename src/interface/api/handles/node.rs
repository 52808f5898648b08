//! The operations of a node that the API uses. [`NodeDirectory`] finds the node by its id.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use super::{ExecInputs, ExecOutputs, ExecRequest, NodeError, NodeImages};
use pannier_model::VolumeId;
use pannier_model::cluster_network::{NodeNetwork, Probe, ProbeResult};
use pannier_model::run_result::NodeResult;
use pannier_model::standby::{Snapshot, SnapshotOffer, SnapshotRequest};
use pannier_model::volume_copy::CopyKey;
use pannier_model::volume_move::PassRequest;
use pannier_model::{AllocId, Job, JobKey, NodeId, TaskStates, Text};
use pannier_rpc::results::{ResultCall, ResultResponse};
use pannier_util::clock::Timestamp;
use pannier_util::metrics::MetricKey;
use pannier_wire::types::allocation::AllocationControlRequest;
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::node::NodeMetaResponse;
use pannier_wire::types::stats::{AllocResourceUsage, HostStats, NodeDisk};

/// The bytes of a file. It ends after an error.
pub type ByteStream = BoxStream<'static, Result<Bytes, NodeError>>;

/// Parts of one or several files, in order. It ends after an error.
pub type FrameStream = BoxStream<'static, Result<FileFrame, NodeError>>;

/// The nodes that this agent can reach.
pub trait NodeDirectory: Send + Sync + 'static {
    /// `None` if the node cannot be reached now.
    fn node(&self, id: NodeId) -> Option<Arc<dyn NodeApi>>;

    /// The node of this agent, if it has one.
    fn local(&self) -> Option<Arc<dyn NodeApi>>;

    /// The pushed images of this agent's server, if it holds them under this id.
    fn server_images(&self, _id: NodeId) -> Option<Arc<dyn NodeImages>> {
        None
    }
}

/// Sends the requests of a server itself to any node.
pub trait RemoteNodes: Send + Sync + 'static {
    /// `target`: the path of a route below `/v1/client/`, with its query.
    fn send(&self, method: axum::http::Method, target: &str) -> BoxFuture<'_, axum::response::Response>;

    /// The same for a PUT request with a body.
    fn put(&self, target: &str, body: Vec<u8>) -> BoxFuture<'_, axum::response::Response>;
}

/// One node. Paths are relative to the allocation's directory, and paths that leave it are refused.
pub trait NodeApi: Send + Sync + 'static {
    fn node_id(&self) -> NodeId;

    /// Whether the allocation has a directory on this node. The allocation may have ended.
    fn has_allocation(&self, alloc: AllocId) -> bool;

    /// An allocation of this node, in any status.
    fn instance(&self, _alloc: AllocId) -> Option<Instance> {
        None
    }

    /// The instances of a job that run on this node.
    fn running(&self, _job: &JobKey) -> Vec<Instance> {
        Vec::new()
    }

    /// The allocations that have a suspended task, with the states of all their tasks.
    fn suspended(&self) -> Vec<(AllocId, TaskStates)> {
        Vec::new()
    }

    /// Restarts one task, or the main tasks when `task` is `None`, or every task with `all_tasks`.
    fn restart_task(&self, alloc: AllocId, task: Option<String>, all_tasks: bool) -> BoxFuture<'_, Result<(), NodeError>>;

    /// Sends a signal by name (`SIGHUP`) to one task, or to all when `task` is `None`.
    fn signal_task(&self, alloc: AllocId, task: Option<String>, signal: String) -> BoxFuture<'_, Result<(), NodeError>>;

    /// Stops, pauses or resumes all tasks.
    fn control(&self, alloc: AllocId, _request: AllocationControlRequest) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::UnknownAllocation(alloc.to_string()))))
    }

    /// Runs a command inside a running task.
    fn exec(&self, request: ExecRequest, inputs: ExecInputs) -> BoxFuture<'_, Result<ExecOutputs, NodeError>>;

    /// Runs a command on the machine, if the node allows that. Without a command, it runs a login shell.
    fn exec_on_node(&self, _command: Option<Vec<String>>, _has_terminal: bool, _inputs: ExecInputs) -> Result<ExecOutputs, NodeError> {
        Err(NodeError::Invalid("this node runs no commands".to_owned()))
    }

    /// Usage of the allocation, or of one of its tasks.
    fn alloc_stats(&self, alloc: AllocId, task: Option<String>) -> BoxFuture<'_, Result<AllocResourceUsage, NodeError>>;

    /// Removes the directory of an ended allocation, or the directories of all ended allocations.
    fn collect(&self, alloc: Option<AllocId>) -> BoxFuture<'_, Result<(), NodeError>>;

    /// The results of the allocation's health checks, by id.
    fn alloc_checks(&self, alloc: AllocId) -> BoxFuture<'_, Result<BTreeMap<String, CheckResult>, NodeError>>;

    /// `None` if the node cannot run containers.
    fn images(&self) -> Option<Arc<dyn NodeImages>> {
        None
    }

    fn all_logs(&self) -> Option<Arc<dyn super::NodeLogs>> {
        None
    }

    /// What its disks hold.
    fn disks(&self) -> BoxFuture<'_, Vec<NodeDisk>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Usage of the whole node.
    fn host_stats(&self) -> BoxFuture<'_, Result<HostStats, NodeError>>;

    /// The node's part of the history. `None` if the query is malformed.
    fn history(&self, _query: &pannier_history::Query) -> Option<pannier_history::Response> {
        Some(pannier_history::Response::default())
    }

    fn meta(&self) -> NodeMetaResponse;

    /// Changes metadata. `None` removes a key.
    fn change_meta(&self, changes: BTreeMap<String, Option<String>>) -> Result<(), NodeError>;

    /// Its part of the cluster network, and its other routes.
    fn network(&self) -> BoxFuture<'_, NodeNetwork> {
        Box::pin(std::future::ready(NodeNetwork::default()))
    }

    fn probe_network(&self, _probe: Probe) -> BoxFuture<'_, ProbeResult> {
        Box::pin(std::future::ready(ProbeResult::UnknownService))
    }

    /// The TCP ports of an allocation's routes that refuse connections.
    fn refused_ports(&self, _alloc: AllocId) -> BoxFuture<'_, Result<Vec<u16>, NodeError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The counters of the node's ingress.
    fn counters(&self) -> BoxFuture<'_, Vec<(MetricKey, u64)>> {
        Box::pin(async { Vec::new() })
    }

    /// The data of the metrics about the node and its allocations.
    fn gauges(&self) -> BoxFuture<'_, Vec<(MetricKey, f64)>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn list_files(&self, alloc: AllocId, path: String) -> BoxFuture<'_, Result<Vec<FileInfo>, NodeError>>;

    fn stat_file(&self, alloc: AllocId, path: String) -> BoxFuture<'_, Result<FileInfo, NodeError>>;

    /// The bytes from `offset` to the end, at most `limit`.
    fn read_file(&self, alloc: AllocId, path: String, offset: u64, limit: Option<u64>) -> BoxFuture<'_, Result<ByteStream, NodeError>>;

    /// Records that the replacement has got [`Self::data`].
    fn release_data(&self, alloc: AllocId) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::UnknownAllocation(alloc.to_string()))))
    }

    /// The data of an ended allocation for its replacement on another node: a pass of the copier, or a tar archive.
    fn data(&self, alloc: AllocId, _is_for_copier: bool) -> BoxFuture<'_, Result<ByteStream, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::UnknownAllocation(alloc.to_string()))))
    }

    /// A tar archive of `alloc/data`, or `None` if the node does not have that any more. The stream ends with an error unless the archive is
    /// complete.
    fn result(&self, _alloc: AllocId) -> BoxFuture<'_, Result<Option<ByteStream>, NodeError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Answers a server that reads the results of runs.
    fn results(&self, call: ResultCall) -> BoxFuture<'_, Result<ResultResponse, NodeError>> {
        let response = match call {
            ResultCall::Read(request) => ResultResponse::Results(vec![NodeResult::Gone; request.wanted.len()]),
            ResultCall::Transfer(_) => ResultResponse::Transfer(pannier_transfer::Reply::missing()),
        };
        Box::pin(std::future::ready(Ok(response)))
    }

    /// Deletes the output and the files in the results of these allocations.
    fn delete_results(&self, _allocations: Vec<AllocId>) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// One pass of the copier over a volume that moves away from this node.
    fn volume_pass(&self, _request: PassRequest) -> Result<ByteStream, NodeError> {
        Err(NodeError::Invalid("this node has no volumes".to_owned()))
    }

    /// A tar archive of an unused copy of a volume of this namespace. The stream ends with an error unless the archive is complete.
    fn export_copy(&self, _namespace: String, _key: CopyKey) -> BoxFuture<'_, Result<ByteStream, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::Invalid("this node has no volumes".to_owned()))))
    }

    /// Makes snapshots of a set of volumes for a standby.
    fn offer_snapshots(&self, _set: VolumeId, _request: SnapshotRequest) -> BoxFuture<'_, Result<SnapshotOffer, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::Invalid("this node has no volumes".to_owned()))))
    }

    fn send_snapshot(&self, _standby: NodeId, _snapshot: Snapshot) -> BoxFuture<'_, Result<ByteStream, NodeError>> {
        Box::pin(std::future::ready(Err(NodeError::Invalid("this node has no volumes".to_owned()))))
    }

    /// A file from a position on. With `follow`, also the data that is appended later.
    fn follow_file(
        &self,
        alloc: AllocId,
        path: String,
        origin: Origin,
        offset: u64,
        follow: bool,
    ) -> BoxFuture<'_, Result<FrameStream, NodeError>>;

    /// The output of a task from its rotated files, in order.
    fn logs(&self, request: LogRequest) -> BoxFuture<'_, Result<FrameStream, NodeError>>;
}

/// A running instance of a job.
#[derive(Clone, Debug)]
pub struct Instance {
    pub alloc: AllocId,
    pub group: Text,
    /// The version of its job.
    pub job: Arc<Job>,
}

/// The log to read, and where to start.
#[derive(Clone, Debug)]
pub struct LogRequest {
    pub alloc: AllocId,
    pub task: String,
    pub kind: LogKind,
    pub follow: bool,
    pub origin: Origin,
    /// Number of bytes after the start or before the end, see `origin`.
    pub offset: u64,
    /// Counts `offset` from the output of this time instead, in the same direction.
    pub at: Option<Timestamp>,
    /// Whether frames contain the time at which they were written.
    pub times: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    Stdout,
    Stderr,
}

/// The reference point of an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Start,
    End,
}

/// A file or directory of an allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileInfo {
    pub name: String,
    pub is_dir: bool,
    /// In bytes.
    pub size: u64,
    /// As `ls -l` writes it: `-rw-r--r--`.
    pub mode: String,
    pub modified: Timestamp,
    pub content_type: String,
}

/// A part of a followed file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileFrame {
    /// Relative path of the file.
    pub file: String,
    /// Offset in the file after `data`.
    pub offset: u64,
    pub data: Bytes,
    pub event: Option<FileEvent>,
    /// Only for logs, if requested and known.
    pub time: Option<Timestamp>,
}

/// An event of a followed file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileEvent {
    Deleted,
    Truncated,
}

impl FileEvent {
    pub fn name(self) -> &'static str {
        match self {
            Self::Deleted => "file deleted",
            Self::Truncated => "file truncated",
        }
    }
}
