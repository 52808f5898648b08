//! The disk that allocations' directories are on.

use std::path::Path;

use nix::sys::statvfs::statvfs;

use super::{Facts, read};
use crate::allocations::unjournalled;
use crate::config::NodeConfig;
use crate::storage::kept_disks::KeptDisks;
use pannier_files::room::floor_bytes;
use pannier_model::MebiBytes;
use pannier_model::node::{KEPT_DISKS, UNCLAIMED_FILES};

pub fn add(facts: &mut Facts, config: &NodeConfig) {
    let root = config.alloc_root();
    // The directory does not exist before the first start. Its nearest existing parent is on the same file system.
    let Some(existing) = root.ancestors().find(|path| path.exists()) else {
        return;
    };
    let Ok(disk) = statvfs(existing) else {
        tracing::warn!(path = %existing.display(), "cannot measure the disk");
        return;
    };
    let (total, free) = (disk.blocks() * disk.fragment_size(), disk.blocks_available() * disk.fragment_size());
    facts.set("unique.storage.bytestotal", &total);
    facts.set("unique.storage.bytesfree", &free);
    add_left_files(facts, config);
    if let Some(volume) = read("/proc/self/mounts").and_then(|mounts| device_of(&mounts, existing)) {
        facts.set("unique.storage.volume", &volume);
    }
    // The free space would count twice what tasks have reserved and written, and would lack what gives way.
    facts.resources.disk = config.disk_total.unwrap_or(MebiBytes((total - floor_bytes(total)) >> 20));
}

/// Reports the files that wait for an operator.
pub fn add_left_files(facts: &mut Facts, config: &NodeConfig) {
    let kept = KeptDisks::of(config).list();
    if !kept.is_empty() {
        facts.set(KEPT_DISKS, &kept.join(", "));
    }
    let unclaimed = unjournalled::unclaimed(&config.alloc_root());
    if std::fs::read_dir(&unclaimed).is_ok_and(|mut entries| entries.next().is_some()) {
        facts.set(UNCLAIMED_FILES, &unclaimed.display());
    }
}

/// The device of the innermost mount point that contains `path`.
fn device_of(mounts: &str, path: &Path) -> Option<String> {
    let entries = mounts.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        Some((fields.next()?, fields.next()?))
    });
    let above = entries.filter(|(_, point)| path.starts_with(point));
    above.max_by_key(|(_, point)| point.len()).map(|(device, _)| device.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_nearest_mount() {
        let mounts = "/dev/a / ext4 rw 0 0\n/dev/b /var ext4 rw 0 0\n/dev/c /var/lib2 ext4 rw 0 0\n";
        assert_eq!(device_of(mounts, Path::new("/var/lib/x")).as_deref(), Some("/dev/b"));
        assert_eq!(device_of(mounts, Path::new("/home")).as_deref(), Some("/dev/a"));
    }
}
