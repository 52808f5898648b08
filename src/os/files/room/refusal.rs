//! A write for which a disk has no room. The largest one of each disk stands until there is room, or until nobody asks any more.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::Need;
use super::disk::{Disk, floor_bytes, mount_point};
use pannier_util::byte_size::human_size;
use pannier_util::sync::lock;

/// Work that was refused asks again within an hour: that is the longest pause of a rescheduling, and of a site's download.
const STANDING_TIME: Duration = Duration::from_secs(70 * 60);

static STANDING: Mutex<Vec<(Refusal, Instant)>> = Mutex::new(Vec::new());

/// As an [`io::Error`], it has the kind `StorageFull`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {}", self.summary(), self.way_out())]
pub struct Refusal {
    path: Arc<Path>,
    mount_point: Arc<Path>,
    bytes: u64,
    inodes: u64,
    disk: Box<Disk>,
}

impl Refusal {
    pub(super) fn new(need: &Need<'_>, disk: Disk) -> Self {
        let Need { path, bytes, inodes } = *need;
        Self { path: path.into(), mount_point: mount_point(path).into(), bytes, inodes, disk: Box::new(disk) }
    }

    /// The refusal that was converted to this error.
    pub fn in_error(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    /// What was asked for.
    pub fn need(&self) -> Need<'_> {
        Need { path: &self.path, bytes: self.bytes, inodes: self.inodes }
    }

    /// It has no figure that changes while the refusal stands.
    fn summary(&self) -> String {
        let disk = format!("the disk at {}", self.mount_point.display());
        if self.bytes == 0 && self.inodes == 0 {
            format!("{disk} is nearly full")
        } else if self.disk.missing_bytes(self.bytes) == 0 {
            format!("{disk} has no space for more files")
        } else {
            format!("{disk} has no space for {}", human_size(self.bytes))
        }
    }

    fn way_out(&self) -> String {
        let missing_bytes = self.disk.missing_bytes(self.bytes);
        if missing_bytes == 0 {
            let missing = self.disk.missing_inodes(self.inodes);
            return format!("it has only {} free inodes, so delete {missing} files there", self.disk.free_inodes);
        }
        let free = human_size(self.disk.free_bytes);
        let floor = human_size(floor_bytes(self.disk.total_bytes));
        format!("it has {free} free and keeps {floor} for tasks, so free at least {} more", human_size(missing_bytes))
    }

    fn is_covered_by(&self, need: &Need<'_>) -> bool {
        self.bytes <= need.bytes && self.inodes <= need.inodes
    }
}

impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> Self {
        Self::new(io::ErrorKind::StorageFull, refusal)
    }
}

pub(super) fn remember(refusal: &Refusal) {
    let mut standing = lock(&STANDING);
    let is_on_disk = |other: &Refusal| other.disk.is_same(*refusal.disk);
    standing.retain(|(other, at)| at.elapsed() < STANDING_TIME && !(is_on_disk(other) && other.bytes <= refusal.bytes));
    if !standing.iter().any(|(other, _)| is_on_disk(other)) {
        standing.push((refusal.clone(), Instant::now()));
    }
}

/// The disk has met this need, so a refusal of no more than that is over, although the writer takes the room again.
pub(super) fn forget_up_to(need: &Need<'_>, disk: Disk) {
    lock(&STANDING).retain(|(refusal, _)| !(refusal.disk.is_same(disk) && refusal.is_covered_by(need)));
}

/// Whether any disk may have a standing refusal. It touches no disk.
pub fn is_any_refused() -> bool {
    !lock(&STANDING).is_empty()
}

/// Says that the disk of `path` is below its floor, or that a refusal stands there.
pub fn problem(path: &Path) -> Option<String> {
    let disk = Disk::of(path).ok()?;
    let floor = Need::new(path, 0);
    if !disk.fits(&floor) {
        return Some(Refusal::new(&floor, disk).summary());
    }
    let mut standing = lock(&STANDING);
    standing.retain(|(refusal, at)| at.elapsed() < STANDING_TIME && !(refusal.disk.is_same(disk) && disk.fits(&refusal.need())));
    standing.iter().find(|(refusal, _)| refusal.disk.is_same(disk)).map(|(refusal, _)| refusal.summary())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::room::make;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_refusal_says_how_much_to_free() {
        let disk = Disk { id: 1, total_bytes: 20 * GIB, used_bytes: 18 * GIB, free_bytes: 2 * GIB, total_inodes: 2000, free_inodes: 150 };
        let refused = |bytes, inodes| Refusal::new(&Need { path: Path::new("/missing"), bytes, inodes }, disk).to_string();
        assert_eq!(
            refused(3 * GIB, 1),
            "the disk at / has no space for 3.0 GiB: it has 2.0 GiB free and keeps 1.0 GiB for tasks, so free at least 2.0 GiB more"
        );
        assert_eq!(refused(1, 80), "the disk at / has no space for more files: it has only 150 free inodes, so delete 30 files there");
    }

    #[test]
    fn the_largest_refusal_of_a_disk_stands() {
        let directory = tempfile::tempdir().unwrap();
        let largest = io::Error::from(make(directory.path(), u64::MAX).unwrap_err());
        make(directory.path(), u64::MAX / 2).unwrap_err();
        make(directory.path(), 1).unwrap();
        assert_eq!(problem(directory.path()), Refusal::in_error(&largest).map(Refusal::summary));
        assert_eq!(problem(Path::new("/proc")), None);
    }
}
