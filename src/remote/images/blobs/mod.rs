//! The compressed layers that a node keeps for other nodes. The store has only unpacked ones.
//!
//! | directory | content |
//! |---|---|
//! | `held/<namespace>/<image>/<digest>` | the configuration and layers of a pushed image; images share them by hard links |
//! | `incoming/<namespace>/<digest>` | the complete parts of a push or copy that is not finished |
//! | `cache/<repository>-<digest>` | layers from registries; in a site, also the parts of a pushed image until it is unpacked |
//! | `inbox/`, `outbox/` | transfers from other members, and the deltas for them; see [`pannier_transfer`] |
//! | `unfinished/` | uploads and other temporary files |
//!
//! The parts of pushed images are in gzip, and are named by the digest of their uncompressed content. So a client knows the names
//! without compressing anything. Namespaces and repositories appear as hashes. Nothing is shared between them: otherwise a digest would
//! be enough to get the layer of somebody else.

mod cache;
mod peers;
mod pushed;
mod receiver;
mod registry_deltas;
mod sender;
mod serving;
mod site;

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Once, OnceLock};
use std::time::Duration;

pub use self::peers::{BlobStream, Contact, Peers};
pub(crate) use self::peers::{Sources, Supply};
pub use self::pushed::{Chunk, CopyState, PushedId};
use self::receiver::Receiver;
pub(crate) use self::registry_deltas::{Blob, DeltaWish};
pub use self::registry_deltas::{DeltaOrder, LayerPair};
pub(crate) use self::sender::OnProgress;
pub use self::site::{LayerState, Neighbour};
use crate::error::Cause;
use crate::store::now;
use pannier_download::digest::Digest;
use pannier_files::room::{self, ABANDONED_AFTER, Kind, Registration};
use pannier_transfer::{FileContent, Inbox, Original, Outbox, Storage};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::file_id::FileId;
use pannier_util::sync::lock;
use pannier_util::task::{OwnedTask, TaskSet};
use pannier_util::turns::Turns;

pub(crate) const HELD: &str = "held";
pub(crate) const INCOMING: &str = "incoming";
pub(crate) const CACHE: &str = "cache";
pub(crate) const UNFINISHED: &str = "unfinished";
pub(crate) const INBOX: &str = "inbox";
pub(crate) const OUTBOX: &str = "outbox";

const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);

/// How long an interrupted push can be resumed.
const KEEP_INCOMING: Duration = Duration::from_secs(24 * 3600);

/// An upload without a chunk for this long is given up.
const KEEP_UNFINISHED: Duration = Duration::from_secs(15 * 60);

/// There is one for each node. It creates no file and no task until it is used.
pub struct Blobs {
    root: PathBuf,
    /// Bytes. 0: layers of registries are neither kept nor taken from other nodes.
    cache_limit: u64,
    peers: OnceLock<Arc<dyn Peers>>,
    /// The directory of the node's store.
    store_root: OnceLock<PathBuf>,
    inbox: Arc<Inbox>,
    outbox: Arc<Outbox>,
    /// By namespace and the client's id of the upload.
    uploads: Mutex<HashMap<(String, u64), Receiver>>,
    copies: Mutex<BTreeMap<PushedId, OwnedTask<Result<(), Cause>>>>,
    /// Images that are copied at the same time get a shared part one after the other, so that the later ones link to the first.
    copied_parts: Turns<Digest>,
    /// The layers that this node wants or downloads for its site, by repository and digest.
    turns: Mutex<BTreeMap<(String, Digest), LayerState>>,
    sweeping: Once,
    tasks: TaskSet,
    _registrations: [Registration; 2],
}

impl Blobs {
    pub fn new(root: PathBuf, cache_limit: u64) -> Arc<Self> {
        // The directory may not exist.
        pannier_files::removal::remove_tree(root.join(UNFINISHED)).or_log();
        let (uploads, copies, turns) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Self {
            inbox: Inbox::new(root.join(INBOX)),
            outbox: Outbox::new(root.join(OUTBOX)),
            _registrations: [cache::register(root.clone()), register_abandoned_pushes(root.clone())],
            root,
            cache_limit,
            peers: OnceLock::new(),
            store_root: OnceLock::new(),
            uploads,
            copies,
            copied_parts: Turns::default(),
            turns,
            sweeping: Once::new(),
            tasks: TaskSet::default(),
        })
    }

    /// Lets this node reach the others.
    pub fn connect(&self, peers: Arc<dyn Peers>) {
        // It is called only once.
        let _ = self.peers.set(peers);
    }

    /// Lets a member of the cluster ask this node directly for the layers of a repository.
    pub fn admit(&self, repository: &str, member: &str) -> Result<Contact, String> {
        let peers = self.peers.get().filter(|peers| self.cache_limit > 0 && peers.has_site());
        peers
            .ok_or_else(|| "this node shares no layers directly: it has no site, or shared_layers_mb = 0".to_owned())?
            .admit(repository, member)
    }

    /// Lets this node give its neighbours the pushed images that the store in `root` has unpacked.
    pub fn serve_store(&self, root: PathBuf) {
        // It is called only once.
        let _ = self.store_root.set(root);
    }

    /// Whether the node has a site or a metered link.
    pub(crate) fn spares_link(&self) -> bool {
        self.peers.get().is_some_and(|peers| peers.has_site() || peers.is_metered())
    }

    /// Removes what has arrived of a part, unless another transfer uses it.
    pub(crate) fn discard_received(&self, part: Digest) {
        self.inbox.discard(file_id(part));
    }

    /// Removes what an earlier process has left, when its time has come.
    pub fn resume(self: &Arc<Self>) {
        if self.root.exists() {
            self.keep_sweeping();
        }
    }

    fn keep_sweeping(self: &Arc<Self>) {
        self.sweeping.call_once(|| {
            let blobs = Arc::downgrade(self);
            self.tasks.spawn(async move {
                while let Some(blobs) = blobs.upgrade() {
                    if let Err(error) = blocking::run(move || blobs.sweep()).await.flatten() {
                        tracing::warn!(%error, "cannot remove the remains of interrupted image pushes");
                    }
                    tokio::time::sleep(SWEEP_INTERVAL).await;
                }
            });
        });
    }

    fn sweep(&self) -> io::Result<()> {
        lock(&self.uploads).retain(|_, receiver| !is_older(receiver.path(), KEEP_UNFINISHED));
        for path in entries(&self.root.join(INCOMING)).flat_map(|namespace| entries(&namespace)) {
            if is_older(&path, KEEP_INCOMING) {
                fs::remove_file(path)?;
            }
        }
        self.trim_cache(self.cache_limit);
        self.inbox.sweep();
        Ok(())
    }

    fn directory(&self, kind: &str, namespace: &str) -> PathBuf {
        self.root.join(kind).join(hashed(namespace))
    }
}

/// Lets the owner of the disk delete the parts of interrupted pushes.
fn register_abandoned_pushes(root: PathBuf) -> Registration {
    let listed = root.clone();
    room::register_parts(
        Kind::UnfinishedDownloads,
        root.clone(),
        move || abandoned_parts(&listed),
        move |need| abandoned_parts(&root).into_iter().take_while(|_| !need.is_met()).try_for_each(fs::remove_file),
    )
}

/// A slow push needs its first parts until its last one has arrived, so none is abandoned while any upload makes progress.
fn abandoned_parts(root: &Path) -> Vec<PathBuf> {
    let parts: Vec<PathBuf> = entries(&root.join(INCOMING)).flat_map(|namespace| entries(&namespace)).collect();
    let uploads: Vec<PathBuf> = entries(&root.join(UNFINISHED)).collect();
    if parts.iter().chain(&uploads).all(|path| is_older(path, ABANDONED_AFTER)) { parts } else { Vec::new() }
}

pub(crate) fn file_id(digest: Digest) -> FileId {
    FileId(*digest.bytes())
}

/// The same hash, as images write it.
pub fn digest_of(id: FileId) -> Digest {
    format!("sha256:{id}").parse().expect("the id of a file has 64 hexadecimal digits")
}

fn original(file: File, storage: Storage) -> io::Result<Original> {
    Ok(Original { content: Arc::new(FileContent::new(file)?), storage })
}

/// A file name for any text.
fn hashed(name: &str) -> String {
    Digest::of(name.as_bytes()).hex()
}

fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// A missing directory has none.
pub(crate) fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn is_older(path: &Path, age: Duration) -> bool {
    fs::metadata(path).and_then(|file| file.modified()).is_ok_and(|modified| now().duration_since(modified).unwrap_or_default() > age)
}

/// Opens a file, and marks it as used now.
fn touch(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    file.set_modified(now())?;
    Ok(file)
}

/// Creates a hard link, unless `to` exists.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    create_directory(to.parent().unwrap_or(to))?;
    match fs::hard_link(from, to) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}
