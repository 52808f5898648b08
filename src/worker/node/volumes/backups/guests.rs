//! The virtual machines that have disks in a volume.
//!
//! Each backup reads the whole disk, and uploads the changes. Restored disks are sparse, but no longer compressed. Without disk space for a
//! copy, or if a qcow2 file has snapshots of its own, the guest is paused while its disk is read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio::sync::Mutex;

use super::common_pause::not_frozen;
use super::disk_copy::DiskCopy;
use super::run::Failure;
use super::tasks::{self, Users};
use crate::alloc_runner::{AllocMessage, AllocRunnerHandle};
use crate::volumes::Context;
use pannier_model::event_cause::EventCause;
use pannier_model::{Text, VolumeId};
use pannier_runtime::machine::backup::{Machine, VolumeDisk};

#[derive(Default)]
pub(super) struct Guests(pub Vec<Guest>);

pub(super) struct Guest {
    pub machine: Machine,
    pub disks: Vec<Disk>,
    pub volume: VolumeId,
    pub task: Text,
    runner: AllocRunnerHandle,
}

pub(super) struct Disk {
    pub original: VolumeDisk,
    /// `None`: the disk is read like any other file.
    pub copy: Option<DiskCopy>,
}

impl Guests {
    /// `directory` is that of the volume.
    pub async fn find(context: &Context, volume: VolumeId, directory: &Path, pausing: &Mutex<()>) -> Self {
        let users = Users::of(context, volume);
        let mut guests = Vec::new();
        for (runner, _, task) in users.running_tasks() {
            // A task that has just ended writes nothing.
            let Ok(handle) = tasks::handle(runner, task).await else { continue };
            let Some(machine) = handle.virtual_machine() else { continue };
            let _no_pause = pausing.lock().await;
            // QEMU neither answers nor writes while a user has paused its allocation.
            if let Some(group) = handle.cgroup()
                && not_frozen(std::slice::from_ref(group)).await.is_empty()
            {
                continue;
            }
            let found = machine.disks_in(directory).await;
            let mut guest = Guest { machine, disks: Vec::new(), volume, task: task.clone(), runner: runner.clone() };
            match found {
                Ok(disks) => guest.disks.extend(disks.into_iter().map(|original| Disk { original, copy: None })),
                Err(error) => guest.warn(format!("The backup cannot list the guest's disks, and saves them as at a power cut: {error}")),
            }
            if !guest.disks.is_empty() {
                guests.push(guest);
            }
        }
        Self(guests)
    }

    /// Has QEMU copy the disks. Returns the copies by the paths of their disks in the volume.
    pub async fn copy_disks(&mut self, context: &Context, pausing: &Mutex<()>) -> BTreeMap<PathBuf, PathBuf> {
        let mut copies = BTreeMap::new();
        for guest in &mut self.0 {
            for mut disk in std::mem::take(&mut guest.disks) {
                let path = disk.original.path.clone();
                match guest.copy(context, &disk.original, pausing).await {
                    Ok(copy) => {
                        copies.insert(path, copy.path.clone());
                        disk.copy = Some(copy);
                    }
                    Err(error) => guest.warn(format!("The backup pauses the guest while it reads {}: {error}", path.display())),
                }
                guest.disks.push(disk);
            }
        }
        copies
    }

    /// Prepares the copies for a second pause.
    pub async fn copy_again(&self, pausing: &Mutex<()>) -> Result<(), Failure> {
        for guest in &self.0 {
            for disk in &guest.disks {
                if let Some(copy) = &disk.copy {
                    copy.fill(&guest.machine.run_dir, &disk.original, pausing).await?;
                }
            }
        }
        Ok(())
    }
}

impl Guest {
    async fn copy(&self, context: &Context, disk: &VolumeDisk, pausing: &Mutex<()>) -> Result<DiskCopy, Failure> {
        if !disk.drive.can_be_mirrored() {
            return Err("a short pause needs a raw or qcow2 file without snapshots, encryption and a backing file".into());
        }
        if !self.machine.survives_mirror(disk.drive.path()) {
            return Err("for a short pause, restart the task; a `-drive` in `args` also needs auto-read-only=off".into());
        }
        let copy = DiskCopy::create(context, &self.machine.run_dir).await?;
        copy.fill(&self.machine.run_dir, disk, pausing).await?;
        Ok(copy)
    }

    /// Adds an event to the task.
    pub fn warn(&self, message: String) {
        self.runner.send(AllocMessage::Warn { task: self.task.clone(), cause: EventCause::Warning, message });
    }
}
