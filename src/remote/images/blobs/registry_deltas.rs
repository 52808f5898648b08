//! Deltas for the layers of a registry. A server downloads the old and the new layer, so that a site gets only their difference.
//!
//! The server asks anonymously, or with a `registry login`. If that fails or takes five minutes, or if the base is missing or damaged, the
//! node gets the whole layer. No server is asked for a registry that has a mirror or a loopback address.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::receiver::TemporaryPath;
use super::sender::{Kind, OnProgress, Part, Sender};
use super::{Blobs, digest_of, file_id, original};
use crate::error::Cause;
use crate::manifest::Descriptor;
use crate::pull::Progress;
use crate::reference::Reference;
use crate::registry::{Clients, Credentials, Endpoint, RegistryConfig, Repository};
use crate::store::{Change, max_unpacked_size};
use crate::unpack::compression::{Measured, storage_of};
use pannier_download::digest::Digest;
use pannier_download::is_loopback;
use pannier_transfer::{Original, Originals, Received, Reply, Request, TransferError, check_room_for_preparation};
use pannier_util::blocking;
use pannier_util::file_id::FileId;
use pannier_util::sync::lock;

/// A server gives up early, because a node waits that can ask the registry itself.
const INACTIVITY: Duration = Duration::from_secs(10);
const TRIES: u32 = 2;

/// The pause before a node asks unreachable servers again.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// What a node asks the servers for.
pub struct DeltaOrder {
    pub namespace: String,
    /// With its registry.
    pub repository: String,
    pub layers: LayerPair,
}

/// The names are part of the protocol between members.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct LayerPair {
    wanted: Blob,
    base: Blob,
}

/// A layer as the registry stores it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Blob {
    digest: Digest,
    size: u64,
}

impl Blob {
    pub(crate) fn of(layer: &Descriptor) -> Self {
        Self { digest: layer.digest, size: layer.size }
    }
}

impl LayerPair {
    pub(crate) fn new(wanted: Blob, base: Blob) -> Self {
        Self { wanted, base }
    }
}

impl DeltaOrder {
    /// A loopback address means another registry on a server than on the node.
    fn is_for_servers(&self) -> bool {
        self.repository.parse::<Reference>().is_ok_and(|name| !is_loopback(name.registry()))
    }
}

/// A delta that a node would take instead of a registry's layer.
pub(crate) struct DeltaWish {
    pub order: DeltaOrder,
    pub change: Change,
    /// The bytes of the registry's layer that the node lacks.
    pub rest: u64,
}

impl Blobs {
    /// `None`: the registry has to deliver the layer. An error says that the servers are unreachable. If they have begun to prepare or
    /// to send the delta, they may be so for as long as `patience`.
    pub(crate) async fn fetch_delta(
        &self,
        wish: &DeltaWish,
        patience: Duration,
        progress: OnProgress<'_>,
    ) -> Result<Option<Received>, Cause> {
        let DeltaWish { order, change, rest } = wish;
        let Some(peers) = self.peers.get() else { return Ok(None) };
        if !order.is_for_servers() {
            return Ok(None);
        }
        let part = Part { digest: change.digest, kind: Kind::OfRegistry, base: Some(change.base.clone()) };
        // The bytes and the time of the last progress.
        let last = Mutex::new(self.inbox.has_begun(file_id(part.digest)).then(|| (0, Instant::now())));
        let report = |now: Progress| {
            let is_progress = now.total == 0 || lock(&last).is_none_or(|(bytes, _)| bytes != now.downloaded);
            if is_progress {
                *lock(&last) = Some((now.downloaded, Instant::now()));
            }
            progress(now);
        };
        loop {
            let error = match Box::pin(self.receive(&part, &Sender::Servers(&**peers, order, *rest), &report)).await {
                Ok(received) => return Ok(Some(received)),
                Err(error @ TransferError::Unreachable(_)) => error,
                Err(error) => {
                    tracing::info!(%error, "the servers have no delta for a layer, so it is downloaded whole");
                    return Ok(None);
                }
            };
            if lock(&last).is_none_or(|(_, time)| time.elapsed() >= patience) {
                return Err(error.into());
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The caller has checked that a job of the namespace names the repository on the node that asks. `logins` are those of the
    /// namespace. The credentials in `registries` are not used.
    pub async fn answer_delta(
        self: &Arc<Self>,
        order: DeltaOrder,
        registries: &RegistryConfig,
        logins: BoxFuture<'static, Vec<Credentials>>,
        request: Request,
    ) -> Reply {
        // For anything but a delta, the outbox would download the whole layer with each request.
        if !request.is_only_for_delta() || !order.is_for_servers() {
            return Reply::missing();
        }
        let config = RegistryConfig { inactivity: INACTIVITY, tries: TRIES, ..registries.clone() };
        let layers = RegistryLayers { blobs: Arc::clone(self), order, wanted: request.content, config, logins: logins.shared() };
        self.outbox.answer(request, Arc::new(layers)).await
    }
}

struct RegistryLayers {
    blobs: Arc<Blobs>,
    order: DeltaOrder,
    /// Any other content is the base.
    wanted: FileId,
    config: RegistryConfig,
    logins: Shared<BoxFuture<'static, Vec<Credentials>>>,
}

impl Originals for RegistryLayers {
    fn owner(&self) -> String {
        // An order with wrong blobs must not spoil the delta for the right one.
        let DeltaOrder { namespace, repository, layers: LayerPair { wanted, base } } = &self.order;
        format!("{namespace}/{repository}/{}/{}/{}/{}", wanted.digest, wanted.size, base.digest, base.size)
    }

    /// Only the download can tell.
    fn has(&self, _: FileId) -> bool {
        true
    }

    fn open(&self, id: FileId) -> BoxFuture<'_, io::Result<Original>> {
        let LayerPair { wanted, base } = self.order.layers;
        let blob = if id == self.wanted { wanted } else { base };
        async move {
            let path = TemporaryPath::new(&self.blobs)?;
            check_room_for_preparation(&self.blobs.root, blob.size)?;
            Box::pin(self.download(blob, &path.0)).await.map_err(|cause| io::Error::other(cause.for_log()))?;
            // The open file stays readable after its removal.
            let file = File::open(&path.0)?;
            blocking::run(move || verified(file, digest_of(id))).await.flatten()
        }
        .boxed()
    }
}

impl RegistryLayers {
    async fn download(&self, Blob { digest, size }: Blob, target: &Path) -> Result<(), Cause> {
        let name = self.order.repository.parse::<Reference>().map_err(|_| Cause::NotFound)?;
        let endpoint = Endpoint::of_registry(&self.config, name.registry());
        let blob =
            Descriptor { media_type: String::new(), digest, size, platform: None, annotations: BTreeMap::new(), artifact_type: None };
        let clients = Clients::default();
        let mut logins = self.logins.clone().await.into_iter();
        loop {
            let credentials = logins.next();
            let is_last = credentials.is_none();
            let repository = Repository::new(&clients, &self.config, &endpoint, name.repository(), credentials)?;
            match Box::pin(repository.blob(&blob, target, &|_| {})).await {
                Err(cause) if cause.is_about_credentials() && !is_last => {}
                downloaded => return downloaded,
            }
        }
    }
}

/// A node has said which content the blob has, and other nodes get the delta under that name.
fn verified(file: File, expected: Digest) -> io::Result<Original> {
    let mut start = [0; 4];
    file.read_exact_at(&mut start, 0)?;
    let layer = original(file, storage_of(&start))?;
    let received = Measured::new(layer.reader()?, max_unpacked_size(layer.content.size())).finish()?;
    if received == expected { Ok(layer) } else { Err(io::Error::other(format!("the layer {expected} has the digest {received}"))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_make_no_delta_for_a_registry_on_a_loopback_address() {
        let blob = Blob { digest: Digest::of(b"layer"), size: 5 };
        let is_for_servers = |repository: &str| {
            DeltaOrder { namespace: "team".to_owned(), repository: repository.to_owned(), layers: LayerPair::new(blob, blob) }
                .is_for_servers()
        };
        assert!(is_for_servers("registry.example.org/shop"));
        assert!(!is_for_servers("localhost:5000/shop") && !is_for_servers("127.0.0.1:5000/shop"));
    }
}
