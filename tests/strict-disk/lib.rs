//! A directory for tests that loses whatever was not synced.
//!
//! A real file system writes most data within seconds, and with any other sync, so a missing `fsync` seldom shows there. Here, a power cut
//! leaves only what these rules have stored:
//!
//! - `fsync` and `fdatasync` store the content of a file, or the entries of a directory.
//! - The first sync of a new file or directory also stores its path, as ext4, XFS and Btrfs do.
//! - `syncfs` stores everything.
//!
//! Only files, directories, symbolic links and permissions return as they were. Owners, attributes, hard links and special files do not.

mod stored;
mod sync_calls;

use std::path::Path;
use std::sync::{Arc, Mutex};

use self::stored::Stored;
use pannier_util::skipped::skipped;
use pannier_util::sync::lock;

pub struct StrictDisk(Arc<Mutex<Stored>>);

impl StrictDisk {
    /// Follows the syncs of this thread, and of the threads and processes that it starts from now on. A thread can do that once. What
    /// `root` has now counts as stored. `None`: the kernel cannot report system calls, and the test is reported as skipped.
    pub fn watch(root: &Path) -> Option<Self> {
        let stored = Arc::new(Mutex::new(Stored::of(root).expect("the directory is readable")));
        let shared = Arc::clone(&stored);
        match sync_calls::follow(move |call| lock(&shared).note(&call).expect("what is synced is readable")) {
            Ok(()) => Some(Self(stored)),
            Err(error) => {
                skipped(format!("power cuts: needs the notifications of seccomp ({error})"));
                None
            }
        }
    }

    /// Replaces the content of the directory by what was stored.
    pub fn cut_power(&self) {
        lock(&self.0).restore().expect("the directory is writable");
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::process::Command;

    use super::*;

    fn sync(path: &Path) {
        File::open(path).unwrap().sync_all().unwrap();
    }

    #[test]
    fn only_synced_content_and_synced_renames_are_left() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::write(path("old"), "before").unwrap();
        let Some(disk) = StrictDisk::watch(root.path()) else { return };

        fs::write(path("old"), "after").unwrap();
        fs::write(path("unsynced"), "lost").unwrap();
        fs::create_dir(path("deep")).unwrap();
        fs::write(path("deep/synced"), "kept").unwrap();
        sync(&path("deep/synced"));
        fs::rename(path("deep/synced"), path("deep/renamed")).unwrap();
        disk.cut_power();
        assert_eq!(fs::read_to_string(path("old")).unwrap(), "before");
        assert_eq!(fs::read_to_string(path("deep/synced")).unwrap(), "kept");
        assert!(!path("unsynced").exists());
        assert!(!path("deep/renamed").exists());

        fs::write(path("named"), "lost").unwrap();
        sync(root.path());
        disk.cut_power();
        assert_eq!(fs::read_to_string(path("named")).unwrap(), "");
    }

    #[test]
    fn a_child_process_can_store_everything() {
        let root = tempfile::tempdir().unwrap();
        let Some(disk) = StrictDisk::watch(root.path()) else { return };
        fs::write(root.path().join("file"), "kept").unwrap();
        assert!(Command::new("sync").arg("--file-system").arg(root.path()).status().unwrap().success());
        disk.cut_power();
        assert_eq!(fs::read_to_string(root.path().join("file")).unwrap(), "kept");
    }
}
