//! Enlarges an image as [`super::sizing`] decides. All functions block.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{major, statvfs};

use super::sizing::{Disk, MOST_AHEAD, Space};
use super::{Device, Image};
use crate::error::{VolumeError, failed};
use crate::system::system;
use crate::usage;
use pannier_files::room::{self, Need};
use pannier_model::Volume;

/// A volume with more files is not measured, because its tasks wait for that when they start.
pub(super) const MOST_MEASURED_FILES: u64 = 20_000;

/// The bytes that a volume should be able to hold, if it states them.
pub fn capacity_of(volume: &Volume) -> Option<u64> {
    [volume.capacity_min, volume.capacity_max].into_iter().find(|bytes| *bytes > 0)
}

impl Image {
    /// Lets the copy at `path` reach its capacity beside all snapshots and other copies, as far as the disk allows. Does nothing for a
    /// path outside of the image.
    pub fn provide_capacity(&self, path: &Path, capacity: Option<u64>) -> Result<(), VolumeError> {
        let Some(capacity) = capacity else { return Ok(()) };
        if !path.starts_with(&self.directory) {
            return Ok(());
        }
        let Some(space) = self.space()?.filter(|space| space.free < capacity) else { return Ok(()) };
        let files = usage::measure_small(path, MOST_MEASURED_FILES);
        self.enlarge(space, space.size_for_capacity(self.disk()?, capacity, files))
    }

    /// Enlarges the image for data that is about to come.
    ///
    /// # Errors
    /// [`VolumeError::NoRoom`] if the disk is too small for it.
    pub fn make_room(&self, bytes: u64) -> Result<(), VolumeError> {
        let Some(space) = self.space()? else { return Ok(()) };
        self.ask_for_growth(bytes.saturating_sub(space.free))?;
        self.enlarge(space, space.size_for_data(self.disk()?, bytes))
    }

    /// Asks the owner of the disk for what the image lacks of its usual free space. The keeper enlarges it, but can delete nothing.
    pub fn ask_for_headroom(&self) -> Result<(), VolumeError> {
        let Some(space) = self.space()? else { return Ok(()) };
        self.ask_for_growth(space.growth_for_data(self.disk()?, 0))
    }

    /// Prepares for up to `bytes` of new data beside running tasks. An image never shrinks, and the data may be sparse, so it grows
    /// only by a part of them now.
    ///
    /// # Errors
    /// [`VolumeError::NoRoom`] if the data could leave the tasks less than their usual free space.
    pub(crate) fn expect_data(&self, bytes: u64) -> Result<(), VolumeError> {
        let disk = self.disk()?;
        let free = system().available(&self.directory).map_err(failed("read", &self.directory))?;
        self.ask_for_growth(bytes.saturating_add(disk.headroom()).saturating_sub(free))?;
        self.make_room(bytes.min(MOST_AHEAD))
    }

    /// False if the image is full and its disk cannot enlarge it, or if the disk has no room to create it. Other faults do not count.
    pub fn has_room(&self) -> bool {
        let measured = self.disk().and_then(|disk| match self.space()? {
            Some(space) => Ok(!space.is_full() || disk.room() > 0),
            None => Ok(self.exists() || disk.room() >= disk.headroom()),
        });
        measured.inspect_err(|error| tracing::debug!(%error, "cannot measure the free space of an image")).unwrap_or(true)
    }

    pub(super) fn ask_for_growth(&self, growth: u64) -> Result<(), VolumeError> {
        if growth > 0 && !Need::new(self.parent(), growth).free_up() && growth > self.disk()?.room() {
            room::make(self.parent(), growth)?;
        }
        Ok(())
    }

    /// Enlarges the image to `size`, which was derived from `measured`.
    pub(super) fn enlarge(&self, measured: Space, size: u64) -> Result<(), VolumeError> {
        if size <= measured.size {
            return Ok(());
        }
        let _lock = self.lock()?;
        let Some(device) = self.device()? else { return Ok(()) };
        let path = self.file();
        let file = OpenOptions::new().write(true).open(&path).map_err(failed("open", &path))?;
        // The file is longer than its file system if the last attempt has failed. The file system gets all of it.
        let length = file.metadata().map_err(failed("read", &path))?.len();
        system().allocate(&file, measured.size..size.max(length)).map_err(failed("enlarge", &path))?;
        device.update_size().map_err(failed("enlarge", &self.directory))
    }

    /// Allocates the blocks again that `fstrim` has taken from the file.
    pub(super) fn fill_holes(&self) -> Result<(), VolumeError> {
        let path = self.file();
        let found = fs::metadata(&path).map_err(failed("read", &path))?;
        // ZFS always seems to have holes; it has no device number.
        if found.blocks() * 512 >= found.len() || major(found.dev()) == 0 {
            return Ok(());
        }
        let file = OpenOptions::new().write(true).open(&path).map_err(failed("open", &path))?;
        system().allocate(&file, 0..found.len()).map_err(failed("allocate", &path))
    }

    /// `None` unless the image is mounted and works.
    pub(super) fn device(&self) -> Result<Option<Device>, VolumeError> {
        if self.is_writable() { system().device(&self.directory).map_err(failed("read", &self.directory)) } else { Ok(None) }
    }

    pub(super) fn space(&self) -> Result<Option<Space>, VolumeError> {
        self.device()?.as_ref().map(Device::space).transpose().map_err(failed("measure", &self.directory))
    }

    pub(super) fn disk(&self) -> Result<Disk, VolumeError> {
        // The directory of the images is made with the first one.
        let path = self.parent().ancestors().find(|path| path.exists()).unwrap_or(self.parent());
        let found = statvfs(path).map_err(|error| failed("read", path)(error.into()))?;
        Ok(Disk { size: found.f_blocks * found.f_frsize, free: system().available(path).map_err(failed("read", path))? })
    }
}
