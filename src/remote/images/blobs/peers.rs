//! Takes blobs from other nodes.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, TryFutureExt as _};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::Blobs;
use super::receiver::TemporaryPath;
use super::registry_deltas::DeltaOrder;
use super::sender::{Kind, OnProgress, Part, Sender};
use super::site::{Found, Neighbour, Site, Turn};
use crate::error::Cause;
use crate::pull::Progress;
use crate::store::{BEGINNING_BYTES, MIN_COMPARED_BYTES};
use pannier_download::digest::Digest;
use pannier_transfer::{Base, Received, Reply, Request, SourceError, Storage, TransferError};
use pannier_util::blocking;
use pannier_util::sync::lock;

pub type BlobStream = BoxStream<'static, io::Result<Bytes>>;

/// Where a node gives layers to its site.
pub struct Contact {
    pub address: SocketAddr,
    /// The identity in its certificate.
    pub member: String,
}

/// The other nodes. The servers allow only the repositories that this node's tasks name, and the pushed images that it
/// holds. Errors are texts for users.
pub trait Peers: Send + Sync + 'static {
    /// The ids of a few other nodes that may have blobs of the repository, the best first.
    fn sources<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<String>, String>>;

    /// The same, with the kind of a failure.
    fn typed_sources<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<String>, SourceError>> {
        self.sources(repository).map_err(SourceError::Refused).boxed()
    }

    /// Sends a request of a transfer to a node, through the servers.
    fn piece<'a>(&'a self, node: &'a str, repository: &'a str, request: Request) -> BoxFuture<'a, Result<Reply, SourceError>>;

    /// Sends a request for the delta of a registry's layer to the servers.
    fn delta<'a>(&'a self, order: &'a DeltaOrder, request: Request) -> BoxFuture<'a, Result<Reply, SourceError>>;

    fn has_site(&self) -> bool;

    fn is_metered(&self) -> bool {
        false
    }

    /// The other nodes of the site that have admitted this one for the repository.
    fn neighbours<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Vec<Arc<dyn Neighbour>>>;

    /// Lets a member of the cluster ask this node directly.
    fn admit(&self, repository: &str, member: &str) -> Result<Contact, String>;
}

/// Whether another node has provided a layer.
pub enum Supply<'a> {
    Provided,
    /// With a turn, the site waits for this node's download.
    Missing(Option<Turn<'a>>),
}

/// The nodes that are asked during one pull. A node that fails is not asked again.
pub struct Sources<'a> {
    blobs: &'a Blobs,
    repository: String,
    /// The servers are asked when the first blob is missing.
    nodes: OnceCell<Result<Vec<String>, SourceError>>,
    failed: Mutex<Vec<(String, Cause)>>,
    site: Option<Site<'a>>,
}

impl<'a> Sources<'a> {
    pub fn new(blobs: &'a Blobs, repository: String) -> Self {
        let has_site = blobs.shares_layers() && blobs.peers.get().is_some_and(|peers| peers.has_site());
        let site = has_site.then(|| Site::new(blobs, repository.clone()));
        Self { blobs, repository, nodes: OnceCell::new(), failed: Mutex::default(), site }
    }

    pub fn is_in_site(&self) -> bool {
        self.site.is_some()
    }

    /// Writes a layer of a registry to `target`. A node with a site takes none through the servers, which would use its link twice.
    pub async fn fetch_layer(&self, digest: Digest, size: u64, target: &Path, progress: OnProgress<'_>) -> Supply<'a> {
        let part = Part { digest, kind: Kind::OfRegistry, base: None };
        let fetched = match &self.site {
            Some(site) => match Box::pin(site.find(&part, progress)).await {
                Ok(Found::Copy(received)) => Some(received),
                // Nobody should wait for a layer that this node cannot keep.
                Ok(Found::Nothing(turn)) => return Supply::Missing((size <= self.blobs.cache_limit).then_some(turn)),
                Err(_) => None,
            },
            None => Box::pin(self.fetch(&part, progress)).await.ok(),
        };
        let Some(received) = fetched else { return Supply::Missing(None) };
        let target = target.to_owned();
        if blocking::run(move || received.save(&target)).await.flatten().is_ok() { Supply::Provided } else { Supply::Missing(None) }
    }

    /// Returns a verified part of a pushed image. One node of a site takes it through the servers, unless the site has it.
    pub(super) async fn fetch_part(&self, digest: Digest, base: Option<Base>, progress: OnProgress<'_>) -> Result<Received, Cause> {
        let part = Part { digest, kind: Kind::Pushed, base };
        let Some(site) = &self.site else { return Box::pin(self.fetch(&part, progress)).await };
        let turn = match Box::pin(site.find(&part, progress)).await? {
            Found::Copy(received) => return Ok(received),
            Found::Nothing(turn) => turn,
        };
        let report = |now: Progress| {
            turn.note(now);
            progress(now);
        };
        let received = Box::pin(self.fetch(&part, &report)).await?;
        if !site.has_neighbours() {
            return Ok(received);
        }
        // The neighbours should not wait until the whole image is unpacked.
        let (received, copy) = in_gzip(self.blobs, received).await?;
        self.offer_layer(digest, fs::metadata(&copy.0)?.len(), &copy.0);
        Ok(received)
    }

    /// Offers a layer to the other nodes. Nobody asks a node that is alone in its site.
    pub fn offer_layer(&self, digest: Digest, size: u64, download: &Path) {
        if self.site.as_ref().is_none_or(Site::has_neighbours) {
            self.blobs.add_to_cache(&self.repository, digest, download, size);
        }
    }

    /// The beginning of a large part of a pushed image, if the first holder sends it.
    pub(super) async fn beginning_of_part(&self, digest: Digest) -> Option<Bytes> {
        let peers = &**self.blobs.peers.get()?;
        let node = self.nodes(peers, Kind::Pushed).await.ok()?.first()?;
        let sender = Sender::Holder { peers, node, repository: &self.repository };
        let wanted = sender.wanted(&Part { digest, kind: Kind::Pushed, base: None });
        let read = pannier_transfer::beginning(&wanted, &sender, BEGINNING_BYTES, MIN_COMPARED_BYTES).await;
        read.inspect_err(|error| tracing::debug!(node, %error, "cannot read the beginning of a layer")).ok()?
    }

    async fn nodes(&self, peers: &dyn Peers, kind: Kind) -> Result<&[String], Cause> {
        let ask = || async {
            let answer = timeout(kind.patience(), peers.typed_sources(&self.repository)).await;
            answer.unwrap_or_else(|_| Err(SourceError::Unreachable("the servers do not answer".to_owned())))
        };
        self.nodes.get_or_init(ask).await.as_deref().map_err(|error| match error.clone() {
            SourceError::Unreachable(reason) => Cause::Unreachable(reason),
            SourceError::Refused(reason) => Cause::Unavailable(reason),
        })
    }

    /// Returns the verified part of the first node that has it, through the servers. Each node continues what the last one has sent.
    async fn fetch(&self, part: &Part, progress: OnProgress<'_>) -> Result<Received, Cause> {
        let lost = || Cause::Unavailable("no node that holds it is available; push it again if they are lost".to_owned());
        let peers = &**self.blobs.peers.get().ok_or_else(lost)?;
        let repository = self.repository.as_str();
        let nodes = self.nodes(peers, part.kind).await?;
        for node in nodes {
            if lock(&self.failed).iter().any(|(failed, _)| failed == node) {
                continue;
            }
            let error = match self.blobs.receive(part, &Sender::Holder { peers, node, repository }, progress).await {
                Ok(received) => return Ok(received),
                Err(TransferError::Missing) => continue,
                Err(error @ TransferError::Disk(_)) => return Err(error.into()),
                Err(error) => error,
            };
            tracing::warn!(node, %error, "cannot take a part of an image from another node");
            let reason = format!("node {node}: {error}");
            let cause =
                if matches!(error, TransferError::Unreachable(_)) { Cause::Unreachable(reason) } else { Cause::Unavailable(reason) };
            lock(&self.failed).push((node.clone(), cause));
        }
        // A node that cannot be reached may still have the part.
        let failed = lock(&self.failed);
        Err(failed.iter().map(|(_, cause)| cause).max_by_key(|cause| cause.is_unreachable()).cloned().unwrap_or_else(lost))
    }
}

/// Adds a synced file with the part in gzip, as holders store it.
pub(super) async fn in_gzip(blobs: &Blobs, received: Received) -> io::Result<(Received, TemporaryPath)> {
    let copy = TemporaryPath::new(blobs)?;
    let write = move || -> io::Result<(Received, TemporaryPath)> {
        if let Some((path, Storage::Gzip)) = received.file() {
            fs::hard_link(path, &copy.0)?;
        } else {
            let mut encoder = GzEncoder::new(File::create(&copy.0)?, Compression::fast());
            io::copy(&mut received.reader()?, &mut encoder)?;
            encoder.finish()?.sync_all()?;
        }
        Ok((received, copy))
    };
    blocking::run(write).await.flatten()
}
