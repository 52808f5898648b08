//! Stores the trees and the changed files of a listing.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use rustic_core::repofile::{BlobType, NodeType, SnapshotFile, SnapshotId};

use super::listing::{Entry, Root};
use super::source::{Reading, Source};
use super::{Backup, Pass};
use crate::error::{BackupError, Result};
use crate::reader::Reader;
use crate::snapshot::Snapshot;
use crate::store::hash;
use pannier_util::sync::lock;

const EMPTY_TREE: &[u8] = b"{\"nodes\":[]}\n";

impl Backup<'_> {
    /// Also returns the positions of the files that were shorter than listed. `root`: see [`Reading`].
    pub(super) fn archive(&mut self, root: Option<Arc<Root>>) -> Result<(Pass, Vec<usize>)> {
        if self.deferred.is_empty() && self.is_emptied() && !self.options.allows_emptied {
            return Err(BackupError::Emptied);
        }
        let mut reader = Reader::new(self.repository, &self.backend)?;
        let parent = self.parent.as_ref().filter(|_| !self.options.rereads);
        if let Some(parent) = parent.filter(|_| self.draft.is_none()) {
            // After the loss of an index file, `rustic_core` would upload its blobs again without a word.
            reader.used_blobs(&[parent.tree])?;
        }
        // Within one run, `rustic_core` stores a hash only once, even if both a tree and a file have it. `commit` would notice that.
        // Only the empty tree is a likely content of a file, so it gets a run of its own.
        let may_collide = self.entries.iter().any(|entry| entry.version.size == EMPTY_TREE.len() as u64);
        if may_collide && reader.locate(BlobType::Tree, hash(EMPTY_TREE)).is_err() {
            self.run(&reader, &self.source(Arc::default(), None), None)?;
            reader = Reader::new(self.repository, &self.backend)?;
        }

        self.backend.progress.start(self.entries.iter().map(|entry| entry.version.size).sum());
        let source = self.source(self.entries.clone(), root);
        let mut snapshot = self.run(&reader, &source, self.draft.as_ref().or(parent).map(|earlier| earlier.id))?;
        let reading = source.0;
        let short_files = std::mem::take(&mut *lock(&reading.short_files));
        let summary = snapshot.summary.get_or_insert_default();
        let directories = self.entries.iter().filter(|entry| entry.node_type == NodeType::Dir).count() as u64;
        let bytes: u64 = self.entries.iter().map(|entry| entry.version.size).sum();
        if (summary.total_dirs_processed, summary.total_files_processed) != (directories, self.entries.len() as u64 - directories)
            || (short_files.is_empty() && summary.total_bytes_processed != bytes)
        {
            return Err(BackupError::Incomplete("some files were skipped".to_owned()));
        }
        if let Some(earlier) = self.draft.take().and_then(|draft| draft.summary) {
            summary.data_added += earlier.data_added;
            summary.data_added_packed += earlier.data_added_packed;
            summary.backup_start = earlier.backup_start;
        }
        self.draft = Some(snapshot);
        let (read_bytes, unsteady_files) = (reading.read_bytes.load(Ordering::Relaxed), reading.changed_files.load(Ordering::Relaxed));
        Ok((Pass { read_bytes, unsteady_files }, short_files))
    }

    /// Whether the source has lost all its files, or all their bytes, since the parent snapshot. Nothing is saved then.
    /// Directories do not count: a new file system has `lost+found`, and programs create theirs.
    fn is_emptied(&self) -> bool {
        let has_files = self.entries.iter().any(|entry| entry.node_type != NodeType::Dir);
        let has_bytes = self.entries.iter().any(|entry| entry.version.size > 0);
        self.parent.as_ref().map(Snapshot::of).is_some_and(|parent| (parent.files > 0 && !has_files) || (parent.bytes > 0 && !has_bytes))
    }

    fn source(&self, entries: Arc<Vec<Entry>>, root: Option<Arc<Root>>) -> Source {
        Source(Arc::new(Reading {
            entries,
            root,
            spool: self.spool.clone(),
            copies: self.copies.clone(),
            backend: self.backend.clone(),
            read_bytes: AtomicU64::new(0),
            changed_files: AtomicU64::new(0),
            short_files: Mutex::default(),
        }))
    }

    fn run(&self, reader: &Reader, source: &Source, parent: Option<SnapshotId>) -> Result<SnapshotFile> {
        let mut options = rustic_core::BackupOptions::default().no_scan(true);
        options.parent_opts.force = parent.is_none();
        options.parent_opts.parents.extend(parent.map(|id| id.to_hex().as_str().to_owned()));
        // The option has the opposite effect in this version: inodes are compared only if it is set.
        options.parent_opts.ignore_inode = true;
        let snapshot = reader.core.archive(&options, source, SnapshotFile::default(), &[PathBuf::from("/")]);
        self.backend.check()?;
        snapshot.map_err(|error| self.backend.explain(&error))
    }
}
