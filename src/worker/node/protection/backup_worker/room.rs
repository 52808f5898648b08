//! Keeps a local snapshot from filling the disk that it shares with the node's tasks.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use super::repository::WorkError;
use pannier_backup::Progress;
use pannier_files::room;
use pannier_util::errors::OrLog as _;

const POLL: Duration = Duration::from_millis(100);

/// Cancels `save` when the disk with `directory` is nearly full. A failed one leaves no data in `repository`, which is below `directory`.
pub(super) fn guard(
    directory: &Path,
    repository: &Path,
    progress: &Progress,
    save: impl FnOnce() -> Result<(), WorkError>,
) -> Result<(), WorkError> {
    if room::is_low(directory) {
        return Err(WorkError::NoRoom);
    }
    let before = content(repository);
    let result = thread::scope(|scope| {
        let (running, ended) = mpsc::channel::<()>();
        let watcher = scope.spawn(move || {
            while ended.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                if room::is_low(directory) {
                    progress.cancel();
                    return true;
                }
            }
            false
        });
        let saved = save();
        drop(running);
        let was_low = watcher.join().unwrap_or(false);
        saved.map_err(|error| if was_low { WorkError::NoRoom } else { error })
    });
    if result.is_err()
        && let Some(before) = before
    {
        remove_added(repository, &before);
    }
    result
}

/// Returns the repository to its earlier content, unless a snapshot was added or a file was removed: then the new files may be needed.
fn remove_added(repository: &Path, before: &BTreeSet<PathBuf>) {
    let Some(after) = content(repository) else { return };
    let added: Vec<&PathBuf> = after.difference(before).collect();
    if !after.is_superset(before) || added.iter().any(|path| path.starts_with(repository.join("snapshots"))) {
        return;
    }
    // The index goes first, so that it never names a missing pack.
    let (index, packs): (Vec<&PathBuf>, Vec<&PathBuf>) = added.into_iter().partition(|path| path.starts_with(repository.join("index")));
    index.into_iter().chain(packs).try_for_each(fs::remove_file).or_log();
}

/// The files of the snapshots, the index and the packs. `None` if they cannot be listed.
fn content(repository: &Path) -> Option<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let mut directories = Vec::from(["snapshots", "index", "data"].map(|name| repository.join(name)));
    while let Some(directory) = directories.pop() {
        if !directory.try_exists().ok()? {
            continue;
        }
        for entry in fs::read_dir(directory).ok()? {
            let entry = entry.ok()?;
            if entry.file_type().ok()?.is_dir() {
                directories.push(entry.path());
            } else {
                files.insert(entry.path());
            }
        }
    }
    Some(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files that remain after a failed run.
    fn remaining(added: &[&str], removed: Option<&str>) -> usize {
        let repository = tempfile::tempdir().unwrap();
        let write = |name: &&str| {
            let path = repository.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        };
        ["snapshots/a", "index/a", "data/0a/a"].iter().for_each(write);
        let before = content(repository.path()).unwrap();
        added.iter().for_each(write);
        if let Some(name) = removed {
            fs::remove_file(repository.path().join(name)).unwrap();
        }
        remove_added(repository.path(), &before);
        content(repository.path()).unwrap().len()
    }

    #[test]
    fn a_failed_snapshot_gives_back_only_what_nothing_needs() {
        assert_eq!(remaining(&["index/b", "data/0b/b"], None), 3);
        assert_eq!(remaining(&["index/b", "data/0b/b", "snapshots/b"], None), 6);
        assert_eq!(remaining(&["index/b", "data/0b/b"], Some("index/a")), 4);
    }
}
