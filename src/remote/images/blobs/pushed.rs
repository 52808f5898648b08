//! Pushed images on a node: receives them from clients, copies them from other nodes, and adds them to the store.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;

use super::peers::in_gzip;
use super::receiver::{Receiver, TemporaryPath};
use super::{Blobs, HELD, INCOMING, Sources, entries, link, touch};
use crate::config;
use crate::error::Cause;
use crate::install::{Layer, check_platform, install};
use crate::pull::{MAX_CONFIG, PullRequest};
use crate::reference::Reference;
use crate::store::{Change, Grant, Image, LayerId, Packed, Shared};
use crate::tally::Tally;
use crate::unpack::compression::decompress;
use pannier_download::digest::Digest;
use pannier_transfer::Received;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;
use pannier_util::task::OwnedTask;

/// The most uploads of one namespace that are under way at once. Each has an open file.
const MAX_UPLOADS: usize = 32;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A pushed image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PushedId {
    pub namespace: String,
    /// The digest of its configuration.
    pub digest: Digest,
    /// The name under which nodes ask for its parts.
    pub repository: String,
}

/// A piece of a part in gzip.
pub struct Chunk<'a> {
    /// The client's random id of the upload.
    pub upload: u64,
    pub offset: u64,
    pub bytes: &'a [u8],
    /// In the last chunk: the digest of the uncompressed part.
    pub digest: Option<Digest>,
}

pub enum CopyState {
    Copying,
    /// With its bytes.
    Complete(u64),
    Failed(Cause),
}

impl Blobs {
    /// A part of an image of the namespace.
    pub fn open_pushed(&self, namespace: &str, digest: Digest) -> Option<File> {
        File::open(self.find(namespace, digest)?).ok()
    }

    /// A part of the image in `repository`, or of an unfinished push. The right to one image gives a node no other of its namespace.
    pub(super) fn open_part(&self, repository: &str, namespace: &str, digest: Digest) -> Option<File> {
        let held = self.directory(HELD, namespace).join(image_in(repository)?.hex()).join(digest.hex());
        // In this order, a part is found while it moves.
        File::open(self.incoming(namespace, digest)).or_else(|_| File::open(held)).ok()
    }

    /// Keeps a part for a push, whatever happens to the images that have it. Returns false if it is missing.
    pub fn reserve(self: &Arc<Self>, namespace: &str, digest: Digest) -> bool {
        self.keep_sweeping();
        let incoming = self.incoming(namespace, digest);
        self.find(namespace, digest).is_some_and(|found| link(&found, &incoming).and_then(|()| touch(&incoming)).is_ok())
    }

    /// Adds a chunk to its upload. An error ends the upload. Blocks.
    pub fn upload(&self, namespace: &str, chunk: &Chunk<'_>) -> Result<(), Cause> {
        let key = (namespace.to_owned(), chunk.upload);
        let begun = lock(&self.uploads).remove(&key).filter(|receiver| receiver.length() == chunk.offset);
        let mut receiver = match begun {
            Some(receiver) => receiver,
            None if chunk.offset == 0 => Receiver::new(self)?,
            None => return Err(Cause::Unavailable("the upload was interrupted".to_owned())),
        };
        receiver.write(chunk.bytes)?;
        if let Some(digest) = chunk.digest {
            return Ok(link(&receiver.finish(digest)?.0, &self.incoming(namespace, digest))?);
        }
        let mut uploads = lock(&self.uploads);
        let own = || uploads.iter().filter(|((other, _), _)| other == namespace);
        // Clients that have gone away must not block the next push.
        let stalest = own().min_by_key(|(_, other)| fs::metadata(other.path()).and_then(|file| file.modified()).ok());
        if let Some(stalest) = stalest.filter(|_| own().count() >= MAX_UPLOADS).map(|(key, _)| key.clone()) {
            uploads.remove(&stalest);
        }
        uploads.insert(key, receiver);
        Ok(())
    }

    /// Makes this node hold exactly these images. Missing ones are copied in the background; after a failure, the next call tries again.
    pub fn hold(self: &Arc<Self>, images: &[PushedId]) -> io::Result<Vec<CopyState>> {
        self.keep_sweeping();
        let mut copies = lock(&self.copies);
        copies.retain(|image, _| images.contains(image));
        let wanted: Vec<PathBuf> = images.iter().map(|image| self.held(image)).collect();
        for unwanted in entries(&self.root.join(HELD)).flat_map(|namespace| entries(&namespace)).filter(|path| !wanted.contains(path)) {
            pannier_files::removal::remove_tree(unwanted)?;
        }
        let state = |image: &PushedId| {
            if copies.get(image).is_some_and(|copy| !copy.is_finished()) {
                return CopyState::Copying;
            }
            if let Some(Ok(Err(cause))) = copies.remove(image).and_then(FutureExt::now_or_never) {
                return CopyState::Failed(cause);
            }
            if let Some(size) = self.complete_size(image) {
                return CopyState::Complete(size);
            }
            copies.insert(image.clone(), OwnedTask::spawn(Arc::clone(self).copy(image.clone())));
            CopyState::Copying
        };
        Ok(images.iter().map(state).collect())
    }

    /// The bytes of an image whose parts are all held. They are then no longer needed as incoming ones.
    fn complete_size(&self, image: &PushedId) -> Option<u64> {
        let held = self.held(image);
        let (_, mut parts) = config::parse(&read_config(&held.join(image.digest.hex()), image.digest).ok()?).ok()?;
        parts.push(image.digest);
        let size = parts.iter().map(|part| fs::metadata(held.join(part.hex())).ok().map(|file| file.len())).sum::<Option<u64>>()?;
        for part in parts {
            // Usually it does not exist.
            fs::remove_file(self.incoming(&image.namespace, part)).or_log();
        }
        Some(size)
    }

    async fn copy(self: Arc<Self>, image: PushedId) -> Result<(), Cause> {
        match Box::pin(self.copy_once(&image)).await {
            // This node's server may not know yet that the node is a holder.
            Err(Cause::Unavailable(_) | Cause::Unreachable(_)) => tokio::time::sleep(RETRY_DELAY).await,
            copied => return copied,
        }
        Box::pin(self.copy_once(&image)).await
    }

    async fn copy_once(&self, image: &PushedId) -> Result<(), Cause> {
        let sources = Sources::new(self, image.repository.clone());
        let held = self.held(image);
        let config = self.get(image, image.digest, &sources).await?;
        let (_, layers) = config::parse(&read_config(config.path(), image.digest)?)?;
        link(config.path(), &held.join(image.digest.hex()))?;
        for layer in layers {
            let _turn = self.copied_parts.take(layer).await;
            link(self.get(image, layer, &sources).await?.path(), &held.join(layer.hex()))?;
        }
        let sync = move || held.ancestors().take(4).try_for_each(|directory| File::open(directory)?.sync_all());
        Ok(blocking::run(sync).await??)
    }

    /// Adds a pushed image to the store, under `name`.
    pub(crate) async fn install(&self, store: &Shared, image: &PushedId, name: Reference, request: &PullRequest) -> Result<Image, Cause> {
        let sources = Sources::new(self, image.repository.clone());
        let config = read_config(self.get(image, image.digest, &sources).await?.path(), image.digest)?;
        check_platform(&config)?;
        let (_, digests) = config::parse(&config)?;
        let tally = Tally::new(&store.activity, request.progress.clone());
        let pull = PushedPull { blobs: self, store, image, sources: &sources, tally: &tally };
        let layers = digests.iter().copied().map(|digest| PushedLayer { pull, digest, received: Mutex::default() }).collect();
        let namespace = image.namespace.as_str();
        let previous = store.previous(request);
        let installed = install(store, &config, layers, &[name], Some(namespace), Grant::Namespace(namespace), previous.as_ref()).await?;
        for part in digests.into_iter().chain([image.digest]) {
            // Neighbours now get it from the store.
            if self.open_unpacked(&image.repository, namespace, part).is_some() {
                self.remove_from_cache(&image.repository, part);
            }
        }
        Ok(installed)
    }

    /// A part in gzip.
    async fn get(&self, image: &PushedId, part: Digest, sources: &Sources<'_>) -> Result<Part, Cause> {
        if let Some(path) = self.find(&image.namespace, part) {
            return Ok(Part::Own(path));
        }
        let received = Box::pin(sources.fetch_part(part, None, &|_| {})).await?;
        let (received, copy) = in_gzip(self, received).await?;
        received.discard();
        Ok(Part::Fetched(copy))
    }

    pub(super) fn find(&self, namespace: &str, digest: Digest) -> Option<PathBuf> {
        let held = entries(&self.directory(HELD, namespace)).map(|image| image.join(digest.hex()));
        held.chain([self.incoming(namespace, digest)]).find(|path| path.exists())
    }

    fn held(&self, image: &PushedId) -> PathBuf {
        self.directory(HELD, &image.namespace).join(image.digest.hex())
    }

    fn incoming(&self, namespace: &str, digest: Digest) -> PathBuf {
        self.directory(INCOMING, namespace).join(digest.hex())
    }
}

/// The configuration or a layer of a pushed image.
enum Part {
    Own(PathBuf),
    Fetched(TemporaryPath),
}

impl Part {
    fn path(&self) -> &Path {
        match self {
            Self::Own(path) | Self::Fetched(TemporaryPath(path)) => path,
        }
    }
}

/// The digest of the pushed image with this repository.
pub(super) fn image_in(repository: &str) -> Option<Digest> {
    repository.rsplit_once('/')?.1.parse().ok()
}

fn read_config(path: &Path, digest: Digest) -> Result<Vec<u8>, Cause> {
    let mut content = Vec::new();
    decompress(File::open(path)?)?.take(MAX_CONFIG as u64).read_to_end(&mut content)?;
    if Digest::of(&content) == digest { Ok(content) } else { Err(Cause::Invalid("its configuration is too large or damaged".to_owned())) }
}

/// What the layers of one image share.
#[derive(Clone, Copy)]
struct PushedPull<'a> {
    blobs: &'a Blobs,
    store: &'a Shared,
    image: &'a PushedId,
    sources: &'a Sources<'a>,
    tally: &'a Tally<'a>,
}

struct PushedLayer<'a> {
    pull: PushedPull<'a>,
    digest: Digest,
    /// While it is unpacked.
    received: Mutex<Option<Received>>,
}

impl Layer for PushedLayer<'_> {
    async fn open(&self, _: &LayerId, change: Option<Change>) -> Result<Packed, Cause> {
        let PushedPull { blobs, store, image, sources, tally } = self.pull;
        if let Some(file) = blobs.open_pushed(&image.namespace, self.digest) {
            return Ok(Packed::of_file(file)?);
        }
        let _slot = store.download_slot().await?;
        let share = tally.share();
        let base = change.map(|change| change.base);
        let received = Box::pin(sources.fetch_part(self.digest, base, &|progress| share.set(progress))).await?;
        let packed = Packed::of_received(&received)?;
        *lock(&self.received) = Some(received);
        Ok(packed)
    }

    async fn beginning(&self) -> Option<Bytes> {
        let PushedPull { blobs, image, sources, .. } = self.pull;
        if blobs.find(&image.namespace, self.digest).is_some() {
            return None;
        }
        Box::pin(sources.beginning_of_part(self.digest)).await
    }

    fn release(&self) {
        *lock(&self.received) = None;
    }

    fn discard(&self, _: &LayerId) {
        self.pull.blobs.discard_received(self.digest);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use pannier_strict_disk::StrictDisk;

    fn gzip(content: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    #[tokio::test]
    async fn a_node_gets_only_the_parts_of_the_image_that_it_names() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Blobs::new(directory.path().to_owned(), 0);
        let [shop, blog] = [b"shop", b"blog"].map(|config| {
            let digest = Digest::of(config);
            PushedId { namespace: "team".to_owned(), digest, repository: format!("pushed.invalid/team/{digest}") }
        });
        fs::create_dir_all(blobs.held(&shop)).unwrap();
        fs::write(blobs.held(&shop).join(shop.digest.hex()), gzip(b"shop")).unwrap();
        assert!(blobs.content(&shop.repository, Some("team"), shop.digest).is_some());
        assert!(blobs.content(&blog.repository, Some("team"), shop.digest).is_none());
    }

    #[tokio::test]
    async fn a_part_exists_only_when_it_is_whole_and_has_its_digest_and_only_in_its_namespace() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Blobs::new(directory.path().to_owned(), 0);
        let (bytes, digest) = (gzip(b"a layer"), Digest::of(b"a layer"));
        let send = |offset: usize, end: usize, digest| {
            blobs.upload("team", &Chunk { upload: 1, offset: offset as u64, bytes: &bytes[offset..end], digest })
        };
        assert!(matches!(send(0, bytes.len(), Some(Digest::of(b"another"))), Err(Cause::Invalid(_))));
        assert!(matches!(send(0, bytes.len() - 1, Some(digest)), Err(Cause::Invalid(_))));
        send(0, 5, None).unwrap();
        assert!(matches!(send(6, bytes.len(), Some(digest)), Err(Cause::Unavailable(_))));
        assert!(!blobs.reserve("team", digest));
        assert_eq!(entries(&directory.path().join("unfinished")).count(), 0);

        send(0, 5, None).unwrap();
        send(5, bytes.len(), Some(digest)).unwrap();
        assert!(blobs.reserve("team", digest));
        assert!(!blobs.reserve("other", digest) && blobs.open_pushed("other", digest).is_none());
    }

    #[tokio::test]
    async fn a_held_image_survives_a_power_cut() {
        let directory = tempfile::tempdir().unwrap();
        let Some(disk) = StrictDisk::watch(directory.path()) else { return };
        let layer = Digest::of(b"a layer");
        let config = format!(r#"{{"architecture":"amd64","os":"linux","rootfs":{{"type":"layers","diff_ids":["{layer}"]}}}}"#);
        let digest = Digest::of(config.as_bytes());
        let image = PushedId { namespace: "team".to_owned(), digest, repository: format!("pushed.invalid/team/{digest}") };
        let blobs = Blobs::new(directory.path().to_owned(), 0);
        for part in [b"a layer", config.as_bytes()] {
            blobs.upload("team", &Chunk { upload: 1, offset: 0, bytes: &gzip(part), digest: Some(Digest::of(part)) }).unwrap();
        }
        blobs.copy_once(&image).await.unwrap();
        drop(blobs);
        disk.cut_power();

        let reopened = Blobs::new(directory.path().to_owned(), 0);
        assert!(matches!(reopened.hold(std::slice::from_ref(&image)).unwrap()[..], [CopyState::Complete(_)]));
        assert_eq!(fs::read(reopened.held(&image).join(layer.hex())).unwrap(), gzip(b"a layer"));
    }
}
