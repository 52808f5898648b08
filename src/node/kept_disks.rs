//! Keeps the sticky disk of a running allocation that the servers no longer know, as after the restore of an older state.
//!
//! No later allocation names it as its predecessor. So the next one of the same instance on this node takes its files. A file
//! `kept-disks/ALLOCATION` with the name of the instance marks the directory until then.

use std::fs;
use std::io;
use std::path::PathBuf;

use super::alloc_dir::AllocDir;
use super::alloc_runner::AllocView;
use super::config::NodeConfig;
use super::{ephemeral_disk, identity};
use pannier_model::{AllocId, Allocation};
use pannier_rpc::Assignment;

pub struct KeptDisks {
    marks: PathBuf,
    alloc_root: PathBuf,
}

impl KeptDisks {
    pub fn of(config: &NodeConfig) -> Self {
        Self { marks: config.client_dir().join("kept-disks"), alloc_root: config.alloc_root() }
    }

    /// To be called before an allocation is forgotten. One that the servers have stopped is not kept.
    pub fn keep(&self, view: &AllocView) {
        let allocation = &view.assignment.allocation;
        let directory = AllocDir::new(&self.alloc_root, allocation.id);
        if view.over || allocation.is_terminal() || !ephemeral_disk::is_sticky(&view.assignment) || !directory.root().exists() {
            return;
        }
        let (name, path) = (allocation.name(), directory.root().display());
        match fs::create_dir_all(&self.marks)
            .and_then(|()| identity::write_durably(&self.marks, &allocation.id.to_string(), &instance(allocation)))
        {
            Ok(()) => tracing::warn!(%name, %path, "the servers do not know this allocation; its sticky disk is kept for its successor"),
            Err(error) => {
                tracing::error!(%name, %path, %error, "cannot keep the sticky disk of an allocation that the servers do not know")
            }
        }
    }

    pub fn has(&self, id: AllocId) -> bool {
        self.marks.join(id.to_string()).exists()
    }

    /// Gives a new allocation the files that were last kept for its instance. Their allocation must have ended.
    pub fn hand_over(&self, to: &AllocDir, assignment: &Assignment) -> io::Result<()> {
        let wanted = instance(&assignment.allocation);
        let marks = fs::read_dir(&self.marks).into_iter().flatten().flatten();
        let own = marks.filter(|mark| fs::read_to_string(mark.path()).is_ok_and(|text| text == wanted));
        let Some(mark) = own.max_by_key(|mark| mark.metadata().and_then(|found| found.modified()).ok()) else { return Ok(()) };
        let Ok(id) = mark.file_name().to_string_lossy().parse() else { return Ok(()) };
        let from = AllocDir::new(&self.alloc_root, id);
        // The restore of a newer state brings the allocation itself back.
        if from == *to {
            return fs::remove_file(mark.path());
        }
        if ephemeral_disk::take_over(&from, to, assignment)? {
            // The next start of the agent removes the rest, which the allocation's runner may still use now.
            fs::remove_file(mark.path())?;
        }
        Ok(())
    }
}

/// The same for an allocation and its replacements.
pub fn instance(allocation: &Allocation) -> String {
    format!("{}\n{}", allocation.job.key.namespace, allocation.name())
}
