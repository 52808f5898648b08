//! Finds the files that an ended allocation leaves behind: a written `VOLUME` of an image, and a sticky disk that no successor has taken.
//!
//! They may be the only copy of a database. So each directory becomes an unused copy of a volume, which stays until it is discarded.
//! Only the `VOLUME` of a job file, which no instance expects to find again, has a limited number of copies.
//! All functions block.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::alloc_dir::{AllocDir, SHARED};
use super::anonymous_volumes::{are_kept, written};
use super::ephemeral_disk::is_sticky;
use crate::alloc_runner::AllocView;
use crate::shared::Shared;
use crate::volumes::set_aside::{self, Origin};
use pannier_files::removal::remove_tree;
use pannier_model::{AllocClientStatus, AllocId, StopReason};
use pannier_rpc::Assignment;
use pannier_runtime::drivers::qemu::OWN_DISK_DIR;
use pannier_runtime::kept_root;
use pannier_util::atomic_file::{self, Durability, Mode};

/// Earlier releases have kept anonymous volumes here, beside the directories of the allocations.
const EARLIER_DIRECTORY: &str = "lost-volumes";

/// A replacement that fails within this time belongs to a crash loop.
const SHORT_LIFE: Duration = Duration::from_secs(5 * 60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    ImageVolume,
    StickyDisk,
}

/// A directory with data.
struct Part {
    path: PathBuf,
    /// `None`: the tasks share it.
    task: Option<String>,
    /// How the task knows it.
    label: String,
    kind: Kind,
}

impl Kind {
    /// The file which says that a successor on another node has these files.
    fn receipt(self, dirs: &AllocDir) -> PathBuf {
        kept_root::directory(dirs.root()).join(match self {
            Self::ImageVolume => "@volumes-handed-on",
            Self::StickyDisk => "@disk-handed-on",
        })
    }
}

pub fn note_handed_on(dirs: &AllocDir, kind: Kind) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(kept_root::directory(dirs.root()))?;
    atomic_file::write(&kind.receipt(dirs), b"", Mode::Private, Durability::Synced)
}

/// To be called before the allocation's directories are removed.
pub fn set_aside_all(shared: &Shared, view: &AllocView) -> io::Result<()> {
    let assignment = &view.assignment;
    if is_finished_work(view) {
        return Ok(());
    }
    if are_kept(assignment) || !is_in_crash_loop(view) {
        set_aside_volumes(shared, assignment)?;
    }
    if is_sticky(assignment) {
        let dirs = AllocDir::new(&shared.config.alloc_root(), assignment.allocation.id);
        set_aside(shared, assignment.allocation.id, Some(assignment), disk_parts(&dirs, &rendered_files(&dirs, assignment))?)?;
    }
    Ok(())
}

/// Whether no successor takes the volumes of the instance, so that they need not wait for the collection.
pub fn was_removed(assignment: &Assignment) -> bool {
    let Assignment { allocation, job } = assignment;
    // The group of a job that is no project may have been renamed, and its successor may still fetch them.
    let may_be_fetched = are_kept(assignment) && job.project().is_none();
    let is_left = match StopReason::of(allocation) {
        Some(StopReason::NotNeeded) => !may_be_fetched,
        Some(StopReason::Updated) => !are_kept(assignment),
        _ => false,
    };
    is_left && job.group(&allocation.group).is_some_and(|group| !job.runs_to_end(group))
}

pub fn set_aside_volumes(shared: &Shared, assignment: &Assignment) -> io::Result<()> {
    let dirs = AllocDir::new(&shared.config.alloc_root(), assignment.allocation.id);
    if Kind::ImageVolume.receipt(&dirs).exists() {
        return Ok(());
    }
    set_aside(shared, assignment.allocation.id, Some(assignment), volume_parts(&kept_root::volumes(dirs.root())))
}

/// As [`set_aside_all`], for an allocation with a sticky disk whose job is no longer known.
pub fn set_aside_unknown(shared: &Shared, id: AllocId) -> io::Result<()> {
    let dirs = AllocDir::new(&shared.config.alloc_root(), id);
    set_aside(shared, id, None, volume_parts(&kept_root::volumes(dirs.root())))?;
    set_aside(shared, id, None, disk_parts(&dirs, &[])?)
}

/// Moves what earlier releases have kept to where users see it.
pub fn set_aside_earlier(shared: &Shared) -> io::Result<()> {
    for (name, path) in subdirectories(&shared.config.alloc_root().join(EARLIER_DIRECTORY)) {
        let Ok(id) = name.parse() else { continue };
        set_aside(shared, id, None, volume_parts(&path))?;
        remove_tree(path)?;
    }
    Ok(())
}

/// Whether it is a run or a step that has ended under the eyes of the servers. Nothing goes on with its files.
fn is_finished_work(view: &AllocView) -> bool {
    let Assignment { allocation, job } = &view.assignment;
    let was_lost = matches!(StopReason::of(allocation), Some(StopReason::NodeLost | StopReason::DisconnectedTooLong));
    let has_succeeded = view.client_status == AllocClientStatus::Complete && !allocation.is_server_terminal();
    job.group(&allocation.group).is_some_and(|group| job.runs_to_end(group)) && (has_succeeded || !was_lost)
}

/// Such allocations follow each other without end, and each begins with new volumes.
fn is_in_crash_loop(view: &AllocView) -> bool {
    let allocation = &view.assignment.allocation;
    let end = view.task_states.values().filter_map(|task| task.finished_at).max();
    view.client_status == AllocClientStatus::Failed
        && !allocation.history.reschedules.is_empty()
        && end.is_some_and(|end| end.since(allocation.create_time) < SHORT_LIFE)
}

fn set_aside(shared: &Shared, id: AllocId, assignment: Option<&Assignment>, parts: Vec<Part>) -> io::Result<()> {
    for Part { path, task, label, kind } in parts {
        let origin =
            assignment.map(|assignment| Origin { assignment, task: task.as_deref(), label: &label, max_bytes: room(assignment, kind) });
        set_aside::keep(shared, id, &path, origin)?;
    }
    Ok(())
}

/// See [`Origin::max_bytes`].
fn room(assignment: &Assignment, kind: Kind) -> Option<u64> {
    if kind == Kind::StickyDisk || are_kept(assignment) {
        return None;
    }
    let group = assignment.job.group(&assignment.allocation.group)?;
    Some(group.ephemeral_disk.size.0 << 20)
}

fn volume_parts(volumes: &Path) -> Vec<Part> {
    let mut parts = Vec::new();
    for (task, directory) in subdirectories(volumes) {
        for name in written::with_data(&directory) {
            parts.push(Part {
                path: directory.join(&name),
                task: Some(task.clone()),
                label: written::target_of(&name),
                kind: Kind::ImageVolume,
            });
        }
    }
    parts
}

/// The directories of a sticky disk that have other files than the `ignored` ones.
fn disk_parts(dirs: &AllocDir, ignored: &[PathBuf]) -> io::Result<Vec<Part>> {
    let is_handed_on = Kind::StickyDisk.receipt(dirs).exists();
    let mut parts = Vec::new();
    for (name, directory) in subdirectories(dirs.root()) {
        let task = (name != SHARED).then_some(name);
        let (relative, label) = if task.is_some() { ("local", "local") } else { ("data", "alloc-data") };
        // The disks of guests are never sent to another node.
        for (relative, label, is_kept) in [(relative, label, !is_handed_on), (OWN_DISK_DIR, "disks", true)] {
            // A link would lead out of the allocation.
            let is_directory = |part: &Path| fs::symlink_metadata(directory.join(part)).is_ok_and(|found| found.is_dir());
            let path = directory.join(relative);
            if is_kept && Path::new(relative).ancestors().all(is_directory) && has_files_except(&path, ignored)? {
                parts.push(Part { path, task: task.clone(), label: label.to_owned(), kind: Kind::StickyDisk });
            }
        }
    }
    Ok(parts)
}

/// The files that the node writes again for each allocation.
fn rendered_files(dirs: &AllocDir, Assignment { allocation, job }: &Assignment) -> Vec<PathBuf> {
    let tasks = job.group(&allocation.group).into_iter().flat_map(|group| &group.tasks);
    tasks.flat_map(|task| task.templates.iter().map(|template| dirs.task(&task.name).join(&*template.destination))).collect()
}

fn subdirectories(directory: &Path) -> Vec<(String, PathBuf)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    directories.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())).collect()
}

/// Whether there is a regular file or a link below the directory.
pub fn has_files(directory: &Path) -> io::Result<bool> {
    has_files_except(directory, &[])
}

fn has_files_except(directory: &Path, ignored: &[PathBuf]) -> io::Result<bool> {
    let mut unvisited = vec![directory.to_owned()];
    while let Some(directory) = unvisited.pop() {
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(true),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let kind = entry.file_type()?;
            if (kind.is_file() || kind.is_symlink()) && !ignored.contains(&entry.path()) {
                return Ok(true);
            }
            if kind.is_dir() {
                unvisited.push(entry.path());
            }
        }
    }
    Ok(false)
}
