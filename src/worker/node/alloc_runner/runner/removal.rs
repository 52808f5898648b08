//! Removes an ended allocation from the node.

use std::io;
use std::sync::Arc;

use super::{AllocRunner, JOURNAL_RETRY};
use crate::alloc_runner::AllocView;
use crate::allocations::journal::JournalError;
use crate::output::{logs, results};
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::kept_disks::KeptDisks;
use crate::storage::{ephemeral_disk, left_files};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;

impl AllocRunner {
    /// Returns `false` if this has to be repeated.
    ///
    /// The journal's entry goes last, because only it lets the next agent finish the removal.
    pub(super) async fn remove(&mut self) -> bool {
        self.release_cache();
        pannier_util::sync::lock(&self.shared.memory_kills).retain(|(allocation, _), _| *allocation != self.id());
        while self.work.join_next().await.is_some() {}
        if let Err(error) = self.remove_files().await {
            tracing::warn!(alloc = %self.id(), %error, "cannot remove the allocation's directories; the agent's next start tries again");
            return true;
        }
        // A power cut could bring the directories back. A full disk may refuse the sync, and needs the removal all the more.
        self.shared.removal_sync.sync().await.or_log();
        match self.shared.journal.remove(self.id()).await {
            Ok(()) | Err(JournalError::Closed) => true,
            Err(error) => {
                tracing::error!(alloc = %self.id(), %error, "cannot remove the allocation from the journal");
                self.journal_retry = Some(self.clock.now() + JOURNAL_RETRY);
                false
            }
        }
    }

    /// Does the part of the removal that frees the disk, before the loop of an idle runner starts. The loop repeats a failure. Blocks.
    pub(crate) fn remove_files_now(&mut self) {
        let view = self.publish();
        self.are_files_removed = remove_files(&self.shared, &view, &self.dirs).is_ok();
    }

    async fn remove_files(&mut self) -> io::Result<()> {
        if self.are_files_removed {
            return Ok(());
        }
        let shared = Arc::clone(&self.shared);
        let _permit = shared.removal_permits.acquire().await;
        let view = self.publish();
        let dirs = self.dirs.clone();
        let remover = Arc::clone(&shared);
        blocking::run(move || remove_files(&remover, &view, &dirs)).await.flatten()?;
        self.are_files_removed = true;
        Ok(())
    }
}

/// Logs and results move to the archives, and data is set aside. Blocks.
fn remove_files(shared: &Shared, view: &AllocView, dirs: &AllocDir) -> io::Result<()> {
    logs::finish(shared, view);
    if KeptDisks::of(&shared.config).has(view.assignment.allocation.id) {
        return Ok(());
    }
    results::keep(shared, view);
    left_files::set_aside_all(shared, view)?;
    ephemeral_disk::remove(dirs)
}
