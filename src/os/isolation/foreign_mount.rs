//! Takes over a mount from the mount namespace of another process.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{TMPFS_MAGIC, fstatfs};

use crate::mount_api;

/// If process `pid` is in another mount namespace and has a tmpfs at `path`, which this process has not, mounts that here, too. `path` must
/// be absolute.
pub fn take_tmpfs(pid: i32, path: &Path) -> io::Result<()> {
    let namespace = File::open(format!("/proc/{pid}/ns/mnt"))?;
    if namespace.metadata()?.ino() == fs::metadata("/proc/self/ns/mnt")?.ino() || is_mount_point(path)? {
        return Ok(());
    }
    let copy = || -> io::Result<Option<OwnedFd>> {
        // A thread can only change its mount namespace if it does not share its root directory.
        unshare(CloneFlags::CLONE_FS)?;
        setns(&namespace, CloneFlags::CLONE_NEWNS)?;
        is_mount_point(path)?.then(|| mount_api::copy(path, false)).transpose()
    };
    let copied = std::thread::scope(|scope| scope.spawn(copy).join()).map_err(|_| io::Error::other("the thread has panicked"))?;
    match copied? {
        Some(tree) if fstatfs(&tree)?.filesystem_type() == TMPFS_MAGIC => mount_api::attach(tree.as_fd(), path),
        _ => Ok(()),
    }
}

/// Does not follow a link.
fn is_mount_point(path: &Path) -> io::Result<bool> {
    Ok(fs::symlink_metadata(path)?.dev() != fs::metadata(path.parent().unwrap_or(path))?.dev())
}
