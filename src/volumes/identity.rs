//! Recognises the directory of a volume that pannier does not store itself.
//!
//! When its disk is not mounted, or its plugin has made it again, the path leads to another directory, which is empty. A task must not
//! start there. A volume that its tasks have emptied is still the same directory.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::error::{VolumeError, failed};
use pannier_util::atomic_file::{self, Durability, Mode};

/// Checks the volume at `path` against the file `record`, and keeps that up to date.
///
/// # Errors
/// [`VolumeError::Missing`] or [`VolumeError::Replaced`].
pub fn check(path: &Path, record: &Path) -> Result<(), VolumeError> {
    let found = fs::metadata(path).map_err(|_| VolumeError::Missing(path.to_owned()))?;
    // The numbers of devices may change with a reboot. Inodes are reused, so the time of creation counts, too.
    let created = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    let identity = format!("{} {}\n", found.ino(), created.as_nanos());
    match fs::read_to_string(record) {
        Ok(recorded) if recorded == identity => return Ok(()),
        Ok(_) if is_empty(path) => return Err(VolumeError::Replaced(path.to_owned())),
        _ => {}
    }
    if let Some(directory) = record.parent() {
        fs::create_dir_all(directory).map_err(failed("create", directory))?;
    }
    atomic_file::write(record, identity.as_bytes(), Mode::Private, Durability::Synced).map_err(failed("write", record))
}

/// A new ext4 file system counts as empty.
pub(crate) fn is_empty(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|entries| entries.flatten().all(|entry| entry.file_name() == "lost+found"))
}
