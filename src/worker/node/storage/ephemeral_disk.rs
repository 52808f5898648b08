//! `ephemeral_disk`: limits an allocation's disk usage, and moves its data to its successor.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::alloc_dir::{AllocDir, SHARED};
use super::kept_disks::KeptDisks;
use super::remote_disk;
use crate::shared::Shared;
use pannier_isolation::disk_quota::Project;
use pannier_model::event_cause::EventCause;
use pannier_model::event_kind::DISK_LOST_MESSAGE;
use pannier_model::{AllocId, Task};
use pannier_rpc::Assignment;
use pannier_runtime::driver::{EventSink, LaunchEvent};
use pannier_runtime::drivers::qemu::OWN_DISK_DIR;
use pannier_runtime::kept_root;
use pannier_util::blocking;

/// The type of the event for data that does not arrive.
const MIGRATION_FAILED: &str = "Migration Failed";

pub fn is_sticky(assignment: &Assignment) -> bool {
    assignment.job.group(&assignment.allocation.group).is_some_and(|group| group.ephemeral_disk.sticky)
}

/// The allocation whose data this allocation takes over.
pub fn predecessor(assignment: &Assignment) -> Option<AllocId> {
    assignment.allocation.history.previous.filter(|_| is_sticky(assignment))
}

/// Prepares the allocation's directories: they get the data of the predecessor, then their limit.
pub async fn begin(shared: &Shared, assignment: &Assignment, dirs: &AllocDir, events: &EventSink) {
    // First, because data is only fetched from another node as long as there are no directories.
    inherit(shared, assignment, dirs, events).await;
    // The predecessor goes first, because a kept disk may be months old.
    if is_sticky(assignment) {
        let (kept, to, own) = (KeptDisks::of(&shared.config), dirs.clone(), assignment.clone());
        if let Err(error) = pannier_util::blocking::run(move || kept.hand_over(&to, &own)).await.flatten() {
            let message = format!("{DISK_LOST_MESSAGE} that the node has kept: {error}");
            events.record(LaunchEvent::new(MIGRATION_FAILED, message).with_cause(EventCause::StickyDiskLost));
        }
    }
    if shared.config.enforce_ephemeral_disk
        && let Some(group) = assignment.job.group(&assignment.allocation.group)
    {
        let (project, dirs) = (Project::of(assignment.allocation.id.0), dirs.clone());
        let size = group.ephemeral_disk.size.0 << 20;
        let limited = blocking::run(move || {
            dirs.create_root()?;
            project.limit(dirs.root(), size)
        });
        // Without a limit in the kernel, [`super::disk_watch`] enforces it.
        if let Err(error) = limited.await.flatten() {
            tracing::warn!(alloc = %assignment.allocation.id, %error, "cannot set a disk quota for the allocation: its disk usage is only monitored");
        }
    }
}

/// Counts the files that a container writes outside of its allocation's directories, if these have a limit.
pub fn count_too(dirs: &AllocDir, run_dir: &Path) -> io::Result<()> {
    Project::of_directory(dirs.root()).filter(|_| run_dir.exists()).map_or(Ok(()), |project| project.take(run_dir))
}

/// The anonymous volumes of a task, if they count for the size of its disk. With `keep_rootfs`, they have no limit, as in Docker.
pub fn counted_volumes(dirs: &AllocDir, task: &Task) -> Option<PathBuf> {
    (!task.config.is_true("keep_rootfs")).then(|| kept_root::volumes(dirs.root()).join(&*task.name))
}

/// Removes an allocation's directories and their limit.
pub fn remove(dirs: &AllocDir) -> io::Result<()> {
    let project = Project::of_directory(dirs.root());
    dirs.incoming().remove()?;
    dirs.partial().remove()?;
    dirs.remove()?;
    match (project, dirs.root().parent()) {
        (Some(project), Some(above)) => project.forget(above),
        _ => Ok(()),
    }
}

/// Gives an allocation the data of its predecessor, which has ended if it ran on this node. The journal must already have the allocation:
/// otherwise a crash could lose the moved data.
async fn inherit(shared: &Shared, assignment: &Assignment, dirs: &AllocDir, events: &EventSink) {
    let Some(predecessor) = predecessor(assignment) else { return };
    let from = AllocDir::new(&shared.config.alloc_root(), predecessor);
    let migrates = assignment.job.group(&assignment.allocation.group).is_some_and(|group| group.ephemeral_disk.migrate);
    let inherited = if from.root().exists() {
        let (to, assignment) = (dirs.clone(), assignment.clone());
        let moved = blocking::run(move || take_over(&from, &to, &assignment)).await;
        moved.flatten().map(drop).map_err(|error| error.to_string())
    } else if migrates {
        remote_disk::fetch(shared, predecessor, assignment, dirs).await
    } else {
        Ok(())
    };
    if let Err(reason) = inherited {
        tracing::warn!(%predecessor, reason, "cannot get the data of the earlier allocation: its replacement starts without it");
        let message = format!("{DISK_LOST_MESSAGE} of allocation {}: {reason}", predecessor.short());
        events.record(LaunchEvent::new(MIGRATION_FAILED, message).with_cause(EventCause::StickyDiskLost));
    }
}

/// Moves the data that the tasks of `from` have written for their successors: `alloc/data`, each task's `local`, and the changes
/// of disposable guests. Safe to repeat, since moved directories no longer exist in `from`.
/// Returns `false` if data stays there, because `to` has its own.
pub fn take_over(from: &AllocDir, to: &AllocDir, assignment: &Assignment) -> io::Result<bool> {
    let tasks = assignment.job.group(&assignment.allocation.group).map_or(&[][..], |group| &group.tasks);
    to.create()?;
    let mut parts = vec![Path::new(SHARED).join("data")];
    for task in tasks {
        parts.push(PathBuf::from(&*task.name).join("local"));
        let disks = PathBuf::from(&*task.name).join(OWN_DISK_DIR);
        // A link would lead out of the allocation.
        let is_directory = |path: &Path| fs::symlink_metadata(from.root().join(path)).is_ok_and(|found| found.is_dir());
        if task.is_disposable_guest()
            && disks.ancestors().all(is_directory)
            && let Some(private) = disks.parent()
        {
            super::alloc_dir::make(&to.root().join(private), 0o700)?;
            parts.push(disks);
        }
    }
    let mut is_complete = true;
    for part in parts {
        let (source, target) = (from.root().join(&part), to.root().join(&part));
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent)?;
        }
        match fs::rename(source, target) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => is_complete = false,
            Err(error) => return Err(error),
        }
    }
    Ok(is_complete)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::storage::alloc_dir::TaskDirs;
    use crate::testing;

    #[test]
    fn data_moves_to_the_successor_once() {
        let root = tempfile::tempdir().unwrap();
        let (old, new) = (AllocDir::new(root.path(), AllocId(1)), AllocDir::new(root.path(), AllocId(2)));
        let mut job = testing::service_job("db");
        job.groups[0].ephemeral_disk.sticky = true;
        let mut assignment = testing::assignment_of(job);
        assert_eq!(predecessor(&assignment), None);
        Arc::make_mut(&mut assignment.allocation).history =
            pannier_model::allocation::History { previous: Some(AllocId(1)), ..Default::default() }.into();
        assert_eq!(predecessor(&assignment), Some(AllocId(1)));

        old.create_task("task", TaskDirs::SAMPLE).unwrap();
        for file in ["alloc/data/rows", "task/local/cache", "task/secrets/key", "alloc/logs/task.stdout.0"] {
            fs::write(old.root().join(file), "x").unwrap();
        }
        take_over(&old, &new, &assignment).unwrap();
        take_over(&old, &new, &assignment).unwrap();
        new.create_task("task", TaskDirs::SAMPLE).unwrap();
        let is_there = |file: &str| new.root().join(file).exists();
        assert!(is_there("alloc/data/rows") && is_there("task/local/cache"));
        assert!(!is_there("task/secrets/key") && !is_there("alloc/logs/task.stdout.0"));
    }
}
