//! The snapshot directory. It holds the newest two snapshots as `<term>-<index>.snap`.
//!
//! A file gets its final name only when it is complete and synced. The older snapshot is kept, and the log reaches back to it. If the
//! newest file turns out damaged, the server replays more of the log and loses nothing.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use super::error::RaftError;
use super::snapshot_file::{self, SnapshotFile, SnapshotFileError};
use super::types::{LogId, SnapshotMeta};
use pannier_codec::{CodecError, FIRST_LEVEL};
use pannier_state::{State, snapshot};
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

const RETAINED_SNAPSHOTS: usize = 2;
const EXTENSION: &str = "snap";

/// The contents of a restored snapshot.
pub(super) struct Restored {
    pub meta: SnapshotMeta,
    pub state: State,
    /// The newest schema level in the snapshot.
    pub level: u32,
}

pub(super) struct SnapshotDirectory {
    path: PathBuf,
    /// Oldest first.
    kept: Mutex<Vec<Kept>>,
    /// Number for the next temporary file name. Two snapshots may be written at once (one built, one received).
    unnamed: AtomicU64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Kept {
    term: u64,
    index: u64,
}

impl Kept {
    fn file_name(&self) -> String {
        format!("{}-{}.{EXTENSION}", self.term, self.index)
    }

    fn parse(name: &str) -> Option<Self> {
        let (term, index) = name.strip_suffix(EXTENSION)?.strip_suffix('.')?.split_once('-')?;
        Some(Self { term: term.parse().ok()?, index: index.parse().ok()? })
    }
}

impl SnapshotDirectory {
    /// Opens or creates the directory and removes files that a crash left incomplete.
    pub(super) fn open(path: &Path) -> Result<Self, RaftError> {
        let kept = Self::scan(path).map_err(|source| RaftError::io(path, source))?;
        Ok(Self { path: path.to_owned(), kept: Mutex::new(kept), unnamed: AtomicU64::new(0) })
    }

    fn scan(path: &Path) -> io::Result<Vec<Kept>> {
        fs::create_dir_all(path)?;
        let mut kept = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(name) = name.to_str() else { continue };
            if name.ends_with(".tmp") {
                fs::remove_file(entry.path())?;
            } else {
                kept.extend(Kept::parse(name));
            }
        }
        kept.sort();
        Ok(kept)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.kept).is_empty()
    }

    /// The index up to which the log may be purged. The log must reach back to the older snapshot, so nothing is purged before there are
    /// two.
    pub(super) fn purge_limit(&self) -> Option<u64> {
        let kept = lock(&self.kept);
        if kept.len() < RETAINED_SNAPSHOTS { None } else { kept.first().map(|oldest| oldest.index) }
    }

    /// Opens the newest snapshot and reads its metadata. Its data is not checked again: [`Self::restore`] or [`Self::save`] did that.
    /// Blocks.
    pub(super) fn newest(&self) -> Result<Option<(SnapshotMeta, SnapshotFile)>, SnapshotFileError> {
        let Some(newest) = lock(&self.kept).last().map(Kept::file_name) else { return Ok(None) };
        let file = SnapshotFile::open(&self.path.join(newest))?;
        Ok(Some((file.read_meta()?, file)))
    }

    /// Writes and syncs a snapshot, then removes older ones that are no longer needed. Blocks.
    pub(super) fn save<P: AsRef<[u8]>>(
        &self,
        meta: &SnapshotMeta,
        data: impl IntoIterator<Item = Result<P, CodecError>>,
    ) -> Result<SnapshotFile, SnapshotFileError> {
        let kept = meta.last_log_id.map_or(Kept { term: 0, index: 0 }, |last| Kept { term: last.leader_id.term, index: last.index });
        let path = self.path.join(kept.file_name());
        let unnamed = self.path.join(format!("{}.tmp", self.unnamed.fetch_add(1, Ordering::Relaxed)));
        let written = File::create(&unnamed).map_err(SnapshotFileError::from).and_then(|file| {
            snapshot_file::write(&file, meta, data)?;
            file.sync_all()?;
            Ok(fs::rename(&unnamed, &path)?)
        });
        if written.is_err() {
            // On a full disk the leftover file would take the space that the log needs at the next start.
            fs::remove_file(&unnamed).or_log();
        }
        written?;
        let directory = File::open(&self.path)?;
        directory.sync_all()?;
        let superfluous = {
            let mut all = lock(&self.kept);
            all.push(kept);
            all.sort();
            all.dedup();
            let superfluous = all.len().saturating_sub(RETAINED_SNAPSHOTS);
            all.drain(..superfluous).collect::<Vec<_>>()
        };
        for old in superfluous {
            fs::remove_file(self.path.join(old.file_name()))?;
        }
        Ok(SnapshotFile::open(&path)?)
    }

    /// Restores the newest usable state. If the newest snapshot is damaged, falls back to the older one or to the empty state, provided
    /// that the log (purged up to `purged`) still has every later entry. Blocks.
    pub(super) fn restore(&self, purged: Option<LogId>) -> Result<Restored, RaftError> {
        let mut damaged: Vec<(PathBuf, SnapshotFileError)> = Vec::new();
        let newest_first: Vec<Kept> = lock(&self.kept).iter().rev().cloned().collect();
        for kept in newest_first {
            let path = self.path.join(kept.file_name());
            match load(&path) {
                Ok(restored) => {
                    self.require_reach(purged, restored.meta.last_log_id, &damaged)?;
                    self.set_aside(&damaged)?;
                    return Ok(restored);
                }
                Err(error) if error.is_too_new() => return Err(RaftError::NewerFormat { path, found: error.to_string() }),
                Err(error) => damaged.push((path, error)),
            }
        }
        self.require_reach(purged, None, &damaged)?;
        self.set_aside(&damaged)?;
        Ok(Restored { meta: SnapshotMeta::default(), state: State::default(), level: FIRST_LEVEL })
    }

    fn require_reach(&self, purged: Option<LogId>, from: Option<LogId>, damaged: &[(PathBuf, SnapshotFileError)]) -> Result<(), RaftError> {
        if purged.map(|purged| purged.index) <= from.map(|from| from.index) {
            return Ok(());
        }
        let (path, reason) = match damaged.first() {
            Some((path, error)) => (path.clone(), error.to_string()),
            None => (self.path.clone(), "it is missing".to_owned()),
        };
        Err(RaftError::DamagedSnapshot { path, reason })
    }

    /// Renames damaged snapshots, so that they are ignored but can still be examined.
    fn set_aside(&self, damaged: &[(PathBuf, SnapshotFileError)]) -> Result<(), RaftError> {
        for (path, error) in damaged {
            tracing::error!(path = %path.display(), %error, "the snapshot is damaged; using an older one and the log instead");
            let aside = path.with_extension(format!("{EXTENSION}.damaged"));
            fs::rename(path, aside).map_err(|source| RaftError::io(path, source))?;
            lock(&self.kept).retain(|kept| self.path.join(kept.file_name()) != *path);
        }
        Ok(())
    }
}

/// Reads a snapshot file. Blocks.
fn load(path: &Path) -> Result<Restored, SnapshotFileError> {
    let contents = SnapshotFile::open(path)?.read()?;
    let (state, level) = (snapshot::decode(contents.data())?, snapshot::level_of(contents.data())?);
    Ok(Restored { meta: contents.meta, state, level })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_store::tests::log_id;
    use pannier_state::Command;
    use pannier_state::command::Request;

    fn save(directory: &SnapshotDirectory, index: u64) {
        let mut state = State::default();
        let _ = state.apply(index, &Request { id: 0, command: Command::Noop });
        let meta = SnapshotMeta { last_log_id: Some(log_id(1, index)), ..SnapshotMeta::default() };
        directory.save(&meta, snapshot::encode_rows(&state)).unwrap();
    }

    fn damage(path: &Path) {
        let mut bytes = fs::read(path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(path, bytes).unwrap();
    }

    #[test]
    fn the_newest_two_are_kept_and_the_log_may_go_up_to_the_older() {
        let root = tempfile::tempdir().unwrap();
        let directory = SnapshotDirectory::open(root.path()).unwrap();
        save(&directory, 5);
        assert_eq!(directory.purge_limit(), None);
        save(&directory, 30);
        save(&directory, 200);
        assert_eq!(directory.purge_limit(), Some(30));
        fs::write(root.path().join("3.tmp"), "half").unwrap();
        let directory = SnapshotDirectory::open(root.path()).unwrap();
        let mut names: Vec<_> = fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        assert_eq!(names, ["1-200.snap", "1-30.snap"]);
        let Restored { meta, state, .. } = directory.restore(Some(log_id(1, 30))).unwrap();
        assert_eq!((meta.last_log_id, state.index()), (Some(log_id(1, 200)), 200));
    }

    #[test]
    fn a_damaged_newest_falls_back_while_the_log_reaches() {
        let root = tempfile::tempdir().unwrap();
        let directory = SnapshotDirectory::open(root.path()).unwrap();
        save(&directory, 5);
        save(&directory, 9);
        damage(&root.path().join("1-9.snap"));
        let refused = directory.restore(Some(log_id(1, 7))).err().unwrap();
        assert!(matches!(&refused, RaftError::DamagedSnapshot { path, .. } if path.ends_with("1-9.snap")), "{refused}");
        let Restored { meta, state, .. } = directory.restore(Some(log_id(1, 5))).unwrap();
        assert_eq!((meta.last_log_id, state.index()), (Some(log_id(1, 5)), 5));
        assert!(root.path().join("1-9.snap.damaged").exists());
    }

    #[test]
    fn without_any_usable_snapshot_the_whole_log_must_be_there() {
        let root = tempfile::tempdir().unwrap();
        let directory = SnapshotDirectory::open(root.path()).unwrap();
        assert!(matches!(directory.restore(Some(log_id(1, 0))), Err(RaftError::DamagedSnapshot { .. })));
        save(&directory, 5);
        damage(&root.path().join("1-5.snap"));
        let Restored { meta, state, .. } = directory.restore(None).unwrap();
        assert_eq!((meta.last_log_id, state.index()), (None, 0));
    }

    #[test]
    fn a_snapshot_of_a_newer_build_is_not_called_damaged() {
        let root = tempfile::tempdir().unwrap();
        let directory = SnapshotDirectory::open(root.path()).unwrap();
        save(&directory, 5);
        let path = root.path().join("1-5.snap");
        let mut bytes = fs::read(&path).unwrap();
        bytes[8] = 2;
        fs::write(&path, bytes).unwrap();
        assert!(matches!(directory.restore(None), Err(RaftError::NewerFormat { .. })));
        assert!(path.exists());
    }
}
