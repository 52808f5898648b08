//! Connects the blocking copier to the streams between nodes. Volumes and `ephemeral_disk` use it.
//!
//! The single-threaded runtime of a simulation keeps a whole pass in memory instead, so that it needs no other thread.

use std::fs::File;
use std::io::{self, Read, Seek as _, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use nix::sys::memfd::{MFdFlags, memfd_create};
use tokio::sync::mpsc;

use pannier_model::standby::{Snapshot, SnapshotOffer, SnapshotRequest};
use pannier_model::volume_move::PassRequest;
use pannier_model::{AllocId, NodeId, VolumeId};
use pannier_util::blocking;
use pannier_volumes::copy::{self, CopyError, Progress, Received, Rules};

/// How many pieces of a stream wait for the disk.
const QUEUE_LENGTH: usize = 32;

/// A stream without a byte for this long counts as interrupted. A sender is silent while it syncs and measures its tree.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Why data of another node is not available.
#[derive(Debug, thiserror::Error)]
pub enum NoData {
    #[error("a task still uses it")]
    StillRuns,
    #[error("{0}")]
    Unreachable(String),
}

pub type DataStream = BoxStream<'static, io::Result<Bytes>>;

/// Access to the other nodes, through the servers.
pub trait OtherNodes: Send + Sync + 'static {
    /// The data that an ended allocation leaves to its successor, as a pass of the copier.
    fn data_of(&self, alloc: AllocId) -> BoxFuture<'_, Result<DataStream, NoData>>;

    /// Tells the node of an ended allocation that its successor has the data. Without this, that node keeps it.
    fn release_data_of(&self, _: AllocId) -> BoxFuture<'_, Result<(), NoData>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// A pass over a volume that moves from `source` to this node.
    fn pass_of(&self, source: NodeId, request: PassRequest) -> BoxFuture<'_, Result<DataStream, NoData>>;

    /// Has the `primary` make snapshots of a set of volumes for this node.
    fn snapshots_of(&self, primary: NodeId, set: VolumeId, request: SnapshotRequest) -> BoxFuture<'_, Result<SnapshotOffer, String>>;

    /// The stream of one of them.
    fn snapshot_data(&self, primary: NodeId, standby: NodeId, snapshot: &Snapshot) -> BoxFuture<'_, Result<DataStream, NoData>>;

    /// Gives records of logs to the archive of another node.
    fn send_logs(&self, node: NodeId, records: Vec<u8>) -> BoxFuture<'_, Result<(), String>>;
}

/// Returns a pipe with what `write` writes on another thread. That gets an error when the pipe is closed.
pub fn piped(write: impl FnOnce(&mut dyn Write) + Send + 'static) -> io::Result<File> {
    if blocking::is_one_thread() {
        let mut file = File::from(memfd_create("pass", MFdFlags::MFD_CLOEXEC)?);
        write(&mut file);
        file.rewind()?;
        return Ok(file);
    }
    let (reading, mut writing) = io::pipe()?;
    tokio::task::spawn_blocking(move || write(&mut writing));
    Ok(File::from(OwnedFd::from(reading)))
}

/// Receives one pass into `root`, and returns when the stream has ended. If this is cancelled, a thread goes on writing for a moment;
/// `on_progress` is dropped when it has stopped.
pub async fn receive(
    stream: DataStream,
    root: PathBuf,
    rules: Rules,
    mut on_progress: Box<dyn FnMut(Progress) + Send>,
) -> Result<Received, CopyError> {
    if blocking::is_one_thread() {
        let whole = tokio::time::timeout(STALL_TIMEOUT, stream.try_collect::<Vec<Bytes>>()).await;
        let pieces = whole.unwrap_or_else(|late| Err(late.into())).map_err(CopyError::Interrupted)?;
        return copy::receive(&mut pieces.concat().as_slice(), &root, rules, &mut *on_progress);
    }
    let mut stream = stream.fuse();
    let (queue, pieces) = mpsc::channel(QUEUE_LENGTH);
    let mut reader = QueueReader { pieces, current: Bytes::new() };
    let receiving = tokio::task::spawn_blocking(move || copy::receive(&mut reader, &root, rules, &mut *on_progress));
    loop {
        let piece = tokio::select! {
            next = tokio::time::timeout(STALL_TIMEOUT, stream.next()) => next.unwrap_or_else(|late| Some(Err(late.into()))),
            // The receiver has failed, or has the whole pass.
            () = queue.closed() => None,
        };
        let Some(piece) = piece else { break };
        let is_error = piece.is_err();
        if queue.send(piece).await.is_err() || is_error {
            break;
        }
    }
    drop(queue);
    let received = receiving.await.map_err(|error| CopyError::Interrupted(io::Error::other(error)))??;
    // The sender ends the stream when it is ready for the next pass.
    let _ = tokio::time::timeout(Duration::from_secs(1), stream.next()).await;
    Ok(received)
}

struct QueueReader {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    current: Bytes,
}

impl Read for QueueReader {
    #[expect(clippy::disallowed_methods, reason = "its user runs in `spawn_blocking`")]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(piece) = self.pieces.blocking_recv() else { return Ok(0) };
            self.current = piece?;
        }
        let length = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
