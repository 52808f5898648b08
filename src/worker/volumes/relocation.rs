//! Notices that the directory of a copy was moved to another disk while a task had it mounted.
//!
//! That task goes on writing to the earlier directory. So the one at the copy's path is outdated, and stays so after the task has ended.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::error::VolumeError;
use crate::identity;
use pannier_model::VolumeId;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// The extension of a file that exists from the start of a copy's tasks until the agent has seen them end on the same directory.
const IN_USE: &str = "in-use";

/// `records` is a directory for this volume on the agent's disk. A record that cannot be written keeps no task from its data.
pub(crate) fn check(path: &Path, id: VolumeId, copy: u32, records: &Path) -> Result<(), VolumeError> {
    let record = records.join(copy.to_string());
    let mark = record.with_extension("outdated");
    if !matches!(identity::check(path, &record), Err(VolumeError::Replaced { .. })) {
        if mark.exists() {
            fs::remove_file(mark).or_log();
        }
        return Ok(());
    }
    if !mark.exists() {
        if !record.with_extension(IN_USE).exists() && mounts(id, copy).is_empty() {
            // Files of an earlier accident must not be mixed with those of the next one.
            let saved = saved_files(&record);
            if saved.exists() {
                fs::rename(&saved, saved.with_extension(format!("saved-{}", Timestamp::now().seconds()))).or_log();
            }
            fs::remove_file(&record).or_log();
            identity::check(path, &record).or_log();
            return Ok(());
        }
        mark_outdated(&record).or_log();
    }
    Err(VolumeError::Relocated { path: path.to_owned(), record: mark, saved: Some(saved_files(&record)).filter(|saved| saved.exists()) })
}

pub(crate) fn mark_outdated(record: &Path) -> io::Result<()> {
    atomic_file::write(&record.with_extension("outdated"), b"", Mode::Private, Durability::Synced)?;
    set_in_use(record, false)
}

pub(crate) fn set_in_use(record: &Path, is_used: bool) -> io::Result<()> {
    let mark = record.with_extension(IN_USE);
    match (mark.exists(), is_used) {
        (false, true) => atomic_file::write(&mark, b"", Mode::Private, Durability::Synced),
        (true, false) => fs::remove_file(mark),
        _ => Ok(()),
    }
}

pub(crate) fn saved_files(record: &Path) -> PathBuf {
    record.with_extension("saved")
}

/// A mount of a copy's directory, as one process sees it.
pub(crate) struct Mount {
    /// The directory in `/proc`.
    pub process: PathBuf,
    pub id: String,
    pub point: String,
    pub is_deleted: bool,
}

pub(crate) fn mounts(volume: VolumeId, copy: u32) -> Vec<Mount> {
    let (end, mut mounts) = (format!("/{volume}/{copy}"), Vec::new());
    for process in fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path()) {
        for line in String::from_utf8_lossy(&fs::read(process.join("mountinfo")).unwrap_or_default()).lines() {
            if let [id, _, _, root, point, ..] = line.split(' ').collect::<Vec<_>>()[..]
                && root.trim_end_matches("//deleted").ends_with(&end)
            {
                let (point, is_deleted) = (point.replace("\\040", " "), root.ends_with("//deleted"));
                mounts.push(Mount { process: process.clone(), id: id.to_owned(), point, is_deleted });
            }
        }
    }
    mounts
}
