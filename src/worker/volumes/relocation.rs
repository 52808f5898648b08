//! Notices that the directory of a copy was moved to another disk while a task had it mounted.
//!
//! That task goes on writing to the earlier directory. So the one at the copy's path is outdated, and stays so after the task has ended.

use std::fs;
use std::path::Path;

use crate::error::VolumeError;
use crate::identity;
use pannier_model::VolumeId;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::errors::OrLog as _;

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
        if !is_mounted(&format!("/{id}/{copy}")) {
            fs::remove_file(&record).or_log();
            identity::check(path, &record).or_log();
            return Ok(());
        }
        atomic_file::write(&mark, b"", Mode::Private, Durability::Synced).or_log();
    }
    Err(VolumeError::Relocated { path: path.to_owned(), record: mark })
}

/// Whether any process has a mount of a directory whose path ends like this.
fn is_mounted(end: &str) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.filter_map(|process| fs::read(process.path().join("mountinfo")).ok()).any(|table| {
        let table = String::from_utf8_lossy(&table);
        table.lines().filter_map(|line| line.split(' ').nth(3)).any(|root| root.trim_end_matches("//deleted").ends_with(end))
    })
}
