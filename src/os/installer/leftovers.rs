//! Removes the mounts that an agent has left in its data directory, because it was killed or of an earlier release.

use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};

/// Unmounts the network namespaces and the secrets of tasks, and nothing that an operator has mounted elsewhere. No task may run.
pub fn unmount(data_dir: &Path) {
    let tasks = entries(&data_dir.join("alloc")).into_iter().flat_map(|allocation| entries(&allocation));
    for path in tasks.map(|task| task.join("secrets")).chain(entries(&data_dir.join("client/network/netns"))) {
        // The removal of the directory reports a mount that stays.
        while umount2(&path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).is_ok() {}
    }
}

/// Excludes links.
fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).filter(|path| !path.is_symlink()).collect()
}
