//! Tells a missing disk from an empty one.
//!
//! A copy of the directory is outdated if it was made while a job used a volume. While the disk is missing or outdated, the node creates,
//! receives and purges no volume. If the whole data directory is older than the agent's last start, the node notices that when it reaches
//! the servers. Its jobs then stop until the right disk is back, or the outdated copy is adopted.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use crate::error::{VolumeError, failed};
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::sync::lock;

const COUNTER: &str = "starts";

/// Orders the readers and writers of a [`DiskGuard`]'s two files.
static FILES: Mutex<()> = Mutex::new(());

/// Recognises the directory of the store by a counter in it, which a record outside of it repeats.
///
/// An inode would not do, because the directory may be moved to another disk. A fixed mark would not do either: an old copy of the
/// directory may be left below the mount point. The counter grows with each start of the agent and while tasks write, so such a
/// copy falls behind.
#[derive(Clone, Debug)]
pub(crate) struct DiskGuard {
    pub root: PathBuf,
    pub record: PathBuf,
}

impl DiskGuard {
    /// Returns whether the directory has a record.
    pub fn check(&self) -> Result<bool, VolumeError> {
        let _files = lock(&FILES);
        self.compare()
    }

    /// Records the directory, which must exist.
    pub fn advance(&self) -> Result<(), VolumeError> {
        let _files = lock(&FILES);
        self.compare()?;
        let next = self.counter().saturating_add(1);
        write(&self.root.join(COUNTER), &next.to_string())?;
        write(&self.record, &format!("{next} {}", self.root.display()))
    }

    /// Records that the directory must exist. This is for one that an earlier release has made, which has no counter.
    pub fn expect_directory(&self) -> Result<(), VolumeError> {
        write(&self.record, &format!("0 {}", self.root.display()))
    }

    fn compare(&self) -> Result<bool, VolumeError> {
        let text = read(&self.record)?;
        let recorded = text.split_once(' ').filter(|(_, root)| Path::new(root) == self.root).and_then(|(count, _)| count.parse().ok());
        match recorded {
            Some(count) if self.counter() < count || !self.root.is_dir() => {
                Err(VolumeError::DiskMissing { path: self.root.parent().unwrap_or(&self.root).to_owned(), record: self.record.clone() })
            }
            _ => Ok(recorded > Some(0)),
        }
    }

    fn counter(&self) -> u64 {
        read(&self.root.join(COUNTER)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

/// Checks that the file system that `path` was once on is mounted. This is for directories that their owners may replace at any time.
pub fn check_mounted(path: &Path, record: &Path) -> Result<(), VolumeError> {
    let Some(found) = mount_point(path) else { return Ok(()) };
    let text = read(record)?;
    let recorded = text.split_once('\0').filter(|(of, _)| Path::new(of) == path).map_or(Path::new("/"), |(_, mount)| Path::new(mount));
    if recorded == found {
        Ok(())
    } else if recorded.starts_with(&found) {
        Err(VolumeError::DiskMissing { path: path.to_owned(), record: record.to_owned() })
    } else {
        // A full disk must not keep tasks from their data.
        let written = write(record, &format!("{}\0{}", path.display(), found.display()));
        written.unwrap_or_else(|error| tracing::warn!(%error, "cannot record the disk of a host volume"));
        Ok(())
    }
}

/// The highest directory above `path` that is in the same mount. Before Linux 5.8, only the device tells that.
pub(crate) fn mount_point(path: &Path) -> Option<PathBuf> {
    let mount = |path: &Path| {
        let found =
            statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok().filter(|found| found.stx_mask & StatxFlags::MNT_ID.bits() != 0);
        found.map(|found| found.stx_mnt_id).or_else(|| fs::metadata(path).ok().map(|found| found.dev()))
    };
    // Opening a directory triggers its automount.
    let _open = fs::read_dir(path);
    let real = path.ancestors().filter_map(|part| fs::canonicalize(part).ok()).find(|real| real.is_dir())?;
    let own = mount(&real);
    real.ancestors().take_while(|above| mount(above) == own).last().map(Path::to_owned)
}

/// A missing file is empty.
fn read(path: &Path) -> Result<String, VolumeError> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        result => result.map_err(failed("read", path)),
    }
}

fn write(path: &Path, text: &str) -> Result<(), VolumeError> {
    path.parent().map_or(Ok(()), crate::store::make)?;
    atomic_file::write(path, text.as_bytes(), Mode::Private, Durability::Synced).map_err(failed("write", path))
}
