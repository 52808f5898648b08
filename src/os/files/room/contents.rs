//! What a disk holds, by kind.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::disk::{Disk, floor_bytes, mount_point};
use super::{Kind, stores};
use crate::space::{self, Counter};
use pannier_util::byte_size::human_size;

/// How many kinds [`Contents::summary`] names.
const NAMED_KINDS: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    pub mount_point: PathBuf,
    pub total_bytes: u64,
    pub free_bytes: u64,
    pub floor_bytes: u64,
    /// The kinds that take space with their bytes, the largest first.
    pub kinds: Vec<(Kind, u64)>,
    disk: Disk,
}

impl Contents {
    pub fn has(&self, path: &Path) -> bool {
        self.disk.has(path)
    }

    /// The largest kinds, such as `2.0 GiB of volumes, 300.0 MiB of other files`.
    pub fn summary(&self) -> String {
        let largest = self.kinds.iter().take(NAMED_KINDS).map(|(kind, bytes)| format!("{} of {}", human_size(*bytes), kind.name()));
        largest.collect::<Vec<_>>().join(", ")
    }
}

/// Measures each disk that has one of the `data` directories. A file counts for the innermost directory or store above it. Blocks for as
/// long as it takes to visit all files.
pub fn measure(data: &[(Kind, PathBuf)]) -> Vec<Contents> {
    let mut disks: Vec<Contents> = Vec::new();
    for (_, directory) in data {
        if let Ok(disk) = Disk::of(directory)
            && !disks.iter().any(|known| known.disk.is_same(disk))
        {
            disks.push(measure_disk(disk, mount_point(directory), data));
        }
    }
    disks
}

/// The bytes on the disk of `path` that give way before any archived log or result. Blocks.
pub fn spare_bytes(path: &Path) -> u64 {
    let Ok(disk) = Disk::of(path) else { return 0 };
    let spare = stores::on(disk).into_iter().filter(|store| store.kind < Kind::OldLogs);
    let parts: Vec<PathBuf> = spare.flat_map(|store| (store.parts)()).collect();
    space::used_bytes(parts.iter().map(PathBuf::as_path))
}

fn measure_disk(disk: Disk, mount_point: PathBuf, data: &[(Kind, PathBuf)]) -> Contents {
    let mut parts: Vec<(Kind, PathBuf)> = data.iter().filter(|(_, directory)| disk.has(directory)).cloned().collect();
    for store in stores::on(disk) {
        parts.extend((store.parts)().into_iter().map(|path| (store.kind, path)));
    }
    let mut counter = Counter::with_boundaries(parts.iter().map(|(_, path)| path.as_path()));
    let mut bytes_by_kind: BTreeMap<Kind, u64> = BTreeMap::new();
    for (kind, path) in &parts {
        *bytes_by_kind.entry(*kind).or_default() += counter.bytes_of(path);
    }
    let known: u64 = bytes_by_kind.values().sum();
    bytes_by_kind.insert(Kind::Other, disk.used_bytes.saturating_sub(known));
    let mut kinds: Vec<(Kind, u64)> = bytes_by_kind.into_iter().filter(|(_, bytes)| *bytes > 0).collect();
    kinds.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let total_bytes = disk.total_bytes;
    Contents { mount_point, total_bytes, free_bytes: disk.free_bytes, floor_bytes: floor_bytes(total_bytes), kinds, disk }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::room::register_parts;

    #[test]
    fn a_file_counts_for_the_innermost_directory_or_store() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::create_dir_all(path("images/unused")).unwrap();
        for (name, mib) in [("journal", 1), ("images/needed", 2), ("images/unused/layer", 3)] {
            fs::write(path(name), vec![1; mib << 20]).unwrap();
        }
        let unused = path("images/unused");
        let _store = register_parts(Kind::UnusedImages, path("images"), move || vec![unused.clone()], |_| Ok(()));

        let disks = measure(&[(Kind::Agent, root.path().to_owned()), (Kind::Images, path("images")), (Kind::Volumes, path("missing"))]);
        assert_eq!(disks.len(), 1);
        let own = disks[0].kinds.iter().filter(|(kind, _)| *kind != Kind::Other);
        let mib: Vec<(Kind, u64)> = own.map(|(kind, bytes)| (*kind, bytes >> 20)).collect();
        assert_eq!(mib, [(Kind::UnusedImages, 3), (Kind::Images, 2), (Kind::Agent, 1)]);
        assert_eq!(spare_bytes(root.path()) >> 20, 3);
    }
}
