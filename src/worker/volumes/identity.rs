//! Recognises the directory of a volume that pannier does not store itself.
//!
//! When its disk is not mounted, or its plugin has made it again, the path leads to another directory. A task must not start there,
//! whatever files it has. A volume that its tasks have emptied is still the same directory.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::error::{VolumeError, failed};
use pannier_util::atomic_file::{self, Durability, Mode};

/// Checks the volume at `path` against the file `record`. Without that file, the directory is accepted and recorded.
///
/// # Errors
/// [`VolumeError::Missing`] or [`VolumeError::Replaced`].
pub fn check(path: &Path, record: &Path) -> Result<(), VolumeError> {
    let found = fs::metadata(path).map_err(|_| VolumeError::Missing(path.to_owned()))?;
    // The numbers of devices may change with a reboot. Inodes are reused, so the time of creation counts, too.
    let created = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    let identity = format!("{} {}", found.ino(), created.as_nanos());
    match fs::read_to_string(record) {
        Ok(recorded) if is_same(&recorded, &identity) => return Ok(()),
        Ok(_) => return Err(VolumeError::Replaced { path: path.to_owned(), record: record.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed("read", record)(error)),
    }
    if let Some(directory) = record.parent() {
        fs::create_dir_all(directory).map_err(failed("create", directory))?;
    }
    atomic_file::write(record, identity.as_bytes(), Mode::Private, Durability::Synced).map_err(failed("write", record))
}

/// The time 0 is unknown. Whether a file system tells the time may change with the kernel.
fn is_same(recorded: &str, found: &str) -> bool {
    let Some(((inode, time), (found_inode, found_time))) = recorded.split_once(' ').zip(found.split_once(' ')) else { return false };
    inode == found_inode && (time == found_time || time == "0" || found_time == "0")
}

/// A new ext4 file system counts as empty.
pub(crate) fn is_empty(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|entries| entries.flatten().all(|entry| entry.file_name() == "lost+found"))
}
