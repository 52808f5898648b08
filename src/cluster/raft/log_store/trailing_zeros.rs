//! Removes zeros from the end of a write-ahead log. After a power failure, a file system may have kept the file's length but not its last
//! pages, which then read as zeros.
//!
//! RocksDB accepts a record that is cut short, but reports zeros as damage. Synced data never ends in such zeros. If the log still cannot
//! be opened without them, the damage is elsewhere, and the caller restores the zeros with [`Truncation::undo`].

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const PIECE: u64 = 64 * 1024;

/// The files whose trailing zeros were cut off, with their original lengths.
pub(super) struct Truncation(Vec<(File, u64)>);

impl Truncation {
    /// Cuts trailing zeros off the newest write-ahead log in `directory`; `None` if there are none. RocksDB begins a file without syncing
    /// the previous one, so the log ends in the newest file that has data.
    pub(super) fn make(directory: &Path) -> io::Result<Option<Self>> {
        let names = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
        let mut logs: Vec<_> = names.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect();
        logs.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
        let mut cut = Vec::new();
        for path in logs.iter().rev() {
            let file = OpenOptions::new().read(true).write(true).open(path)?;
            let length = file.metadata()?.len();
            let end = end_of_data(&file, length)?;
            if end < length {
                file.set_len(end)?;
                cut.push((file, length));
            }
            if end > 0 {
                break;
            }
        }
        Ok((!cut.is_empty()).then_some(Self(cut)))
    }

    pub(super) fn undo(self) -> io::Result<()> {
        self.0.iter().try_for_each(|(file, length)| file.set_len(*length))
    }
}

/// The offset after the last byte that is not zero.
fn end_of_data(file: &File, length: u64) -> io::Result<u64> {
    let mut end = length;
    while end > 0 {
        let start = end.saturating_sub(PIECE);
        let mut piece = vec![0; usize::try_from(end - start).unwrap_or(0)];
        file.read_exact_at(&mut piece, start)?;
        if let Some(last) = piece.iter().rposition(|byte| *byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_ends_in_the_newest_file_with_data() {
        let directory = tempfile::tempdir().unwrap();
        let files = [("999998.log", &b"a\0"[..]), ("999999.log", b"b\0\0"), ("1000000.log", b"\0")];
        files.iter().for_each(|(name, bytes)| fs::write(directory.path().join(name), bytes).unwrap());
        let lengths = || files.map(|(name, _)| fs::metadata(directory.path().join(name)).unwrap().len());
        let truncation = Truncation::make(directory.path()).unwrap().unwrap();
        assert_eq!(lengths(), [2, 1, 0]);
        truncation.undo().unwrap();
        assert_eq!(lengths(), [2, 3, 1]);
    }
}
