//! The free space of a file system, and the floor that stays free for the tasks.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::sys::statvfs::statvfs;
use nix::unistd::syncfs;

use super::Need;

/// The floor is this part of the bytes and of the inodes, up to the following limits.
const FLOOR_PART: u64 = 20;
const MAX_FLOOR_BYTES: u64 = 2 << 30;
const MAX_FLOOR_INODES: u64 = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Disk {
    /// The lower half of the file system's ID: Btrfs puts the subvolume into the upper one. Where it is 0, the size is the identity.
    pub id: u32,
    pub total_bytes: u64,
    pub used_bytes: u64,
    /// Without the bytes that are reserved for root.
    pub free_bytes: u64,
    /// 0 if there is no limit.
    pub total_inodes: u64,
    pub free_inodes: u64,
}

/// The floor of a disk of this size.
pub fn floor_bytes(total_bytes: u64) -> u64 {
    MAX_FLOOR_BYTES.min(total_bytes / FLOOR_PART)
}

/// The highest directory above `path` on the same device. People know a disk by it.
pub(super) fn mount_point(path: &Path) -> PathBuf {
    let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok()).unwrap_or_else(|| path.to_owned());
    let device_of = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    let device = device_of(&existing);
    existing.ancestors().take_while(|ancestor| device_of(ancestor) == device).last().unwrap_or(&existing).to_owned()
}

/// Waits until the file system of `path` counts deleted files as free. Btrfs, XFS and ZFS free them later.
pub(super) fn settle(path: &Path) -> io::Result<()> {
    Ok(syncfs(File::open(mount_point(path))?)?)
}

impl Disk {
    #[allow(clippy::useless_conversion)] // The types differ between architectures.
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = match (statvfs(path), path.parent()) {
            (Err(nix::Error::ENOENT), Some(parent)) => return Self::of(parent),
            (found, _) => found?,
        };
        let bytes = |blocks| u64::from(blocks).saturating_mul(u64::from(found.fragment_size()));
        Ok(Self {
            id: found.filesystem_id() as u32,
            total_bytes: bytes(found.blocks()),
            used_bytes: bytes(found.blocks().saturating_sub(found.blocks_free())),
            free_bytes: bytes(found.blocks_available()),
            total_inodes: u64::from(found.files()),
            free_inodes: u64::from(found.files_available()),
        })
    }

    pub fn is_same(self, other: Self) -> bool {
        self.id == other.id && (self.id != 0 || self.total_bytes == other.total_bytes)
    }

    pub fn has(self, path: &Path) -> bool {
        Self::of(path).is_ok_and(|other| other.is_same(self))
    }

    pub fn missing_bytes(self, bytes: u64) -> u64 {
        floor_bytes(self.total_bytes).saturating_add(bytes).saturating_sub(self.free_bytes)
    }

    pub fn missing_inodes(self, inodes: u64) -> u64 {
        if self.total_inodes == 0 {
            return 0;
        }
        let floor = MAX_FLOOR_INODES.min(self.total_inodes / FLOOR_PART);
        floor.saturating_add(inodes).saturating_sub(self.free_inodes)
    }

    pub fn fits(self, need: &Need<'_>) -> bool {
        self.missing_bytes(need.bytes) == 0 && self.missing_inodes(need.inodes) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn disk(total_bytes: u64, free_bytes: u64) -> Disk {
        Disk { id: 1, total_bytes, used_bytes: total_bytes - free_bytes, free_bytes, total_inodes: 0, free_inodes: 0 }
    }

    #[test]
    fn the_floor_is_a_part_of_a_small_disk_and_a_size_on_a_large_one() {
        assert_eq!([GIB, GIB + 1].map(|bytes| disk(20 * GIB, 2 * GIB).missing_bytes(bytes)), [0, 1]);
        assert_eq!([0, 1].map(|bytes| disk(4096 * GIB, 2 * GIB).missing_bytes(bytes)), [0, 1]);
    }

    #[test]
    fn inodes_are_room_where_they_are_limited() {
        let limited = Disk { total_inodes: 2000, free_inodes: 150, ..disk(GIB, GIB) };
        assert_eq!([50, 51].map(|inodes| limited.missing_inodes(inodes)), [0, 1]);
        assert_eq!(disk(GIB, GIB).missing_inodes(1000), 0);
    }
}
