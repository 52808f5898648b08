//! `ephemeral_disk { migrate = true }`: copies the data of a predecessor on another node.
//!
//! The successor's node requests the data as an archive through the servers. It unpacks the archive beside the allocation's directory and
//! moves the complete data in, so that a crash at any point leaves nothing half done.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use tokio::io::AsyncWriteExt as _;

use super::alloc_dir::AllocDir;
use super::disk_archive;
use super::ephemeral_disk::take_over;
use super::shared::Shared;
use pannier_model::AllocId;
use pannier_rpc::Assignment;

/// A node that is unreachable for this long counts as lost, with its data. A node that only reconnects to another server is back sooner.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Why an allocation's data is not available.
#[derive(Debug, thiserror::Error)]
pub enum NoData {
    #[error("it still runs")]
    StillRuns,
    #[error("{0}")]
    Unreachable(String),
}

pub type DataStream = BoxStream<'static, io::Result<Bytes>>;

/// Access to the other nodes.
pub trait OtherNodes: Send + Sync + 'static {
    /// The data that an ended allocation leaves to its successor, in the format of [`archive`].
    fn data_of(&self, alloc: AllocId) -> BoxFuture<'_, Result<DataStream, NoData>>;
}

/// Copies the data of `predecessor` into `dirs`, unless the allocation has already begun. Waits for the end of the predecessor.
pub async fn fetch(shared: &Shared, predecessor: AllocId, assignment: &Assignment, dirs: &AllocDir) -> Result<(), String> {
    let incoming = dirs.incoming();
    if !incoming.root().exists() {
        if dirs.root().exists() {
            return Ok(());
        }
        let stream = ask(shared, predecessor).await?;
        if let Err(reason) = unpack(shared, stream, &incoming).await {
            // The disk may be full. If this fails too, the next agent removes the directory.
            let _ = tokio::task::spawn_blocking(move || incoming.partial().remove()).await;
            return Err(reason);
        }
    }
    let (to, assignment) = (dirs.clone(), assignment.clone());
    let moved = tokio::task::spawn_blocking(move || take_over(&incoming, &to, &assignment).and_then(|()| incoming.remove()));
    moved.await.map_err(io::Error::other).flatten().map_err(|error| error.to_string())
}

async fn ask(shared: &Shared, alloc: AllocId) -> Result<DataStream, String> {
    let others = shared.other_nodes.get().ok_or("this agent knows no other nodes")?;
    let mut unreachable_since = None;
    loop {
        match others.data_of(alloc).await {
            Ok(stream) => return Ok(stream),
            Err(NoData::StillRuns) => unreachable_since = None,
            Err(NoData::Unreachable(reason)) => {
                if unreachable_since.get_or_insert_with(Instant::now).elapsed() >= TIMEOUT {
                    return Err(reason);
                }
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn unpack(shared: &Shared, mut stream: DataStream, incoming: &AllocDir) -> Result<(), String> {
    let partial = incoming.partial();
    partial.remove().map_err(|error| error.to_string())?;
    let received = async {
        fs::create_dir_all(partial.root())?;
        let path = partial.root().join("archive");
        let mut file = tokio::fs::File::create(&path).await?;
        while let Some(bytes) = stream.next().await {
            file.write_all(&bytes?).await?;
        }
        file.flush().await?;
        let mut file = File::open(&path)?;
        // The open file stays readable after its removal.
        fs::remove_file(path)?;
        disk_archive::check(&mut file)?;
        Ok(file)
    };
    let file = received.await.map_err(|error: io::Error| format!("cannot receive it: {error}"))?;
    shared.artifacts.unpack(file, partial.root()).await?;
    fs::rename(partial.root(), incoming.root()).map_err(|error| error.to_string())
}

/// The data that an allocation's tasks have written for their successors, as a readable stream in tar format.
pub fn archive(dirs: &AllocDir) -> io::Result<File> {
    let (reading, writing) = io::pipe()?;
    let root = dirs.root().to_owned();
    tokio::task::spawn_blocking(move || {
        if let Err(error) = disk_archive::write(&root, &mut io::BufWriter::new(writing)) {
            tracing::warn!(path = %root.display(), %error, "cannot copy the data of an allocation to its replacement");
        }
    });
    Ok(File::from(OwnedFd::from(reading)))
}
