//! Gets a layer of a registry's image: from another node, as a delta from the servers, or from the registry.

use std::fs::{self, File};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;

use crate::blobs::{Blob, DeltaOrder, DeltaWish, LayerPair, OnProgress, Sources, Supply};
use crate::error::Cause;
use crate::install::Layer;
use crate::manifest::Descriptor;
use crate::pull::{Progress, ProgressCallback, ProgressSender, PullRequest};
use crate::registry::Repository;
use crate::store::{BEGINNING_BYTES, Change, LayerId, MIN_COMPARED_BYTES, Packed, Previous, Shared};
use crate::tally::Tally;
use pannier_download::digest::Digest;
use pannier_files::room;
use pannier_transfer::Received;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

/// How long a delta that has begun waits for the servers.
const DELTA_PATIENCE: Duration = Duration::from_secs(150);

/// What the layers of one pull share.
pub struct Download<'a> {
    store: &'a Shared,
    request: &'a PullRequest,
    repository: &'a Repository,
    /// The repository with its registry.
    pub name: String,
    other_nodes: Option<Sources<'a>>,
    /// The layers of the previous image. Empty unless it came from this repository.
    previous_blobs: Vec<Blob>,
    tally: Tally<'a>,
}

impl<'a> Download<'a> {
    pub fn new(
        store: &'a Shared,
        request: &'a PullRequest,
        repository: &'a Repository,
        previous: Option<&Previous>,
        progress: ProgressSender,
    ) -> Self {
        let name = format!("{}/{}", request.image.registry(), request.image.repository());
        let other_nodes = store.blobs.get().filter(|blobs| blobs.shares_layers()).map(|blobs| Sources::new(blobs, name.clone()));
        let callback: ProgressCallback = Arc::new(move |sum: &Progress| progress.send_modify(|sent| *sent = *sum));
        let tally = Tally::new(&store.activity, Some(callback));
        let previous_blobs = previous.map(|previous| store.registry_blobs(&previous.image, &name)).unwrap_or_default();
        Self { store, request, repository, name, other_nodes, previous_blobs, tally }
    }

    /// A mirror may be nearer than the servers, so a node with one asks for no delta.
    fn may_ask_for_deltas(&self) -> bool {
        self.store.spares_link() && self.store.config.endpoints(self.request.image.registry()).iter().all(|endpoint| !endpoint.is_mirror)
    }

    /// `rest`: the bytes of the registry's layer that are missing.
    async fn delta(&self, blob: &Descriptor, rest: u64, change: Change, progress: OnProgress<'_>) -> Result<Option<Received>, Cause> {
        let (Some(blobs), Some(namespace)) = (self.store.blobs.get(), &self.request.namespace) else { return Ok(None) };
        let Some(base) = self.previous_blobs.get(change.base_position) else { return Ok(None) };
        let order =
            DeltaOrder { namespace: namespace.clone(), repository: self.name.clone(), layers: LayerPair::new(Blob::of(blob), *base) };
        let wish = DeltaWish { order, change, rest };
        // The pull must have time left for the registry.
        let patience = DELTA_PATIENCE.min(self.request.timeout / 2);
        if let Ok(delta) = Box::pin(blobs.fetch_delta(&wish, patience, progress)).await {
            return Ok(delta);
        }
        // A broken link ends the attempt, and the next one asks for the delta again. This request counts for no limit of the registry.
        if let Err(cause) = Box::pin(self.repository.digest(&self.request.image.manifest(), 1)).await
            && cause.is_unreachable()
        {
            return Err(cause);
        }
        // The link may have returned just now. Otherwise only the servers are away.
        Ok(Box::pin(blobs.fetch_delta(&wish, Duration::ZERO, progress)).await.unwrap_or_default())
    }
}

pub struct RemoteLayer<'a> {
    download: &'a Download<'a>,
    blob: Descriptor,
    /// The digest of the uncompressed layer, if a delta was asked for.
    delta_of: OnceLock<Digest>,
    /// While it is unpacked.
    delta: Mutex<Option<Received>>,
}

impl<'a> RemoteLayer<'a> {
    pub fn new(download: &'a Download<'a>, blob: Descriptor) -> Self {
        Self { download, blob, delta_of: OnceLock::new(), delta: Mutex::default() }
    }
}

impl Layer for RemoteLayer<'_> {
    async fn open(&self, id: &LayerId, change: Option<Change>) -> Result<Packed, Cause> {
        let Download { store, repository, other_nodes, tally, .. } = self.download;
        let Descriptor { digest, size, .. } = self.blob;
        let share = tally.share();
        share.set(Progress { downloaded: 0, total: size });
        let target = store.download_path(id);
        let _slot = store.download_slot().await?;
        let rest = size.saturating_sub(fs::metadata(&target).map_or(0, |file| file.len()));
        let change = if rest > 0 && self.download.may_ask_for_deltas() { change } else { None };
        if rest > 0 {
            // The other layers are downloaded at the same time. Without a delta, this one is on the disk both packed and unpacked.
            let downloads = tally.missing_bytes().saturating_sub(size - rest);
            room::make(&target, if change.is_some() { downloads } else { downloads.saturating_add(size) })?;
        }
        if let Some(change) = &change {
            self.delta_of.get_or_init(|| change.digest);
        }
        // A copy through the servers costs the link more than a delta.
        let supply = match other_nodes.as_ref().filter(|nodes| nodes.is_in_site() || change.is_none()) {
            Some(nodes) => Box::pin(nodes.fetch_layer(digest, size, &target, &|progress| share.set(progress))).await,
            None => Supply::Missing(None),
        };
        if let Supply::Missing(turn) = &supply {
            let report = |progress: Progress| {
                if let Some(turn) = turn {
                    turn.note(progress);
                }
                share.set(progress);
            };
            if let Some(change) = change
                && let Some(received) = Box::pin(self.download.delta(&self.blob, rest, change, &report)).await?
            {
                let packed = Packed::of_received(&received)?;
                *lock(&self.delta) = Some(received);
                return Ok(packed);
            }
            repository.blob(&self.blob, &target, &|downloaded| report(Progress { downloaded, total: size })).await?;
        }
        if let Some(nodes) = other_nodes {
            nodes.offer_layer(digest, size, &target);
        }
        drop(supply);
        share.set(Progress { downloaded: size, total: size });
        Ok(Packed::of_file(File::open(&target)?)?)
    }

    async fn beginning(&self) -> Option<Bytes> {
        let download = self.download;
        if !download.may_ask_for_deltas() || download.previous_blobs.is_empty() || self.blob.size <= MIN_COMPARED_BYTES {
            return None;
        }
        let read = Box::pin(download.repository.blob_beginning(&self.blob, BEGINNING_BYTES as usize)).await;
        read.inspect_err(|cause| tracing::debug!(cause = cause.for_log(), "cannot read the beginning of a layer")).ok().map(Bytes::from)
    }

    fn release(&self) {
        *lock(&self.delta) = None;
    }

    fn discard(&self, id: &LayerId) {
        if let Some((blobs, digest)) = self.download.store.blobs.get().zip(self.delta_of.get()) {
            blobs.discard_received(*digest);
        }
        // There is none after a delta.
        fs::remove_file(self.download.store.download_path(id)).or_log();
    }
}
