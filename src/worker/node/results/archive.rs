//! The result directories of allocations that were removed. All calls block.
//!
//! ```text
//! <alloc root>/results/
//!   <hour of the end>/index                      a line `<allocation> <bytes>` for each result; an empty one has 0
//!   <hour of the end>/<allocation>/alloc/data    unless the result is empty, or was deleted for lack of room
//!   <hour of the end>/<allocation>/.result-sizes see [`super::sizes`]
//!   trash/                                       what is being deleted
//! ```
//!
//! The index is not synced. A result whose line is lost in a power cut can still be read, and expires with its hour.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use super::RESULT_DIR;
use super::sizes::RECORD;
use crate::alloc_dir::SHARED;
use pannier_files::removal::remove_tree;
use pannier_model::AllocId;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

const INDEX: &str = "index";
const TRASH: &str = "trash";

pub struct ResultArchive {
    /// On the file system of the allocations, so that nothing is copied.
    root: PathBuf,
    /// The bytes of all results. `None`: they must be counted. The lock is held during each change.
    size: Mutex<Option<u64>>,
}

impl ResultArchive {
    pub fn new(alloc_root: &Path) -> Self {
        Self { root: alloc_root.join("results"), size: Mutex::default() }
    }

    pub(super) fn exists(&self) -> bool {
        self.root.exists()
    }

    /// Moves a result of this many bytes here from the `allocation`'s directory. With 0 bytes, only notes that the result is empty.
    pub(super) fn add(&self, id: AllocId, ended: Timestamp, allocation: &Path, bytes: u64) -> io::Result<()> {
        let mut size = lock(&self.size);
        let hour = self.root.join(hour_of(ended).to_string());
        create_private(&hour)?;
        // The first line break ends a line that a full disk has cut off.
        let line = format!("\n{id} {bytes}");
        OpenOptions::new().append(true).create(true).open(hour.join(INDEX))?.write_all(line.as_bytes())?;
        if bytes == 0 {
            return Ok(());
        }
        let kept = hour.join(id.to_string());
        create_private(&kept.join(SHARED))?;
        // A link needs no sync, and readers find the record in both places. An interrupted attempt may have made it.
        match fs::hard_link(allocation.join(RECORD), kept.join(RECORD)) {
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists) => return Err(error),
            _ => {}
        }
        fs::rename(allocation.join(RESULT_DIR), kept.join(RESULT_DIR))?;
        *size = size.map(|size| size + bytes);
        Ok(())
    }

    /// The directory that stands for the allocation's own one.
    pub(super) fn find(&self, id: AllocId) -> io::Result<Option<PathBuf>> {
        let name = id.to_string();
        Ok(self.hours()?.into_iter().rev().map(|(_, hour)| hour.join(&name)).find(|kept| kept.exists()))
    }

    pub(super) fn was_empty(&self, id: AllocId) -> io::Result<bool> {
        let line = format!("{id} 0");
        for (_, hour) in self.hours()?.into_iter().rev() {
            if read_index(&hour)?.contains(&line) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The bytes of all results.
    pub(super) fn size(&self) -> io::Result<u64> {
        let mut size = lock(&self.size);
        if let Some(known) = *size {
            return Ok(known);
        }
        let mut counted = 0;
        for (_, hour) in self.hours()? {
            counted += results_in(&hour)?.iter().map(|(_, bytes)| bytes).sum::<u64>();
        }
        *size = Some(counted);
        Ok(counted)
    }

    /// Deletes the hours that have ended before `oldest`, and what an interrupted deletion has left.
    pub(super) fn expire(&self, oldest: Timestamp) -> io::Result<()> {
        for (_, hour) in self.hours()?.into_iter().filter(|(number, _)| *number < hour_of(oldest)) {
            let mut size = lock(&self.size);
            let bytes: u64 = results_in(&hour)?.iter().map(|(_, bytes)| bytes).sum();
            self.delete(&hour)?;
            *size = size.map(|size| size.saturating_sub(bytes));
        }
        match remove_tree(self.root.join(TRASH)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the oldest results for as long as the size of all `is_too_much`.
    pub(super) fn shrink(&self, is_too_much: impl Fn(u64) -> bool) -> io::Result<()> {
        let fits = || self.size().map(|size| size == 0 || !is_too_much(size));
        if fits()? {
            return Ok(());
        }
        for (_, hour) in self.hours()? {
            for (kept, bytes) in results_in(&hour)? {
                if fits()? {
                    return Ok(());
                }
                tracing::debug!(path = %kept.display(), bytes, "deleting the result files of a run for lack of room");
                let mut size = lock(&self.size);
                // After an error, the size is counted again.
                let before = size.take();
                self.delete(&kept)?;
                *size = before.map(|size| size.saturating_sub(bytes));
            }
        }
        Ok(())
    }

    /// Moves a directory away before it is emptied, so that no reader takes a part of a result for the whole.
    fn delete(&self, directory: &Path) -> io::Result<()> {
        let trash = self.root.join(TRASH);
        let moved = trash.join(directory.file_name().unwrap_or_default());
        match create_private(&trash).and_then(|()| fs::rename(directory, &moved)) {
            Ok(()) => remove_tree(moved),
            Err(error) if error.kind() == ErrorKind::StorageFull => remove_tree(directory),
            Err(error) => Err(error),
        }
    }

    /// The number and the directory of each hour, oldest first.
    fn hours(&self) -> io::Result<Vec<(i64, PathBuf)>> {
        let entries = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut hours = Vec::new();
        for entry in entries {
            let entry = entry?;
            if let Ok(number) = entry.file_name().to_string_lossy().parse::<i64>() {
                hours.push((number, entry.path()));
            }
        }
        hours.sort();
        Ok(hours)
    }
}

fn hour_of(time: Timestamp) -> i64 {
    time.seconds() / 3600
}

fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

fn read_index(hour: &Path) -> io::Result<String> {
    match fs::read(hour.join(INDEX)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        bytes => Ok(String::from_utf8_lossy(&bytes?).into_owned()),
    }
}

/// The directories that an hour still has, with their bytes, in the order of their arrival.
fn results_in(hour: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let parse = |line: &str| -> Option<(PathBuf, u64)> {
        let (id, bytes) = line.split_once(' ')?;
        Some((hour.join(id.parse::<AllocId>().ok()?.to_string()), bytes.parse().ok()?))
    };
    Ok(read_index(hour)?.lines().filter_map(parse).filter(|(kept, bytes)| *bytes > 0 && kept.exists()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_go_by_bytes_and_age_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let at = |hour: i64| Timestamp(hour * 3_600_000_000_000);
        let first = ResultArchive::new(dir.path());
        for (id, hour, bytes) in [(1, 9, 100), (2, 9, 0), (3, 9, 100), (4, 10, 100)] {
            fs::create_dir_all(dir.path().join(RESULT_DIR)).unwrap();
            first.add(AllocId(id), at(hour), dir.path(), bytes).unwrap();
        }
        let archive = ResultArchive::new(dir.path());
        let kept = || (1..=4).filter(|id| archive.find(AllocId(*id)).unwrap().is_some()).collect::<Vec<u128>>();
        assert_eq!(kept(), [1, 3, 4]);

        archive.shrink(|size| size > 200).unwrap();
        assert_eq!(kept(), [3, 4]);
        assert!(!archive.was_empty(AllocId(1)).unwrap());
        assert!(archive.was_empty(AllocId(2)).unwrap());

        archive.expire(at(10)).unwrap();
        assert_eq!(kept(), [4]);
        assert_eq!(archive.size().unwrap(), 100);
    }
}
