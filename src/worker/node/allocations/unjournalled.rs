//! Keeps the directories of allocations that the journal lacks, because it was damaged, rolled back or moved away.
//!
//! A removal deletes the journal's entry last, so a missing entry never means that a directory is to be removed. If the servers know the
//! allocation, their row replaces the entry: the allocation goes on with its files, or is collected like any other. Otherwise the files
//! wait in `<alloc root>/unclaimed` for the operator, or for a restored state that has the allocation.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::alloc_runner::AllocRunner;
use crate::allocations::runners::Runners;
use crate::config::NodeConfig;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::kept_disks::KeptDisks;
use crate::storage::left_files::has_files;
use crate::tasks::secrets_dir;
use pannier_files::removal::{protected_in, remove_tree};
use pannier_model::{AllocClientStatus, AllocId};
use pannier_rpc::AssignmentBatch;
use pannier_util::blocking;

/// The allocations that have directories, but no runner.
pub struct Unjournalled {
    ids: BTreeSet<AllocId>,
}

impl Unjournalled {
    /// To be called at the agent's start, after the tasks of these allocations were ended. Removes their secrets.
    pub fn find(config: &NodeConfig, journalled: &BTreeSet<AllocId>) -> Self {
        let root = config.alloc_root();
        let kept = KeptDisks::of(config);
        let mut ids = BTreeSet::new();
        for entry in secrets_dir::directories(&root).chain(secrets_dir::directories(&unclaimed(&root))) {
            let owner = entry.file_name().to_str().and_then(AllocDir::owner_of);
            if let Some(id) = owner.filter(|id| !journalled.contains(id) && !kept.has(*id)) {
                secrets_dir::unmount(&entry.path());
                ids.insert(id);
            }
        }
        Self { ids }
    }

    pub fn is_named_in(&self, batch: &AssignmentBatch) -> bool {
        batch.assignments.iter().any(|row| self.ids.contains(&row.allocation.id))
    }

    /// Gives the allocations in a complete `batch` their directories and runners, and sets the other directories aside.
    pub async fn settle(&mut self, shared: &Arc<Shared>, runners: &Arc<Runners>, batch: &AssignmentBatch) {
        if self.ids.is_empty() {
            return;
        }
        let root = shared.config.alloc_root();
        for assignment in &batch.assignments {
            let row = &assignment.allocation;
            if !self.ids.remove(&row.id) {
                continue;
            }
            if let Err(error) = bring_back(&root, row.id) {
                tracing::error!(alloc = %row.id, %error, "cannot move the allocation's files back from {}", unclaimed(&root).display());
            }
            // The row of a pending allocation has nothing to restore. It starts as a new one, in its directories.
            if row.client_status != AllocClientStatus::Pending || row.is_terminal() {
                tracing::warn!(alloc = %row.id, "the journal lacks this allocation; it is restored from the servers, with its files");
                let (runner, handle) = AllocRunner::from_servers(Arc::clone(shared), assignment.clone());
                runners.spawn(runner, handle);
            }
        }
        let unknown = self.ids.clone();
        let moved = blocking::run(move || {
            for path in unknown.into_iter().flat_map(|id| AllocDir::new(&root, id).with_siblings()).filter(|path| path.exists()) {
                if let Err(error) = set_aside(&root, &path) {
                    tracing::warn!(path = %path.display(), %error, "cannot set aside the files of an unknown allocation; they stay in place");
                }
            }
        });
        if let Err(error) = moved.await {
            tracing::error!(%error, "cannot set aside the files of unknown allocations");
        }
        shared.facts_changed.notify_one();
    }
}

/// The place of the directories whose allocations the servers do not know either.
pub fn unclaimed(alloc_root: &Path) -> PathBuf {
    alloc_root.join("unclaimed")
}

fn set_aside(alloc_root: &Path, directory: &Path) -> io::Result<()> {
    // A crash during the first write of an allocation leaves such directories.
    if !has_files(directory)? {
        return remove_tree(directory);
    }
    if let Some(volume) = protected_in(directory) {
        return Err(io::Error::other(format!("{} is a volume", volume.display())));
    }
    DirBuilder::new().recursive(true).mode(0o700).create(unclaimed(alloc_root))?;
    let place = unclaimed(alloc_root).join(directory.file_name().unwrap_or_default());
    fs::rename(directory, &place)?;
    tracing::warn!(path = %place.display(), "neither the journal nor the servers know this allocation; its files are kept");
    Ok(())
}

fn bring_back(alloc_root: &Path, id: AllocId) -> io::Result<()> {
    let places = AllocDir::new(&unclaimed(alloc_root), id).with_siblings();
    for (from, to) in places.into_iter().zip(AllocDir::new(alloc_root, id).with_siblings()) {
        match fs::rename(from, to) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
