//! The results of allocations that were removed. All calls block.
//!
//! ```text
//! <alloc root>/results/
//!   <hour of the end>/records, keys              the output of all results; see [`super::hour`]
//!   <hour of the end>/<allocation>/alloc/data    only for a result with files
//!   <hour of the end>/<allocation>/.result-sizes see [`super::sizes`]
//!   <hour of the end>/index                      from release 0.17: a line `<allocation> <bytes>` for each result; an empty one has 0
//!   trash/                                       what is being deleted
//! ```
//!
//! Files whose record is lost in a power cut can still be read, and expire with their hour.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};

use super::RESULT_DIR;
use super::hour::{Hour, KeptFiles, ResultRecord, is_damage};
use super::keys::Entry;
use super::sizes::RECORD;
use crate::storage::alloc_dir::SHARED;
use pannier_files::removal::remove_tree;
use pannier_model::run_result::NodeResult;
use pannier_model::{AllocId, Text};
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

const INDEX: &str = "index";
const TRASH: &str = "trash";

pub struct ResultArchive {
    /// On the file system of the allocations, so that no result file is copied.
    root: PathBuf,
    /// The bytes of all results. `None`: they must be counted. The lock is held during each change.
    size: Mutex<Option<u64>>,
    /// The hour of the result that was found last. The runs of a batch are read together.
    recent_hour: AtomicI64,
    /// Held while a result moves here, and while one is deleted. So a deletion finds it in one of the two places.
    pub(super) moving: Mutex<()>,
}

impl ResultArchive {
    pub fn new(alloc_root: &Path) -> Self {
        Self { root: alloc_root.join("results"), size: Mutex::default(), recent_hour: AtomicI64::new(0), moving: Mutex::default() }
    }

    pub fn directory(&self) -> &Path {
        &self.root
    }

    pub(super) fn exists(&self) -> bool {
        self.root.exists()
    }

    /// Stores a result, and moves its files here from the `allocation`'s directory. The record of an interrupted attempt stays.
    pub(super) fn add(
        &self,
        ended: Timestamp,
        record: ResultRecord,
        outputs: impl Iterator<Item = (Text, NodeResult)>,
        allocation: &Path,
    ) -> io::Result<()> {
        let mut size = lock(&self.size);
        let hour = self.hour(hour_of(ended));
        let id = record.allocation;
        let has_files = matches!(record.files, KeptFiles::Directory { .. });
        // A power cut can leave a key without its record.
        if hour.get(id)?.is_none_or(|entry| hour.record(entry).is_err_and(|error| is_damage(&error))) {
            create_private(&hour.path)?;
            let entry = hour.put(record, outputs)?;
            *size = size.map(|size| size + entry.bytes());
        }
        if !has_files {
            return Ok(());
        }
        let kept = hour.directory_of(id);
        create_private(&kept.join(SHARED))?;
        // A link needs no sync, and readers find the record in both places. An interrupted attempt may have made it.
        match fs::hard_link(allocation.join(RECORD), kept.join(RECORD)) {
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists) => return Err(error),
            _ => {}
        }
        fs::rename(allocation.join(RESULT_DIR), kept.join(RESULT_DIR))
    }

    pub(super) fn locate(&self, id: AllocId) -> io::Result<Option<(Hour, Entry)>> {
        let recent = self.hour(self.recent_hour.load(Ordering::Relaxed));
        if let Some(entry) = recent.get(id)? {
            return Ok(Some((recent, entry)));
        }
        for hour in self.hours()?.into_iter().rev() {
            if let Some(entry) = hour.get(id)? {
                self.recent_hour.store(hour.number, Ordering::Relaxed);
                return Ok(Some((hour, entry)));
            }
        }
        Ok(None)
    }

    /// The directory that stands for the allocation's own one, if its result has files.
    pub(super) fn find(&self, id: AllocId) -> io::Result<Option<PathBuf>> {
        let recent = self.hour(self.recent_hour.load(Ordering::Relaxed)).directory_of(id);
        if recent.exists() {
            return Ok(Some(recent));
        }
        Ok(self.hours()?.iter().rev().map(|hour| hour.directory_of(id)).find(|kept| kept.exists()))
    }

    /// Whether a result is known to have had no files.
    pub(super) fn was_empty(&self, id: AllocId) -> io::Result<bool> {
        if let Some((hour, entry)) = self.locate(id)? {
            return Ok(hour.record(entry)?.files == KeptFiles::Empty);
        }
        for hour in self.hours()? {
            if read_index(&hour)?.contains(&(id, 0)) {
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
        for hour in self.hours()? {
            counted += size_of_hour(&hour)?;
        }
        *size = Some(counted);
        Ok(counted)
    }

    /// Deletes the output and the files of an allocation, if they are here.
    pub(super) fn remove(&self, id: AllocId) -> io::Result<()> {
        if let Some((hour, _)) = self.locate(id)? {
            return self.remove_from(&hour, id, 0);
        }
        let mut size = lock(&self.size);
        if let Some(kept) = self.find(id)? {
            *size = None;
            self.delete(&kept)?;
        }
        Ok(())
    }

    /// Deletes the output of the selected results, and keeps their files. This reads all records.
    pub(super) fn remove_outputs(&self, is_selected: impl Fn(&ResultRecord) -> bool) -> io::Result<()> {
        for hour in self.hours()? {
            let mut size = lock(&self.size);
            let mut is_changed = false;
            for entry in hour.entries()? {
                match hour.record(entry) {
                    Ok(record) if !record.outputs.is_empty() && is_selected(&record) => {
                        *size = None;
                        is_changed = true;
                        hour.remove_outputs(record)?;
                    }
                    Err(error) if !is_damage(&error) => return Err(error),
                    _ => {}
                }
            }
            if is_changed {
                hour.sync()?;
            }
        }
        Ok(())
    }

    /// Deletes the hours that have ended before `oldest`, and what an interrupted deletion has left.
    pub(super) fn expire(&self, oldest: Timestamp) -> io::Result<()> {
        for hour in self.hours()?.iter().filter(|hour| hour.number < hour_of(oldest)) {
            self.remove_hour(&mut lock(&self.size), hour)?;
        }
        let _size = lock(&self.size);
        match remove_tree(self.root.join(TRASH)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the oldest results for as long as the size of all `is_too_much`.
    pub(super) fn shrink(&self, is_too_much: impl Fn(u64) -> bool) -> io::Result<()> {
        let fits = || self.size().map(|size| size == 0 || !is_too_much(size));
        for hour in self.hours()? {
            if fits()? {
                return Ok(());
            }
            let recorded = hour.entries()?.into_iter().map(|entry| (entry.id, 0));
            for (id, indexed_bytes) in indexed_directories(&hour)?.into_iter().chain(recorded) {
                if fits()? {
                    return Ok(());
                }
                tracing::debug!(alloc = %id, "deleting the result of a run for lack of disk space");
                self.remove_from(&hour, id, indexed_bytes)?;
            }
            // Small records share their blocks, which only this frees. A new result may have arrived meanwhile.
            let mut size = lock(&self.size);
            if hour.entries()?.is_empty() {
                self.remove_hour(&mut size, &hour)?;
            }
        }
        Ok(())
    }

    /// `indexed_bytes` is the size of the result in the hour's `index`.
    fn remove_from(&self, hour: &Hour, id: AllocId, indexed_bytes: u64) -> io::Result<()> {
        let mut size = lock(&self.size);
        // After an error, the size is counted again.
        let before = size.take();
        let mut freed = 0;
        let kept = hour.directory_of(id);
        if kept.exists() {
            self.delete(&kept)?;
            freed += indexed_bytes;
        }
        if let Some(entry) = hour.get(id)? {
            hour.remove(entry)?;
            freed += entry.bytes();
        }
        *size = before.map(|size| size.saturating_sub(freed));
        Ok(())
    }

    fn remove_hour(&self, size: &mut Option<u64>, hour: &Hour) -> io::Result<()> {
        let before = size.take();
        let freed = size_of_hour(hour)?;
        self.delete(&hour.path)?;
        *size = before.map(|size| size.saturating_sub(freed));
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

    fn hour(&self, number: i64) -> Hour {
        Hour { number, path: self.root.join(number.to_string()) }
    }

    /// Oldest first.
    fn hours(&self) -> io::Result<Vec<Hour>> {
        let entries = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut hours = Vec::new();
        for entry in entries {
            if let Ok(number) = entry?.file_name().to_string_lossy().parse::<i64>() {
                hours.push(self.hour(number));
            }
        }
        hours.sort_by_key(|hour| hour.number);
        Ok(hours)
    }
}

fn hour_of(time: Timestamp) -> i64 {
    time.seconds() / 3600
}

fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

fn size_of_hour(hour: &Hour) -> io::Result<u64> {
    let indexed = indexed_directories(hour)?.into_iter().map(|(_, bytes)| bytes);
    Ok(hour.entries()?.into_iter().map(Entry::bytes).chain(indexed).sum())
}

/// The results that release 0.17 has kept, with their bytes, in the order of their arrival.
fn read_index(hour: &Hour) -> io::Result<Vec<(AllocId, u64)>> {
    let bytes = match fs::read(hour.path.join(INDEX)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        bytes => bytes?,
    };
    let parse = |line: &str| -> Option<(AllocId, u64)> {
        let (id, bytes) = line.split_once(' ')?;
        Some((id.parse().ok()?, bytes.parse().ok()?))
    };
    Ok(String::from_utf8_lossy(&bytes).lines().filter_map(parse).collect())
}

/// The results in the index whose directories still exist.
fn indexed_directories(hour: &Hour) -> io::Result<Vec<(AllocId, u64)>> {
    let mut results = read_index(hour)?;
    results.retain(|(id, bytes)| *bytes > 0 && hour.directory_of(*id).exists());
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::JobKey;

    fn at(hour: i64) -> Timestamp {
        Timestamp(hour * 3_600_000_000_000)
    }

    /// Any result with a text will do as an output.
    fn output_of(id: u128) -> NodeResult {
        NodeResult::Damaged(format!("output {id}"))
    }

    fn add(alloc_root: &Path, id: u128, hour: i64, files: KeptFiles) {
        fs::create_dir_all(alloc_root.join(RESULT_DIR)).unwrap();
        let record = ResultRecord { allocation: AllocId(id), job: JobKey::new("default", "run"), parent: None, files, outputs: Vec::new() };
        let outputs = std::iter::once((Text::from("t"), output_of(id)));
        ResultArchive::new(alloc_root).add(at(hour), record, outputs, alloc_root).unwrap();
    }

    fn read(archive: &ResultArchive, id: u128) -> io::Result<NodeResult> {
        let Some((hour, entry)) = archive.locate(AllocId(id))? else { return Ok(NodeResult::Gone) };
        hour.output(&hour.record(entry)?, "t")
    }

    #[test]
    fn results_go_by_bytes_and_age_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let files = KeptFiles::Directory { bytes: 99 << 10 };
        for (id, hour, files) in [(1, 9, files), (2, 9, KeptFiles::Empty), (3, 9, files), (4, 10, files)] {
            add(dir.path(), id, hour, files);
        }
        let archive = ResultArchive::new(dir.path());
        let kept = || (1..=4).filter(|id| archive.find(AllocId(*id)).unwrap().is_some()).collect::<Vec<u128>>();
        assert_eq!(kept(), [1, 3, 4]);

        archive.shrink(|size| size > 250 << 10).unwrap();
        assert_eq!(kept(), [3, 4]);
        assert_eq!(read(&archive, 1).unwrap(), NodeResult::Gone);
        assert_eq!(read(&archive, 2).unwrap(), output_of(2));
        assert!(!archive.was_empty(AllocId(1)).unwrap());
        assert!(archive.was_empty(AllocId(2)).unwrap());

        archive.expire(at(10)).unwrap();
        assert_eq!(kept(), [4]);
        assert_eq!(archive.size().unwrap(), 100 << 10);
    }

    #[test]
    fn a_record_that_a_power_cut_has_taken_is_damaged_and_harms_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let archive = ResultArchive::new(dir.path());
        add(dir.path(), 1, 9, KeptFiles::Empty);
        fs::write(dir.path().join("results/9/records"), "").unwrap();
        assert!(is_damage(&read(&archive, 1).unwrap_err()));

        add(dir.path(), 2, 9, KeptFiles::Empty);
        assert!(is_damage(&read(&archive, 1).unwrap_err()));
        archive.remove(AllocId(1)).unwrap();
        assert_eq!(read(&archive, 1).unwrap(), NodeResult::Gone);
        assert_eq!(read(&archive, 2).unwrap(), output_of(2));

        archive.remove(AllocId(2)).unwrap();
        assert!(fs::read(dir.path().join("results/9/records")).unwrap().iter().all(|byte| *byte == 0));
    }

    #[test]
    fn the_results_of_release_0_17_are_read_and_counted() {
        let dir = tempfile::tempdir().unwrap();
        let archive = ResultArchive::new(dir.path());
        fs::create_dir_all(archive.hour(9).directory_of(AllocId(1))).unwrap();
        fs::write(dir.path().join("results/9/index"), format!("\n{} 100\n{} 0", AllocId(1), AllocId(2))).unwrap();
        assert!(archive.find(AllocId(1)).unwrap().is_some());
        assert!(archive.was_empty(AllocId(2)).unwrap());
        assert_eq!(archive.size().unwrap(), 100);
        archive.shrink(|_| true).unwrap();
        assert_eq!(archive.find(AllocId(1)).unwrap(), None);
    }
}
