//! The result files of runs: what the tasks of a batch job leave in `alloc/data`.
//!
//! They move to the archive when their allocation is removed. So a reader looks in the allocation first, and in the archive second.
//! They are synced, with the logs, before the end of the run is journalled or reported.

mod archive;
mod sizes;

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use tokio::sync::oneshot;

pub use self::archive::ResultArchive;
pub use self::sizes::{DamagedResult, Sizes};
use crate::alloc_dir::AllocDir;
use crate::alloc_runner::AllocView;
use crate::error::NodeError;
use crate::shared::Shared;
use crate::volumes::export::Export;
use crate::{disk_watch, retention, transfer};
use pannier_files::confined::{self, Links};
use pannier_files::confined_tar;
use pannier_model::AllocId;
use pannier_runtime::results::{FILES as RESULT_DIR, Written};
use pannier_util::blocking;

/// Each sync occupies a thread while the disk is busy.
pub const PARALLEL_SYNCS: usize = 32;

/// The bytes of the three directories and the record of sizes that each kept result needs.
const OVERHEAD: u64 = 4 * 4096;

/// Writes the logs and result files of a run to the disk. When the run `is_over`, this also records their sizes. Blocks.
pub fn sync(allocation: &Path, is_over: bool) -> io::Result<()> {
    let mut written = Written::list(allocation)?;
    if is_over && !written.files.is_empty() {
        match Sizes::record(allocation, &written.files) {
            Ok(size) => written.files.push((sizes::RECORD.into(), size)),
            // The run may have filled its quota. Its result is complete all the same.
            Err(error) => tracing::warn!(path = %allocation.display(), %error, "cannot record the sizes of a result; it is read unchecked"),
        }
    }
    written.sync(allocation)
}

/// Moves the result of a run to the archive, before its allocation's directory is removed. Blocks.
pub fn keep(shared: &Shared, view: &AllocView) {
    if !view.assignment.job.job_type.is_batch() || shared.config.garbage.result_archive_size == Some(0) {
        return;
    }
    if let Err(error) = move_to_archive(shared, view) {
        tracing::warn!(alloc = %view.assignment.allocation.id, %error, "cannot keep result files; they are lost with their allocation");
    }
}

fn move_to_archive(shared: &Shared, view: &AllocView) -> io::Result<()> {
    let id = view.assignment.allocation.id;
    let dirs = AllocDir::new(&shared.config.alloc_root(), id);
    // A successor has taken over the sticky disk, or an earlier attempt has moved the directory.
    if open_in(dirs.root())?.is_none() {
        return Ok(());
    }
    let directory = dirs.root().join(RESULT_DIR);
    let ended = view.task_states.values().filter_map(|state| state.finished_at).max().unwrap_or_else(|| shared.now());
    // A result that has lost its files must not pass for an empty one.
    if fs::read_dir(&directory)?.next().is_none() && Sizes::load(dirs.root()).is_ok_and(|sizes| !sizes.has_result_files()) {
        return shared.results.add(id, ended, dirs.root(), 0);
    }
    let bytes = OVERHEAD + disk_watch::used_bytes(vec![directory.clone()]);
    // Such a result would push out all others, and then be deleted itself.
    if bytes > size_limit(shared, shared.results.size()? + bytes) {
        return Err(io::Error::other(format!("{bytes} bytes are more than `result_archive_mb` or the free space allow")));
    }
    shared.results.add(id, ended, dirs.root(), bytes)
}

fn size_limit(shared: &Shared, used: u64) -> u64 {
    retention::size_limit(&shared.config.alloc_root(), used, shared.config.garbage.result_archive_size)
}

/// Deletes the results that have expired or do not fit.
pub async fn prune(shared: &Arc<Shared>) {
    if !shared.results.exists() {
        return;
    }
    let shared = Arc::clone(shared);
    let delete = move || {
        let options = &shared.config.garbage;
        let expired = shared.results.expire(retention::oldest(&shared, options.result_retention));
        let shrunk = shared.results.shrink(|size| size > size_limit(&shared, size) || options.is_too_full(&shared.config.alloc_root()));
        expired.and(shrunk)
    };
    if let Err(error) = blocking::run(delete).await.flatten() {
        tracing::warn!(%error, "cannot delete old result files");
    }
}

/// The directory that stands for the allocation's own one, if its result has moved to the archive.
pub fn archived(shared: &Shared, id: AllocId) -> io::Result<Option<PathBuf>> {
    if AllocDir::new(&shared.config.alloc_root(), id).root().join(RESULT_DIR).exists() {
        return Ok(None);
    }
    shared.results.find(id)
}

/// The result as a tar archive. `None`: this node does not have it any more.
pub async fn export(shared: &Arc<Shared>, id: AllocId) -> Result<Option<Export>, NodeError> {
    let alloc_root = shared.config.alloc_root();
    let failed = |source| NodeError::Directory { path: alloc_root.clone(), source };
    let searching = Arc::clone(shared);
    let directory = match blocking::run(move || open(&searching, id)).await.flatten().map_err(failed)? {
        Found::Directory(directory, sizes) => {
            let sizes = sizes?;
            let checked = blocking::run(move || sizes.check_result_files(&path_of(&directory)).map(|()| directory));
            Some(checked.await.map_err(failed)??)
        }
        Found::Empty => None,
        Found::Nothing => return Ok(None),
    };
    let shared = Arc::clone(shared);
    let (sender, outcome) = oneshot::channel();
    let archive = transfer::piped(move |output| {
        let written = match directory {
            Some(directory) => write_tar(&shared, id, &directory, output),
            None => tar::Builder::new(output).finish(),
        };
        // The reader may have left.
        let _ = sender.send(written);
    });
    Ok(Some(Export { archive: archive.map_err(failed)?, outcome }))
}

/// The open directory stays the same one if it moves to the archive meanwhile.
fn path_of(directory: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()))
}

fn write_tar(shared: &Shared, id: AllocId, directory: &File, output: &mut dyn Write) -> io::Result<()> {
    confined_tar::write(&path_of(directory), confined_tar::Fidelity::Portable, &mut BufWriter::new(output))?;
    match open(shared, id)? {
        Found::Directory(..) | Found::Empty => Ok(()),
        Found::Nothing => Err(io::Error::other("the result files were deleted while they were read")),
    }
}

/// What this node has of a result.
enum Found {
    Directory(File, Result<Sizes, DamagedResult>),
    Empty,
    Nothing,
}

fn open(shared: &Shared, id: AllocId) -> io::Result<Found> {
    let find_in = |allocation: &Path| -> io::Result<Option<Found>> {
        // The record is read first, because a removal deletes it after the directory has moved.
        let sizes = Sizes::load(allocation);
        Ok(open_in(allocation)?.map(|directory| Found::Directory(directory, sizes)))
    };
    if let Some(found) = find_in(AllocDir::new(&shared.config.alloc_root(), id).root())? {
        return Ok(found);
    }
    if let Some(kept) = shared.results.find(id)? {
        return Ok(find_in(&kept)?.unwrap_or(Found::Nothing));
    }
    Ok(if shared.results.was_empty(id)? { Found::Empty } else { Found::Nothing })
}

/// Opens the result directory below that of an allocation. A link that a task has put in its place counts as nothing.
fn open_in(allocation: &Path) -> io::Result<Option<File>> {
    let root = match File::open(allocation) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        root => root?,
    };
    match confined::open_at(root, Path::new(RESULT_DIR), OFlag::O_RDONLY | OFlag::O_DIRECTORY, Mode::empty(), Links::Refused) {
        Ok(directory) => Ok(Some(directory.into())),
        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
