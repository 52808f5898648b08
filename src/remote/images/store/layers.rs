//! The unpacked layers in the store.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use tokio::process::Command;
use tokio::sync::Semaphore;

use super::layer_id::LayerId;
use super::scratch::Scratch;
use super::{LAYERS, SKELETONS, implicit_directories, lower_links};
use crate::error::{Cause, LayerSize};
use crate::unpack::report::Report;
use crate::unpack::{Room, UnpackArgs};
use pannier_download::digest::Digest;
use pannier_files::room::Need;
use pannier_transfer::Received;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

/// The limit for a layer's unpacked size is this plus [`MAX_RATIO`] times its original size. Text compresses to a tenth, zeros to a
/// thousandth.
const MIN_BYTES: u64 = 256 * 1024 * 1024;
const MAX_RATIO: u64 = 100;
const MAX_ENTRIES: u64 = 2_000_000;

/// Locked while a layer is unpacked. The layer is not removed while a claim for it exists.
pub type Claim = Arc<tokio::sync::Mutex<()>>;

/// The name of a skeleton in its temporary directory.
const SKELETON: &str = "skeleton";

/// The tar stream of a layer, compressed or not.
pub struct Packed {
    pub input: Input,
    /// Its bytes. They limit the unpacked size.
    pub weight: u64,
}

pub enum Input {
    File(File),
    /// It is computed while it is unpacked, and never stored.
    Stream(Box<dyn Read + Send>),
}

impl Packed {
    pub fn of_file(file: File) -> io::Result<Self> {
        Ok(Self { weight: file.metadata()?.len(), input: Input::File(file) })
    }

    pub fn of_received(received: &Received) -> io::Result<Self> {
        match received.file() {
            Some((path, _)) => Self::of_file(File::open(path)?),
            None => Ok(Self { input: Input::Stream(received.reader()?), weight: received.size() }),
        }
    }
}

pub struct Layers {
    directory: PathBuf,
    skeletons: PathBuf,
    scratch: PathBuf,
    unpacker: Vec<OsString>,
    claims: Mutex<HashMap<LayerId, Weak<tokio::sync::Mutex<()>>>>,
    /// One permit per processor, since decompression uses a processor fully.
    processors: Semaphore,
    second_attempt: tokio::sync::Mutex<()>,
    /// The layers of the image that the disk has refused last. They and their downloads stay for its next attempt.
    refused: Mutex<Option<(Instant, Vec<Claim>)>>,
}

/// An unpacked layer in a temporary directory, not yet in the store.
pub struct Unpacked {
    scratch: Scratch,
    /// The directory with its skeleton.
    skeleton: Option<Scratch>,
    pub digest: Digest,
    implied: BTreeSet<PathBuf>,
    lower_links: BTreeMap<PathBuf, PathBuf>,
}

impl Unpacked {
    pub fn path(&self) -> &Path {
        self.scratch.path()
    }
}

impl Layers {
    pub fn new(root: &Path, scratch: PathBuf, unpacker: Vec<OsString>) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let directory = root.join(LAYERS);
        let skeletons = root.join(SKELETONS);
        Self {
            directory,
            skeletons,
            scratch,
            unpacker,
            claims: Mutex::default(),
            processors: Semaphore::new(processors),
            second_attempt: tokio::sync::Mutex::default(),
            refused: Mutex::default(),
        }
    }

    pub fn path(&self, id: &LayerId) -> PathBuf {
        self.directory.join(id.as_str())
    }

    pub fn has(&self, id: &LayerId) -> bool {
        self.path(id).is_dir()
    }

    pub fn claim(&self, id: &LayerId) -> Claim {
        let mut claims = lock(&self.claims);
        if let Some(claim) = claims.get(id).and_then(Weak::upgrade) {
            return claim;
        }
        claims.retain(|_, claim| claim.strong_count() > 0);
        let claim = Claim::default();
        claims.insert(id.clone(), Arc::downgrade(&claim));
        claim
    }

    pub fn keep_refused(&self, claims: Vec<Claim>) {
        *lock(&self.refused) = Some((Instant::now(), claims));
    }

    /// Another attempt at a refused image takes over its layers.
    pub fn resume_refused(&self, claims: &[Claim]) {
        let is_resumed = |claim: &Claim| claims.iter().any(|other| Arc::ptr_eq(claim, other));
        lock(&self.refused).take_if(|(_, refused)| refused.iter().all(is_resumed));
    }

    /// Gives up the layers of a refused image, if they have been kept for this long.
    pub fn release_refused(&self, age: Duration) {
        lock(&self.refused).take_if(|(since, _)| since.elapsed() >= age);
    }

    /// Removes the download at `path`, which has the name of its layer, unless a pull has claimed that layer.
    pub fn remove_unclaimed_download(&self, path: &Path) -> io::Result<()> {
        let claims = lock(&self.claims);
        let is_claimed = claims.iter().any(|(id, claim)| path.ends_with(id.as_str()) && claim.strong_count() > 0);
        if is_claimed { Ok(()) } else { fs::remove_file(path) }
    }

    /// Moves layers out of the store that are neither in `wanted` nor claimed.
    pub fn take_others(&self, wanted: &BTreeSet<LayerId>) -> io::Result<Vec<Scratch>> {
        let mut removed = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            if wanted.iter().any(|id| id.as_str() == name) {
                continue;
            }
            let claims = lock(&self.claims);
            if claims.iter().any(|(id, claim)| id.as_str() == name && claim.strong_count() > 0) {
                continue;
            }
            // Most layers have none.
            fs::remove_file(self.skeletons.join(&name)).or_log();
            // Moved before the removal, so that a directory with a layer's name is always complete.
            let scratch = Scratch::reserve(&self.scratch);
            fs::rename(self.directory.join(name), scratch.path())?;
            removed.push(scratch);
        }
        Ok(removed)
    }

    /// Unpacks a layer, compressed or not, in a child process. `weight`: the size of `layer` in bytes.
    pub async fn unpack(&self, layer: File, weight: u64, room: Room) -> Result<Unpacked, Cause> {
        self.unpack_layer(Packed { input: Input::File(layer), weight }, false, room).await
    }

    /// Makes room for a layer that did not fit. Layers take turns until they are unpacked, so that no two count on the same room.
    pub async fn make_room(&self, size: LayerSize) -> Result<tokio::sync::MutexGuard<'_, ()>, Cause> {
        let turn = self.second_attempt.lock().await;
        Need { path: &self.directory, bytes: size.bytes, inodes: size.entries }.make()?;
        Ok(turn)
    }

    /// With a skeleton, the store can later read the layer's tar stream from its files.
    pub async fn unpack_layer(&self, layer: Packed, records_skeleton: bool, room: Room) -> Result<Unpacked, Cause> {
        let _processor = self.processors.acquire().await.map_err(|error| Cause::Store(error.to_string()))?;
        let scratch = Scratch::create(&self.scratch)?;
        let skeleton = records_skeleton.then(|| Scratch::create(&self.scratch)).transpose()?;
        let skeleton_path = skeleton.as_ref().map(|directory| directory.path().join(SKELETON));
        let (program, args) = self.unpacker.split_first().ok_or_else(|| Cause::Store("no unpacker is configured".to_owned()))?;
        let max_bytes = max_unpacked_size(layer.weight);
        let (input, feeder) = match layer.input {
            Input::File(file) => (Stdio::from(file), None),
            Input::Stream(mut stream) => {
                let (output, mut input) = io::pipe()?;
                (Stdio::from(output), Some(tokio::task::spawn_blocking(move || io::copy(&mut stream, &mut input))))
            }
        };
        let mut command = Command::new(program);
        command.args(args).args(UnpackArgs::to_args(scratch.path(), max_bytes, MAX_ENTRIES, room, skeleton_path.as_deref()));
        command.env_clear().stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let child = command.spawn().map_err(|error| Cause::Store(format!("cannot start {}: {error}", program.display())))?;
        // The command holds the pipe open, so the feeder would not notice the end of the child.
        drop(command);
        let output = child.wait_with_output().await?;
        if let Some(feeder) = feeder
            && let Ok(Err(error)) = feeder.await
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            return Err(Cause::Store(format!("cannot read a layer: {error}")));
        }
        pannier_util::crash::report("unpacker of a layer", output.status);
        match Report::parse(&output.stdout) {
            Some(Report::Unpacked { digest, implied, lower_links }) => Ok(Unpacked { scratch, skeleton, digest, implied, lower_links }),
            Some(Report::Invalid(reason)) => Err(Cause::Invalid(reason)),
            Some(Report::NoRoom(size)) => {
                // The room of this attempt must be free before the next one asks.
                blocking::run(move || scratch.remove()).await??;
                Err(Cause::DoesNotFit(size))
            }
            Some(Report::Failed(reason)) => Err(Cause::Store(reason)),
            None => {
                let errors: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(500).collect();
                Err(Cause::Store(format!("unpacking a layer ended early ({}): {errors}", output.status)))
            }
        }
    }

    /// Adds a layer to the store. The layers below it must already be there.
    pub async fn add(&self, id: &LayerId, below: &[LayerId], unpacked: Unpacked) -> Result<(), Cause> {
        let target = self.path(id);
        let skeleton_target = self.skeletons.join(id.as_str());
        let below: Vec<PathBuf> = below.iter().map(|id| self.path(id)).collect();
        let add = move || -> Result<(), Cause> {
            let Unpacked { scratch, skeleton, implied, lower_links: links, .. } = unpacked;
            lower_links::create(scratch.path(), &links, &below)?;
            implicit_directories::adopt(scratch.path(), implied, &below)?;
            // Syncs the whole file system: syncing each of the layer's files takes far longer.
            rustix::fs::syncfs(File::open(scratch.path())?).map_err(io::Error::from)?;
            fs::rename(scratch.path(), &target)?;
            // In this order, no skeleton is left without its layer.
            if let Some(directory) = skeleton {
                fs::rename(directory.path().join(SKELETON), skeleton_target)?;
            }
            Ok(sync_directory(target.parent().unwrap_or(Path::new("/")))?)
        };
        tokio::task::spawn_blocking(add).await.map_err(|error| Cause::Store(error.to_string()))?
    }
}

pub fn max_unpacked_size(weight: u64) -> u64 {
    MIN_BYTES.saturating_add(weight.saturating_mul(MAX_RATIO))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
