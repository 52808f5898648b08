//! The image store of a node.
//!
//! | in the store's directory | content |
//! |---|---|
//! | `lock` | locked by the agent |
//! | `images/`, `names.json`, `tags.json` | the images, see [`index`] |
//! | `access.json` | who may use the private ones, see [`access`] |
//! | `layers/<id>/` | the files of a layer, in the format of overlayfs |
//! | `skeletons/<id>` | the rest of its tar stream, on nodes with a site or a metered link; see [`unpacked_layer`] |
//! | `lineages.json` | the images that tasks have last used there, see [`previous`] |
//! | `registry-blobs.json` | how registries store the layers of the images there, see [`registry_blobs`] |
//! | `downloads/` | partial downloads of compressed layers, which are resumed after a failure |
//! | `unfinished/` | layers that are being unpacked or removed |

mod access;
mod check;
mod garbage;
mod implicit_directories;
mod index;
mod layer_id;
mod layers;
mod lineages;
mod lower_links;
mod previous;
mod registry_blobs;
mod scratch;
mod shared_pulls;
mod unpacked_layer;

use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rustix::fs::{FlockOperation, flock};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::archive::{LoadedImage, Naming};
use crate::blobs::{Blobs, PushedId};
use crate::config::ImageConfig;
use crate::error::{Cause, ImageError};
use crate::pull::{PullPolicy, PullRequest, pull};
use crate::reference::Reference;
use crate::registry::{Clients, RegistryConfig};
pub(crate) use access::Grant;
pub use garbage::Removed;
pub(crate) use garbage::now;
use index::{Index, Record};
pub(crate) use layer_id::LayerId;
pub(crate) use layers::{Claim, Layers, Packed, Unpacked, max_unpacked_size};
use pannier_download::Activity;
use pannier_download::digest::Digest;
pub(crate) use previous::{BEGINNING_BYTES, Change, MIN_COMPARED_BYTES, Previous};
pub(crate) use scratch::Scratch;
use shared_pulls::SharedPulls;
pub(crate) use unpacked_layer::open_part;

/// The maximum number of parallel downloads of layers.
const DOWNLOADS: u32 = 4;

const LAYERS: &str = "layers";
pub(crate) const SKELETONS: &str = "skeletons";

/// The images of a node. There is one store per node, which tasks can use concurrently.
pub struct ImageStore {
    shared: Arc<Shared>,
    shared_pulls: SharedPulls,
}

/// An image that is ready for use. It stays in the store while any clone of this value exists.
#[derive(Clone)]
pub struct Image {
    /// Docker's image id: the digest of the configuration.
    pub digest: Digest,
    /// Full names: `docker.io/library/redis:7`, `docker.io/library/redis@sha256:...`.
    pub names: Vec<String>,
    /// Directories for overlayfs, the lowest first. They have the same parent and names of 26 characters. With the parent as working
    /// directory and relative names, the mount options fit into one page.
    pub layers: Vec<PathBuf>,
    pub config: ImageConfig,
    /// The namespaces that may use it without asking its registry. `None`: all.
    pub namespaces: Option<Vec<String>>,
    /// What those of `names` that have a tag last resolved to.
    manifests: Vec<(String, Digest)>,
    in_use: Arc<Record>,
    /// Other images that stay in the store for as long as this one.
    companions: Vec<Arc<Record>>,
}

pub(crate) struct Shared {
    root: PathBuf,
    pub config: RegistryConfig,
    pub clients: Clients,
    pub layers: Layers,
    downloads: Semaphore,
    /// Of all pulls, because one may wait for the layers of another, or for a place among the downloads.
    pub activity: Activity,
    pub blobs: OnceLock<Arc<Blobs>>,
    index: Mutex<Index>,
    _lock: File,
}

impl ImageStore {
    /// Opens or creates the store in `root`, and removes leftovers of a crash. `unpacker`: the program that runs
    /// [`unpack::main`](crate::unpack::main), with its first arguments. Fails if another process uses the store, or this process may not
    /// unpack images.
    pub async fn open(root: PathBuf, unpacker: Vec<OsString>, config: RegistryConfig) -> Result<Self, ImageError> {
        let error = |reason: String| ImageError::Store { root: root.clone(), reason };
        let opened = tokio::task::spawn_blocking({
            let root = root.clone();
            move || open(root, unpacker, config)
        });
        let shared = opened.await.map_err(|fault| error(fault.to_string()))?.map_err(|fault| error(fault.to_string()))?;
        check::check(&shared).await.map_err(error)?;
        Ok(Self { shared: Arc::new(shared), shared_pulls: SharedPulls::default() })
    }

    /// Whether the store in `root` has anything unpacked. It need not be open.
    pub fn has_layers(root: &Path) -> bool {
        std::fs::read_dir(root.join(LAYERS)).is_ok_and(|mut layers| layers.next().is_some())
    }

    /// Returns an image from the store, or pulls it from its registry. Callers that request the same image share one download.
    ///
    /// The download is cancelled when its last caller is. Partial downloads are kept for the next attempt.
    pub async fn ensure(&self, request: &PullRequest) -> Result<Image, ImageError> {
        self.find_or_pull(request).await.inspect(|image| self.shared.note_lineage(request, image))
    }

    async fn find_or_pull(&self, request: &PullRequest) -> Result<Image, ImageError> {
        if request.policy == PullPolicy::IfMissing
            && let Some(image) = self.shared.find_for(&request.image, request.namespace.as_deref())
        {
            return Ok(image);
        }
        let pulled = self
            .shared_pulls
            .join(request, &self.shared.activity, |progress| pull(Arc::clone(&self.shared), request.clone(), progress))
            .await;
        match pulled {
            Err(error) if request.substitute.is_none() || error.is_temporary() => {
                let present = self.shared.fallback(request).ok_or(error.clone())?;
                // The error names the image, and the name may contain a secret.
                tracing::warn!("cannot pull an image; using the one that is already on this node");
                if let Some(callback) = &request.on_fallback {
                    callback(&error);
                }
                Ok(present)
            }
            pulled => pulled,
        }
    }

    /// Asks the registry for the digest of a tag, as a pull would. It sends `HEAD`, and downloads the manifest only if that tells nothing.
    pub async fn digest(&self, request: &PullRequest) -> Result<Digest, Cause> {
        crate::pull::digest(&self.shared, request).await
    }

    /// Lets pulls exchange layers with other nodes.
    pub fn share_layers(&self, blobs: Arc<Blobs>) {
        // It is called only once.
        let _ = self.shared.blobs.set(blobs);
    }

    /// Returns a pushed image from the store, or takes it from the nodes that hold it. `request.image` is its pinned name.
    pub async fn ensure_pushed(&self, blobs: &Blobs, image: &PushedId, request: &PullRequest) -> Result<Image, ImageError> {
        // With the namespace in the name, a task finds only the images that were pushed to its own.
        let name = request.image.in_directory(&image.namespace);
        let provided = match self.shared.find(&name) {
            Some(present) => Ok(present),
            None => {
                let installing = Box::pin(blobs.install(&self.shared, image, name, request));
                self.shared.activity.within(request.timeout, installing).await.unwrap_or(Err(Cause::TimedOut(request.timeout)))
            }
        };
        let provided = provided.map_err(|cause| ImageError::Pushed { image: request.image.to_string(), cause })?;
        self.shared.note_lineage(request, &provided);
        Ok(provided)
    }

    /// Loads the images of an archive, which is written by `docker save` or contains an OCI layout, compressed or not. `name` is only
    /// allowed for an archive with a single image. Without it, the images get their names from the archive. The names apply to
    /// all namespaces, so the archive must come from the operator.
    pub async fn load(&self, archive: &Path, name: Option<&Reference>) -> Result<Vec<Image>, ImageError> {
        let loaded = self.load_named(archive, name.map_or(Naming::Archived, Naming::Given)).await?;
        Ok(loaded.into_iter().map(|loaded| loaded.image).collect())
    }

    /// Loads the archive of a task. Its images are found only under [`Reference::loaded_in`], so they replace none of another namespace.
    pub async fn load_in_namespace(&self, archive: &Path, namespace: &str) -> Result<Vec<LoadedImage>, ImageError> {
        self.load_named(archive, Naming::InNamespace(namespace)).await
    }

    async fn load_named(&self, archive: &Path, naming: Naming<'_>) -> Result<Vec<LoadedImage>, ImageError> {
        crate::archive::load(&self.shared, archive, naming).await.map_err(|cause| ImageError::Load { archive: archive.to_owned(), cause })
    }

    /// An image that is in the store. `pushed_to`: the namespace, if it is a pushed image.
    pub fn find(&self, name: &Reference, pushed_to: Option<&str>) -> Option<Image> {
        self.shared.find(&pushed_to.map_or_else(|| name.clone(), |namespace| name.in_directory(namespace)))
    }

    /// An image that is in the store, if `namespace` may use it.
    pub fn find_for(&self, name: &Reference, namespace: &str) -> Option<Image> {
        self.shared.find_for(name, Some(namespace))
    }

    /// Whether a namespace of this name has or had private images or names of its own here.
    pub fn knows_namespace(&self, namespace: &str) -> bool {
        self.shared.index().knows_namespace(namespace)
    }

    /// Records when a namespace was created. The names and rights of an earlier namespace of this name end.
    pub fn note_namespace(&self, namespace: &str, create_index: u64) -> Result<(), ImageError> {
        let noted = self.shared.index().note_namespace(namespace, create_index);
        noted.map_err(|error| ImageError::Store { root: self.shared.root.clone(), reason: error.to_string() })
    }

    pub async fn list(&self) -> Vec<Image> {
        let index = self.shared.index();
        index.images().map(|record| self.shared.image(&index, record)).collect()
    }
}

impl Shared {
    pub fn find(&self, name: &Reference) -> Option<Image> {
        self.find_for(name, None)
    }

    /// The image that is used if a pull fails.
    pub fn fallback(&self, request: &PullRequest) -> Option<Image> {
        self.find_for(request.fallback()?, request.namespace.as_deref())
    }

    pub fn is_foreign(&self, layer: &LayerId, namespace: &str) -> bool {
        self.index().is_foreign(layer, namespace)
    }

    fn find_for(&self, name: &Reference, namespace: Option<&str>) -> Option<Image> {
        let index = self.index();
        let record = index.find(&stored_name(name))?;
        if namespace.is_some_and(|namespace| !index.access.allows(record.digest, namespace)) {
            return None;
        }
        if let Err(error) = index.touch(record.digest, garbage::now()) {
            tracing::warn!(%error, "cannot record that an image is used");
        }
        Some(self.image(&index, &record))
    }

    /// The image that was pulled from the repository of `name` by the manifest or index with this digest. It gets the name.
    /// The registry must have shown that digest to those who get `grant`.
    pub fn find_by_manifest(&self, name: &Reference, manifest: Digest, grant: Grant<'_>) -> Result<Option<Image>, Cause> {
        if name.digest().is_some_and(|digest| digest != manifest) {
            return Ok(None);
        }
        let mut index = self.index();
        let Some(record) = index.find(&stored_name(&name.with_digest(manifest))) else { return Ok(None) };
        index.grant(record.digest, grant);
        index.name(record.digest, vec![stored_name(name)])?;
        if name.digest().is_none() {
            index.set_manifest(name.to_string(), manifest);
        }
        index.touch(record.digest, garbage::now())?;
        Ok(Some(self.image(&index, &record)))
    }

    /// Adds an image whose layers are in the store. A pull gives two names: the requested one, and the one that it has resolved to.
    pub fn add(&self, config: &[u8], names: &[Reference], grant: Grant<'_>) -> Result<Image, Cause> {
        let mut index = self.index();
        let record = index.add(config, names.iter().map(stored_name).collect(), grant)?;
        if let [tag, pinned] = names
            && let (None, Some(manifest)) = (tag.digest(), pinned.digest())
        {
            index.set_manifest(tag.to_string(), manifest);
        }
        index.touch(record.digest, garbage::now())?;
        Ok(self.image(&index, &record))
    }

    /// Waits until a layer may be downloaded. Heartbeats queue behind each transfer, so a node that spares its link takes one at a time.
    /// Lower layers come first, so that no unpacked layer waits long beside its download.
    pub async fn download_slot(&self) -> Result<SemaphorePermit<'_>, Cause> {
        let slots = if self.spares_link() { DOWNLOADS } else { 1 };
        self.downloads.acquire_many(slots).await.map_err(|error| Cause::Store(error.to_string()))
    }

    pub fn download_path(&self, layer: &LayerId) -> PathBuf {
        self.root.join("downloads").join(layer.as_str())
    }

    pub fn unfinished(&self) -> PathBuf {
        self.root.join("unfinished")
    }

    fn index(&self) -> std::sync::MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn image(&self, index: &Index, record: &Arc<Record>) -> Image {
        let names = index.names_of(record.digest);
        Image {
            digest: record.digest,
            manifests: names.iter().filter_map(|name| Some((name.clone(), index.manifest_of(name)?))).collect(),
            names,
            layers: record.layers.iter().map(|id| self.layers.path(id)).collect(),
            config: record.config.clone(),
            namespaces: index.access.namespaces(record.digest).map(|namespaces| namespaces.iter().cloned().collect()),
            in_use: Arc::clone(record),
            companions: Vec::new(),
        }
    }
}

impl Image {
    /// Makes this value keep another image in the store, too.
    pub fn keep_with(&mut self, other: &Self) {
        self.companions.push(Arc::clone(&other.in_use));
    }

    /// The digest by which the repository of `name` has delivered it. An imported image has none.
    pub fn manifest_digest(&self, name: &Reference) -> Option<Digest> {
        let tag = name.to_string();
        // Several indexes can lead to one image, and a registry may keep only the one with the tag.
        let resolved = name.digest().or_else(|| self.manifests.iter().find(|(known, _)| *known == tag).map(|(_, digest)| *digest));
        let others = self.names.iter().filter_map(|known| known.split_once('@')?.1.parse::<Digest>().ok());
        resolved.into_iter().chain(others).find(|digest| self.names.contains(&name.with_digest(*digest).to_string()))
    }
}

impl std::fmt::Debug for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Image")
            .field("digest", &self.in_use.digest)
            .field("names", &self.names)
            .field("layers", &self.layers)
            .finish_non_exhaustive()
    }
}

/// A name with a digest is stored without its tag, since the digest alone identifies the image.
fn stored_name(name: &Reference) -> String {
    name.digest().map_or_else(|| name.to_string(), |digest| name.with_digest(digest).to_string())
}

fn open(root: PathBuf, unpacker: Vec<OsString>, config: RegistryConfig) -> io::Result<Shared> {
    // Only accessible to this user, since layers contain setuid programs.
    let create = |path: &Path| DirBuilder::new().recursive(true).mode(0o700).create(path);
    for directory in ["images", LAYERS, SKELETONS, "downloads", "unfinished"] {
        create(&root.join(directory))?;
    }
    let lock = File::create(root.join("lock"))?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|_| io::Error::other("another process is using it"))?;
    let unfinished = root.join("unfinished");
    pannier_files::removal::remove_tree(&unfinished)?;
    create(&unfinished)?;

    let layers = Layers::new(&root, unfinished, unpacker);
    let index = Mutex::new(Index::open(&root, |layer| layers.has(layer))?);
    Ok(Shared {
        config,
        clients: Clients::default(),
        layers,
        downloads: Semaphore::new(DOWNLOADS as usize),
        activity: Activity::default(),
        blobs: OnceLock::new(),
        index,
        _lock: lock,
        root,
    })
}
