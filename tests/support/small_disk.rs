//! A disk that a test can fill.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

/// A small file system for the data of one agent. Unmounted when this is dropped.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    pub fn at(path: PathBuf) -> Self {
        std::fs::create_dir_all(&path).expect("a directory");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=128m,mode=0700", "tmpfs"]).arg(&path).status();
        assert!(mounted.is_ok_and(|status| status.success()), "root can mount a tmpfs");
        Self(path)
    }

    /// Fills the disk. Returns the file to remove to free the space.
    pub fn fill(&self) -> PathBuf {
        let filler = self.0.join("filler");
        let mut file = File::create(&filler).expect("a file");
        while file.write_all(&[7; 4096]).is_ok() {}
        filler
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazy unmount, since after a failed assertion the agent still runs.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
