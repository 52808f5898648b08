//! Passes on what an old container wrote to its anonymous volumes after its successor, a canary, had started. It also reports what a
//! canary wrote before its update was given up.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown, symlink};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, renameat};
use nix::sys::stat::{Mode, mkdirat};

use super::are_kept;
use super::written::{target_of, with_data, written_files};
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::beneath::open_beneath;
use crate::storage::left_files;
use pannier_model::event_kind::IMAGE_VOLUME_DIVERGED_MESSAGE;
use pannier_model::{AllocId, Allocation, StopReason, Text};
use pannier_rpc::Assignment;
use pannier_runtime::kept_root;

/// Among the volumes of a task, the file that is being copied.
const STAGED: &str = "@staged";

/// An event for a task.
pub struct Warning {
    pub alloc: AllocId,
    pub task: Text,
    pub message: String,
}

/// Among the volumes of a task, a file with the id of the canary for the instance with this `index`.
fn successor_file(volumes: &Path, index: u32) -> PathBuf {
    volumes.join(format!("@successor-{index}"))
}

fn volumes_of(alloc_root: &Path, id: AllocId, task: &str) -> PathBuf {
    kept_root::volumes(AllocDir::new(alloc_root, id).root()).join(task)
}

/// Records with the volumes of the `older` allocation that a `canary` starts beside it.
pub fn note_successor(alloc_root: &Path, older: AllocId, task: &str, canary: &Allocation) -> io::Result<()> {
    let volumes = volumes_of(alloc_root, older, task);
    if volumes.exists() { fs::write(successor_file(&volumes, canary.index), canary.id.to_string()) } else { Ok(()) }
}

/// Whether the servers have stopped it in favour of an instance that was already running. A canary that was never healthy has got no
/// requests.
pub fn was_superseded(assignment: &Assignment) -> bool {
    let row = &assignment.allocation;
    are_kept(assignment)
        && match StopReason::of(row) {
            Some(StopReason::Duplicate) => true,
            Some(StopReason::CanaryOver) => row.health() != Some(false),
            _ => false,
        }
}

/// Gives the data of an ended allocation to its successor, if that still `runs`, and keeps the original. Safe to repeat.
pub fn pass_on(shared: &Shared, assignment: &Assignment, runs: impl Fn(AllocId) -> bool) -> io::Result<Vec<Warning>> {
    let Assignment { allocation, job } = assignment;
    let alloc_root = &shared.config.alloc_root();
    let mut warnings = Vec::new();
    for task in job.group(&allocation.group).iter().flat_map(|group| &group.tasks) {
        let ours = volumes_of(alloc_root, allocation.id, &task.name);
        let successor = fs::read_to_string(successor_file(&ours, allocation.index)).ok().and_then(|id| id.parse().ok());
        let successor = successor.filter(|id| runs(*id));
        for name in with_data(&ours) {
            let theirs = successor.map(|id| volumes_of(alloc_root, id, &task.name));
            // The new version has something else at that path, such as a `tmpfs`.
            if theirs.as_ref().is_some_and(|theirs| !theirs.join(&name).exists()) {
                continue;
            }
            let outcome = match theirs.map(|theirs| copy_all(&ours, &name, &theirs)) {
                Some(Ok(())) => "The new container has got these files after its start, so it may not have read them".to_owned(),
                Some(Err(error)) => format!("The new container lacks these files: {error}"),
                None => "The container that runs now lacks these files".to_owned(),
            };
            let target = target_of(&name);
            let message = format!("{IMAGE_VOLUME_DIVERGED_MESSAGE} {target}. {outcome}. `pannier volume copies` lists the original");
            warnings.push(Warning { alloc: successor.unwrap_or(allocation.id), task: task.name.clone(), message });
        }
    }
    if !warnings.is_empty() {
        left_files::set_aside_volumes(shared, assignment)?;
    }
    Ok(warnings)
}

/// Copies what was written to the volume `name` from the volumes of one task to those of another, which runs. If both have written the same
/// file, it copies none, because the files of two databases must not be mixed.
fn copy_all(ours: &Path, name: &OsStr, theirs: &Path) -> io::Result<()> {
    let written = |volumes: &Path| -> BTreeSet<PathBuf> {
        written_files(volumes, name).filter_map(|file| Some(file.strip_prefix(volumes.join(name)).ok()?.to_owned())).collect()
    };
    let files = written(ours);
    if let Some(both) = files.intersection(&written(theirs)).next() {
        return Err(io::Error::other(format!("both have written {}", both.display())));
    }
    files.iter().try_for_each(|relative| copy(&ours.join(name), relative, &theirs.join(name), &ours.join(STAGED)))
}

/// The file is made at `staged`, where no container sees it. Missing directories get the owner and mode that they have below `from`.
fn copy(from: &Path, relative: &Path, to: &Path, staged: &Path) -> io::Result<()> {
    let open = |path: &Path| open_beneath(to, path, OFlag::O_DIRECTORY, Mode::empty()).map(File::from);
    let (mut path, mut directory) = (PathBuf::new(), open("".as_ref())?);
    for name in relative.parent().into_iter().flatten() {
        path.push(name);
        let is_new = match mkdirat(&directory, name, Mode::S_IRWXU) {
            Err(Errno::EEXIST) => false,
            made => made.map(|()| true)?,
        };
        directory = open(&path)?;
        if is_new {
            take_rights(&directory, &fs::metadata(from.join(&path))?)?;
        }
    }
    let (source, _) = (from.join(relative), fs::remove_file(staged));
    if source.is_symlink() {
        symlink(fs::read_link(source)?, staged)?;
    } else {
        let (mut original, mut copy) = (File::open(source)?, File::create_new(staged)?);
        io::copy(&mut original, &mut copy)?;
        take_rights(&copy, &original.metadata()?)?;
        copy.sync_all()?;
    }
    Ok(renameat(AT_FDCWD, staged, &directory, relative.file_name().ok_or(Errno::EISDIR)?)?)
}

fn take_rights(file: &File, model: &Metadata) -> io::Result<()> {
    fchown(file, Some(model.uid()), Some(model.gid()))?;
    file.set_permissions(model.permissions())
}
