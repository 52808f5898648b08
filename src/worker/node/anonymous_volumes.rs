//! `keep_volumes`: passes the anonymous volumes of an allocation to its successor.

use std::cmp::Reverse;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;
use std::time::SystemTime;

use crate::alloc_dir::AllocDir;
use crate::alloc_runner::AllocView;
use crate::config::NodeConfig;
use crate::shared::Shared;
use crate::{remote_disk, transfer};
use pannier_model::event_kind::IMAGE_VOLUME_LOST_MESSAGE;
use pannier_model::{AllocId, StopReason, Task};
use pannier_rpc::Assignment;
use pannier_runtime::kept_root;
use pannier_volumes::copy::{self, Pass, Rules};

const RULES: Rules = Rules { needs_extended_attributes: false, ..Rules::EVERYTHING };

/// Among the volumes of a task, a file that was created after the first start with new volumes. Its modification time is before that start.
const STAMP: &str = "@filled";

/// The allocations whose anonymous volumes concern a new one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Predecessors {
    /// It has ended, and passes them on.
    pub donor: Option<AllocId>,
    /// It runs until the new one, a canary, is promoted.
    pub beside: Option<AllocId>,
    /// See [`origin`]. `None`: the direct predecessor.
    pub origin: Option<AllocId>,
}

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("{IMAGE_VOLUME_LOST_MESSAGE} of allocation {}: {reason}", previous.short())]
    Lost { previous: AllocId, reason: String },
    #[error("cannot copy the image's VOLUME from allocation {}: {reason}", previous.short())]
    Failed { previous: AllocId, reason: String },
}

fn has_task(Assignment { allocation, job }: &Assignment, condition: impl Fn(&Task) -> bool) -> bool {
    job.group(&allocation.group).is_some_and(|group| group.tasks.iter().any(condition))
}

pub fn are_kept(assignment: &Assignment) -> bool {
    has_task(assignment, Task::keeps_volumes)
}

/// Whether its successor on another node gets its anonymous volumes in the place of its sticky disk.
pub fn are_sent(assignment: &Assignment) -> bool {
    let group = assignment.job.group(&assignment.allocation.group);
    are_kept(assignment)
        && group.is_some_and(|group| group.tasks.len() == 1 && !group.ephemeral_disk.sticky && !group.ephemeral_disk.migrate)
}

/// Copies the volumes of a predecessor on another node, before the first start. The driver has made empty directories for them.
pub async fn fetch(
    shared: &Shared,
    assignment: &Assignment,
    origin: Option<AllocId>,
    task: &str,
    dirs: &AllocDir,
) -> Result<(), FetchError> {
    let own = &assignment.allocation;
    let is_remote = |id: &AllocId| !AllocDir::new(&shared.config.alloc_root(), *id).root().exists();
    let Some(previous) = origin.or(own.history.previous).filter(|id| are_sent(assignment) && !own.is_canary() && is_remote(id)) else {
        return Ok(());
    };
    let volumes = kept_root::volumes(dirs.root());
    if empty_since(dirs, task).is_none() {
        return Ok(());
    }
    let stream = remote_disk::ask(shared, previous).await.map_err(|reason| FetchError::Lost { previous, reason })?;
    let incoming = dirs.incoming();
    let failed = |reason: String| FetchError::Failed { previous, reason };
    incoming.remove().map_err(|error| failed(error.to_string()))?;
    remote_disk::receive(shared, stream, &incoming, RULES).await.map_err(failed)?;
    // A predecessor without `keep_volumes` sends other directories.
    let received = fs::read_dir(incoming.root().join(task)).into_iter().flatten().flatten();
    let mut moved = received
        .filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"%2F") && entry.file_type().is_ok_and(|kind| kind.is_dir()));
    moved
        .try_for_each(|entry| fs::rename(entry.path(), volumes.join(task).join(entry.file_name())))
        .and_then(|()| incoming.remove())
        .map_err(|error| failed(error.to_string()))
}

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

/// The allocation that has the volumes for a new one. Those of the `earlier` ones that never started have not fetched them.
pub fn origin(assignment: &Assignment, earlier: &[AllocView]) -> Option<AllocId> {
    earlier.iter().fold(assignment.allocation.history.previous, |origin, view| match &view.assignment.allocation {
        row if Some(row.id) == origin && !view.has_started() => row.history.previous,
        _ => origin,
    })
}

/// The directories with the volumes of an ended allocation. If it never started, they are still with a predecessor.
pub async fn gather(shared: &Shared, view: &AllocView, earlier: &[AllocView]) -> io::Result<AllocDir> {
    let Assignment { allocation, job } = &view.assignment;
    let ids: Vec<AllocId> = [view].into_iter().chain(earlier).map(|view| view.assignment.allocation.id).collect();
    let dirs = AllocDir::new(&shared.config.alloc_root(), donor(&shared.config, &ids).unwrap_or(allocation.id));
    if let Some(task) = job.group(&allocation.group).and_then(|group| group.tasks.first()).filter(|_| !view.has_started()) {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(kept_root::volumes(dirs.root()).join(&*task.name))?;
        fetch(shared, &view.assignment, origin(&view.assignment, earlier), &task.name, &dirs).await.map_err(io::Error::other)?;
    }
    Ok(dirs)
}

/// The stream for [`fetch`].
pub fn send(dirs: &AllocDir) -> io::Result<File> {
    let volumes = kept_root::volumes(dirs.root());
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&volumes)?;
    transfer::piped(move |output| {
        if let Err(error) = copy::send(&volumes, RULES, Pass::Last, None, output) {
            tracing::warn!(path = %volumes.display(), %error, "cannot copy the volumes of an image to another node");
        }
    })
}

/// The earlier allocations of the instance since it was last removed from its job, the newest first. After `compose down`, a container
/// starts with new volumes, as in Docker.
pub fn predecessors<I: Iterator<Item = AllocView>>(assignment: &Assignment, views: impl FnOnce() -> I) -> Vec<AllocView> {
    let own = &assignment.allocation;
    if own.is_canary() || !has_task(assignment, |task| task.config.is_true("keep_rootfs")) {
        return Vec::new();
    }
    let is_earlier = |view: &AllocView| {
        let Assignment { allocation, job } = &view.assignment;
        let is_same_job = job.key == assignment.job.key && job.create_index == assignment.job.create_index;
        let is_same_instance = (&allocation.group, allocation.index) == (&own.group, own.index) && !allocation.is_canary();
        is_same_job && is_same_instance && allocation.create_index < own.create_index
    };
    let mut earlier: Vec<AllocView> = views().filter(is_earlier).collect();
    earlier.sort_by_key(|view| Reverse(view.assignment.allocation.create_index));
    let is_removed = |view: &AllocView| StopReason::of(&view.assignment.allocation) == Some(StopReason::NotNeeded);
    earlier.truncate(earlier.iter().position(is_removed).unwrap_or(earlier.len()));
    // The instance has run on another node meanwhile, so these have older data.
    if own.history.previous.is_some_and(|previous| earlier.iter().all(|view| view.assignment.allocation.id != previous)) {
        return Vec::new();
    }
    // A rollback to a version without the setting gets back what the failed version has taken.
    if are_kept(assignment) || earlier.iter().any(|view| are_kept(&view.assignment)) { earlier } else { Vec::new() }
}

/// The newest of the ended `predecessors` that has volumes. One that never started has left them with an older one.
pub fn donor(config: &NodeConfig, predecessors: &[AllocId]) -> Option<AllocId> {
    predecessors.iter().copied().find(|id| kept_root::volumes(AllocDir::new(&config.alloc_root(), *id).root()).exists())
}

/// Moves the volumes of the `donor` to a new allocation. In a group with canaries, all instances show the files of their own image, unless
/// there is data.
pub fn take_over(config: &NodeConfig, donor: AllocId, Assignment { allocation, job }: &Assignment, dirs: &AllocDir) -> io::Result<()> {
    let donor = AllocDir::new(&config.alloc_root(), donor);
    let has_canaries = job.group(&allocation.group).and_then(|group| group.update.as_ref()).is_some_and(|update| update.canary > 0);
    let is_written = |task: fs::DirEntry| has_written_file(&task.path(), "".as_ref());
    if has_canaries && !fs::read_dir(kept_root::volumes(donor.root())).into_iter().flatten().flatten().any(is_written) {
        return Ok(());
    }
    kept_root::pass_on_volumes(donor.root(), dirs.root())
}

/// The instance that a canary with `keep_volumes` will replace.
pub fn replaced_by_canary<I: Iterator<Item = AllocView>>(assignment: &Assignment, views: impl FnOnce() -> I) -> Option<AllocId> {
    let own = Some(&assignment.allocation).filter(|own| own.is_canary() && are_kept(assignment))?;
    let others = views().map(|view| view.assignment.allocation).filter(|other| !other.is_server_terminal());
    let older = others.filter(|other| other.job.key == own.job.key && other.group == own.group && other.job.version < own.job.version);
    older.min_by_key(|other| (other.index != own.index, other.create_index)).map(|other| other.id)
}

/// Two containers must not write to one directory, so a canary cannot have the volumes of the `older` instance. Fails if that loses data.
pub async fn require_unwritten(config: &NodeConfig, older: AllocId, task: &str, dirs: &AllocDir) -> Result<(), String> {
    let [theirs, ours] = [&AllocDir::new(&config.alloc_root(), older), dirs].map(|dirs| kept_root::volumes(dirs.root()).join(task));
    let written = tokio::task::spawn_blocking(move || {
        let mut names = fs::read_dir(ours).ok()?.flatten().map(|entry| entry.file_name());
        names.find(|name| has_written_file(&theirs, name))
    });
    let Some(name) = written.await.map_err(|error| error.to_string())? else { return Ok(()) };
    let target = name.to_string_lossy().replace("%2F", "/").replace("%25", "%");
    Err(format!(
        "the old container has written to the image's VOLUME {target}, and one that starts beside it would not have that data. \
         To keep it, remove `order: start-first` (in a job file: `canary`). To drop it, mount a `tmpfs` there"
    ))
}

/// Whether a container has written to the volume `name` among the `volumes` of its task.
fn has_written_file(volumes: &Path, name: &OsStr) -> bool {
    let stamp = fs::metadata(volumes.join(STAMP)).ok();
    // The files from the image keep their modification times. So do those that `tar` unpacks later, but their change times are newer.
    let is_of_image = |file: &fs::Metadata| {
        let is_older = |stamp: &fs::Metadata| (file.ctime(), file.ctime_nsec()) <= (stamp.ctime(), stamp.ctime_nsec());
        stamp.as_ref().is_some_and(|stamp| file.modified().ok() < stamp.modified().ok() && is_older(stamp))
    };
    let mut open = vec![volumes.join(name)];
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(found) if found.is_dir() => open.push(entry.path()),
                Ok(found) if found.is_file() && entry.file_name() != STAMP && !is_of_image(&found) => return true,
                _ => {}
            }
        }
    }
    false
}
