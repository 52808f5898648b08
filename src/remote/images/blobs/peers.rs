//! Takes blobs from other nodes.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::Blobs;
use super::receiver::{DigestOf, Receiver, TemporaryPath};
use crate::error::Cause;
use pannier_download::digest::Digest;
use pannier_util::blocking;
use pannier_util::sync::lock;

/// How long the servers or a node may be silent if a registry has the same data.
const PATIENCE_WITH_REGISTRY: Duration = Duration::from_secs(2);

/// The same for pushed images, which have no other source.
const PATIENCE: Duration = Duration::from_secs(20);

/// Bytes that are written at once.
const BATCH: usize = 1 << 20;

pub type BlobStream = BoxStream<'static, io::Result<Bytes>>;

/// The other nodes, through the servers. These allow only the repositories that this node's tasks name, and the pushed images that it
/// holds. Errors are texts for users.
pub trait Peers: Send + Sync + 'static {
    /// The ids of a few other nodes that may have blobs of the repository, the best first.
    fn sources<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<String>, String>>;

    /// `None`: the node does not have it.
    fn blob<'a>(&'a self, node: &'a str, repository: &'a str, digest: Digest) -> BoxFuture<'a, Result<Option<BlobStream>, String>>;
}

/// The nodes that are asked during one pull. A node that fails is not asked again.
pub struct Sources<'a> {
    blobs: &'a Blobs,
    repository: String,
    /// The servers are asked when the first blob is missing.
    nodes: OnceCell<Result<Vec<String>, String>>,
    failed: Mutex<Vec<String>>,
}

impl<'a> Sources<'a> {
    pub fn new(blobs: &'a Blobs, repository: String) -> Self {
        Self { blobs, repository, nodes: OnceCell::new(), failed: Mutex::default() }
    }

    /// Writes a layer of a registry to `target`. Returns false if no node has provided it.
    pub async fn fetch_layer(&self, digest: Digest, size: u64, target: &Path, progress: &(dyn Fn(u64) + Sync)) -> bool {
        let fetched = self.fetch(digest, DigestOf::Bytes(size), progress).await;
        fetched.is_ok_and(|blob| fs::rename(&blob.0, target).is_ok())
    }

    /// Offers a layer of a registry to the other nodes.
    pub fn offer_layer(&self, digest: Digest, size: u64, download: &Path) {
        self.blobs.add_to_cache(&self.repository, digest, download, size);
    }

    /// Returns the verified blob of the first node that has it.
    pub(super) async fn fetch(&self, digest: Digest, digest_of: DigestOf, progress: &(dyn Fn(u64) + Sync)) -> Result<TemporaryPath, Cause> {
        let mut reason = "no node that holds it is available; push it again if they are lost".to_owned();
        let Some(peers) = self.blobs.peers.get() else { return Err(Cause::Unavailable(reason)) };
        let patience = if matches!(digest_of, DigestOf::Content) { PATIENCE } else { PATIENCE_WITH_REGISTRY };
        let ask = || async {
            timeout(patience, peers.sources(&self.repository)).await.unwrap_or_else(|_| Err("the servers do not answer".to_owned()))
        };
        for node in self.nodes.get_or_init(ask).await.as_ref().map_err(|reason| Cause::Unavailable(reason.clone()))? {
            if lock(&self.failed).contains(node) {
                continue;
            }
            let received = match timeout(patience, peers.blob(node, &self.repository, digest)).await {
                Ok(Ok(None)) => continue,
                Ok(Ok(Some(stream))) => receive(Receiver::new(self.blobs, digest_of)?, stream, digest, patience, progress).await,
                Ok(Err(reason)) => Err(Cause::Unavailable(reason)),
                Err(_) => Err(silent()),
            };
            match received {
                Err(cause @ (Cause::Unavailable(_) | Cause::Invalid(_))) => {
                    tracing::warn!(node, %cause, "cannot take a part of an image from another node");
                    reason = format!("node {node}: {cause}");
                    lock(&self.failed).push(node.clone());
                }
                received => return received,
            }
        }
        Err(Cause::Unavailable(reason))
    }
}

async fn receive(
    mut receiver: Receiver,
    mut stream: BlobStream,
    digest: Digest,
    patience: Duration,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<TemporaryPath, Cause> {
    let mut has_ended = false;
    while !has_ended {
        let mut batch = Vec::new();
        while batch.len() < BATCH && !has_ended {
            match timeout(patience, stream.next()).await.map_err(|_| silent())? {
                Some(Ok(piece)) => batch.extend_from_slice(&piece),
                Some(Err(error)) => return Err(Cause::Unavailable(format!("the transfer was interrupted: {error}"))),
                None => has_ended = true,
            }
        }
        receiver = blocking::run(move || receiver.write(&batch).map(|()| receiver)).await??;
        progress(receiver.length());
    }
    blocking::run(move || receiver.finish(digest)).await?
}

fn silent() -> Cause {
    Cause::Unavailable("it does not answer".to_owned())
}
