//! Finds mount points, and creates missing ones.
//!
//! After the root was changed, the kernel resolves every symbolic link inside the new root. On the host's own root, a link can lead
//! anywhere, so only tasks that may use the whole host get mounts there.

use std::fs::{self, File};
use std::io;
use std::path::{Component, Path, PathBuf};

use nix::libc;

/// The kernel follows at most this many symbolic links.
const MAX_LINKS: u32 = 40;

/// Makes sure that `path` is a directory, or a file if `is_file`. Follows a symbolic link in its last part, and returns the real location.
pub(crate) fn make(path: &Path, is_file: bool) -> io::Result<PathBuf> {
    let mut path = normalized(path)?;
    for _ in 0..MAX_LINKS {
        match fs::metadata(&path) {
            Ok(found) if found.is_dir() != is_file => return Ok(path),
            Ok(_) => return Err(io::Error::from_raw_os_error(if is_file { libc::EISDIR } else { libc::ENOTDIR })),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Err(_) => {}
        }
        let parent = path.parent().unwrap_or(Path::new("/")).to_owned();
        // Images contain links to files that exist only on a running system, such as /etc/resolv.conf.
        if let Ok(target) = fs::read_link(&path) {
            path = normalized(&parent.join(target))?;
            continue;
        }
        fs::create_dir_all(&parent)?;
        if is_file {
            File::create(&path)?;
        } else {
            fs::create_dir(&path)?;
        }
    }
    Err(io::Error::from_raw_os_error(libc::ELOOP))
}

/// Makes a path absolute and removes `.` and `..`. The kernel would resolve `..` differently while a part before it does not exist.
fn normalized(path: &Path) -> io::Result<PathBuf> {
    let mut plain = PathBuf::from("/");
    for part in path.components() {
        match part {
            Component::ParentDir => {
                plain.pop();
            }
            Component::Normal(name) => plain.push(name),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    Ok(plain)
}
