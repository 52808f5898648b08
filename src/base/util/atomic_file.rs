//! Replaces files atomically: a reader finds the old content or the new content, never a part.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The extension of a file while it is written.
const TEMPORARY: &str = "incomplete";

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The umask decides.
    Default,
    /// Only the owner, from the first byte on.
    Private,
}

/// What the new content survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// A power failure: the file and its directory are synced.
    Synced,
    /// Only the end of the process. After a power failure the file may be empty or truncated.
    Unsynced,
}

/// Writes `content` to a temporary file beside `path`, and renames it. Blocks. Calls for the same path must not overlap.
///
/// # Errors
/// The file cannot be written. The old file is then unchanged, unless only the sync of the directory failed.
pub fn write(path: &Path, content: &[u8], mode: Mode, durability: Durability) -> io::Result<()> {
    let temporary = temporary_path(path);
    // A file that a crash has left may have other permissions.
    let _ = fs::remove_file(&temporary);
    if let Err(error) = create(&temporary, content, mode, durability).and_then(|()| fs::rename(&temporary, path)) {
        // On a full disk it would keep the last free blocks.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    if durability == Durability::Synced {
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(directory)?.sync_all()?;
    }
    Ok(())
}

/// Whether `path` is the temporary file of a [`write()`]. A crash can leave one.
pub fn is_temporary(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == TEMPORARY)
}

fn temporary_path(path: &Path) -> PathBuf {
    path.with_added_extension(TEMPORARY)
}

fn create(path: &Path, content: &[u8], mode: Mode, durability: Durability) -> io::Result<()> {
    let permissions = if mode == Mode::Private { 0o600 } else { 0o666 };
    let mut file = File::options().write(true).create_new(true).mode(permissions).open(path)?;
    file.write_all(content)?;
    if durability == Durability::Synced { file.sync_all() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn private_file_does_not_inherit_the_mode_of_a_leftover() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.key");
        let leftover = temporary_path(&path);
        assert!(is_temporary(&leftover) && !is_temporary(&path));
        for file in [&path, &leftover] {
            fs::write(file, "older and longer").unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        }
        write(&path, b"new", Mode::Private, Durability::Synced).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!leftover.exists());
    }

    #[test]
    fn failed_write_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("directory");
        fs::create_dir(&path).unwrap();
        write(&path, b"new", Mode::Default, Durability::Unsynced).unwrap_err();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
