//! Makes a backup in one or more passes.

mod archive;
mod copies;
mod listing;
mod source;
mod spool;

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::{NodeType, SnapshotFile, SnapshotId};
use rustix::fs::{fstatfs, fstatvfs, syncfs};
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::error::{BackupError, Result};
use crate::key::json;
use crate::lock::{Access, Lock};
use crate::progress::Progress;
use crate::reader::Reader;
use crate::repository::Repository;
use crate::snapshot::{Missing, PROGRAM, Snapshot, label_after};
use crate::store::Kind;
use crate::target::Target;
use crate::times::to_stored;
use copies::Copies;
use listing::{Entry, Root, Version};
use spool::Spool;

/// A file that changed this recently can change again without getting a new time: the clocks of file systems are coarse, and a write
/// sets the time before it copies the data.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const TMPFS_MAGIC: u32 = 0x0102_1994;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOptions {
    /// The directory to save. Its content is the root of the snapshot. Sockets are left out.
    pub source: PathBuf,
    /// An existing directory on a disk, outside `source`, for a nameless temporary file.
    pub spool: PathBuf,
    pub hostname: String,
    pub tags: Vec<String>,
    /// The snapshot's time.
    pub time: jiff::Timestamp,
    /// Saves an empty source although the parent has data.
    pub allows_emptied: bool,
    /// Reads all files, because the parent may lack data.
    pub rereads: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// The bytes of changed files that were read.
    pub read_bytes: u64,
    /// Files that vanished or changed while they were read. Always 0 after `final_pass`, which fails instead.
    pub unsteady_files: u64,
}

/// Live: `pass`, `commit`. Frozen or stopped: `pass` (once or more), freeze, `final_pass`, thaw, `commit`.
///
/// No snapshot exists before `commit`, so a killed run never counts as a backup. After an error, `commit` fails.
pub struct Backup<'a> {
    repository: &'a Repository,
    options: BackupOptions,
    root: Arc<Root>,
    backend: Arc<Backend>,
    lock: Lock,
    parent: Option<SnapshotFile>,
    spool: Arc<Spool>,
    copies: Arc<Copies>,
    /// The files of the last listing that have copies. Only `commit` reads them.
    deferred: Vec<Entry>,
    pub(crate) settle_time: Duration,
    /// The listing of the last pass.
    entries: Arc<Vec<Entry>>,
    /// The snapshot of the last listing that was stored.
    draft: Option<SnapshotFile>,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    Stored,
    Spooled,
    Failed,
}

impl Repository {
    /// Holds a shared lock until the result is dropped. The parent is the newest snapshot that can be read.
    pub fn begin_backup(&self, options: BackupOptions, progress: &Progress) -> Result<Backup<'_>> {
        let unreadable = |error: io::Error| BackupError::file("read", &options.source, &error);
        let path = options.source.canonicalize().map_err(unreadable)?;
        if matches!(&self.target, Target::Directory(target) if target.canonicalize().is_ok_and(|target| target.starts_with(&path))) {
            return Err(BackupError::InvalidTarget(format!("{} is inside the directory that is saved", self.target)));
        }
        // The dot makes this fail for anything but a directory.
        let directory = File::open(path.join(".")).map_err(unreadable)?;
        // On tmpfs, writes through a memory map never set a time.
        let is_in_memory = fstatfs(&directory).is_ok_and(|file_system| file_system.f_type as u32 == TMPFS_MAGIC);
        let spool = Spool::new(&options.spool).map_err(|error| BackupError::file("create a file in", &options.spool, &error))?;
        Ok(Backup {
            repository: self,
            root: Arc::new(Root { path, directory }),
            backend: self.backend(progress),
            lock: self.lock(Access::Shared)?,
            parent: self.snapshot_files(Missing::Skip)?.snapshots.pop(),
            spool: Arc::new(spool),
            copies: Arc::default(),
            deferred: Vec::new(),
            settle_time: if is_in_memory { Duration::MAX } else { SETTLE_TIME },
            entries: Arc::default(),
            draft: None,
            stage: Stage::New,
            options,
        })
    }
}

impl Backup<'_> {
    /// Reads and uploads what changed since the parent or the previous pass. Files may change or vanish meanwhile.
    pub fn pass(&mut self) -> Result<Pass> {
        self.pass_with(&|| ())
    }

    /// Calls `after_listing` before the files are read.
    pub(crate) fn pass_with(&mut self, after_listing: &dyn Fn()) -> Result<Pass> {
        self.stage = Stage::Failed;
        let (entries, vanished) = self.list(self.settle_time)?;
        self.entries = Arc::new(entries);
        // A write through a memory map sets the file's times only if the page is clean.
        syncfs(&self.root.directory).map_err(|error| BackupError::file("sync", &self.root.path, &error))?;
        after_listing();
        let (pass, short_files) = self.archive(Some(self.root.clone()))?;
        if !short_files.is_empty() {
            // Their sizes in the trees are wrong. The size of a copy cannot change.
            self.copy_to_spool(&short_files)?;
            self.archive(None)?;
        }
        self.stage = Stage::Stored;
        Ok(Pass { unsteady_files: pass.unsteady_files + vanished, ..pass })
    }

    /// Copies what changed since the previous pass into the spool. Nothing may write to the source meanwhile.
    ///
    /// It uses the target only if the copies would take more than half of the spool's free space. It then uploads the files at once.
    pub fn final_pass(&mut self) -> Result<Pass> {
        let free_bytes = fstatvfs(&self.spool.0).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        self.final_pass_within(free_bytes / 2)
    }

    pub(crate) fn final_pass_within(&mut self, spool_bytes: u64) -> Result<Pass> {
        let stored = if self.stage == Stage::Stored { self.entries.clone() } else { Arc::default() };
        self.stage = Stage::Failed;
        let (mut entries, vanished) = self.list(Duration::ZERO)?;
        let mut changed = Vec::new();
        for (index, entry) in entries.iter_mut().enumerate().filter(|(_, entry)| entry.is_file()) {
            let before = stored.binary_search_by(|other| other.path.cmp(&entry.path)).ok().map(|found| &stored[found]);
            if before.is_some_and(|before| {
                before.is_file() && before.version == entry.version && before.recorded_change == entry.version.changed
            }) {
                entry.recorded_change = entry.version.changed;
            } else {
                // There is no time to sync its pages.
                entry.distrust();
                changed.push(index);
            }
        }
        if vanished == 0 && entries == *stored {
            // The draft is complete.
            self.stage = Stage::Stored;
            return Ok(Pass::default());
        }
        let is_spooled = changed.iter().map(|index| entries[*index].used_bytes).sum::<u64>() <= spool_bytes;
        self.entries = Arc::new(entries);
        let pass = if is_spooled {
            self.copy_to_spool(&changed)?
        } else {
            tracing::warn!("the disk has no space for copies of the changed files, so their writers stay paused during the upload");
            self.archive(Some(self.root.clone()))?.0
        };
        if pass.unsteady_files + vanished > 0 {
            return Err(BackupError::Unsteady(pass.unsteady_files + vanished));
        }
        self.stage = if is_spooled { Stage::Spooled } else { Stage::Stored };
        Ok(pass)
    }

    /// Corrects the sizes in the listing, and removes the files that have vanished.
    fn copy_to_spool(&mut self, positions: &[usize]) -> Result<Pass> {
        let entries = Arc::make_mut(&mut self.entries);
        let mut pass = Pass::default();
        let mut has_vanished = vec![false; entries.len()];
        for &index in positions {
            self.backend.check()?;
            let entry = &mut entries[index];
            let Some(file) = self.root.open(&entry.path, &NodeType::File)? else {
                has_vanished[index] = true;
                pass.unsteady_files += 1;
                continue;
            };
            let copy = self.spool.add(&file, entry.version.size);
            let (offset, length) = copy.map_err(|error| BackupError::file("make a copy of", &self.root.path.join(&entry.path), &error))?;
            pass.unsteady_files += u64::from(!file.metadata().is_ok_and(|now| Version::of(&now) == entry.version));
            pass.read_bytes += length;
            (entry.spooled, entry.version.size) = (Some(offset), length);
            entry.distrust();
        }
        let mut has_vanished = has_vanished.into_iter();
        entries.retain(|_| has_vanished.next() != Some(true));
        Ok(pass)
    }

    /// Uploads the spool, checks that the repository has all data of the last pass, and writes the snapshot.
    pub fn commit(mut self) -> Result<Snapshot> {
        self.add_deferred()?;
        if self.stage == Stage::Spooled {
            self.archive(None)?;
        }
        let (Stage::Stored | Stage::Spooled, Some(draft), Some(root)) = (self.stage, self.draft.take(), self.entries.first()) else {
            return Err(BackupError::Incomplete("its last pass did not succeed".to_owned()));
        };
        Reader::new(self.repository, &self.backend)?.used_blobs(&[draft.tree])?;
        let mut snapshot = SnapshotFile {
            id: SnapshotId::default(),
            time: to_stored(self.options.time).to_zoned(TimeZone::UTC),
            program_version: [PROGRAM, env!("CARGO_PKG_VERSION")].concat(),
            parent: self.parent.as_ref().map(|parent| parent.id),
            label: self.parent.as_ref().and_then(|parent| label_after(parent, self.options.time)).unwrap_or_default(),
            parents: Vec::new(),
            hostname: self.options.hostname.clone(),
            // A tree has no place for the owner and mode of its own directory.
            description: String::from_utf8(json(&root.node().meta)).ok(),
            ..draft
        };
        for tag in &self.options.tags {
            snapshot.tags.add(tag.clone());
        }
        self.backend.check()?;
        self.lock.confirm()?;
        snapshot.id = self.repository.store.save(Kind::Snapshot, self.repository.key.encrypt(&json(&snapshot)))?.into();
        Ok(Snapshot::of(&snapshot))
    }
}
