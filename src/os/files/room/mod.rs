//! The owner of each file system's free space.
//!
//! Whatever pannier can delete for room is a store that has [registered](register) here, with its [`Kind`]. Everything else is data.
//! Whoever is about to write calls [`make`], which deletes in the order of the kinds, or refuses. One floor stays free for the tasks.
//!
//! | module | job |
//! |---|---|
//! | `disk` | measures a file system, and knows its floor |
//! | `floor_watch` | restores the floor that tasks have taken |
//! | `stores` | lists the stores, and deletes in their order |
//! | `refusal` | describes a refusal, and remembers it until there is room |
//! | `contents` | measures what a disk holds, by kind |

mod contents;
mod disk;
mod floor_watch;
mod refusal;
mod stores;

use std::path::Path;
use std::time::Duration;

pub use self::contents::{Contents, measure, spare_bytes};
use self::disk::Disk;
pub use self::disk::floor_bytes;
pub use self::floor_watch::FloorWatch;
pub use self::refusal::{Refusal, is_any_refused, problem};
pub use self::stores::{Budget, Registration, block_on, register, register_parts};
use pannier_util::blocking;

/// A download gives way after this time without progress. So a disk that stays full does not make it start over again and again.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(600);

/// How often [`watch_writer`] looks at the disk.
const WATCH_INTERVAL: Duration = Duration::from_millis(50);

/// Caches and unused images give way this far above the floor, because other processes do not wait for deletions. It is more than a
/// server asks for its log, so no cache costs a result.
const AHEAD_BYTES: u64 = 256 << 20;

/// What a disk holds. The kinds up to [`Self::OldResults`] are deleted for room, in this order. The others are data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Deltas, layers for other nodes, and a node's copies of input files.
    Caches,
    UnusedImages,
    /// On servers. Only their clients can bring them back, so they stay until a write needs their room.
    UnusedInputs,
    /// What interrupted or refused downloads have left for their next attempt, once they count as [abandoned](ABANDONED_AFTER).
    UnfinishedDownloads,
    /// Their logs and results move to the archives.
    EndedAllocations,
    OldLogs,
    OldResults,
    /// Those that tasks or reverts need, and those that exist nowhere else.
    Images,
    Allocations,
    Volumes,
    ClusterState,
    /// The rest of the agent's data directory.
    Agent,
    /// The files of other programs.
    Other,
}

/// Room above the floor, on the file system of `path`. The path need not exist.
#[derive(Clone, Copy, Debug)]
pub struct Need<'a> {
    pub path: &'a Path,
    pub bytes: u64,
    pub inodes: u64,
}

impl Kind {
    pub fn is_data(self) -> bool {
        self > Self::OldResults
    }

    /// Whether it can be fetched or made again.
    pub fn is_replaceable(self) -> bool {
        self <= Self::UnfinishedDownloads
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Caches => "caches",
            Self::UnusedImages => "unused images",
            Self::UnusedInputs => "unused inputs",
            Self::UnfinishedDownloads => "unfinished downloads",
            Self::EndedAllocations => "ended allocations",
            Self::OldLogs => "archived logs",
            Self::OldResults => "results",
            Self::Images => "needed images",
            Self::Allocations => "allocations",
            Self::Volumes => "volumes",
            Self::ClusterState => "cluster state",
            Self::Agent => "agent files",
            Self::Other => "other files",
        }
    }
}

impl<'a> Need<'a> {
    pub fn new(path: &'a Path, bytes: u64) -> Self {
        Self { path, bytes, inodes: 0 }
    }

    /// Makes the room. It blocks only if it has to delete. A refusal becomes the disk's [`problem`].
    pub fn make(&self) -> Result<(), Refusal> {
        self.make_up_to(Kind::OldResults)
    }

    fn make_up_to(&self, last: Kind) -> Result<(), Refusal> {
        if self.free_up_to(last) {
            return Ok(());
        }
        let Ok(disk) = Disk::of(self.path) else { return Ok(()) };
        let refusal = Refusal::new(self, disk);
        refusal::remember(&refusal);
        Err(refusal)
    }

    /// Like [`Self::make`], for a writer that can do without the room. Returns whether it is there.
    pub fn free_up(&self) -> bool {
        self.free_up_to(Kind::OldResults)
    }

    fn free_up_to(&self, last: Kind) -> bool {
        let Ok(disk) = Disk::of(self.path) else { return true };
        if !disk.fits(self) {
            blocking::in_place(|| stores::shrink(self, disk, last));
            if !self.is_met() {
                return false;
            }
        }
        refusal::forget_up_to(self, disk);
        true
    }

    /// A disk that cannot be measured meets every need: nothing is deleted for it, and the write reports its own error.
    pub fn is_met(&self) -> bool {
        !Disk::of(self.path).is_ok_and(|disk| !disk.fits(self))
    }

    pub fn missing_bytes(&self) -> u64 {
        Disk::of(self.path).map_or(0, |disk| disk.missing_bytes(self.bytes))
    }

    /// Whether deleting these files can meet the need.
    fn can_be_met_by<'p>(&self, paths: impl IntoIterator<Item = &'p Path>) -> bool {
        let Ok(disk) = Disk::of(self.path) else { return false };
        crate::space::take_at_least(paths, disk.missing_bytes(self.bytes), disk.missing_inodes(self.inodes))
    }
}

/// [`Need::make`] for `bytes` at `path`.
pub fn make(path: &Path, bytes: u64) -> Result<(), Refusal> {
    Need::new(path, bytes).make()
}

/// Like [`make`], for the next piece of a write whose whole size is unknown. It may never fit, so it costs no logs and no results.
pub fn make_for_piece(path: &Path, bytes: u64) -> Result<(), Refusal> {
    Need::new(path, bytes).make_up_to(Kind::EndedAllocations)
}

/// Whether less than the floor is free on the file system of `path`.
pub fn is_low(path: &Path) -> bool {
    !Need::new(path, 0).is_met()
}

/// Whether a file that only saves work may be written. Nothing is deleted for it.
pub fn fits_cache(path: &Path, bytes: u64) -> bool {
    Need::new(path, bytes.saturating_add(AHEAD_BYTES)).is_met()
}

/// Makes room for the writers that do not ask, such as tasks. It costs no logs and no results. Returns whether the floor is free.
pub fn keep_floor(path: &Path) -> bool {
    Need::new(path, AHEAD_BYTES).free_up_to(Kind::UnusedImages) || Need::new(path, 0).free_up_to(Kind::EndedAllocations)
}

/// Keeps the floor free beside `writer`, which is another process of unknown output. Returns `None` if it was cancelled at the floor.
pub async fn watch_writer<T>(path: &Path, writer: impl Future<Output = T>) -> Option<T> {
    let watch = async {
        while keep_floor(path) {
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = watch => None,
        output = writer => Some(output),
    }
}
