//! Keeps the sticky disk of an allocation that the servers no longer know, as after the restore of an older state.
//!
//! No later allocation names it as its predecessor. So the next one of the same instance on this node takes its files. A file
//! `kept-disks/ALLOCATION` with its index and its instance marks the directory until then. It then becomes `ALLOCATION.taken`, which
//! orders the removal of the rest.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::PathBuf;

use super::alloc_dir::AllocDir;
use super::{ephemeral_disk, left_files};
use crate::alloc_runner::AllocView;
use crate::config::NodeConfig;
use crate::machine::identity;
use crate::shared::Shared;
use pannier_model::{AllocId, Allocation};
use pannier_rpc::{Assignment, AssignmentBatch};

const TAKEN: &str = ".taken";

pub struct KeptDisks {
    marks: PathBuf,
    alloc_root: PathBuf,
}

impl KeptDisks {
    pub fn of(config: &NodeConfig) -> Self {
        Self { marks: config.client_dir().join("kept-disks"), alloc_root: config.alloc_root() }
    }

    /// To be called before an allocation that `batch` lacks is forgotten. One that has ended is usually just collected. It is kept only if
    /// the servers have gone back to an earlier allocation of its instance.
    pub fn keep(&self, view: &AllocView, batch: &AssignmentBatch) -> io::Result<()> {
        let allocation = &view.assignment.allocation;
        let directory = AllocDir::new(&self.alloc_root, allocation.id);
        let is_earlier = |other: &Allocation| {
            !other.is_terminal()
                && other.create_index < allocation.create_index
                && !allocation.is_canary()
                && instance(other) == instance(allocation)
        };
        let is_needed = || !(view.over || allocation.is_terminal()) || batch.assignments.iter().any(|row| is_earlier(&row.allocation));
        if ephemeral_disk::is_sticky(&view.assignment) && is_needed() && directory.root().exists() {
            let (name, path) = (allocation.name(), directory.root().display());
            tracing::warn!(%name, %path, "the servers do not know this allocation; its sticky disk is kept for its successor");
            fs::create_dir_all(&self.marks)?;
            identity::write_durably(
                &self.marks,
                &allocation.id.to_string(),
                &format!("{}\n{}", allocation.create_index, instance(allocation)),
            )?;
        }
        Ok(())
    }

    /// The name and the directory of each kept disk that an operator has not removed.
    pub fn list(&self) -> Vec<String> {
        let describe = |mark: fs::DirEntry| {
            let directory = AllocDir::new(&self.alloc_root, mark.file_name().to_str()?.parse().ok()?);
            let text = fs::read_to_string(mark.path()).ok().filter(|_| directory.root().exists())?;
            Some(format!("{} in {}", text.lines().last()?, directory.root().display()))
        };
        let mut kept: Vec<String> = fs::read_dir(&self.marks).into_iter().flatten().flatten().filter_map(describe).collect();
        kept.sort();
        kept
    }

    pub fn has(&self, id: AllocId) -> bool {
        self.marks.join(id.to_string()).exists()
    }

    /// Fills the empty directories of a new allocation with the newest files that were kept for its instance. Their allocations must have
    /// ended. Files that find no place stay where they are.
    pub fn hand_over(&self, to: &AllocDir, assignment: &Assignment) -> io::Result<()> {
        let wanted = instance(&assignment.allocation);
        let read = |mark: fs::DirEntry| {
            let text = fs::read_to_string(mark.path()).ok()?;
            let (index, _) = text.split_once('\n').filter(|(_, instance)| *instance == wanted)?;
            Some((index.parse().ok()?, mark.file_name().to_str()?.parse().ok()?))
        };
        let kept: BTreeSet<(u64, AllocId)> = fs::read_dir(&self.marks).into_iter().flatten().flatten().filter_map(read).collect();
        // The restore of a newer state may bring the allocation itself back.
        let own = assignment.allocation.id;
        for mark in [self.marks.join(own.to_string()), self.taken_mark(own)].into_iter().filter(|mark| mark.exists()) {
            fs::remove_file(mark)?;
        }
        for (_, id) in kept.into_iter().rev().filter(|(_, id)| *id != own) {
            if ephemeral_disk::take_over(&AllocDir::new(&self.alloc_root, id), to, assignment)? {
                // The next start of the agent removes the rest, which the allocation's runner may still use now.
                fs::rename(self.marks.join(id.to_string()), self.taken_mark(id))?;
            }
        }
        Ok(())
    }

    /// Removes what is left of the allocations whose disks were taken, unless they are `journalled`.
    pub fn remove_taken(&self, shared: &Shared, journalled: &BTreeSet<AllocId>) {
        let taken = |mark: fs::DirEntry| mark.file_name().to_str()?.strip_suffix(TAKEN)?.parse::<AllocId>().ok();
        for id in fs::read_dir(&self.marks).into_iter().flatten().flatten().filter_map(taken).filter(|id| !journalled.contains(id)) {
            let removed = left_files::set_aside_unknown(shared, id)
                .and_then(|()| ephemeral_disk::remove(&AllocDir::new(&self.alloc_root, id)))
                .and_then(|()| fs::remove_file(self.taken_mark(id)));
            if let Err(error) = removed {
                tracing::warn!(alloc = %id, %error, "cannot remove the directories of an allocation whose sticky disk was taken over");
            }
        }
    }

    fn taken_mark(&self, id: AllocId) -> PathBuf {
        self.marks.join(format!("{id}{TAKEN}"))
    }
}

/// The same for an allocation and its replacements.
pub fn instance(allocation: &Allocation) -> String {
    format!("{}\n{}", allocation.job.key.namespace, allocation.name())
}
