//! Decides how large an image should be. All sizes are in bytes.

use pannier_files::room::floor_bytes;

pub(super) const MIB: u64 = 1 << 20;

/// An image keeps a tenth of its disk's free space free for itself, within these bounds.
const FREE_PART: u64 = 10;
const LEAST_FREE: u64 = 256 * MIB;
const MOST_FREE: u64 = 1024 * MIB;

/// An image grows at most this much further ahead of a fast writer.
pub(super) const MOST_AHEAD: u64 = 4096 * MIB;

/// Metadata cannot use the free space in the block groups of data, so it needs its own.
const LEAST_FREE_METADATA: u64 = 64 * MIB;

/// Below these amounts, an image counts as full. Writes fail somewhat before either is zero.
const FULL: u64 = 32 * MIB;
const FULL_METADATA: u64 = 2 * MIB;

/// An image holds what tasks write, so it may take the floor of its disk. It leaves this part of that to the other tasks.
const PART_OF_FLOOR_LEFT: u64 = 4;

/// Capacity that has no data yet leaves a tenth of the disk to others.
const PART_LEFT_BY_CAPACITY: u64 = 10;

/// An image gets this part of a capacity in addition, for metadata.
const METADATA_PART: u64 = 32;

const STEP: u64 = 32 * MIB;

/// The space in an image.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    pub size: u64,
    /// The data of all copies and snapshots.
    pub used: u64,
    pub free: u64,
    /// Overlaps with `free` where space belongs to no block group yet.
    pub free_metadata: u64,
}

/// The disk that has the file of an image.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    pub size: u64,
    pub free: u64,
}

impl Disk {
    /// By how much an image may grow.
    pub fn room(self) -> u64 {
        whole_steps(self.free.saturating_sub(floor_bytes(self.size) / PART_OF_FLOOR_LEFT))
    }

    /// The free space of an idle image, and the size of a new one.
    pub fn headroom(self) -> u64 {
        whole_steps((self.free / FREE_PART).clamp(LEAST_FREE, MOST_FREE))
    }
}

impl Space {
    /// Whether the space of deleted data is needed soon.
    pub fn is_short(self) -> bool {
        self.free < LEAST_FREE / 2 || self.free_metadata < LEAST_FREE_METADATA / 2
    }

    pub fn is_full(self) -> bool {
        self.free < FULL || self.is_metadata_full()
    }

    pub fn is_metadata_full(self) -> bool {
        self.free_metadata < FULL_METADATA
    }

    /// The size that leaves the usual free space after `coming` more data, as far as the disk allows.
    pub fn size_for_data(self, disk: Disk, coming: u64) -> u64 {
        self.size + self.growth_for_data(disk, coming).min(disk.room())
    }

    /// What the image lacks for that.
    pub fn growth_for_data(self, disk: Disk, coming: u64) -> u64 {
        let wanted = coming.saturating_add(disk.headroom());
        let missing = wanted.saturating_sub(self.free);
        let for_data = if missing > disk.headroom() / 4 { missing } else { 0 };
        let for_metadata = if self.free_metadata < LEAST_FREE_METADATA { LEAST_FREE_METADATA } else { 0 };
        whole_steps(for_data.max(for_metadata))
    }

    /// The size for a writer that has recently added `written`, and may do so again.
    pub fn size_for_writer(self, disk: Disk, written: u64) -> u64 {
        // An image never shrinks, so a guess gets only a part of the disk.
        self.size_for_data(disk, written.min(MOST_AHEAD).min(disk.room() / 4))
    }

    /// The size with which a volume can reach its capacity. `files` is the size of its files; without it, all used space counts as theirs.
    pub fn size_for_capacity(self, disk: Disk, capacity: u64, files: Option<u64>) -> u64 {
        let files = files.unwrap_or(self.size.saturating_sub(self.free));
        let missing = capacity.saturating_sub(files).saturating_sub(self.free);
        if missing == 0 {
            return self.size;
        }
        let wanted = missing.saturating_add(capacity / METADATA_PART + LEAST_FREE);
        let allowed = disk.room().min(disk.free.saturating_sub(disk.size / PART_LEFT_BY_CAPACITY));
        self.size + whole_steps(wanted.min(allowed))
    }
}

fn whole_steps(bytes: u64) -> u64 {
    bytes / STEP * STEP
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * MIB;
    const LARGE: Disk = Disk { size: 1000 * GIB, free: 900 * GIB };

    fn space(size: u64, used: u64) -> Space {
        Space { size, used, free: size - used, free_metadata: size - used }
    }

    #[test]
    fn an_idle_image_stays_small_on_a_large_disk() {
        assert_eq!(space(LARGE.headroom(), 20 * MIB).size_for_writer(LARGE, 0), GIB);
    }

    #[test]
    fn an_image_grows_further_ahead_of_a_fast_writer() {
        assert_eq!(space(3 * GIB, 2 * GIB).size_for_writer(LARGE, 2 * GIB), 5 * GIB);
    }

    #[test]
    fn an_image_grows_when_only_its_metadata_lacks_room() {
        let image = Space { free_metadata: MIB, ..space(20 * GIB, GIB) };
        assert!(image.size_for_data(LARGE, 0) > image.size);
    }

    #[test]
    fn only_the_files_of_a_volume_count_against_its_capacity() {
        let image = space(11 * GIB, 8 * GIB);
        assert_eq!(image.size_for_capacity(LARGE, 10 * GIB, Some(8 * GIB)), image.size);
        assert_eq!(image.size_for_capacity(LARGE, 10 * GIB, None), image.size);
        assert!(image.size_for_capacity(LARGE, 10 * GIB, Some(4 * GIB)) >= 14 * GIB);
    }

    #[test]
    fn an_image_leaves_a_part_of_its_disk() {
        let disk = Disk { size: 20 * GIB, free: 5 * GIB };
        assert_eq!(space(GIB, 0).size_for_capacity(disk, u64::MAX, None), 4 * GIB);
        assert_eq!(space(GIB, 0).size_for_data(disk, u64::MAX), 6 * GIB - 256 * MIB);
    }
}
