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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn neither_links_nor_dots_lead_outside_or_into_git() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap().join("root");
        std::fs::create_dir_all(root.join(".GIT")).unwrap();
        for (name, target) in [("up", ".."), ("own", "."), ("broken", "nowhere")] {
            symlink(target, root.join(name)).unwrap();
        }
        for (path, expected) in
            [("missing/file", true), ("own/x", true), ("../x", false), ("up/x", false), ("broken", false), (".GIT/config", false)]
        {
            assert_eq!(is_inside(&root, &root.join(path)), expected, "{path}");
        }
        assert_eq!(join(Path::new("/a/b"), Path::new("./../c")), Path::new("/a/c"));
    }
}
