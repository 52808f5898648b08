//! The free space of a file system.

use std::io;
use std::path::Path;

/// A disk is nearly full when less than 1/20 of it is free.
const LOW_PART: u64 = 20;

/// A disk with at least this many free bytes is never nearly full.
const ENOUGH: u64 = 5 << 30;

/// A disk of `total_bytes` is nearly full when it has fewer free bytes than this.
pub fn nearly_full_below(total_bytes: u64) -> u64 {
    ENOUGH.min(total_bytes / LOW_PART)
}

/// The size of the file system of `path`.
pub fn total_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_blocks.saturating_mul(disk.f_frsize))
}

/// Leaves out the bytes that are reserved for root.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// What a file system has used.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub used_bytes: u64,
    /// The free bytes without those that are reserved for root.
    pub available_bytes: u64,
    pub total_bytes: u64,
    pub used_inodes: u64,
    /// 0 if there is no limit.
    pub total_inodes: u64,
}

/// The usage of the file system of `path`.
pub fn usage(path: &Path) -> io::Result<Usage> {
    let disk = rustix::fs::statvfs(path)?;
    let used_blocks = disk.f_blocks.saturating_sub(disk.f_bfree);
    Ok(Usage {
        used_bytes: used_blocks.saturating_mul(disk.f_frsize),
        available_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        used_inodes: disk.f_files.saturating_sub(disk.f_ffree),
        total_inodes: disk.f_files,
    })
}
