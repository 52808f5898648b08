//! Removes the files of an inbox or outbox that nobody uses any more.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// How long a file stays without use. A site may be offline for days in the middle of a transfer.
const LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// The time of a file's use is renewed only this often, to spare the disk.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

pub(crate) fn create_directory(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// A missing directory has none.
pub(crate) fn files(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Marks a file as used now.
pub(crate) fn renew(file: &File) -> io::Result<()> {
    if age(file.metadata()?.modified()?) > RENEWAL_INTERVAL { file.set_modified(now()) } else { Ok(()) }
}

/// Removes the expired files, and then the least recently used ones until the others fit into `max_bytes`. The newest one may be larger.
pub(crate) fn trim(directory: &Path, max_bytes: u64) {
    let describe = |path: PathBuf| {
        let metadata = fs::metadata(&path).ok()?;
        Some((age(metadata.modified().ok()?), metadata.len(), path))
    };
    let mut files: Vec<_> = files(directory).filter_map(describe).collect();
    files.sort();
    let mut total = 0;
    for (position, (age, bytes, path)) in files.into_iter().enumerate() {
        total += bytes;
        if age > LIFETIME || (total > max_bytes && position > 0) {
            fs::remove_file(path).or_log();
        }
    }
}

pub(crate) fn clear(directory: &Path) {
    for path in files(directory) {
        fs::remove_file(path).or_log();
    }
}

/// Whether a file has not changed for this long.
pub(crate) fn is_idle(path: &Path, length: Duration) -> bool {
    fs::metadata(path).and_then(|file| file.modified()).is_ok_and(|time| age(time) >= length)
}

fn age(time: SystemTime) -> Duration {
    now().duration_since(time).unwrap_or_default()
}

fn now() -> SystemTime {
    UNIX_EPOCH + Timestamp::now().since(Timestamp(0))
}
