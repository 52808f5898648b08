//! Measures a file system, and the space that files take on it. [`crate::room`] decides about its free space.

use std::collections::HashSet;
use std::fs::{self, Metadata};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The unit of a file's `st_blocks`.
const BLOCK: u64 = 512;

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

/// The bytes that these files take, and those below these directories. Blocks.
pub fn used_bytes<'a>(paths: impl IntoIterator<Item = &'a Path>) -> u64 {
    let mut counter = Counter::default();
    paths.into_iter().map(|path| counter.bytes_of(path)).sum()
}

/// Whether they take this many bytes and inodes. It visits no more files than it needs to know that. Blocks.
pub(crate) fn take_at_least<'a>(paths: impl IntoIterator<Item = &'a Path>, mut bytes: u64, mut inodes: u64) -> bool {
    let mut counter = Counter::default();
    let mut subtract = |file_bytes: u64| {
        bytes = bytes.saturating_sub(file_bytes);
        inodes = inodes.saturating_sub(1);
        if bytes == 0 && inodes == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    paths.into_iter().try_for_each(|path| counter.visit(path, &mut subtract)).is_break()
}

/// Counts a file with several links once. It follows no symbolic link below a directory, and enters no other file system.
#[derive(Default)]
pub(crate) struct Counter {
    /// The devices and inodes that are left out below a directory.
    skipped: HashSet<(u64, u64)>,
}

impl Counter {
    /// These paths are counted only where they are named.
    pub fn with_boundaries<'a>(paths: impl IntoIterator<Item = &'a Path>) -> Self {
        Self { skipped: paths.into_iter().filter_map(|path| path.metadata().ok()).map(|found| identity(&found)).collect() }
    }

    pub fn bytes_of(&mut self, path: &Path) -> u64 {
        let mut total = 0;
        let _ = self.visit(path, &mut |bytes| {
            total += bytes;
            ControlFlow::Continue(())
        });
        total
    }

    /// Calls `count` with the bytes of each file. Files may disappear meanwhile.
    fn visit(&mut self, path: &Path, count: &mut dyn FnMut(u64) -> ControlFlow<()>) -> ControlFlow<()> {
        let Ok(top) = path.metadata() else { return ControlFlow::Continue(()) };
        if !top.is_dir() {
            return count(top.blocks() * BLOCK);
        }
        let mut directories = vec![path.to_owned()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                let Ok(found) = entry.metadata() else { continue };
                if (found.is_dir() && found.dev() != top.dev()) || self.skipped.contains(&identity(&found)) {
                    continue;
                }
                if found.is_dir() {
                    directories.push(entry.path());
                } else if found.nlink() > 1 {
                    self.skipped.insert(identity(&found));
                }
                count(found.blocks() * BLOCK)?;
            }
        }
        ControlFlow::Continue(())
    }
}

fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_counted_once_and_holes_are_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::write(path.join("a"), vec![1; 3 << 20]).unwrap();
        fs::hard_link(path.join("a"), path.join("b")).unwrap();
        fs::File::create(path.join("hole")).unwrap().set_len(1 << 30).unwrap();
        std::os::unix::fs::symlink("/", path.join("link")).unwrap();
        assert_eq!(used_bytes([path]) >> 20, 3);
        assert!(take_at_least([path], 3 << 20, 3));
        assert!(!take_at_least([path], 4 << 20, 3));
        assert!(!take_at_least([path], 3 << 20, 4));
    }
}
