//! A Btrfs file system in a file, which has copies of one volume and their snapshots. All functions block.
//!
//! The file has all its blocks allocated, and grows before it is full. A sparse file would be simpler. But when its disk is full, Btrfs can
//! confirm a sync whose data is lost.
//!
//! Several processes change an image. Each image has its own file lock, so a hung image holds up no other.

mod device;
mod growth;
pub(crate) mod loop_device;
mod maintenance;
mod reserve;
mod sizing;

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use nix::unistd::{SysconfVar, sysconf};
use rustix::fs::{IFlags, StatVfsMountFlags, ioctl_setflags, statvfs};

pub use device::Device;
pub use growth::capacity_of;
pub use maintenance::Maintenance;

use crate::btrfs::{self, run};
use crate::error::{VolumeError, failed};
use crate::store::{make, names, sync};
use crate::system::system;
use pannier_util::errors::OrLog as _;
use pannier_util::random::random_u128;
use reserve::RESERVE;

/// The name of each directory of snapshots begins with this.
const SNAPSHOTS: &str = "for-";
const PROBE: &str = ".probe";

/// An epoch is stored as a time in nanoseconds. Every file system can store the times below this one.
const EPOCHS: u64 = 1 << 60;

#[derive(Clone, Debug)]
pub struct Image {
    /// The mount point. The file is beside it.
    pub directory: PathBuf,
}

impl Image {
    pub(crate) fn file(&self) -> PathBuf {
        self.directory.with_extension("btrfs")
    }

    fn parent(&self) -> &Path {
        self.directory.parent().unwrap_or(&self.directory)
    }

    pub fn exists(&self) -> bool {
        self.file().exists()
    }

    pub fn is_mounted(&self) -> bool {
        system().is_mount_point(&self.directory)
    }

    /// Btrfs becomes read-only after an error of its disk.
    fn is_writable(&self) -> bool {
        self.is_mounted() && statvfs(&self.directory).is_ok_and(|found| !found.f_flag.contains(StatVfsMountFlags::RDONLY))
    }

    /// Creates the image unless it exists, mounts it, and gives it its usual free space.
    pub(crate) fn create(&self) -> Result<(), VolumeError> {
        if !self.exists() {
            self.create_file()?;
        }
        self.mount()?;
        // The image is usable without more space, and its maintenance reports the same error.
        self.make_room(0).or_log();
        Ok(())
    }

    fn create_file(&self) -> Result<(), VolumeError> {
        make(self.parent())?;
        let disk = self.disk()?;
        self.ask_for_growth(disk.headroom())?;
        let _lock = self.lock()?;
        if self.exists() {
            return Ok(());
        }
        let new = self.directory.with_extension("new");
        format(&new, disk.headroom()).inspect_err(|_| fs::remove_file(&new).or_log())?;
        fs::rename(&new, self.file()).map_err(failed("rename", &new))?;
        sync(self.parent())
    }

    /// Mounts the image, unless it is mounted and works.
    pub fn mount(&self) -> Result<(), VolumeError> {
        if self.is_writable() {
            return Ok(());
        }
        let lock = self.lock()?;
        if self.is_writable() {
            return Ok(());
        }
        self.unmount()?;
        make(&self.directory)?;
        let epoch = Duration::from_nanos(random_u128() as u64 % EPOCHS);
        lock.set_modified(UNIX_EPOCH + epoch).map_err(failed("write", &self.lock_file()))?;
        system().mount(&self.file(), &self.directory).map_err(failed("mount", &self.file()))?;
        if self.is_writable() { Ok(()) } else { Err(VolumeError::ReadOnlyImage(self.file())) }
    }

    /// A number that changes whenever the image is mounted, and is the same for all processes.
    ///
    /// It is the time of the lock file, because a full disk can still change that.
    pub fn mount_epoch(&self) -> u64 {
        match self.open_lock_file().and_then(|file| file.metadata()?.modified()) {
            Ok(time) => time.duration_since(UNIX_EPOCH).unwrap_or_else(|earlier| earlier.duration()).as_nanos() as u64,
            Err(error) => {
                tracing::debug!(image = %self.directory.display(), %error, "cannot read the epoch, so the image counts as newly mounted");
                random_u128() as u64
            }
        }
    }

    /// Checks that the image takes a synced write. A full image passes. No copy changes, and no lock is needed.
    pub fn probe(&self) -> Result<(), VolumeError> {
        if !self.is_mounted() {
            return Err(VolumeError::Missing(self.directory.clone()));
        }
        let path = self.directory.join(PROBE);
        match system().probe(&path) {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(failed("write", &path)(error)),
            _ if self.is_writable() => Ok(()),
            _ => Err(VolumeError::ReadOnlyImage(self.file())),
        }
    }

    pub fn unmount(&self) -> Result<(), VolumeError> {
        if self.is_mounted() { system().unmount(&self.directory).map_err(failed("unmount", &self.directory)) } else { Ok(()) }
    }

    pub(crate) fn remove(&self) -> Result<(), VolumeError> {
        if !self.exists() && !self.directory.exists() && !self.lock_file().exists() {
            return Ok(());
        }
        self.remove_locked(self.lock()?)
    }

    /// Removes the image if it has neither a copy nor a snapshot.
    pub fn remove_if_empty(&self) -> Result<(), VolumeError> {
        if !self.is_empty() {
            return Ok(());
        }
        let lock = self.lock()?;
        if self.is_empty() { self.remove_locked(lock) } else { Ok(()) }
    }

    /// An image that cannot be read does not count as empty.
    fn is_empty(&self) -> bool {
        let is_own = |entry: io::Result<fs::DirEntry>| entry.is_ok_and(|entry| entry.file_name() == PROBE || entry.file_name() == RESERVE);
        self.is_mounted() && fs::read_dir(&self.directory).is_ok_and(|mut entries| entries.all(is_own))
    }

    fn remove_locked(&self, _lock: File) -> Result<(), VolumeError> {
        self.unmount()?;
        remove_file(&self.file())?;
        // Fails if somebody has put files below the mount point.
        fs::remove_dir(&self.directory).or_log();
        remove_file(&self.lock_file())
    }

    /// Where the snapshots for one standby or for a backup are.
    pub fn snapshots(&self, purpose: &str) -> PathBuf {
        self.directory.join(format!("{SNAPSHOTS}{purpose}"))
    }

    /// Deletes the snapshots of the purposes that have ended.
    pub fn keep_snapshots(&self, is_needed: impl Fn(&str) -> bool) -> Result<(), VolumeError> {
        let names = names(&self.directory);
        let mut ended = names.iter().filter_map(|name| name.strip_prefix(SNAPSHOTS)).filter(|purpose| !is_needed(purpose));
        ended.try_for_each(|purpose| self.with_reserve(|| btrfs::delete_all(&self.snapshots(purpose))))
    }

    /// Whether the image works and has this subvolume. An image that has failed loses its newest changes.
    pub fn has_subvolume(&self, path: &Path) -> bool {
        self.is_writable() && system().is_subvolume(path)
    }

    /// Takes the lock for creating, mounting, enlarging or removing the image. Closing the file releases it.
    fn lock(&self) -> Result<File, VolumeError> {
        let path = self.lock_file();
        loop {
            let file = self.open_lock_file().map_err(failed("open", &path))?;
            file.lock().map_err(failed("lock", &path))?;
            // The previous holder may have removed the file.
            if file.metadata().map_err(failed("read", &path))?.nlink() > 0 {
                return Ok(file);
            }
        }
    }

    fn lock_file(&self) -> PathBuf {
        self.directory.with_extension("lock")
    }

    fn open_lock_file(&self) -> io::Result<File> {
        OpenOptions::new().append(true).create(true).mode(0o600).open(self.lock_file())
    }
}

fn format(path: &Path, size: u64) -> Result<(), VolumeError> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path).map_err(failed("create", path))?;
    // Only a disk with Btrfs knows this flag, and would otherwise copy each block that changes.
    let _ = ioctl_setflags(&file, IFlags::NOCOW);
    system().allocate(&file, 0..size).map_err(failed("create", path))?;
    // A page is the smallest tree node. With nodes of 4 KiB, a sync writes a quarter less than with the default of 16 KiB.
    let node_size = sysconf(SysconfVar::PAGE_SIZE).ok().flatten().unwrap_or(4096).to_string();
    // mkfs.btrfs(8) advises against `--mixed` above 5 GiB, and any image may grow that large.
    let options = ["--quiet", "--nodiscard", "--nodesize", node_size.as_str(), "-m", "single", "-d", "single"];
    run("mkfs.btrfs", options.map(OsStr::new).into_iter().chain([path.as_os_str()]))?;
    system().allocate(&file, 0..size).map_err(failed("write", path))
}

fn remove_file(path: &Path) -> Result<(), VolumeError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(failed("remove", path)),
    }
}

#[cfg(test)]
mod tests;
