//! Keeps the paths that a file names inside of a directory.

use std::path::{Component, Path, PathBuf};

/// Whether `path` is in `root` after all symbolic links, and not in a `.git`, which may hold credentials. `root` must be canonical.
/// A missing path counts as its nearest parent, so the answer does not tell what exists outside. A broken link is outside.
pub fn is_inside(root: &Path, path: &Path) -> bool {
    let existing = path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok());
    let Some(real) = existing.and_then(|existing| existing.canonicalize().ok()) else { return false };
    real.strip_prefix(root).is_ok_and(|rest| !rest.iter().any(|name| name.eq_ignore_ascii_case(".git")))
}

/// Joins paths, and removes `.` and `..` without looking at the disk.
pub fn join(directory: &Path, path: &Path) -> PathBuf {
    let mut joined = PathBuf::new();
    for part in directory.join(path).components() {
        match part {
            Component::ParentDir => _ = joined.pop(),
            Component::CurDir => {}
            other => joined.push(other),
        }
    }
    joined
}
