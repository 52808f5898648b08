//! What the servers know about tasks that are virtual machines.

use std::path::{Path, PathBuf};

use crate::task::VolumeMount;
use crate::{ConfigValue, JobType, Task, TaskGroup};
use pannier_util::byte_size::{self, Notation};

/// The default `kill_timeout` of a guest with a boot disk.
pub const SHUTDOWN_SECONDS: u64 = 60;

/// The message for [`Task::shares_disk`], after the name of the setting.
pub const SHARED_BOOT_DISK: &str = "serves one guest, but the group has several instances: give its volume `per_alloc = true`";

const SECTOR: u64 = 512;

/// A smaller size most likely lacks its unit.
const MIN_DISK_SIZE: u64 = 1_000_000;

/// Where a job declares a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskRole {
    /// `boot_disk`.
    Boot,
    /// A `disk` block.
    Data,
}

/// A disk that the node keeps as a file in a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeclaredDisk<'a> {
    pub role: DiskRole,
    pub path: &'a str,
    /// In bytes. `None`: it is not set, is invalid, or has an unresolved reference.
    pub size: Option<u64>,
}

impl DiskRole {
    /// The key in `config`.
    pub fn key(self) -> &'static str {
        match self {
            Self::Boot => "boot_disk",
            Self::Data => "disk",
        }
    }

    /// The key of the size, below `config`.
    pub fn size_key(self) -> &'static str {
        match self {
            Self::Boot => "disk_size",
            Self::Data => "disk.size",
        }
    }
}

pub fn is_machine_driver(driver: &str) -> bool {
    matches!(driver, "qemu" | "vm")
}

/// The boot disk, if there is one, and then the `disk` blocks in their order.
pub fn declared_disks(config: &ConfigValue) -> Vec<DeclaredDisk<'_>> {
    let mut disks = vec![DeclaredDisk { role: DiskRole::Boot, path: config.text("boot_disk"), size: disk_size(config).ok().flatten() }];
    for block in config.blocks("disk") {
        disks.push(DeclaredDisk { role: DiskRole::Data, path: block.text("path"), size: read_size(block.get("size")).ok().flatten() });
    }
    disks.retain(|disk| !disk.path.is_empty());
    disks
}

/// The mistakes in the declarations of disks, each as a key below `config` and a message for users.
pub fn disk_problems(config: &ConfigValue) -> Vec<(&'static str, String)> {
    let mut problems = Vec::new();
    if let Err(problem) = disk_size(config) {
        problems.push((DiskRole::Boot.size_key(), problem.to_owned()));
    }
    let root = Path::new("/");
    let mut taken: Vec<PathBuf> = config.texts("disks").map(|path| root.join(path)).collect();
    taken.push(root.join(config.text("boot_disk")));
    for block in config.blocks("disk") {
        if let Err(problem) = read_size(block.get("size")) {
            problems.push((DiskRole::Data.size_key(), problem.to_owned()));
        }
        let path = block.text("path");
        if path.is_empty() {
            problems.push((DiskRole::Data.key(), "needs a `path` in a volume, such as \"/data/db.qcow2\"".to_owned()));
        } else if taken.contains(&root.join(path)) {
            problems.push((DiskRole::Data.key(), "has the path of another disk: name each file once".to_owned()));
        }
        taken.push(root.join(path));
    }
    problems
}

/// Reads `disk_size` in bytes, rounded up to whole sectors. `None`: it is not set, or has an unresolved reference.
///
/// # Errors
/// A message for users.
pub fn disk_size(config: &ConfigValue) -> Result<Option<u64>, &'static str> {
    let size = read_size(config.get("disk_size"));
    if size != Ok(None) && config.text("boot_disk").is_empty() {
        return Err("needs `boot_disk`");
    }
    size
}

fn read_size(value: Option<&ConfigValue>) -> Result<Option<u64>, &'static str> {
    let text = match value {
        None | Some(ConfigValue::Null) => return Ok(None),
        Some(value) => value.as_str(),
    };
    if text.is_some_and(|text| text.is_empty() || text.contains("${")) {
        return Ok(None);
    }
    match text.and_then(|text| byte_size::parse(text, Notation::Nomad)) {
        Some(size) if size >= MIN_DISK_SIZE => Ok(Some(size.next_multiple_of(SECTOR))),
        _ => Err("must be a size of at least 1MB with its unit, such as \"20GiB\""),
    }
}

impl Task {
    pub fn is_machine(&self) -> bool {
        is_machine_driver(&self.driver)
    }

    /// The path of the guest's system disk in a volume.
    pub fn boot_disk(&self) -> Option<&str> {
        let path = self.config.text("boot_disk");
        (self.is_machine() && !path.is_empty()).then_some(path)
    }

    /// See [`declared_disks`]. Other tasks than guests have none.
    pub fn declared_disks(&self) -> Vec<DeclaredDisk<'_>> {
        if self.is_machine() { declared_disks(&self.config) } else { Vec::new() }
    }

    /// The mount that has a disk, and the disk's path in its volume. References are compared as text.
    pub fn disk_mount(&self, path: &str) -> Option<(&VolumeMount, PathBuf)> {
        let root = Path::new("/");
        let path = root.join(path);
        let mut containing = Vec::new();
        for mount in &self.volume_mounts {
            if let Ok(rest) = path.strip_prefix(root.join(&*mount.destination))
                && rest.file_name().is_some()
            {
                containing.push((mount, rest.to_owned()));
            }
        }
        containing.into_iter().min_by_key(|(_, rest)| rest.components().count())
    }

    /// Whether several instances of the task's group would need the same disk at once.
    pub fn shares_disk(&self, path: &str, group: &TaskGroup, job_type: JobType) -> bool {
        let Some((mount, _)) = self.disk_mount(path) else { return false };
        let has_one_volume = group.volumes.get(&mount.volume).is_some_and(|volume| !volume.per_alloc);
        let has_one_path = !path.contains("${");
        job_type == JobType::Service && group.max_count() > 1 && has_one_volume && has_one_path
    }

    /// Whether the task is a guest whose changes to its image are stored in the allocation.
    pub fn is_disposable_guest(&self) -> bool {
        self.is_machine() && self.boot_disk().is_none() && !self.config.text("image_path").is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(disks: &[(&str, &str)]) -> ConfigValue {
        let text = |text: &str| ConfigValue::String(text.to_owned());
        let block =
            |&(path, size): &(&str, &str)| ConfigValue::Map([("path".to_owned(), text(path)), ("size".to_owned(), text(size))].into());
        let blocks = ConfigValue::List(disks.iter().map(block).collect());
        ConfigValue::Map([("boot_disk".to_owned(), text("/data/root")), ("disk".to_owned(), blocks)].into())
    }

    #[test]
    fn a_disk_block_needs_its_own_path_and_a_unit() {
        assert!(disk_problems(&config(&[("/data/a", "1GiB"), ("/data/b", "")])).is_empty());
        for (second, wanted) in [
            (("", "1GiB"), "needs a `path`"),
            (("/data/b", "20"), "with its unit"),
            (("data/a", ""), "another disk"),
            (("/data/root", ""), "another disk"),
        ] {
            let problems = disk_problems(&config(&[("/data/a", "1GiB"), second]));
            assert!(problems.len() == 1 && problems[0].1.contains(wanted), "{problems:?}");
        }
    }
}
