//! `keep_volumes`: passes the anonymous volumes of an allocation to its successor.

pub mod late;
pub mod remote;
pub mod written;

use std::cmp::Reverse;
use std::fs;
use std::io;

use self::written::has_written_file;
use crate::alloc_runner::AllocView;
use crate::config::NodeConfig;
use crate::storage::alloc_dir::AllocDir;
use pannier_model::{AllocId, StopReason, Task};
use pannier_rpc::Assignment;
use pannier_runtime::kept_root;

/// The allocations whose anonymous volumes concern a new one.
#[derive(Clone, Debug, Default)]
pub struct Predecessors {
    /// It has ended, and passes them on.
    pub donor: Option<AllocId>,
    /// They run until the new one, a canary, is promoted.
    pub beside: Vec<AllocId>,
    /// See [`remote::origin`]. `None`: the direct predecessor.
    pub origin: Option<AllocId>,
}

fn has_task(Assignment { allocation, job }: &Assignment, condition: impl Fn(&Task) -> bool) -> bool {
    job.group(&allocation.group).is_some_and(|group| group.tasks.iter().any(condition))
}

pub fn are_kept(assignment: &Assignment) -> bool {
    has_task(assignment, Task::keeps_volumes)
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
        // A node does not hear of a promotion, so its direct predecessor may still look like a canary.
        let was_promoted = !allocation.is_canary() || own.history.previous == Some(allocation.id);
        let is_same_instance = (&allocation.group, allocation.index) == (&own.group, own.index) && was_promoted;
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

/// The instances that a canary with `keep_volumes` will replace.
pub fn replaced_by_canary<I: Iterator<Item = AllocView>>(assignment: &Assignment, views: impl FnOnce() -> I) -> Vec<AllocId> {
    let own = &assignment.allocation;
    if !own.is_canary() || !are_kept(assignment) {
        return Vec::new();
    }
    let others = views().map(|view| view.assignment.allocation).filter(|other| !other.is_server_terminal());
    let older = others.filter(|other| other.job.key == own.job.key && other.group == own.group && other.create_index < own.create_index);
    older.filter(|other| other.deployment != own.deployment).map(|other| other.id).collect()
}
