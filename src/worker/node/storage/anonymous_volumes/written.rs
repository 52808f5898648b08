//! Tells the data in an anonymous volume from the files of the image, with which the first start has filled it.
//!
//! A container is pinned to its node about four seconds after its first write. It starts empty if that node dies during a move, and
//! `status` reports such a loss for up to a day. `down -v` deletes the files of the containers that it removes, after a day.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::config::NodeConfig;
use crate::storage::alloc_dir::AllocDir;
use pannier_model::AllocId;
use pannier_model::event_cause::EventCause;
use pannier_model::event_kind::{DRIVER, IMAGE_VOLUME_IN_USE_MESSAGE};
use pannier_runtime::driver::LaunchEvent;
use pannier_runtime::kept_root;
use pannier_util::blocking;

/// Among the volumes of a task, a file that was created after the first start with new volumes. Its modification time is before that start.
const STAMP: &str = "@filled";

/// When the volumes of a task were created, if it has some and all are empty.
pub fn empty_since(dirs: &AllocDir, task: &str) -> Option<SystemTime> {
    let volumes = kept_root::volumes(dirs.root()).join(task);
    let has_files = |entry: fs::DirEntry| fs::read_dir(entry.path()).is_ok_and(|mut files| files.next().is_some());
    let is_empty = !fs::read_dir(&volumes).ok()?.flatten().any(has_files);
    fs::metadata(volumes).and_then(|directory| directory.modified()).ok().filter(|_| is_empty)
}

/// Records that a start has filled the volumes, which were created at `made`, with the files of the image.
pub fn note_filled(dirs: &AllocDir, task: &str, made: SystemTime) -> io::Result<()> {
    File::create(kept_root::volumes(dirs.root()).join(task).join(STAMP))?.set_modified(made)
}

/// Two containers must not write to one directory, so a canary cannot have the volumes of the `older` instance. Fails if that loses data.
pub async fn require_unwritten(config: &NodeConfig, older: AllocId, task: &str, dirs: &AllocDir) -> Result<(), String> {
    let [theirs, ours] = [&AllocDir::new(&config.alloc_root(), older), dirs].map(|dirs| kept_root::volumes(dirs.root()).join(task));
    let written = blocking::run(move || {
        let mut names = fs::read_dir(ours).ok()?.flatten().map(|entry| entry.file_name());
        names.find(|name| has_written_file(&theirs, name))
    });
    let Some(name) = written.await.map_err(|error| error.to_string())? else { return Ok(()) };
    let target = target_of(&name);
    Err(format!(
        "{IMAGE_VOLUME_IN_USE_MESSAGE} {target}, and one that starts beside it would not have that data. \
         To keep it, remove `order: start-first` (in a job file: `canary`). To drop it, mount a `tmpfs` there"
    ))
}

/// Whether a container has written data to any volume of the task. Blocks.
pub fn has_data(dirs: &AllocDir, task: &str) -> bool {
    with_data(&kept_root::volumes(dirs.root()).join(task)).next().is_some()
}

/// The names of those `volumes` of a task that have data.
pub fn with_data(volumes: &Path) -> impl Iterator<Item = OsString> {
    let names = fs::read_dir(volumes).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter(move |name| !is_temporary(&target_of(name)) && has_written_file(volumes, name))
}

/// Whether the Filesystem Hierarchy Standard lets no program expect its files in this directory again.
fn is_temporary(target: &str) -> bool {
    let target = Path::new(target);
    target == Path::new("/tmp") || ["/run", "/var/run", "/var/cache"].iter().any(|directory| target.starts_with(directory))
}

/// Tells the servers that a replacement has to get the volumes.
pub fn event() -> LaunchEvent {
    let message = "The image's VOLUME has data, so the task waits for this node if it is away".to_owned();
    LaunchEvent::new(DRIVER, message).with_cause(EventCause::ImageVolumeWritten)
}

/// Whether a container has written to the volume `name` among the `volumes` of its task.
pub(super) fn has_written_file(volumes: &Path, name: &OsStr) -> bool {
    written_files(volumes, name).any(|path| !path.is_symlink())
}

/// The files and symbolic links in that volume that are not those of the image.
pub(super) fn written_files(volumes: &Path, name: &OsStr) -> impl Iterator<Item = PathBuf> + use<> {
    let stamp = fs::metadata(volumes.join(STAMP)).ok();
    // The files from the image keep their modification times. So do those that `tar` unpacks later, but their change times are newer.
    let is_of_image = move |file: &fs::Metadata| {
        let is_older = |stamp: &fs::Metadata| (file.ctime(), file.ctime_nsec()) <= (stamp.ctime(), stamp.ctime_nsec());
        stamp.as_ref().is_some_and(|stamp| file.modified().ok() < stamp.modified().ok() && is_older(stamp))
    };
    // Without a `name`, the first directory is that of the task, which has our own files.
    let own_files = volumes.to_owned();
    let mut open = vec![volumes.join(name)];
    let directories = std::iter::from_fn(move || {
        let directory = open.pop()?;
        let mut written = Vec::new();
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(found) if found.is_dir() => open.push(entry.path()),
                Ok(found) if (found.is_file() || found.is_symlink()) && directory != own_files && !is_of_image(&found) => {
                    written.push(entry.path());
                }
                _ => {}
            }
        }
        Some(written)
    });
    directories.flatten()
}

/// The paths in the container of the task's volumes that have data, but are not among its `mounted` directories.
pub fn hidden(dirs: &AllocDir, task: &str, mounted: &[&Path]) -> Vec<String> {
    let volumes = kept_root::volumes(dirs.root()).join(task);
    let all = fs::read_dir(&volumes).into_iter().flatten().flatten();
    let is_hidden = |path: PathBuf| mounted.iter().all(|source| source.file_name() != path.file_name());
    let hidden = all.filter(|entry| is_hidden(entry.path()) && has_written_file(&volumes, &entry.file_name()));
    hidden.map(|entry| target_of(&entry.file_name())).collect()
}

pub fn target_of(name: &OsStr) -> String {
    name.to_string_lossy().replace("%2F", "/").replace("%25", "%")
}
