//! Removes a write from the write-ahead log that a power failure has interrupted.
//!
//! A disk stores the pages of an unsynced write in any order, and the missing ones read as zeros. RocksDB accepts only a record that is cut
//! short. The log is therefore cut at its first broken record, if that has such zeros, and no later record says that it was synced. Each
//! write begins with a marker for this: the number of bytes before it that were not synced yet.
//!
//! A file of the log consists of blocks. A block has fragments `[crc32c u32 LE][length u16 LE][type u8][bytes]`, and ends with padding if
//! no further header fits. A record is one fragment, or one in each of several blocks. Its bytes are a `WriteBatch`.

use std::fs::{self, OpenOptions};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use rocksdb::WriteBatch;

const BLOCK: usize = 32 * 1024;
const HEADER: usize = 7;

/// The smallest unit that a disk writes as a whole.
const SECTOR: usize = 512;

const WHOLE_RECORD: u8 = 1;
const FIRST_FRAGMENT: u8 = 2;
const MIDDLE_FRAGMENT: u8 = 3;

/// A batch begins with its sequence number and the number of its changes.
const BATCH_HEADER: usize = 12;

/// RocksDB's tag for bytes that only go to the log, and the length of the marker.
const MARKER_HEADER: [u8; 2] = [3, 8];

/// RocksDB rotates a stored checksum by 15 bits, and adds this.
const CHECKSUM_MASK: u32 = 0xa282_ead8;

/// Counts the bytes of the log since its last sync.
#[derive(Default)]
pub(super) struct Unsynced(u64);

struct LogFile {
    path: PathBuf,
    bytes: Vec<u8>,
    /// The length of the earlier files.
    offset: usize,
}

struct Fragment<'a> {
    kind: u8,
    bytes: &'a [u8],
}

/// The first record of a file that cannot be read.
struct Damage {
    record_start: usize,
    /// The fragment that is broken, as far as its header tells.
    fragment: Range<usize>,
}

impl Unsynced {
    /// An empty batch with the marker.
    pub(super) fn batch(&self) -> WriteBatch {
        let mut batch = WriteBatch::default();
        batch.put_log_data(self.0.to_le_bytes());
        batch
    }

    /// The count is never too low: each block that the batch may reach adds a header and padding.
    pub(super) fn note_write(&mut self, batch_bytes: usize, is_synced: bool) {
        let overhead = HEADER + (batch_bytes / (BLOCK - HEADER) + 1) * HEADER;
        self.0 = if is_synced { 0 } else { self.0 + (batch_bytes + overhead) as u64 };
    }
}

/// A complete write then never ends with a zero, so damage in it is not taken for a missing end.
pub(super) fn mark_end(batch: &mut WriteBatch) {
    batch.put_log_data([u8::MAX]);
}

/// Cuts an interrupted write off the log in `directory`. Returns `false`, and changes nothing, if it has no damage or another one.
pub(super) fn remove(directory: &Path) -> io::Result<bool> {
    let files = read_files(directory)?;
    let Some((position, damage)) = files.iter().enumerate().find_map(|(position, file)| Some((position, file.first_damage()?))) else {
        return Ok(false);
    };
    // RocksDB begins a file without syncing the previous one, so the unsynced writes may be in several.
    let (torn, later) = (&files[position], &files[position + 1..]);
    let start = torn.offset + damage.record_start;
    let was_synced = torn.proves_sync_of(start, damage.fragment.start) || later.iter().any(|file| file.proves_sync_of(start, 0));
    if was_synced || !torn.has_unwritten_part(&damage.fragment) {
        return Ok(false);
    }
    // In this order, another power failure leaves the same damage or none.
    for file in later.iter().rev() {
        file.truncate(0)?;
    }
    torn.truncate(damage.record_start)?;
    Ok(true)
}

/// The file in which a synced write is damaged. RocksDB does not report zeros at the start of a record: it skips the rest of their block.
pub(super) fn damaged_file(directory: &Path) -> io::Result<Option<PathBuf>> {
    let files = match read_files(directory) {
        // The log is new, or a running server has just deleted the file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        files => files?,
    };
    let is_damaged = |file: &LogFile| {
        file.first_damage().is_some_and(|damage| file.proves_sync_of(file.offset + damage.record_start, damage.fragment.start))
    };
    Ok(files.into_iter().find(is_damaged).map(|file| file.path))
}

/// The oldest comes first.
fn read_files(directory: &Path) -> io::Result<Vec<LogFile>> {
    let mut paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    let mut files: Vec<LogFile> = Vec::new();
    for path in paths {
        let offset = files.last().map_or(0, |earlier| earlier.offset + earlier.bytes.len());
        files.push(LogFile { bytes: fs::read(&path)?, path, offset });
    }
    Ok(files)
}

impl LogFile {
    fn first_damage(&self) -> Option<Damage> {
        let mut at = 0;
        let mut record_start = 0;
        while at < self.bytes.len() {
            let left_in_block = BLOCK - at % BLOCK;
            if left_in_block < HEADER {
                at += left_in_block;
                continue;
            }
            let Some(fragment) = self.fragment_at(at) else {
                return Some(Damage { record_start, fragment: at..at + HEADER + self.length_at(at).unwrap_or(0) });
            };
            at += HEADER + fragment.bytes.len();
            if !matches!(fragment.kind, FIRST_FRAGMENT | MIDDLE_FRAGMENT) {
                record_start = at;
            }
        }
        None
    }

    fn length_at(&self, at: usize) -> Option<usize> {
        let [.., low, high, _] = *self.bytes.get(at..)?.first_chunk::<HEADER>()?;
        Some(u16::from_le_bytes([low, high]).into())
    }

    /// `None` unless an intact fragment begins there.
    fn fragment_at(&self, at: usize) -> Option<Fragment<'_>> {
        let end = at + HEADER + self.length_at(at)?;
        if end - at > BLOCK - at % BLOCK {
            return None;
        }
        let (stored, rest) = self.bytes.get(at..end)?.split_first_chunk::<4>()?;
        let checked = &rest[2..];
        let checksum = crc32c::crc32c(checked).rotate_right(15).wrapping_add(CHECKSUM_MASK);
        (checksum == u32::from_le_bytes(*stored)).then_some(Fragment { kind: checked[0], bytes: &checked[1..] })
    }

    /// Whether the file ends within this range, or has only zeros from its start or from that of a sector to the end of a sector.
    fn has_unwritten_part(&self, range: &Range<usize>) -> bool {
        let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        if self.bytes.get(range.end - 1..).is_none_or(is_zero) {
            return true;
        }
        let sectors = range.start / SECTOR..=(range.end - 1) / SECTOR;
        sectors
            .map(|sector| range.start.max(sector * SECTOR)..self.bytes.len().min((sector + 1) * SECTOR))
            .any(|part| is_zero(&self.bytes[part]))
    }

    /// Whether a record after `from` was written when the log had been synced beyond `position`, which counts through all files.
    fn proves_sync_of(&self, position: usize, from: usize) -> bool {
        // The damage hides where the records begin, so each offset is tried.
        let starts =
            (from..self.bytes.len()).filter(|at| matches!(self.bytes.get(at + HEADER - 1), Some(&(WHOLE_RECORD | FIRST_FRAGMENT))));
        starts.filter_map(|at| Some((at, self.fragment_at(at)?.unsynced_before()?))).any(|(at, unsynced)| {
            let synced_length = ((self.offset + at) as u64).saturating_sub(unsynced);
            synced_length > position as u64
        })
    }

    fn truncate(&self, length: usize) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(&self.path)?;
        file.set_len(length as u64)?;
        file.sync_all()
    }
}

impl Fragment<'_> {
    /// The marker of the record that this fragment begins. Releases before 0.19 wrote none, so all that precedes their records counts as
    /// synced. `None` if the fragment is too short to tell.
    fn unsynced_before(&self) -> Option<u64> {
        let (header, rest) = self.bytes.get(BATCH_HEADER..)?.split_first_chunk::<2>()?;
        if *header != MARKER_HEADER {
            return Some(0);
        }
        Some(u64::from_le_bytes(*rest.first_chunk()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::RaftError;
    use crate::log_store::device::{LogDevice as _, Operation};
    use crate::log_store::rocks::Rocks;
    use crate::log_store::tests::{blank, log_id};

    const PAGE: usize = 4096;

    /// So many entries make a write of several blocks.
    const LARGE: u64 = 1500;

    /// A log that has an acknowledged large write, unsynced small ones, and a second large one.
    struct Log {
        directory: tempfile::TempDir,
        rocks: Rocks,
        synced_length: usize,
    }

    impl Log {
        fn new() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let (rocks, _) = Rocks::open(directory.path()).unwrap();
            let append = |indexes: Range<u64>| rocks.write(&[Operation::Append(indexes.map(|index| blank(1, index)).collect())], true);
            append(0..LARGE).unwrap();
            let synced_length = read_files(directory.path()).unwrap().pop().unwrap().bytes.len();
            for index in 0..100 {
                rocks.write(&[Operation::Committed(log_id(1, index))], false).unwrap();
            }
            append(LARGE..2 * LARGE).unwrap();
            Self { directory, rocks, synced_length }
        }

        fn length(&self) -> usize {
            read_files(self.directory.path()).unwrap().pop().unwrap().bytes.len()
        }

        /// The number of entries in a copy with this damage.
        fn entries_after(&self, damage: impl FnOnce(&mut [u8])) -> Result<u64, RaftError> {
            let copy = tempfile::tempdir().unwrap();
            for entry in fs::read_dir(self.directory.path()).unwrap().map(Result::unwrap) {
                fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
            }
            let mut file = read_files(copy.path()).unwrap().pop().unwrap();
            damage(&mut file.bytes);
            fs::write(&file.path, &file.bytes).unwrap();
            let opened = Rocks::open(copy.path());
            assert!(opened.is_ok() || fs::read(&file.path).unwrap() == file.bytes, "a refused log stays as it is");
            Ok(opened?.1.last.map_or(0, |last| last.index + 1))
        }

        /// The parts of pages that the unsynced writes have changed.
        fn unsynced_pages(&self) -> Vec<Range<usize>> {
            let length = self.length();
            let pages = self.synced_length / PAGE..length.div_ceil(PAGE);
            pages.map(|page| self.synced_length.max(page * PAGE)..length.min((page + 1) * PAGE)).collect()
        }
    }

    #[test]
    fn any_page_of_the_unsynced_writes_may_be_missing() {
        let log = Log::new();
        assert!(log.length() - log.synced_length > BLOCK);
        for page in log.unsynced_pages() {
            assert_eq!(log.entries_after(|bytes| bytes[page.clone()].fill(0)).unwrap(), LARGE, "{page:?}");
        }
    }

    #[test]
    fn a_missing_page_of_an_acknowledged_write_is_damage() {
        let log = Log::new();
        assert!(matches!(log.entries_after(|bytes| bytes[PAGE..2 * PAGE].fill(0)), Err(RaftError::DamagedLog { .. })));

        // Any write after the second large one shows that this was synced, too.
        let page = log.unsynced_pages().swap_remove(4);
        log.rocks.write(&[Operation::Committed(log_id(1, LARGE))], false).unwrap();
        assert!(matches!(log.entries_after(|bytes| bytes[page].fill(0)), Err(RaftError::DamagedLog { .. })));
    }

    #[test]
    fn zeros_at_the_start_of_a_small_acknowledged_write_are_damage() {
        let log = Log::new();
        let at = log.length();
        for index in 0..50 {
            log.rocks.write(&[Operation::Append(vec![blank(1, 2 * LARGE + index)])], true).unwrap();
        }
        assert!(matches!(log.entries_after(|bytes| bytes[at..at + SECTOR].fill(0)), Err(RaftError::DamagedLog { .. })));
    }

    #[test]
    fn a_changed_byte_in_the_last_write_is_damage() {
        let log = Log::new();
        let at = log.length() - 2 * PAGE;
        assert!(matches!(log.entries_after(|bytes| bytes[at] ^= 0x55), Err(RaftError::DamagedLog { .. })));
    }
}

#[cfg(test)]
mod format_tests;
