//! Disk space that the agent sets aside, so that it can start and run its tasks when the disk is full.
//!
//! The reserve is a directory of equal files, so it holds both blocks and inodes. The agent's start releases all of it. The start of a
//! task releases only what it needs, because a process that fills the disk takes the released space, too. Afterwards the reserve grows back
//! as space becomes free.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use tracing::{info, warn};

use pannier_files::space;
use pannier_util::blocking;
use pannier_util::byte_size::human_size;
use pannier_util::sync::lock;

const DIRECTORY: &str = "reserve";

const FILE_SIZE: u64 = 256 << 10;

/// The unit of a file's `st_blocks`.
const BLOCK_SIZE: u64 = 512;

/// 64 MiB. The Raft log and the journal preallocate about half of this when they open.
const MAX_FILES: u64 = 256;

/// The reserve takes at most this part of a small disk.
const DISK_FRACTION: u64 = 8;

/// How often an incomplete reserve checks for free space. The kernel has no notification for this.
const RESTORE_INTERVAL: Duration = Duration::from_secs(5);

/// The space and the inodes for the directories, the templates and the first logs of a task.
const TASK_BYTES: u64 = 2 << 20;
const TASK_INODES: u64 = 64;

/// Held while files are added to the reserve or taken from it.
static RESIZING: Mutex<()> = Mutex::new(());

/// Gives parts of the reserve to tasks that start on a full disk.
pub struct TaskSpace {
    data_dir: PathBuf,
    reserve: Mutex<DiskReserve>,
}

/// Restores the reserve in a thread, which ends when the reserve is complete or this is dropped.
pub struct DiskReserve {
    restoring: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

/// The space of a file system.
#[derive(Clone, Copy, Debug)]
struct Disk {
    total_bytes: u64,
    free_bytes: u64,
    free_inodes: u64,
}

impl DiskReserve {
    /// Releases the reserve if the disk is full. Call it before anything writes to `data_dir`, which must exist. Errors are only logged: the
    /// agent works without a reserve.
    pub fn open(data_dir: &Path) -> Self {
        let directory = data_dir.join(DIRECTORY);
        let Ok(disk) = Disk::of(data_dir) else { return Self { restoring: None } };
        let is_full = disk.free_files() < disk.reserve_files();
        let is_released = is_full && count_files(&directory) > 0 && pannier_files::removal::remove_tree(&directory).is_ok();
        if count_files(&directory) >= disk.reserve_files() {
            return Self { restoring: None };
        }
        let consequence = if is_released { "the agent starts with its reserved space" } else { "the agent has no reserved space" };
        Self::restore(data_dir, disk, is_full.then_some(consequence))
    }

    /// Starts the thread. `consequence` is that of a full disk, for the log.
    fn restore(data_dir: &Path, disk: Disk, consequence: Option<&'static str>) -> Self {
        let (stop, stopped) = mpsc::channel();
        let data_dir = data_dir.to_owned();
        let thread = std::thread::Builder::new().name("disk-reserve".to_owned()).spawn(move || {
            if let Some(consequence) = consequence {
                warn!("the disk of {} is full, and {consequence}. {}", data_dir.display(), advice(&data_dir, disk));
            }
            // The start needs the free space first, unless there is plenty.
            let first_delay = if disk.free_files() >= 4 * disk.reserve_files() { Duration::ZERO } else { RESTORE_INTERVAL };
            match restore(&data_dir, first_delay, &stopped) {
                Ok(true) if consequence.is_some() => info!("the disk has free space again, and the reserve is restored"),
                Ok(_) => {}
                Err(error) => warn!(%error, "no disk space can be reserved: the agent will not start when the disk is full"),
            }
        });
        let thread = thread.inspect_err(|error| warn!(%error, "no disk space can be reserved"));
        Self { restoring: thread.ok().map(|thread| (stop, thread)) }
    }
}

impl Drop for DiskReserve {
    /// Waits for the thread, so that an agent that cannot start still logs what to free.
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.restoring.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

impl TaskSpace {
    pub fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), reserve: Mutex::new(DiskReserve { restoring: None }) }
    }

    /// Releases files until a task can start. Half of the reserve stays for the agent's next start.
    pub fn provide(&self) {
        let Ok(disk) = Disk::of(&self.data_dir) else { return };
        if (disk.free_bytes >= TASK_BYTES && disk.free_inodes >= TASK_INODES) || blocking::in_place(|| self.release(disk)) == 0 {
            return;
        }
        let mut reserve = lock(&self.reserve);
        if reserve.restoring.as_ref().is_none_or(|(_, thread)| thread.is_finished()) {
            *reserve = DiskReserve::restore(&self.data_dir, disk, Some("tasks start with the agent's reserved space"));
        }
    }

    /// Returns the number of released files.
    fn release(&self, disk: Disk) -> usize {
        let (_resizing, directory) = (lock(&RESIZING), self.data_dir.join(DIRECTORY));
        let spare = (disk.reserve_files() / 2..count_files(&directory)).rev();
        spare.take_while(|number| !fits_task(&directory) && fs::remove_file(directory.join(number.to_string())).is_ok()).count()
    }
}

/// Whether the agent can start without its reserve. Root may also use the blocks that ext4 keeps for it.
#[allow(clippy::useless_conversion)] // The types differ between architectures.
pub fn fits_agent(data_dir: &Path) -> bool {
    let Ok(mut disk) = Disk::of(data_dir) else { return false };
    if nix::unistd::geteuid().is_root()
        && let Ok(found) = statvfs(data_dir)
    {
        disk.free_bytes = u64::from(found.blocks_free()).saturating_mul(u64::from(found.fragment_size()));
    }
    disk.free_files() >= disk.reserve_files() && !lacks_space(&data_dir.join(DIRECTORY), disk.reserve_files() * FILE_SIZE)
}

/// Whether the half of the reserve that belongs to the agent's next start is still there.
pub fn is_start_reserved(data_dir: &Path) -> bool {
    Disk::of(data_dir).is_ok_and(|disk| count_files(&data_dir.join(DIRECTORY)) >= disk.reserve_files() / 2)
}

fn fits_task(directory: &Path) -> bool {
    !lacks_space(directory, TASK_BYTES) && Disk::of(directory).is_ok_and(|disk| disk.free_inodes >= TASK_INODES)
}

/// Tries to allocate the space. `statvfs` does not tell whether this process may use it, and Btrfs can be full with free blocks.
fn lacks_space(directory: &Path, bytes: u64) -> bool {
    let path = directory.join("probe");
    let allocate = || -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        Ok(fallocate(&File::create(&path)?, FallocateFlags::empty(), 0, bytes.cast_signed())?)
    };
    let outcome = allocate();
    let _ = fs::remove_file(&path);
    outcome.is_err_and(|error| is_full(&error))
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl Disk {
    #[allow(clippy::useless_conversion)] // The types differ between architectures.
    fn of(path: &Path) -> io::Result<Self> {
        let found = statvfs(path)?;
        let bytes = |blocks| u64::from(blocks).saturating_mul(u64::from(found.fragment_size()));
        // File systems without a limit of inodes, such as Btrfs, report none.
        let free_inodes = if found.files() == 0 { u64::MAX } else { u64::from(found.files_available()) };
        Ok(Self { total_bytes: bytes(found.blocks()), free_bytes: bytes(found.blocks_available()), free_inodes })
    }

    /// The number of files in a complete reserve.
    fn reserve_files(self) -> u64 {
        (self.total_bytes / DISK_FRACTION / FILE_SIZE).min(MAX_FILES)
    }

    /// The number of reserve files that fit into the free space.
    fn free_files(self) -> u64 {
        (self.free_bytes / FILE_SIZE).min(self.free_inodes)
    }

    /// The number of files that a reserve of `held` files may grow to now. It leaves as much free as it takes, so a disk that stays nearly
    /// full has space both for the tasks and for the next start.
    fn allowed_files(self, held: u64) -> u64 {
        self.reserve_files().min(self.free_files().saturating_add(held) / 2)
    }
}

/// Grows the reserve until it is complete or `stopped` is closed. Returns whether it is complete.
fn restore(data_dir: &Path, first_delay: Duration, stopped: &mpsc::Receiver<()>) -> io::Result<bool> {
    let directory = data_dir.join(DIRECTORY);
    let mut delay = first_delay;
    while stopped.recv_timeout(delay) == Err(RecvTimeoutError::Timeout) {
        let _resizing = lock(&RESIZING);
        let (disk, held) = (Disk::of(data_dir)?, count_files(&directory));
        let allowed = disk.allowed_files(held);
        match (held..allowed).try_for_each(|number| add_file(&directory, number)) {
            Ok(()) if allowed == disk.reserve_files() => return Ok(true),
            Ok(()) => {}
            Err(error) if is_full(&error) => {}
            Err(error) => return Err(error),
        }
        delay = RESTORE_INTERVAL;
    }
    Ok(false)
}

/// Allocates blocks without writing them, which spares flash memory.
fn add_file(directory: &Path, number: u64) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let path = directory.join(number.to_string());
    let file = File::create(&path)?;
    fallocate(&file, FallocateFlags::empty(), 0, FILE_SIZE.cast_signed())?;
    // ZFS reports success, but creates a sparse file.
    if file.metadata()?.blocks() * BLOCK_SIZE < FILE_SIZE {
        fs::remove_file(path)?;
        return Err(io::Error::new(io::ErrorKind::Unsupported, "this file system does not preallocate space"));
    }
    Ok(())
}

/// The number of complete files, which are numbered from 0.
fn count_files(directory: &Path) -> u64 {
    let is_complete = |number: &u64| fs::metadata(directory.join(number.to_string())).is_ok_and(|file| file.len() == FILE_SIZE);
    (0..MAX_FILES).take_while(is_complete).count() as u64
}

/// Says how much to free, and what takes the space, the largest part first.
fn advice(data_dir: &Path, disk: Disk) -> String {
    let inside = [
        ("alloc", "files and logs of allocations (`pannier system gc` removes those that have ended)"),
        ("client/images", "container images (`pannier image prune` removes unused ones)"),
        ("server", "the cluster's state (do not delete it)"),
    ];
    let inside = inside.map(|(name, content)| (space::used_bytes([data_dir.join(name).as_path()]), format!("in {name}: {content}")));
    let known = inside.iter().map(|(bytes, _)| bytes).sum();
    let used = Disk::of(data_dir).map_or(0, |now| now.total_bytes.saturating_sub(now.free_bytes));
    let mut parts = vec![(used.saturating_sub(known), "in other files on this disk (`du -x` finds them)".to_owned())];
    parts.extend(inside.into_iter().filter(|(bytes, _)| *bytes > 0));
    parts.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
    let parts: Vec<String> = parts.into_iter().map(|(bytes, place)| format!("{} {place}", human_size(bytes))).collect();
    let wanted = 2 * disk.reserve_files();
    let amount = if disk.free_inodes < disk.reserve_files() {
        format!("It has no inodes left: delete at least {wanted} files")
    } else {
        format!("Free at least {}", human_size(wanted * FILE_SIZE))
    };
    format!("{amount}. Used are {}", parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(total_mib: u64, free_mib: u64) -> Disk {
        Disk { total_bytes: total_mib << 20, free_bytes: free_mib << 20, free_inodes: u64::MAX }
    }

    #[test]
    fn the_reserve_is_a_small_part_of_a_small_disk() {
        assert_eq!([64, 512, 1 << 20].map(|total| (disk(total, 0).reserve_files() * FILE_SIZE) >> 20), [8, 64, 64]);
    }

    #[test]
    fn the_reserve_takes_at_most_half_of_the_remaining_space() {
        assert_eq!(disk(4096, 1000).allowed_files(0), MAX_FILES);
        assert_eq!(disk(4096, 30).allowed_files(0), 60);
        assert_eq!(disk(4096, 15).allowed_files(60), 60, "it does not grow again at the next check");
        assert_eq!(Disk { free_inodes: 10, ..disk(4096, 1000) }.allowed_files(0), 5);
    }
}
