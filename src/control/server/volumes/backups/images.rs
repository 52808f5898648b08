//! Collects the pushed images that jobs use from their nodes, for the backup of the cluster.
//!
//! The leader collects them for each backup, so its data directory needs the space. The images get the password and the retention of the
//! state. Images that only earlier versions of a job use are not saved.

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt as _;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::Server;
use crate::stored_files::LOG_GROWTH_BYTES;
use pannier_files::room;
use pannier_model::NodeId;
use pannier_model::pushed_image::{CopyStatus, PushedImage};
use pannier_util::errors::OrLog as _;

/// How long a node may take for one piece of a part.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(60);

pub type PartStream = BoxStream<'static, io::Result<Bytes>>;

/// A piece of the configuration or of a layer of a pushed image.
pub struct PartChunk<'a> {
    pub namespace: &'a str,
    /// A random number that all pieces of the part have.
    pub upload: u32,
    pub offset: u64,
    pub bytes: Vec<u8>,
    /// The last piece has the digest of the part.
    pub digest: Option<&'a str>,
}

/// The leader's access to the pushed images on nodes.
pub trait ImageParts: Send + Sync + 'static {
    fn read_part<'a>(&'a self, node: NodeId, image: &'a PushedImage, digest: &'a str) -> BoxFuture<'a, io::Result<PartStream>>;

    fn write_part<'a>(&'a self, node: NodeId, chunk: PartChunk<'a>) -> BoxFuture<'a, io::Result<()>>;
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TransferError {
    #[error("no ready node has it: start its node, or push it again")]
    NoHolder,
    #[error("the leader's data directory has no space for a copy")]
    NoRoom,
    #[error("the server is starting or stopping")]
    NotConnected,
    #[error("the node does not answer")]
    NoAnswer(#[from] Elapsed),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Server {
    /// The reference is weak, because its target has one to the server.
    pub fn connect_image_parts(&self, nodes: Weak<dyn ImageParts>) {
        // There is one agent, which does it once.
        let _ = self.image_parts.set(nodes);
    }
}

pub(super) fn connection(server: &Server) -> Result<Arc<dyn ImageParts>, TransferError> {
    server.image_parts.get().and_then(Weak::upgrade).ok_or(TransferError::NotConnected)
}

/// Writes the parts of an image to `directory`. It tries each node that holds the image.
pub(super) async fn collect(server: &Server, image: &PushedImage, directory: &Path) -> Result<(), TransferError> {
    let nodes = connection(server)?;
    let mut result = Err(TransferError::NoHolder);
    for node in sources(server, image) {
        result = collect_from(&*nodes, node, image, directory).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

/// The best one is first. A node with a site would send the image over that site's link.
fn sources(server: &Server, image: &PushedImage) -> Vec<NodeId> {
    let state = server.store().load();
    let holders = image.holders.iter().filter(|holder| matches!(holder.status, CopyStatus::Complete | CopyStatus::Copying));
    let machines = server.image_holders(&state);
    let mut ready: Vec<NodeId> = holders.map(|holder| holder.node).filter(|id| machines.is_ready(*id)).collect();
    ready.sort_by_key(|id| machines.distance(*id));
    ready
}

async fn collect_from(nodes: &dyn ImageParts, node: NodeId, image: &PushedImage, directory: &Path) -> Result<(), TransferError> {
    for part in image.parts() {
        let path = directory.join(image.file_name(part));
        if path.exists() {
            continue;
        }
        let pieces = timeout(NODE_TIMEOUT, nodes.read_part(node, image, part)).await??;
        if let Err(error) = write_file(pieces, &path).await {
            fs::remove_file(&path).await.or_log();
            return Err(error);
        }
    }
    Ok(())
}

async fn write_file(mut pieces: PartStream, path: &Path) -> Result<(), TransferError> {
    let mut file = File::create(path).await?;
    while let Some(piece) = timeout(NODE_TIMEOUT, pieces.next()).await? {
        let piece = piece?;
        room::make_for_piece(path, LOG_GROWTH_BYTES + piece.len() as u64).map_err(|_| TransferError::NoRoom)?;
        file.write_all(&piece).await?;
    }
    Ok(file.flush().await?)
}
