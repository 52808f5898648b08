//! Opens the node's image store when the first container needs it, and removes unused images.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::sync::OnceCell;

use super::kept_images::KeptImages;
use super::options::{DockerOptions, StorePlace};
use super::tag_records::TagRecords;
use crate::shim::plan::logs_of;
use pannier_files::room::{self, Kind, Need, Registration};
use pannier_images::{Blobs, Credentials, Digest, Image, ImageError, ImageStore, Reference, Removed};
use pannier_model::namespace::DEFAULT as DEFAULT_NAMESPACE;
use pannier_model::{Text, pushed_image};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;
use pannier_util::task::TaskSet;

/// The file in a run directory that holds the digest of the container's image.
pub(super) const IMAGE_FILE: &str = "image";

/// The same for the digest by which the registry knows that image.
const MANIFEST_FILE: &str = "image-manifest";

/// The interval between removals of unused images. It is shorter if images are kept for less time.
const COLLECT_INTERVAL: Duration = Duration::from_secs(60);
const MIN_COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// The credentials that the cluster keeps for registries.
pub trait StoredLogins: Send + Sync + 'static {
    /// All logins that apply to an image, in the order in which they are tried. The error says why the servers cannot tell now.
    fn find_all<'a>(&'a self, namespace: &'a str, image: &'a Reference) -> BoxFuture<'a, Result<Vec<Credentials>, String>>;
}

/// What the servers know about the namespaces of this node's tasks.
pub trait Namespaces: Send + Sync + 'static {
    /// The index at which a namespace was created. `None` if the servers do not tell soon.
    fn create_index<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Option<u64>>;
}

/// An image of a job's previous stable version.
pub struct RevertImage {
    pub namespace: Text,
    pub name: Text,
}

/// The jobs that this node has to run.
pub trait Jobs: Send + Sync + 'static {
    /// The images that their reverts would need.
    fn revert_images(&self) -> Vec<RevertImage>;
}

/// The image store, and the records of which images are in use.
pub struct Images {
    place: StorePlace,
    options: DockerOptions,
    store: OnceCell<Arc<ImageStore>>,
    blobs: Arc<Blobs>,
    logins: OnceLock<Box<dyn StoredLogins>>,
    namespaces: OnceLock<Box<dyn Namespaces>>,
    jobs: OnceLock<Box<dyn Jobs>>,
    /// For each namespace, the stay during which the servers have last answered.
    checked_stays: Mutex<BTreeMap<String, u64>>,
    tasks: TaskSet,
    _registrations: Vec<Registration>,
}

impl fmt::Debug for Images {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Images").field("place", &self.place).finish_non_exhaustive()
    }
}

impl Images {
    pub fn new(place: StorePlace, options: DockerOptions) -> Arc<Self> {
        let blobs = Blobs::new(place.images.join("blobs"), options.shared_layers_mb.saturating_mul(1 << 20));
        blobs.serve_store(place.images.clone());
        Arc::new_cyclic(|images| Self {
            _registrations: if options.gc.image { register(images, &place.images) } else { Vec::new() },
            place,
            options,
            store: OnceCell::new(),
            blobs,
            logins: OnceLock::new(),
            namespaces: OnceLock::new(),
            jobs: OnceLock::new(),
            checked_stays: Mutex::default(),
            tasks: TaskSet::default(),
        })
    }

    pub fn place(&self) -> &StorePlace {
        &self.place
    }

    pub fn tag_records(&self) -> TagRecords {
        TagRecords::of(&self.place)
    }

    pub fn connect_logins(&self, logins: Box<dyn StoredLogins>) {
        // It is called only once.
        let _ = self.logins.set(logins);
    }

    pub(super) fn logins(&self) -> Option<&dyn StoredLogins> {
        self.logins.get().map(|logins| &**logins)
    }

    pub fn connect_namespaces(&self, namespaces: Box<dyn Namespaces>) {
        // It is called only once.
        let _ = self.namespaces.set(namespaces);
    }

    pub fn connect_jobs(&self, jobs: Box<dyn Jobs>) {
        // It is called only once.
        let _ = self.jobs.set(jobs);
    }

    /// Ends the rights of an earlier namespace of this name. A node that is cut off goes on with what it knows.
    /// The servers are asked once for each `stay` of the namespace on this node.
    pub(super) async fn check_namespace(&self, store: &ImageStore, namespace: &str, stay: Option<u64>) {
        let checked = lock(&self.checked_stays).get(namespace).copied();
        if stay.is_some() && stay == checked {
            return;
        }
        let Some(namespaces) = self.namespaces.get() else { return };
        let Some(create_index) = namespaces.create_index(namespace).await else { return };
        if let Err(error) = store.note_namespace(namespace, create_index) {
            tracing::warn!(%error, namespace, "cannot record which images a namespace may use");
        } else if let Some(stay) = stay {
            lock(&self.checked_stays).insert(namespace.to_owned(), stay);
        }
    }

    /// The images of the store, without the rights of earlier namespaces whose names are in use again.
    pub async fn list(self: &Arc<Self>) -> Result<Vec<Image>, ImageError> {
        let store = self.store().await?;
        let images = store.list().await;
        let mut namespaces: BTreeSet<String> = images.into_iter().filter_map(|image| image.namespaces).flatten().collect();
        // It cannot be deleted.
        namespaces.remove(DEFAULT_NAMESPACE);
        let checks: Vec<_> = namespaces.iter().map(|namespace| self.check_namespace(store, namespace, None)).collect();
        join_all(checks).await;
        Ok(store.list().await)
    }

    pub fn blobs(&self) -> &Arc<Blobs> {
        &self.blobs
    }

    /// Opens the store at the first call, and starts the removal of unused images.
    pub async fn store(self: &Arc<Self>) -> Result<&Arc<ImageStore>, ImageError> {
        let open = async {
            let StorePlace { images, unpacker, .. } = self.place.clone();
            let store = Arc::new(ImageStore::open(images, unpacker, self.options.registries()).await?);
            store.share_layers(Arc::clone(&self.blobs));
            self.tasks.spawn(collect(Arc::downgrade(self)));
            Ok(store)
        };
        self.store.get_or_try_init(|| open).await
    }

    /// Marks an image as used for as long as the run directory exists.
    pub fn note_use(&self, run_dir: &Path, name: &Reference, image: &Image) -> io::Result<()> {
        if let Some(digest) = image.manifest_digest(name) {
            fs::write(run_dir.join(MANIFEST_FILE), digest.to_string()).or_log();
        }
        fs::write(run_dir.join(IMAGE_FILE), image.digest.to_string())
    }

    /// Imports images from an archive. They are kept until [`Self::prune`].
    pub async fn import(self: &Arc<Self>, archive: &Path, name: Option<&Reference>) -> Result<Vec<Image>, ImageError> {
        let images = self.store().await?.load(archive, name).await?;
        let digests = images.iter().map(|image| image.digest).chain(read_digests(&self.place.imported));
        let lines: BTreeSet<String> = digests.map(|digest| format!("{digest}\n")).collect();
        let written = fs::write(&self.place.imported, lines.into_iter().collect::<String>());
        written.map_err(|error| ImageError::Store { root: self.place.imported.clone(), reason: error.to_string() })?;
        Ok(images)
    }

    /// The images of existing containers.
    pub fn in_use(&self) -> BTreeSet<Digest> {
        let run_dirs = fs::read_dir(&self.place.run_root).into_iter().flatten().flatten();
        run_dirs.flat_map(|run_dir| read_digests(&run_dir.path().join(IMAGE_FILE))).collect()
    }

    /// The IDs of the allocations whose containers run each image.
    pub fn allocations(&self) -> BTreeMap<Digest, Vec<String>> {
        let user = |run_dir: &Path| {
            let image = *read_digests(&run_dir.join(IMAGE_FILE)).first()?;
            // The logs are in `<allocation>/alloc/logs`.
            let logs = logs_of(run_dir)?.dir;
            Some((image, logs.ancestors().nth(2)?.file_name()?.to_str()?.to_owned()))
        };
        let mut users = BTreeMap::<_, Vec<_>>::new();
        let running = fs::read_dir(&self.place.run_root).into_iter().flatten().flatten().filter_map(|run_dir| user(&run_dir.path()));
        for (image, allocation) in running.chain(self.tag_records().stopped_containers()) {
            users.entry(image).or_default().push(allocation);
        }
        users
    }

    /// The images of existing containers, of scheduled tasks, and of those to which the node may go back.
    fn needed(&self) -> BTreeSet<Digest> {
        let mut needed = self.in_use();
        needed.extend(KeptImages::beside(&self.place.run_root).digests());
        needed.extend(self.tag_records().scheduled_images());
        needed
    }

    fn of_reverts(&self, store: &ImageStore) -> Vec<Digest> {
        let find = |image: &RevertImage| {
            let name: Reference = image.name.trim_start_matches("https://").parse().ok()?;
            let pushed_to = (name.registry() == pushed_image::REGISTRY).then_some(&*image.namespace);
            Some(store.find(&name, pushed_to)?.digest)
        };
        self.jobs.get().map(|jobs| jobs.revert_images()).unwrap_or_default().iter().filter_map(find).collect()
    }

    /// Removes all images that no container uses.
    pub async fn prune(self: &Arc<Self>) -> Result<Removed, ImageError> {
        let removed = self.store().await?.remove_unused(&self.needed(), Duration::ZERO).await?;
        self.blobs.clear_cache();
        // The file may not exist.
        fs::remove_file(&self.place.imported).or_log();
        Ok(removed)
    }

    /// The images that are never removed for room: those in use, imported ones, those of reverts, and those with data on this node.
    fn irreplaceable(&self, store: &ImageStore) -> io::Result<BTreeSet<Digest>> {
        let mut kept = self.needed();
        kept.extend(read_digests(&self.place.imported));
        kept.extend(self.of_reverts(store));
        let names = store.names();
        kept.extend(self.tag_records().images_with_data(|name| names.get(name).copied())?);
        Ok(kept)
    }

    fn of_stopped_containers(&self) -> BTreeSet<Digest> {
        self.tag_records().stopped_containers().into_iter().map(|(image, _)| image).collect()
    }

    /// Removes images that have been unused for `keep_for`.
    async fn collect(self: &Arc<Self>, store: &Arc<ImageStore>, keep_for: Duration) -> Result<Removed, ImageError> {
        let images = Arc::clone(self);
        let listed = Arc::clone(store);
        let kept = blocking::run(move || Ok(&images.irreplaceable(&listed)? | &images.of_stopped_containers())).await.flatten();
        let kept = kept.map_err(|error| ImageError::Store { root: self.place.images.clone(), reason: error.to_string() })?;
        store.remove_unused(&kept, keep_for).await
    }

    /// The store, if it has ever had an image. It may not be open yet, because containers outlive the agent. Blocks.
    fn existing_store(self: &Arc<Self>) -> Option<&Arc<ImageStore>> {
        if self.store.initialized() || !ImageStore::has_layers(&self.place.images) {
            return self.store.get();
        }
        room::block_on(self.store())?.inspect_err(|error| tracing::debug!(%error, "cannot open the images to free space")).ok()
    }

    fn unused_layers(&self, store: &ImageStore) -> Vec<PathBuf> {
        self.irreplaceable(store).map(|kept| store.unused_layers(&kept)).unwrap_or_default()
    }

    /// The images of stopped containers go last. Blocks.
    fn make_room(&self, store: &ImageStore, need: &Need<'_>) -> io::Result<()> {
        let irreplaceable = self.irreplaceable(store)?;
        for kept in [&irreplaceable | &self.of_stopped_containers(), irreplaceable] {
            let removed = store.make_room(&kept, need)?;
            if !removed.images.is_empty() {
                tracing::info!(images = removed.images.len(), layers = removed.layers, "removed unused container images to free space");
            }
        }
        Ok(())
    }
}

/// Tells the owner of the disk what it can delete.
fn register(images: &Weak<Images>, directory: &Path) -> Vec<Registration> {
    type Parts = fn(&Images, &ImageStore) -> Vec<PathBuf>;
    type Shrink = fn(&Images, &ImageStore, &Need<'_>) -> io::Result<()>;
    let add = |kind: Kind, parts: Parts, shrink: Shrink| {
        let listed = Weak::clone(images);
        let shrunk = Weak::clone(images);
        room::register_parts(
            kind,
            directory.to_owned(),
            move || with_store(&listed, parts).unwrap_or_default(),
            move |need| with_store(&shrunk, |images, store| shrink(images, store, need)).unwrap_or(Ok(())),
        )
    };
    vec![
        add(Kind::UnusedImages, Images::unused_layers, Images::make_room),
        add(Kind::UnfinishedDownloads, |_, store| store.unfinished_files(), |_, store, need| store.remove_unfinished(need)),
    ]
}

fn with_store<T>(images: &Weak<Images>, work: impl FnOnce(&Images, &ImageStore) -> T) -> Option<T> {
    let images = images.upgrade()?;
    Some(work(&images, images.existing_store()?))
}

/// Removes unused images periodically. Ends when `images` is dropped.
async fn collect(images: Weak<Images>) {
    let Some(removal) = images.upgrade().map(|images| images.options.gc.clone()).filter(|removal| removal.image) else { return };
    let delay = removal.image_delay;
    loop {
        tokio::time::sleep(delay.clamp(MIN_COLLECT_INTERVAL, COLLECT_INTERVAL)).await;
        let Some(images) = images.upgrade() else { return };
        let Some(store) = images.store.get() else { return };
        match images.collect(store, delay).await {
            Ok(removed) if removed.images.is_empty() => {}
            Ok(removed) => tracing::info!(images = removed.images.len(), layers = removed.layers, "removed unused container images"),
            Err(error) => tracing::warn!(%error, "cannot remove unused container images"),
        }
    }
}

/// Marks more images as used, after [`Images::note_use`].
pub(super) fn note_files<'a>(run_dir: &Path, mut images: impl Iterator<Item = &'a Image>) -> io::Result<()> {
    images.try_for_each(|image| write!(fs::OpenOptions::new().append(true).open(run_dir.join(IMAGE_FILE))?, "\n{}", image.digest))
}

pub(super) fn manifest_digest(run_dir: &Path) -> Option<Digest> {
    read_digests(&run_dir.join(MANIFEST_FILE)).pop()
}

/// Reads one digest per line. A missing file contains none.
pub(super) fn read_digests(path: &Path) -> Vec<Digest> {
    fs::read_to_string(path).unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
}
