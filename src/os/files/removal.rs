//! The only recursive removal. `clippy.toml` bans the others.
//!
//! It follows no link, enters no mount, and leaves the directories that a [`Protection`] names.

use pannier_util::sync::lock;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

/// The list is global, so that no caller can forget it.
static PROTECTED: Mutex<Vec<Weak<[PathBuf]>>> = Mutex::new(Vec::new());

/// While it exists, this process removes none of its directories, and no directory above them.
#[derive(Debug, Default)]
pub struct Protection {
    _paths: Arc<[PathBuf]>,
}

impl Protection {
    /// The paths must have no links. They are not resolved here, because a remote file system may hang.
    pub fn new(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let paths: Arc<[PathBuf]> = paths.into_iter().collect();
        let mut all = lock(&PROTECTED);
        all.retain(|other| other.strong_count() > 0);
        all.extend((!paths.is_empty()).then(|| Arc::downgrade(&paths)));
        Self { _paths: paths }
    }
}

/// A protected directory at or below `path`.
pub fn protected_in(path: &Path) -> Option<PathBuf> {
    let all: Vec<_> = lock(&PROTECTED).iter().filter_map(Weak::upgrade).collect();
    if all.is_empty() || path.is_symlink() {
        return None;
    }
    let path = fs::canonicalize(path).ok()?;
    all.iter().flat_map(|paths| paths.iter()).find(|protected| protected.starts_with(&path)).cloned()
}

/// Removes a directory with its content.
///
/// # Errors
/// `NotFound` if there is none. `ResourceBusy` if it has a protected directory, and nothing is removed then; or if it has a mount, and
/// everything else is removed then.
pub fn remove_tree(path: impl AsRef<Path>) -> io::Result<()> {
    match protected_in(path.as_ref()) {
        Some(protected) => Err(io::Error::new(io::ErrorKind::ResourceBusy, format!("{} is a volume", protected.display()))),
        None => remove(path.as_ref()),
    }
}

/// Only the commands run on other systems, and they remove only their own temporary files.
#[cfg(not(target_os = "linux"))]
#[expect(clippy::disallowed_methods, reason = "the one place that calls it")]
fn remove(path: &Path) -> io::Result<()> {
    fs::remove_dir_all(path)
}

/// A directory is entered only after `rmdir` has called it not empty. For a mount point, Linux returns `EBUSY` before it looks at the
/// content. Unlike a comparison of devices, this also finds a bind mount from the same file system.
#[cfg(target_os = "linux")]
fn remove(path: &Path) -> io::Result<()> {
    use std::ffi::OsStr;
    use std::os::fd::BorrowedFd;
    use std::os::unix::ffi::OsStrExt as _;

    use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, openat, unlinkat};
    use rustix::io::Errno;

    fn remove_or_open(parent: BorrowedFd<'_>, name: &Path, kind: FileType) -> Result<Option<Dir>, Errno> {
        let may_be_directory = matches!(kind, FileType::Directory | FileType::Unknown);
        match if may_be_directory { unlinkat(parent, name, AtFlags::REMOVEDIR) } else { Err(Errno::NOTDIR) } {
            Err(Errno::NOTDIR) => unlinkat(parent, name, AtFlags::empty()).map(|()| None),
            Err(Errno::NOTEMPTY | Errno::EXIST | Errno::NOSPC | Errno::DQUOT) => {
                Dir::new(openat(parent, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?).map(Some)
            }
            result => result.map(|()| None),
        }
    }

    let Some(root) = remove_or_open(CWD, path, FileType::Unknown)? else { return Ok(()) };
    let mut open = vec![(root, path.to_owned())];
    let mut first_error = None;
    while let Some((directory, own_name)) = open.last_mut() {
        let (result, name) = match directory.read().transpose()? {
            Some(entry) if matches!(entry.file_name().to_bytes(), b"." | b"..") => continue,
            Some(entry) => {
                let name = PathBuf::from(OsStr::from_bytes(entry.file_name().to_bytes()));
                (remove_or_open(directory.fd()?, &name, entry.file_type()), name)
            }
            None => {
                let name = std::mem::take(own_name);
                open.pop();
                let parent = open.last().map_or(Ok(CWD), |(parent, _)| parent.fd())?;
                (unlinkat(parent, &name, AtFlags::REMOVEDIR).map(|()| None), name)
            }
        };
        match result {
            Ok(Some(below)) => open.push((below, name)),
            Ok(None) | Err(Errno::NOENT) => {}
            Err(_) if first_error.is_some() => {}
            Err(Errno::BUSY) => {
                let mount: PathBuf = open.iter().map(|(_, part)| part).chain([&name]).collect();
                first_error = Some(io::Error::new(io::ErrorKind::ResourceBusy, format!("{} is mounted: unmount it", mount.display())));
            }
            Err(error) => first_error = Some(error.into()),
        }
    }
    first_error.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_not_followed_and_protected_directories_stay() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, outside) = (dir.path().join("tree"), dir.path().join("outside"));
        let files = [tree.join("a/b/file"), tree.join("c/file"), outside.join("file")];
        for file in &files {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "x").unwrap();
        }
        std::os::unix::fs::symlink(&outside, tree.join("a/link")).unwrap();
        std::os::unix::fs::symlink(&tree, outside.join("alias")).unwrap();

        let protection = Protection::new([tree.join("a/b").canonicalize().unwrap()]);
        assert_eq!(remove_tree(outside.join("alias/a")).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        assert!(files.iter().all(|file| file.exists()));
        assert_eq!(protected_in(&outside.join("alias")), None, "the removal of a link leaves its target");
        drop(protection);
        remove_tree(&tree).unwrap();
        assert!(outside.join("file").exists());
        assert_eq!(remove_tree(&tree).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
