//! Gives the parts of images to other members. The caller has checked that the asker may read the repository.
//!
//! `pushed_to` is the namespace if the repository is that of a pushed image.

use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};

use super::peers::BlobStream;
use super::pushed::image_in;
use super::{Blobs, digest_of, original};
use crate::store;
use pannier_download::digest::Digest;
use pannier_transfer::{Original, Originals, Reply, Request, Storage, answer_as_stored};
use pannier_util::blocking;
use pannier_util::file_id::FileId;

/// The bytes of a whole part that are read at once.
const PIECE_BYTES: u64 = 256 << 10;

impl Blobs {
    /// Answers a request that has come through the servers. The base of a delta may be any part that this member holds for the same
    /// namespace: a delta has only bytes of the wanted part.
    pub async fn answer(self: &Arc<Self>, repository: &str, pushed_to: Option<&str>, request: Request) -> Reply {
        let is_held = |namespace: &&str| self.open_part(repository, namespace, digest_of(request.content)).is_some();
        // A device at the edge may lack the memory to make a delta.
        let owner = if self.spares_link() { None } else { pushed_to.filter(is_held) };
        match owner {
            Some(namespace) => {
                let parts = PartsOfNamespace { blobs: Arc::clone(self), namespace: namespace.to_owned() };
                self.outbox.answer(request, Arc::new(parts)).await
            }
            None => self.answer_neighbour(repository, pushed_to, request).await,
        }
    }

    /// Within a site, the processor is scarcer than the network, so there are no deltas.
    pub async fn answer_neighbour(&self, repository: &str, pushed_to: Option<&str>, request: Request) -> Reply {
        match self.open(repository, pushed_to, digest_of(request.content)) {
            Some(original) => answer_as_stored(request, original).await,
            None => Reply::missing(),
        }
    }

    /// A whole part, for backups. That of a pushed image is in gzip.
    pub fn content(&self, repository: &str, pushed_to: Option<&str>, digest: Digest) -> Option<BlobStream> {
        let Original { content, storage } = self.open(repository, pushed_to, digest)?;
        let stored = Original { content, storage: Storage::Plain }.reader().ok()?;
        let needs_gzip = pushed_to.is_some() && storage == Storage::Plain;
        Some(if needs_gzip { pieces(GzEncoder::new(stored, Compression::fast())) } else { pieces(stored) })
    }

    pub(super) fn open(&self, repository: &str, pushed_to: Option<&str>, digest: Digest) -> Option<Original> {
        let Some(namespace) = pushed_to else { return original(self.open_cached(repository, digest)?, Storage::Plain).ok() };
        // In this order, a part is found while it moves from the cache to the store.
        if let Some(file) = self.open_part(repository, namespace, digest).or_else(|| self.open_cached(repository, digest)) {
            return original(file, Storage::Gzip).ok();
        }
        self.open_unpacked(repository, namespace, digest)
    }

    pub(super) fn open_unpacked(&self, repository: &str, namespace: &str, digest: Digest) -> Option<Original> {
        let content = store::open_part(self.store_root.get()?, namespace, image_in(repository)?, digest)?;
        Some(Original { content, storage: Storage::Plain })
    }
}

struct PartsOfNamespace {
    blobs: Arc<Blobs>,
    namespace: String,
}

impl Originals for PartsOfNamespace {
    fn owner(&self) -> String {
        self.namespace.clone()
    }

    fn has(&self, id: FileId) -> bool {
        self.blobs.find(&self.namespace, digest_of(id)).is_some()
    }

    fn open(&self, id: FileId) -> BoxFuture<'_, io::Result<Original>> {
        let file = self.blobs.open_pushed(&self.namespace, digest_of(id)).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound));
        std::future::ready(file.and_then(|file| original(file, Storage::Gzip))).boxed()
    }
}

fn pieces<R: Read + Send + 'static>(reader: R) -> BlobStream {
    stream::try_unfold(reader, |reader| blocking::run(move || read_piece(reader)).map(Result::flatten)).boxed()
}

fn read_piece<R: Read>(mut reader: R) -> io::Result<Option<(Bytes, R)>> {
    let mut piece = Vec::new();
    Read::take(&mut reader, PIECE_BYTES).read_to_end(&mut piece)?;
    Ok((!piece.is_empty()).then_some((piece.into(), reader)))
}
