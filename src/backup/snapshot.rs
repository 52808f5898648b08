//! The list of backups.

use rustic_core::Id;
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use serde::{Deserialize, Serialize};

use crate::error::{BackupError, Result};
use crate::progress::Progress;
use crate::repository::Repository;
use crate::store::Kind;

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// 64 hex digits. restic shows the first 8.
    pub id: String,
    pub time: jiff::Timestamp,
    pub hostname: String,
    pub tags: Vec<String>,
    pub files: u64,
    /// The size of all files.
    pub bytes: u64,
    /// By how much the repository grew.
    pub added_bytes: u64,
}

/// What to do about a snapshot that is listed, but then not found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    /// A prune may have removed it meanwhile.
    Skip,
    Fail,
}

impl Snapshot {
    pub(crate) fn of(file: &SnapshotFile) -> Self {
        let summary = file.summary.as_ref();
        Self {
            id: file.id.to_hex().as_str().to_owned(),
            time: file.time.timestamp(),
            hostname: file.hostname.clone(),
            tags: file.tags.iter().cloned().collect(),
            files: summary.map_or(0, |summary| summary.total_files_processed),
            bytes: summary.map_or(0, |summary| summary.total_bytes_processed),
            added_bytes: summary.map_or(0, |summary| summary.data_added_packed),
        }
    }
}

impl Repository {
    /// Complete backups, oldest first.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>> {
        Ok(self.snapshot_files(Missing::Skip)?.iter().map(Snapshot::of).collect())
    }

    /// Oldest first.
    pub(crate) fn snapshot_files(&self, missing: Missing) -> Result<Vec<SnapshotFile>> {
        let mut files = Vec::new();
        for (id, _) in self.store.list(Kind::Snapshot)? {
            match self.snapshot_file(id) {
                Ok(file) => {
                    let position = files.partition_point(|other: &SnapshotFile| (&other.time, other.id) < (&file.time, file.id));
                    files.insert(position, file);
                }
                Err(error) if missing == Missing::Skip && error == Kind::Snapshot.missing(&id) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(files)
    }

    /// The newest snapshot that can be read.
    pub(crate) fn parent(&self) -> Result<Option<SnapshotId>> {
        let mut newest = None;
        for (id, _) in self.store.list(Kind::Snapshot)? {
            match self.snapshot_file(id) {
                Ok(file) => newest = newest.max(Some((file.time.timestamp(), file.id))),
                Err(error @ BackupError::Damaged(_)) => tracing::warn!(%error, "a damaged backup is not used as the parent"),
                Err(error) => return Err(error),
            }
        }
        Ok(newest.map(|(_, id)| id))
    }

    pub(crate) fn find_snapshot(&self, prefix: &str) -> Result<SnapshotFile> {
        let mut ids = self.store.list(Kind::Snapshot)?;
        ids.retain(|(id, _)| !prefix.is_empty() && id.to_hex().starts_with(prefix));
        match ids[..] {
            [] => Err(BackupError::NoSnapshot(prefix.to_owned())),
            [(id, _)] => self.snapshot_file(id),
            _ => Err(BackupError::AmbiguousSnapshot(prefix.to_owned())),
        }
    }

    fn snapshot_file(&self, id: Id) -> Result<SnapshotFile> {
        let backend = self.backend(&Progress::default());
        let file: SnapshotFile = self.core(&backend)?.get_file(&SnapshotId::from(id)).map_err(|error| backend.explain(&error))?;
        Ok(SnapshotFile { id: id.into(), ..file })
    }
}
