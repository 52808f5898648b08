//! Copies anonymous volumes from a predecessor on another node.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use super::written::{empty_since, has_written_file};
use super::{are_kept, donor};
use crate::alloc_runner::AllocView;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::{remote_disk, transfer};
use pannier_model::AllocId;
use pannier_model::event_kind::IMAGE_VOLUME_LOST_MESSAGE;
use pannier_rpc::Assignment;
use pannier_runtime::kept_root;
use pannier_volumes::copy::{self, Pass, Rules};

/// Among the volumes of a task, a file with the id of the allocation that still has their data.
const POSTPONED: &str = "@postponed";

const RULES: Rules = Rules { needs_extended_attributes: false, ..Rules::EVERYTHING };

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("{IMAGE_VOLUME_LOST_MESSAGE} of allocation {}: {reason}", previous.short())]
    Lost { previous: AllocId, reason: String },
    #[error("cannot copy the image's VOLUME from allocation {}: {reason}", previous.short())]
    Failed { previous: AllocId, reason: String },
}

/// Whether its successor on another node gets its anonymous volumes in the place of its sticky disk.
pub fn are_sent(assignment: &Assignment) -> bool {
    let group = assignment.job.group(&assignment.allocation.group);
    are_kept(assignment)
        && group.is_some_and(|group| group.tasks.len() == 1 && !group.ephemeral_disk.sticky && !group.ephemeral_disk.migrate)
}

/// The allocation that has the volumes for a new one. Those of the `earlier` ones that never started have not fetched them.
pub fn origin(assignment: &Assignment, earlier: &[AllocView]) -> Option<AllocId> {
    earlier.iter().fold(assignment.allocation.history.previous, |origin, view| match &view.assignment.allocation {
        row if Some(row.id) == origin && !view.has_started() => row.history.previous,
        _ => origin,
    })
}

/// The directories with the volumes of an ended allocation. If it never started, they are still with a predecessor.
pub fn holder(shared: &Shared, view: &AllocView, earlier: &[AllocView]) -> AllocDir {
    let ids: Vec<AllocId> = [view].into_iter().chain(earlier).map(|view| view.assignment.allocation.id).collect();
    AllocDir::new(&shared.config.alloc_root(), donor(&shared.config, &ids).unwrap_or(view.assignment.allocation.id))
}

/// Returns the [`holder`], after it has got the volumes that are still on another node.
pub async fn gather(shared: &Shared, view: &AllocView, earlier: &[AllocView]) -> io::Result<AllocDir> {
    let Assignment { allocation, job } = &view.assignment;
    let dirs = holder(shared, view, earlier);
    if let Some(task) = job.group(&allocation.group).and_then(|group| group.tasks.first()) {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(kept_root::volumes(dirs.root()).join(&*task.name))?;
        let origin = origin(&view.assignment, earlier).filter(|_| !view.has_started());
        if let Some(source) = source(shared, &view.assignment, origin, &task.name, &dirs) {
            fetch(shared, source, &task.name, &dirs).await.map_err(io::Error::other)?;
        }
    }
    Ok(dirs)
}

/// The stream for [`fetch`]. It is empty if the volumes have only the files of the image, which would arrive as data.
pub fn send(dirs: &AllocDir) -> io::Result<File> {
    let volumes = kept_root::volumes(dirs.root());
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&volumes)?;
    transfer::piped(move |output| {
        let is_written = fs::read_dir(&volumes).into_iter().flatten().flatten().any(|task| has_written_file(&task.path(), "".as_ref()));
        let rules = if is_written { RULES } else { Rules { includes: |_, _| false, ..RULES } };
        if let Err(error) = copy::send(&volumes, rules, Pass::Last, None, output) {
            tracing::warn!(path = %volumes.display(), %error, "cannot copy the volumes of an image to another node");
        }
    })
}

/// The allocation on another node from which a task still has to fetch its volumes. The driver has made empty directories for them.
pub fn source(shared: &Shared, assignment: &Assignment, origin: Option<AllocId>, task: &str, dirs: &AllocDir) -> Option<AllocId> {
    if !are_sent(assignment) || assignment.allocation.is_canary() {
        return None;
    }
    let is_remote = |id: &AllocId| !AllocDir::new(&shared.config.alloc_root(), *id).root().exists();
    let postponed = fs::read_to_string(postponed_file(dirs, task)).ok().and_then(|id| id.parse().ok());
    postponed.or(origin).filter(|id| is_remote(id) && empty_since(dirs, task).is_some())
}

/// Lets the next start try `source` again, or with `None`, gives its data up.
pub fn postpone(dirs: &AllocDir, task: &str, source: Option<AllocId>) -> io::Result<()> {
    fs::write(postponed_file(dirs, task), source.map(|id| id.to_string()).unwrap_or_default())
}

fn postponed_file(dirs: &AllocDir, task: &str) -> PathBuf {
    kept_root::volumes(dirs.root()).join(task).join(POSTPONED)
}

pub async fn fetch(shared: &Shared, previous: AllocId, task: &str, dirs: &AllocDir) -> Result<(), FetchError> {
    let stream = remote_disk::ask(shared, previous).await.map_err(|reason| FetchError::Lost { previous, reason })?;
    let (incoming, volumes) = (dirs.incoming(), kept_root::volumes(dirs.root()));
    let failed = |reason: String| FetchError::Failed { previous, reason };
    incoming.remove().map_err(|error| failed(error.to_string()))?;
    remote_disk::receive(stream, &incoming, RULES).await.map_err(failed)?;
    // A predecessor without `keep_volumes` sends other directories.
    let received = fs::read_dir(incoming.root().join(task)).into_iter().flatten().flatten();
    let is_volume = |entry: &fs::DirEntry| {
        entry.file_name().as_encoded_bytes().starts_with(b"%2F") && entry.file_type().is_ok_and(|kind| kind.is_dir())
    };
    let moved: Vec<fs::DirEntry> = received.filter(is_volume).collect();
    moved
        .iter()
        .try_for_each(|entry| fs::rename(entry.path(), volumes.join(task).join(entry.file_name())))
        .and_then(|()| postpone(dirs, task, None))
        .and_then(|()| incoming.remove())
        .and_then(|()| File::open(volumes.join(task))?.sync_all())
        .map_err(|error| failed(error.to_string()))?;
    if !moved.is_empty() {
        remote_disk::confirm(shared, previous).await;
    }
    Ok(())
}
