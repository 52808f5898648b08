//! `boot_disk` and `disk`: a guest's disks as files in a volume.
//!
//! Everything that the guest keeps is beside such a file, so that moves, backups and standbys include it: `NAME.guest` has the [`Record`],
//! and `NAME.firmware` the firmware's variables. `NAME.lock` lets one start at a time prepare them. QEMU locks the disk while it runs.

mod firmware;
mod lock;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use self::lock::Lock;
use super::directory::Directory;
use super::disk::{self, Base, DiskError};
use super::files::Files;
use super::settings::Settings;
use super::{qcow2, sparse};
use crate::driver::{DiskOwner, TaskContext};
use crate::machine::guest::{DataDisk, Identity, LastingGuest};
use crate::shim::plan::Credentials;
use pannier_isolation::plan::MountKind;
use pannier_model::event_kind;
use pannier_model::machine::{DeclaredDisk, DiskRole};
use pannier_util::byte_size::exact_size;

const RAW: &str = "raw";

/// The record of a disk. It is written after the disk, so a record without a disk means that the disk was lost.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// Only that of the boot disk is used.
    identity: Identity,
    owner: DiskOwner,
    /// The format is detected only once. A damaged header would look like a raw disk, and a guest can write a header to its raw disk.
    is_raw: bool,
    /// In bytes.
    size: u64,
}

/// A disk for one start.
pub struct LastingDisk<'a> {
    dir: Directory<'a>,
    name: &'a str,
    /// As the job names it.
    path: &'a Path,
    role: DiskRole,
    /// The size that the job asks for, in bytes.
    size: Option<u64>,
    context: &'a TaskContext,
    settings: &'a Settings,
    cancellation: &'a CancellationToken,
}

/// Returns the directory and the name of a disk.
fn locate<'a>(context: &TaskContext, path: &'a Path, user: Option<&'a Credentials>) -> Result<(Directory<'a>, &'a str), DiskError> {
    let outside = || DiskError::Unusable("it is not in a writable volume of the node; add a `volume_mount` for its directory".to_owned());
    let name = path.file_name().and_then(std::ffi::OsStr::to_str).ok_or_else(outside)?;
    let root = Path::new("/");
    let parent = root.join(path.parent().ok_or_else(outside)?);
    let mut containing = Vec::new();
    for volume in &context.sandbox.volumes {
        if let Ok(rest) = parent.strip_prefix(root.join(&volume.destination)) {
            containing.push((volume, rest));
        }
    }
    let (volume, rest) = containing.into_iter().min_by_key(|(_, rest)| rest.components().count()).ok_or_else(outside)?;
    let (MountKind::Bind { source, .. } | MountKind::Plain { source, .. }) = &volume.kind else { return Err(outside()) };
    if volume.read_only {
        return Err(outside());
    }
    match Directory::open(source, rest, user) {
        Ok(dir) => Ok((dir, name)),
        Err(error) => Err(DiskError::Unusable(format!("its directory must exist in the volume: {error}"))),
    }
}

/// Whether a disk has been created.
pub fn exists(context: &TaskContext, path: &str) -> bool {
    let Ok((dir, name)) = locate(context, Path::new(path), None) else { return false };
    matches!(dir.find(name), Ok(Some(_)))
}

impl<'a> LastingDisk<'a> {
    pub fn new(
        declared: DeclaredDisk<'a>,
        context: &'a TaskContext,
        settings: &'a Settings,
        user: Option<&'a Credentials>,
        cancellation: &'a CancellationToken,
    ) -> Result<Self, DiskError> {
        let path = Path::new(declared.path);
        let (dir, name) = locate(context, path, user)?;
        Ok(Self { dir, name, path, role: declared.role, size: declared.size, context, settings, cancellation })
    }

    /// Prepares the boot disk, and what the guest keeps beside it.
    pub fn prepare_guest(&self, files: &mut Files<'_>) -> Result<LastingGuest, DiskError> {
        let lock_file = self.lock_file()?;
        let _preparation_lock = Lock::take(&lock_file)?;
        let (disk, identity) = self.prepare(files)?;
        Ok(LastingGuest { disk, identity, flash: firmware::flash(self, files)? })
    }

    /// Prepares the disk of a `disk` block.
    pub fn prepare_data(&self, files: &mut Files<'_>) -> Result<DataDisk, DiskError> {
        let lock_file = self.lock_file()?;
        let _preparation_lock = Lock::take(&lock_file)?;
        let (disk, _) = self.prepare(files)?;
        Ok(disk)
    }

    fn lock_file(&self) -> std::io::Result<File> {
        self.dir.file(&format!("{}.lock", self.name), OFlag::O_CREAT)
    }

    /// Creates the disk if it is new, checks it, and gives it the wanted size. The caller has locked [`Self::lock_file`].
    fn prepare(&self, files: &mut Files<'_>) -> Result<(DataDisk, Identity), DiskError> {
        let record_name = format!("{}.guest", self.name);
        let recorded: Option<Record> = self.dir.read(&record_name)?;
        let file = match self.dir.find(self.name)? {
            Some(file) => file,
            None if recorded.is_some() => {
                let new = if self.is_boot() { "a new guest" } else { "an empty disk" };
                return Err(DiskError::Unusable(format!(
                    "it is missing, but the guest has had a disk; restore the volume, or, for {new}, delete {record_name}"
                )));
            }
            None => self.create(files)?,
        };
        let _disk_lock = Lock::take(&file)?;
        let mut record = self.check(&file, recorded.clone())?;
        self.make_writable(&file, self.name)?;
        if self.is_boot() {
            self.take_over(&mut record);
        }
        // A job that reverts to a version from before the growth must start.
        let size = self.wanted_size(record.size).unwrap_or_else(|problem| {
            self.context.events.warn(event_kind::DRIVER, &problem.to_string());
            record.size
        });
        if size > record.size {
            grow(&file, record.is_raw, size)?;
            record.size = size;
            self.context.events.send(format!("The {} has grown to {}", self.title(), exact_size(size)));
        }
        if record.is_raw {
            allocate_end(&file)?;
        }
        if recorded.as_ref() != Some(&record) {
            self.dir.write(&record_name, &record)?;
        }
        let disk = DataDisk { path: self.inside(), format: if record.is_raw { RAW } else { qcow2::FORMAT }, is_read_only: false };
        Ok((disk, record.identity))
    }

    fn is_boot(&self) -> bool {
        self.role == DiskRole::Boot
    }

    fn needs_boot_sector(&self) -> bool {
        self.is_boot() && self.settings.boots_from_disk()
    }

    /// What messages call the disk.
    fn title(&self) -> String {
        if self.is_boot() { "boot disk".to_owned() } else { format!("disk {}", self.path.display()) }
    }

    /// A disk in another volume for another instance is a clone, which may run beside its original. If only one of the two differs, the
    /// job was renamed, or its volume was restored under a new name.
    fn take_over(&self, record: &mut Record) {
        let owner = &self.context.sandbox.disk_owner;
        if record.owner.instance != owner.instance && record.owner.volume != owner.volume {
            record.identity = Identity::random();
            self.context.events.send("The boot disk is a copy of another guest's, so it gets a new MAC address and UUID".to_owned());
        }
        record.owner = owner.clone();
    }

    /// Gives an imported file to QEMU's user, unless the operator decides about its owner.
    fn make_writable(&self, file: &File, name: &str) -> Result<(), DiskError> {
        let Err(refusal) = disk::check_writable(file, self.dir.user) else { return Ok(()) };
        let path = disk::path_on_node(file)?;
        let volumes = &self.context.sandbox.managed_volumes;
        let is_managed = volumes.iter().any(|volume| volume.canonicalize().is_ok_and(|volume| path.starts_with(volume)));
        // Another link may be outside of the volume.
        if !is_managed || file.metadata()?.nlink() != 1 {
            return Err(refusal);
        }
        self.dir.give(file)?;
        disk::check_writable(file, self.dir.user)?;
        self.context.events.send(format!("The file {name} now belongs to the task's user"));
        Ok(())
    }

    /// The disk's path in QEMU's file system.
    fn inside(&self) -> PathBuf {
        Path::new("/").join(self.path)
    }

    fn is_named_qcow2(&self) -> bool {
        self.path.extension().is_some_and(|extension| extension == qcow2::FORMAT)
    }

    fn wanted_size(&self, current: u64) -> Result<u64, DiskError> {
        let wanted = self.size.unwrap_or(current);
        if wanted < current {
            let key = self.role.size_key();
            let disk = if self.is_boot() { "disk".to_owned() } else { self.title() };
            return Err(DiskError::Setting(format!(
                "config.{key}: {} is smaller than the {disk}, which cannot shrink; set at least \"{}\", or remove `{key}`",
                exact_size(wanted),
                exact_size(current)
            )));
        }
        Ok(wanted)
    }

    fn create(&self, files: &mut Files<'_>) -> Result<File, DiskError> {
        if !self.is_boot() {
            return self.create_for_data();
        }
        let Some(path) = &self.settings.image_path else { return self.create_for_installer() };
        let image = files.open("image_path", path).map_err(DiskError::Setting)?.file;
        let base = self.check_image(&image).map_err(|error| match error {
            DiskError::Io(_) => error,
            other => DiskError::Setting(format!("config.image_path: {} cannot be used: {other}", path.display())),
        })?;
        let size = self.wanted_size(base.size)?;
        self.context.events.send(format!("Copying {} to the new boot disk {}", path.display(), self.path.display()));
        self.dir.create(self.name, |file| {
            if base.format == RAW && self.is_named_qcow2() {
                qcow2::write(file, Some(&image), size, self.cancellation)?;
            } else {
                sparse::copy(&image, file, self.cancellation)?;
            }
            Ok(())
        })
    }

    fn create_for_installer(&self) -> Result<File, DiskError> {
        let (Some(size), Some(_)) = (self.size, &self.settings.cdrom) else {
            let problem = "it is missing; restore the volume, or, for a new guest, set `image_path`, or `cdrom` and `disk_size`";
            return Err(DiskError::Unusable(problem.to_owned()));
        };
        self.context.events.send(format!("Creating the empty boot disk {}", self.path.display()));
        self.create_empty(size)
    }

    fn create_for_data(&self) -> Result<File, DiskError> {
        let Some(size) = self.size else {
            return Err(DiskError::Unusable("it is missing; restore the volume, or, for an empty disk, set `size`".to_owned()));
        };
        self.context.events.send(format!("Creating the empty disk {}", self.path.display()));
        self.create_empty(size)
    }

    fn create_empty(&self, size: u64) -> Result<File, DiskError> {
        self.dir.create(self.name, |file| {
            if self.is_named_qcow2() {
                qcow2::write(file, None, size, self.cancellation)?;
            } else {
                file.set_len(size)?;
            }
            Ok(())
        })
    }

    /// Checks that a file is a complete image.
    fn check_image(&self, file: &File) -> Result<Base, DiskError> {
        let base = disk::read_base(file)?;
        base.check_complete()?;
        if self.needs_boot_sector() {
            base.check_bootable()?;
        }
        if base.format == qcow2::FORMAT {
            qcow2::check(file, self.cancellation)?;
        }
        Ok(base)
    }

    /// Checks the disk against its record, and returns the current one. A disk without a record gets a new identity.
    fn check(&self, file: &File, recorded: Option<Record>) -> Result<Record, DiskError> {
        let Some(record) = recorded else {
            let base = self.check_image(file)?;
            let owner = self.context.sandbox.disk_owner.clone();
            return Ok(Record { identity: Identity::random(), owner, is_raw: base.format == RAW, size: base.size });
        };
        if !record.is_raw {
            qcow2::check(file, self.cancellation)?;
            let base = disk::read_base(file)?;
            base.check_complete()?;
            return Ok(Record { size: base.size, ..record });
        }
        let base = disk::read_raw(file)?;
        if base.size < record.size {
            return Err(DiskError::truncated());
        }
        if self.needs_boot_sector() && !base.is_bootable {
            return Err(DiskError::Damaged("it has no boot sector"));
        }
        Ok(Record { size: base.size, ..record })
    }
}

/// On older kernels, `btrfs send` transfers a hole at the end of a changed file as zeros, with each snapshot for a standby.
fn allocate_end(file: &File) -> std::io::Result<()> {
    let Some(offset) = file.metadata()?.len().checked_sub(1) else { return Ok(()) };
    let mut last = [0];
    file.read_exact_at(&mut last, offset)?;
    file.write_all_at(&last, offset)
}

fn grow(file: &File, is_raw: bool, size: u64) -> Result<(), DiskError> {
    if !is_raw {
        return qcow2::grow(file, size);
    }
    file.set_len(size)?;
    Ok(file.sync_all()?)
}
