//! A Btrfs file system in a file, which has copies of one volume and their snapshots. All functions block.
//!
//! The file has all its blocks allocated, and grows before it is full. A sparse file would be simpler. But when its disk is full, Btrfs can
//! confirm a sync whose data is lost.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex};

use rustix::fs::{IFlags, StatVfsMountFlags, ioctl_setflags, major, statvfs};

use crate::btrfs::{self, run};
use crate::error::{VolumeError, failed};
use crate::store::{make, names, sync};
use crate::system::system;
use pannier_util::errors::OrLog as _;
use pannier_util::random::random_u128;
use pannier_util::sync::lock;

const MIB: u64 = 1 << 20;

/// An image keeps a twentieth of its disk's free space free for itself, within these bounds.
const FREE_PART: u64 = 20;
const LEAST_FREE: u64 = 256 * MIB;
const MOST_FREE: u64 = 4096 * MIB;

/// An image leaves this much of its disk to others.
const RESERVE: u64 = 512 * MIB;
const LEAST_STEP: u64 = 32 * MIB;

/// Where the first superblock has the UUID of the file system.
const UUID_OFFSET: u64 = 0x1_0020;

/// Held while any image is created, mounted, enlarged or removed.
static CHANGING: Mutex<()> = Mutex::new(());

static EPOCH: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(random_u128() as u64));

/// It changes with each start of the agent, and whenever an image is mounted.
pub fn mount_epoch() -> u64 {
    EPOCH.load(Ordering::Relaxed)
}

#[derive(Clone, Debug)]
pub struct Image {
    /// The mount point. The file is beside it.
    pub directory: PathBuf,
}

/// A mounted image.
pub struct Device {
    path: PathBuf,
    /// The file in which the kernel says how much space is promised to writes that are still in memory.
    promised: PathBuf,
}

impl Image {
    fn file(&self) -> PathBuf {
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

    /// Creates the image unless it exists, and mounts it.
    pub(crate) fn create(&self) -> Result<(), VolumeError> {
        let changing = lock(&CHANGING);
        if !self.exists() {
            make(self.parent())?;
            let new = self.directory.with_extension("new");
            self.format(&new).inspect_err(|_| _ = fs::remove_file(&new))?;
            fs::rename(&new, self.file()).map_err(failed("rename", &new))?;
            sync(self.parent())?;
        }
        drop(changing);
        self.mount()
    }

    fn format(&self, path: &Path) -> Result<(), VolumeError> {
        let (room, size) = (self.room()?, self.wanted_free()?);
        if room < size {
            return Err(VolumeError::NoRoom { path: self.parent().to_owned(), needed: size + RESERVE });
        }
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path).map_err(failed("create", path))?;
        // Only a disk with Btrfs knows this flag, and would otherwise copy each block that changes.
        let _ = ioctl_setflags(&file, IFlags::NOCOW);
        system().allocate(&file, 0..size).map_err(failed("create", path))?;
        // With data and metadata mixed, neither runs out while the other has room.
        run(
            "mkfs.btrfs",
            ["--quiet", "--mixed", "--nodiscard", "-m", "single", "-d", "single"].map(OsStr::new).into_iter().chain([path.as_os_str()]),
        )?;
        system().allocate(&file, 0..size).map_err(failed("write", path))
    }

    /// Mounts the image, unless it is mounted and works.
    pub fn mount(&self) -> Result<(), VolumeError> {
        if self.is_writable() {
            return Ok(());
        }
        let _changing = lock(&CHANGING);
        if self.is_writable() {
            return Ok(());
        }
        self.unmount()?;
        make(&self.directory)?;
        EPOCH.fetch_add(1, Ordering::Relaxed);
        // `mount` uses the loop device again if a task still has the image mounted.
        let words = ["-t", "btrfs", "-o", "loop,noatime,nodiscard"].map(OsStr::new);
        run("mount", words.into_iter().chain([self.file().as_os_str(), self.directory.as_os_str()]))?;
        if self.is_writable() { Ok(()) } else { Err(VolumeError::ReadOnlyImage(self.file())) }
    }

    pub fn unmount(&self) -> Result<(), VolumeError> {
        if self.is_mounted() { run("umount", [&self.directory]) } else { Ok(()) }
    }

    pub(crate) fn remove(&self) -> Result<(), VolumeError> {
        let _changing = lock(&CHANGING);
        self.unmount()?;
        if self.exists() {
            fs::remove_file(self.file()).map_err(failed("remove", &self.file()))?;
        }
        // Fails if somebody has put files below the mount point.
        let _ = fs::remove_dir(&self.directory);
        Ok(())
    }

    /// Removes the image if it has neither a copy nor a snapshot.
    pub fn remove_if_empty(&self) -> Result<(), VolumeError> {
        let is_empty = self.is_mounted() && fs::read_dir(&self.directory).is_ok_and(|mut entries| entries.next().is_none());
        if is_empty { self.remove() } else { Ok(()) }
    }

    /// Where the snapshots for one standby or for a backup are.
    pub fn snapshots(&self, purpose: &str) -> PathBuf {
        self.directory.join(format!("for-{purpose}"))
    }

    /// Deletes the snapshots of the purposes that have ended.
    pub fn keep_snapshots(&self, is_needed: impl Fn(&str) -> bool) -> Result<(), VolumeError> {
        let names = names(&self.directory);
        let mut ended = names.iter().filter_map(|name| name.strip_prefix("for-")).filter(|purpose| !is_needed(purpose));
        ended.try_for_each(|purpose| btrfs::delete_all(&self.snapshots(purpose)))
    }

    /// `None` if it is not mounted.
    pub fn device(&self) -> Option<Device> {
        let mut file_systems = system().file_systems()?;
        let file = fs::canonicalize(self.file()).ok()?;
        // An agent in another mount namespace may have an image with the same path. The kernel gives a mounted clone another UUID.
        let mut uuid = [0; 16];
        File::open(&file).and_then(|file| file.read_exact_at(&mut uuid, UUID_OFFSET)).or_log();
        let uuid = format!("{:032x}", u128::from_be_bytes(uuid));
        file_systems.sort_by_key(|system| !system.to_string_lossy().replace('-', "").ends_with(&uuid));
        file_systems.into_iter().find_map(|system| {
            let name = names(&system.join("devices")).pop()?;
            let backing = fs::read(system.join("devices").join(&name).join("loop/backing_file")).ok()?;
            let is_own = backing.strip_suffix(b"\n")? == file.as_os_str().as_encoded_bytes();
            is_own.then(|| Device { path: Path::new("/dev").join(name), promised: system.join("allocation/mixed/bytes_may_use") })
        })
    }

    /// Enlarges the image if it is short of room, as far as its disk allows. `more` is for data that is about to come.
    pub fn grow(&self, device: &Device, more: u64) -> Result<(), VolumeError> {
        let promised = fs::read_to_string(&device.promised).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
        let (free, wanted) = (available(&self.directory)?.saturating_sub(promised), self.wanted_free()?);
        let (path, room) = (self.file(), self.room()?);
        if more > free + room {
            return Err(VolumeError::NoRoom { path: self.parent().to_owned(), needed: more - free + RESERVE });
        }
        let found = fs::metadata(&path).map_err(failed("read", &path))?;
        let step = if free < more + wanted / 4 * 3 { (more + wanted - free).min(room) / LEAST_STEP * LEAST_STEP } else { 0 };
        // `fstrim` makes holes. ZFS always seems to have some; it has no device number.
        let has_holes = found.blocks() * 512 < found.len() && major(found.dev()) != 0;
        if (step == 0 && !has_holes) || !self.is_writable() {
            return Ok(());
        }
        let _changing = lock(&CHANGING);
        let file = OpenOptions::new().write(true).open(&path).map_err(failed("open", &path))?;
        // The file is longer than its file system if the last attempt has failed.
        let size = statvfs(&self.directory).map_or(found.len(), |own| own.f_blocks * own.f_frsize);
        let start = if has_holes { 0 } else { found.len() };
        system().allocate(&file, start..found.len().max(size + step)).map_err(failed("enlarge", &path))?;
        if step > 0 {
            run("losetup", [Path::new("--set-capacity"), &device.path])?;
            run("btrfs", ["filesystem", "resize", "max"].map(OsStr::new).into_iter().chain([self.directory.as_os_str()]))?;
        }
        Ok(())
    }

    /// Prepares for up to `bytes` of new data beside running tasks. An image never shrinks, and the data may be sparse, so it grows
    /// only by a part of them now.
    ///
    /// # Errors
    /// [`VolumeError::NoRoom`] if the data could leave the tasks less than their usual free space.
    pub(crate) fn expect_data(&self, bytes: u64) -> Result<(), VolumeError> {
        let (free, needed) = (available(&self.directory)?, bytes.saturating_add(self.wanted_free()?));
        if needed > free + self.room()? {
            return Err(VolumeError::NoRoom { path: self.parent().to_owned(), needed: (needed - free).saturating_add(RESERVE) });
        }
        self.device().map_or(Ok(()), |device| self.grow(&device, bytes.min(MOST_FREE)))
    }

    /// Whether the image works and has this subvolume. An image that has failed loses its newest changes.
    pub fn has_subvolume(&self, path: &Path) -> bool {
        self.is_writable() && system().is_subvolume(path)
    }

    fn room(&self) -> Result<u64, VolumeError> {
        Ok(available(self.parent())?.saturating_sub(RESERVE))
    }

    fn wanted_free(&self) -> Result<u64, VolumeError> {
        Ok((available(self.parent())? / FREE_PART).clamp(LEAST_FREE, MOST_FREE) / MIB * MIB)
    }
}

fn available(path: &Path) -> Result<u64, VolumeError> {
    system().available(path).map_err(failed("read", path))
}
