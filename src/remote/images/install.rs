//! Adds an image to the store, for layers from any source.

use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::sync::SetOnce;

use crate::config;
use crate::error::Cause;
use crate::platform::{Machine, Platform};
use crate::reference::Reference;
use crate::store::{Change, Claim, Grant, Image, LayerId, Packed, Previous, Shared, Unpacked};
use crate::unpack::Room;
use pannier_download::digest::Digest;

/// A layer in its original form, compressed or not.
pub trait Layer {
    /// Returns the layer's content. Called only if the layer is not in the store, or is private to others.
    fn open(&self, id: &LayerId, change: Option<Change>) -> impl Future<Output = Result<Packed, Cause>> + Send;

    /// The first [`BEGINNING_BYTES`](crate::store::BEGINNING_BYTES) of the layer, if it is large and would cross a link as a delta.
    fn beginning(&self) -> impl Future<Output = Option<Bytes>> + Send {
        std::future::ready(None)
    }

    /// Lets other transfers go on that wait for this one. Its data stays for another attempt.
    fn release(&self) {}

    /// Removes temporary data of [`open`](Layer::open).
    fn discard(&self, id: &LayerId);
}

/// Checks that this machine runs the platform in an image's configuration.
pub fn check_platform(config: &[u8]) -> Result<(), Cause> {
    Machine::host().check(&serde_json::from_slice::<Platform>(config).unwrap_or_default())
}

/// Unpacks the missing layers in parallel, then adds the image to the index.
///
/// Any configuration can name any layer. So if a `namespace` asks, its source must also deliver the layers that are private to others.
pub async fn install<L: Layer + Sync>(
    store: &Shared,
    config: &[u8],
    layers: Vec<L>,
    names: &[Reference],
    namespace: Option<&str>,
    grant: Grant<'_>,
    previous: Option<&Previous>,
) -> Result<Image, Cause> {
    let (_, digests) = config::parse(config)?;
    if digests.len() != layers.len() {
        let reason = format!("its configuration names {} layers, its manifest {}", digests.len(), layers.len());
        return Err(Cause::Invalid(reason));
    }
    let ids = LayerId::chain(&digests);
    let claims: Vec<Claim> = ids.iter().map(|id| store.layers.claim(id)).collect();
    store.layers.resume_refused(&claims);
    let done: Vec<SetOnce<()>> = ids.iter().map(|_| SetOnce::new()).collect();
    let chain = Chain { store, namespace, previous, digests, ids, claims, done };
    let added = try_join_all(layers.iter().enumerate().map(|(index, layer)| chain.add(index, layer))).await;
    if matches!(added, Err(Cause::NoRoom(_))) {
        store.layers.keep_refused(chain.claims.clone());
    }
    added?;
    store.add(config, names, grant)
}

/// The layers of one image, lowest first.
struct Chain<'a> {
    store: &'a Shared,
    namespace: Option<&'a str>,
    previous: Option<&'a Previous>,
    digests: Vec<Digest>,
    ids: Vec<LayerId>,
    claims: Vec<Claim>,
    /// Set when the layer is in the store.
    done: Vec<SetOnce<()>>,
}

impl Chain<'_> {
    async fn add(&self, index: usize, layer: &impl Layer) -> Result<(), Cause> {
        let id = &self.ids[index];
        // Waits if another image is installing the same layer. This cannot deadlock: the holder of a claim waits only for lower layers.
        let _claimed = self.claims[index].lock().await;
        let is_missing = !self.store.layers.has(id);
        if is_missing || self.namespace.is_some_and(|namespace| self.store.is_foreign(id, namespace)) {
            let change = self.change(index, layer).await;
            let mut unpacked = self.unpack(index, layer, change.clone(), Room::Unknown).await?;
            if let Err(Cause::DoesNotFit(size)) = unpacked {
                // After a refusal, what has arrived stays, so that it does not cross the link again.
                let _turn = self.store.layers.make_room(size).await?;
                unpacked = self.unpack(index, layer, change, Room::Granted).await?;
            }
            // If a lower layer fails, this future is dropped, and the data stays.
            let stored = self.store_layer(index, unpacked, is_missing).await;
            layer.discard(id);
            stored?;
        }
        let _ = self.done[index].set(());
        Ok(())
    }

    /// The outer error is that of the layer's source.
    async fn unpack(&self, index: usize, layer: &impl Layer, change: Option<Change>, room: Room) -> Result<Result<Unpacked, Cause>, Cause> {
        let packed = Box::pin(self.open(index, layer, change)).await?;
        let unpacked = self.store.layers.unpack_layer(packed, self.store.spares_link(), room).await;
        // A lower layer with the same content may wait for it.
        layer.release();
        Ok(unpacked)
    }

    async fn store_layer(&self, index: usize, unpacked: Result<Unpacked, Cause>, is_missing: bool) -> Result<(), Cause> {
        let unpacked = unpacked?;
        let expected = self.digests[index];
        let received = unpacked.digest;
        if expected != received {
            return Err(Cause::Invalid(format!("the layer {expected} unpacks to content with the digest {received}")));
        }
        if let Some(below) = index.checked_sub(1) {
            self.done[below].wait().await;
        }
        if is_missing {
            self.store.layers.add(&self.ids[index], &self.ids[..index], unpacked).await?;
        }
        Ok(())
    }

    async fn change(&self, index: usize, layer: &impl Layer) -> Option<Change> {
        Box::pin(self.previous?.change(&self.digests, index, layer.beginning())).await
    }

    async fn open(&self, index: usize, layer: &impl Layer, change: Option<Change>) -> Result<Packed, Cause> {
        if let Some(previous) = self.previous
            && let Some(equal) = previous.equal_layer(self.digests[index]).await
        {
            return Ok(equal);
        }
        layer.open(&self.ids[index], change).await
    }
}
