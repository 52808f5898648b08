//! Connects the API to the node in this process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt as _, StreamExt as _, stream};

use super::node_errors::error_of;
use super::{node_checks, node_exec};
use crate::images::node_images::LocalImages;
use crate::images::server_images::ServerImages;
use crate::ingress::LocalIngress;
use crate::measurements::history::LocalHistory;
use crate::measurements::node_metrics;
use crate::measurements::node_stats::{disks_of, host_stats_of, resource_usage, usage_of};
use crate::measurements::usage::{Usage, Window};
use pannier_api::handles::{
    self, ByteStream, ExecInputs, ExecOutputs, ExecRequest, FileEvent, FileFrame, FileInfo, FrameStream, Instance, LogKind, LogRequest,
    NodeApi, NodeDirectory, NodeImages, Origin,
};
use pannier_model::VolumeId;
use pannier_model::cluster_network::{NodeNetwork, Probe, ProbeResult};
use pannier_model::standby::{Snapshot, SnapshotOffer, SnapshotRequest};
use pannier_model::volume_copy::CopyKey;
use pannier_model::volume_move::PassRequest;
use pannier_model::{AllocClientStatus, AllocId, JobKey, NodeId, TaskState, TaskStates, Text};
use pannier_node::Control;
use pannier_node::files::{AllocFiles, FilesError};
use pannier_node::log_reader::{self, LogOrigin, LogReader, LogStream};
use pannier_node::{Export, NodeHandle};
use pannier_rpc::results::{ResultCall, ResultResponse};
use pannier_runtime::driver::TaskStats;
use pannier_util::metrics::MetricKey;
use pannier_wire::types::allocation::{AllocationControlRequest, ControlAction};
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::node::NodeMetaResponse;
use pannier_wire::types::stats::TaskResourceUsage;
use pannier_wire::types::stats::{AllocResourceUsage, HostStats, NodeDisk};

/// Size of the pieces in which a file is read.
const PIECE: usize = 64 * 1024;

/// Interval of the checks for new data in a followed file.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

/// The node in this process, and the images of its server.
pub struct LocalNodes {
    pub node: Option<Arc<LocalNode>>,
    pub server_images: Option<Arc<ServerImages>>,
}

impl NodeDirectory for LocalNodes {
    fn node(&self, id: NodeId) -> Option<Arc<dyn NodeApi>> {
        self.local().filter(|node| node.node_id() == id)
    }

    fn local(&self) -> Option<Arc<dyn NodeApi>> {
        self.node.clone().map(|node| node as Arc<dyn NodeApi>)
    }

    fn server_images(&self, id: NodeId) -> Option<Arc<dyn NodeImages>> {
        self.server_images.clone().filter(|images| images.id == id).map(|images| images as Arc<dyn NodeImages>)
    }
}

/// Answers the API's requests with a [`NodeHandle`].
pub struct LocalNode(
    pub Arc<NodeHandle>,
    pub Option<Arc<LocalImages>>,
    pub Arc<Usage>,
    pub Option<Arc<LocalIngress>>,
    pub Arc<LocalHistory>,
);

type PendingResult<'a, T> = BoxFuture<'a, Result<T, handles::NodeError>>;

impl NodeApi for LocalNode {
    fn node_id(&self) -> NodeId {
        self.0.node_id()
    }

    fn has_allocation(&self, alloc: AllocId) -> bool {
        self.0.files(alloc).is_ok()
    }

    fn instance(&self, alloc: AllocId) -> Option<Instance> {
        let row = self.0.allocations().into_iter().map(|view| view.assignment).find(|row| row.allocation.id == alloc)?;
        Some(Instance { alloc, group: row.allocation.group.clone(), job: row.job })
    }

    fn running(&self, job: &JobKey) -> Vec<Instance> {
        let views = self.0.allocations().into_iter().filter(|view| view.client_status == AllocClientStatus::Running);
        let rows = views.map(|view| view.assignment).filter(|row| row.allocation.job.key == *job && !row.allocation.is_server_terminal());
        rows.map(|row| Instance { alloc: row.allocation.id, group: row.allocation.group.clone(), job: row.job }).collect()
    }

    fn suspended(&self) -> Vec<(AllocId, TaskStates)> {
        let views = self.0.allocations().into_iter().filter(|view| view.task_states.values().any(TaskState::is_suspended));
        views.map(|view| (view.assignment.allocation.id, view.task_states.into_iter().collect())).collect()
    }

    fn images(&self) -> Option<Arc<dyn NodeImages>> {
        self.1.clone().map(|images| images as Arc<dyn NodeImages>)
    }

    fn all_logs(&self) -> Option<Arc<dyn handles::NodeLogs>> {
        Some(Arc::new(super::node_logs::LocalLogs(self.0.all_logs())))
    }

    fn restart_task(&self, alloc: AllocId, task: Option<String>, all_tasks: bool) -> PendingResult<'_, ()> {
        async move { self.0.restart_task(alloc, task, all_tasks).await.map_err(error_of) }.boxed()
    }

    fn signal_task(&self, alloc: AllocId, task: Option<String>, signal: String) -> PendingResult<'_, ()> {
        async move { self.0.signal_task(alloc, task, &signal).await.map_err(error_of) }.boxed()
    }

    fn control(&self, alloc: AllocId, request: AllocationControlRequest) -> PendingResult<'_, ()> {
        let grace = request.timeout.map(|seconds| Duration::from_secs(seconds.into()));
        let control = match request.action {
            ControlAction::Stop => Control::Stop { grace },
            ControlAction::Restart => Control::Restart { grace },
            ControlAction::Pause => Control::Pause,
            ControlAction::Resume => Control::Resume,
        };
        async move { self.0.control(alloc, control).await.map_err(error_of) }.boxed()
    }

    fn exec(&self, request: ExecRequest, inputs: ExecInputs) -> PendingResult<'_, ExecOutputs> {
        node_exec::run(&self.0, request, inputs).boxed()
    }

    fn exec_on_node(
        &self,
        command: Option<Vec<String>>,
        has_terminal: bool,
        inputs: ExecInputs,
    ) -> Result<ExecOutputs, handles::NodeError> {
        node_exec::run_on_node(&self.0, command, has_terminal, inputs)
    }

    fn alloc_stats(&self, alloc: AllocId, task: Option<String>) -> PendingResult<'_, AllocResourceUsage> {
        async move {
            let Window { before, now: mut stats } = self.2.allocation(alloc).await.map_err(error_of)?;
            if let Some(task) = task {
                stats.retain(|name, _| **name == *task);
                if stats.is_empty() {
                    return Err(handles::NodeError::UnknownTask(task));
                }
            }
            let rate = self.0.core_rate();
            let usage = |(name, stats): (Text, TaskStats)| {
                let usage = resource_usage(before.get(&name).unwrap_or(&stats), &stats, rate);
                (name.to_string(), TaskResourceUsage { resource_usage: usage, timestamp: stats.at.0, pids: BTreeMap::new() })
            };
            Ok(usage_of(stats.into_iter().map(usage).collect()))
        }
        .boxed()
    }

    fn collect(&self, alloc: Option<AllocId>) -> PendingResult<'_, ()> {
        async move { self.0.collect(alloc).await.map_err(error_of) }.boxed()
    }

    fn network(&self) -> BoxFuture<'_, NodeNetwork> {
        self.0.network_status().boxed()
    }

    fn probe_network(&self, probe: Probe) -> BoxFuture<'_, ProbeResult> {
        self.0.probe_network(probe).boxed()
    }

    fn refused_ports(&self, alloc: AllocId) -> PendingResult<'_, Vec<u16>> {
        async move { self.0.refused_ports(alloc).await.map_err(error_of) }.boxed()
    }

    fn alloc_checks(&self, alloc: AllocId) -> PendingResult<'_, BTreeMap<String, CheckResult>> {
        async move {
            let checks = self.0.alloc_checks(alloc).await.map_err(error_of)?;
            let name = self.0.allocation(alloc).map(|view| view.assignment.allocation.name()).unwrap_or_default();
            Ok(node_checks::results(alloc, &name, checks))
        }
        .boxed()
    }

    fn disks(&self) -> BoxFuture<'_, Vec<NodeDisk>> {
        async move { disks_of(&*self.0.disks().await) }.boxed()
    }

    fn host_stats(&self) -> PendingResult<'_, HostStats> {
        async move {
            let Window { before, now: stats } = self.2.host().await.map_err(error_of)?;
            let mut found = host_stats_of(&before, &stats, self.0.total_rate());
            // Clients look for the disk with the name in the node's attributes.
            let volume = self.0.node().attributes.get("unique.storage.volume").map(ToString::to_string).unwrap_or_default();
            found.disk_stats.iter_mut().for_each(|disk| disk.device.clone_from(&volume));
            Ok(found)
        }
        .boxed()
    }

    fn history(&self, query: &pannier_history::Query) -> Option<pannier_history::Response> {
        self.4.query(query)
    }

    fn meta(&self) -> NodeMetaResponse {
        let (dynamic, fixed) = self.0.meta();
        let fixed: BTreeMap<String, String> = fixed.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let mut meta = fixed.clone();
        for (key, value) in &dynamic {
            match value {
                Some(value) => _ = meta.insert(key.to_string(), value.to_string()),
                None => _ = meta.remove(&**key),
            }
        }
        let dynamic = dynamic.into_iter().map(|(key, value)| (key.to_string(), value.map(|value| value.to_string()))).collect();
        NodeMetaResponse { meta, dynamic, r#static: fixed }
    }

    fn change_meta(&self, changes: BTreeMap<String, Option<String>>) -> Result<(), handles::NodeError> {
        let changes = changes.into_iter().map(|(key, value)| (key.into(), value.map(Into::into))).collect();
        self.0.change_meta(changes).map_err(error_of)
    }

    fn counters(&self) -> BoxFuture<'_, Vec<(MetricKey, u64)>> {
        async move {
            let mut counters = if let Some(ingress) = &self.3 { ingress.counters().await } else { Vec::new() };
            let node = self.0.node();
            for view in self.0.allocations().iter().filter(|view| !view.assignment.job.is_of_runs_api()) {
                counters.extend(node_metrics::counters(&self.0, &node, view));
            }
            counters
        }
        .boxed()
    }

    fn gauges(&self) -> BoxFuture<'_, Vec<(MetricKey, f64)>> {
        async move {
            let (node, allocations) = (self.0.node(), self.0.allocations());
            let host = self.host_stats().await.unwrap_or_default();
            let mut gauges = node_metrics::of_node(&node, &host, &allocations);
            let running = allocations.iter().filter(|view| view.client_status == AllocClientStatus::Running);
            // A sweep would add series without end. The record of each run has its usage.
            let measured = running.filter(|view| !view.assignment.job.is_of_runs_api()).map(|view| async {
                // An allocation that has just ended has no usage.
                let usage = self.alloc_stats(view.assignment.allocation.id, None).await.unwrap_or_default();
                node_metrics::of_allocation(&node, &view.assignment.allocation, &view.assignment.job, &usage)
            });
            gauges.extend(join_all(measured).await.into_iter().flatten());
            if let Some(ingress) = &self.3 {
                gauges.extend(ingress.gauges().await);
            }
            gauges
        }
        .boxed()
    }

    fn list_files(&self, alloc: AllocId, path: String) -> PendingResult<'_, Vec<FileInfo>> {
        async move {
            let entries = blocking(self.files(alloc)?, move |files| files.list(Path::new(&path))).await?;
            Ok(entries.into_iter().map(file_info).collect())
        }
        .boxed()
    }

    fn stat_file(&self, alloc: AllocId, path: String) -> PendingResult<'_, FileInfo> {
        async move { blocking(self.files(alloc)?, move |files| files.stat(Path::new(&path))).await.map(file_info) }.boxed()
    }

    fn read_file(&self, alloc: AllocId, path: String, offset: u64, limit: Option<u64>) -> PendingResult<'_, ByteStream> {
        async move {
            let file = blocking(self.files(alloc)?, move |files| files.open_at(Path::new(&path), offset)).await?;
            Ok(pieces(file, limit.unwrap_or(u64::MAX)))
        }
        .boxed()
    }

    fn release_data(&self, alloc: AllocId) -> PendingResult<'_, ()> {
        async move { self.0.release_data(alloc).await.map_err(error_of) }.boxed()
    }

    fn data(&self, alloc: AllocId, is_for_copier: bool) -> PendingResult<'_, ByteStream> {
        async move { Ok(pieces(self.0.data(alloc, is_for_copier).await.map_err(error_of)?, u64::MAX)) }.boxed()
    }

    fn result(&self, alloc: AllocId) -> PendingResult<'_, Option<ByteStream>> {
        async move { Ok(self.0.result(alloc).await.map_err(error_of)?.map(archive_stream)) }.boxed()
    }

    fn results(&self, call: ResultCall) -> PendingResult<'_, ResultResponse> {
        async move { self.0.answer_result_call(call).await.map_err(error_of) }.boxed()
    }

    fn delete_results(&self, allocations: Vec<AllocId>) -> PendingResult<'_, ()> {
        async move { self.0.delete_results(allocations).await.map_err(error_of) }.boxed()
    }

    fn volume_pass(&self, request: PassRequest) -> Result<ByteStream, handles::NodeError> {
        Ok(pieces(self.0.volume_pass(request).map_err(error_of)?, u64::MAX))
    }

    fn export_copy(&self, namespace: String, key: CopyKey) -> PendingResult<'_, ByteStream> {
        Box::pin(async move {
            let export = self.0.export_copy(&namespace, key).await.map_err(|error| handles::NodeError::Invalid(error.to_string()))?;
            Ok(archive_stream(export))
        })
    }

    fn offer_snapshots(&self, set: VolumeId, request: SnapshotRequest) -> BoxFuture<'_, Result<SnapshotOffer, handles::NodeError>> {
        Box::pin(async move { self.0.offer_snapshots(set, request).await.map_err(|error| handles::NodeError::Invalid(error.to_string())) })
    }

    fn send_snapshot(&self, standby: NodeId, snapshot: Snapshot) -> PendingResult<'_, ByteStream> {
        Box::pin(async move {
            let data = self.0.send_snapshot(standby, snapshot).await.map_err(|error| handles::NodeError::Invalid(error.to_string()))?;
            Ok(data.map(|piece| piece.map_err(internal)).boxed())
        })
    }

    fn follow_file(&self, alloc: AllocId, path: String, origin: Origin, offset: u64, follow: bool) -> PendingResult<'_, FrameStream> {
        async move {
            let files = self.files(alloc)?;
            let stat_path = path.clone();
            let size = blocking(files.clone(), move |files| files.stat(Path::new(&stat_path))).await?.size;
            let position = match origin {
                Origin::Start => offset,
                Origin::End => size.saturating_sub(offset),
            };
            let followed = Followed { files, path, position, follow };
            Ok(stream::try_unfold(Some(followed), |followed| async move {
                match followed {
                    Some(followed) => followed.next().await,
                    None => Ok(None),
                }
            })
            .boxed())
        }
        .boxed()
    }

    fn logs(&self, request: LogRequest) -> PendingResult<'_, FrameStream> {
        async move {
            let wanted = log_reader::LogRequest {
                task: request.task,
                stream: match request.kind {
                    LogKind::Stdout => LogStream::Stdout,
                    LogKind::Stderr => LogStream::Stderr,
                },
                origin: match request.origin {
                    Origin::Start => LogOrigin::Start,
                    Origin::End => LogOrigin::End,
                },
                offset: request.offset,
                at: request.at,
                follow: request.follow,
                times: request.times,
            };
            let reader = self.0.logs(request.alloc, wanted).map_err(error_of)?;
            Ok(stream::try_unfold(reader, |mut reader: LogReader| async move {
                let chunk = reader.next().await.map_err(files_error)?;
                Ok(chunk.map(|chunk| {
                    let file = chunk.file.to_string_lossy().into_owned();
                    (FileFrame { file, offset: chunk.offset, data: chunk.data.into(), event: None, time: chunk.time }, reader)
                }))
            })
            .boxed())
        }
        .boxed()
    }
}

impl LocalNode {
    fn files(&self, alloc: AllocId) -> Result<AllocFiles, handles::NodeError> {
        self.0.files(alloc).map_err(error_of)
    }
}

/// The stream ends with an error unless the archive is complete.
fn archive_stream(export: Export) -> ByteStream {
    let end = export.outcome.map(|outcome| outcome.map_err(internal)?.map(|()| Bytes::new()).map_err(internal));
    pieces(export.archive, u64::MAX).chain(stream::once(end)).boxed()
}

fn pieces(file: File, limit: u64) -> ByteStream {
    let pieces = stream::try_unfold((file, limit), |(file, left)| async move {
        let read = tokio::task::spawn_blocking(move || read_piece(file, left)).await.map_err(internal)?;
        let (file, piece) = read.map_err(internal)?;
        let left = left - piece.len() as u64;
        Ok((!piece.is_empty()).then_some((piece, (file, left))))
    });
    pieces.boxed()
}

/// A file that is followed by its path.
struct Followed {
    files: AllocFiles,
    path: String,
    position: u64,
    follow: bool,
}

impl Followed {
    /// The next frame, and the state for the following one (`None` at the end).
    async fn next(mut self) -> Result<Option<(FileFrame, Option<Self>)>, handles::NodeError> {
        loop {
            let (path, position) = (self.path.clone(), self.position);
            let read = blocking(self.files.clone(), move |files| {
                let size = files.stat(Path::new(&path))?.size;
                if size < position {
                    return Ok(None);
                }
                let file = files.open_at(Path::new(&path), position)?;
                let (_, piece) = read_piece(file, u64::MAX).map_err(|source| FilesError::Io { path: path.into(), source })?;
                Ok(Some(piece))
            })
            .await;
            match read {
                Ok(Some(data)) if !data.is_empty() => {
                    self.position += data.len() as u64;
                    let frame = self.frame(data, None);
                    return Ok(Some((frame, Some(self))));
                }
                Ok(Some(_)) if !self.follow => return Ok(None),
                Ok(Some(_)) => tokio::time::sleep(FOLLOW_INTERVAL).await,
                Ok(None) => {
                    self.position = 0;
                    let frame = self.frame(Bytes::new(), Some(FileEvent::Truncated));
                    return Ok(Some((frame, Some(self))));
                }
                Err(handles::NodeError::FileNotFound(_)) => {
                    return Ok(Some((self.frame(Bytes::new(), Some(FileEvent::Deleted)), None)));
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn frame(&self, data: Bytes, event: Option<FileEvent>) -> FileFrame {
        FileFrame { file: self.path.clone(), offset: self.position, data, event, time: None }
    }
}

fn read_piece(mut file: std::fs::File, left: u64) -> std::io::Result<(std::fs::File, Bytes)> {
    let mut piece = vec![0; usize::try_from(left).unwrap_or(PIECE).min(PIECE)];
    let length = file.read(&mut piece)?;
    piece.truncate(length);
    Ok((file, piece.into()))
}

/// Runs file access on the blocking pool.
async fn blocking<T: Send + 'static>(
    files: AllocFiles,
    access: impl FnOnce(&AllocFiles) -> Result<T, FilesError> + Send + 'static,
) -> Result<T, handles::NodeError> {
    tokio::task::spawn_blocking(move || access(&files)).await.map_err(internal)?.map_err(files_error)
}

fn internal(error: impl std::fmt::Display) -> handles::NodeError {
    handles::NodeError::Internal(error.to_string())
}

fn files_error(error: FilesError) -> handles::NodeError {
    let text = error.to_string();
    match error {
        FilesError::Outside(_) | FilesError::Private(_) => handles::NodeError::Forbidden(text),
        FilesError::NotFound(_) => handles::NodeError::FileNotFound(text),
        FilesError::IsDirectory(_) | FilesError::NotDirectory(_) | FilesError::NotRegular(_) => handles::NodeError::Invalid(text),
        FilesError::Io { .. } => handles::NodeError::Internal(text),
    }
}

fn file_info(info: pannier_node::files::FileInfo) -> FileInfo {
    let is_text = Path::new(&info.name).extension().is_none_or(|extension| extension != "bin");
    FileInfo {
        content_type: if info.is_dir || !is_text { "application/octet-stream" } else { "text/plain; charset=utf-8" }.to_owned(),
        name: info.name,
        is_dir: info.is_dir,
        size: info.size,
        mode: info.mode,
        modified: info.modified,
    }
}
