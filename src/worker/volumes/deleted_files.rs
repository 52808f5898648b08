//! Saves the files that tasks still have open after the directory of their volume was deleted, as by `mv` to another disk.
//!
//! The kernel frees such a file when its last descriptor is closed. A database notices nothing until then, and acknowledges writes.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::error::{VolumeError, failed};
use crate::relocation::{self, Mount};
use pannier_files::room::Need;
use pannier_files::space;
use pannier_model::VolumeId;

/// The files stay readable as long as this exists, also after their tasks have ended.
pub struct DeletedFiles {
    /// By their paths within the volume.
    files: BTreeMap<PathBuf, File>,
    record: PathBuf,
}

impl DeletedFiles {
    /// `None` if no process has a deleted directory of this copy mounted.
    pub(crate) fn open(id: VolumeId, copy: u32, records: &Path) -> Option<Self> {
        let mounts: Vec<Mount> = relocation::mounts(id, copy).into_iter().filter(|mount| mount.is_deleted).collect();
        let mut files = BTreeMap::new();
        for mount in &mounts {
            let descriptors = fs::read_dir(mount.process.join("fd")).into_iter().flatten().flatten();
            files.extend(descriptors.filter_map(|descriptor| reopen(mount, &descriptor)));
        }
        (!mounts.is_empty()).then(|| Self { files, record: records.join(copy.to_string()) })
    }

    /// Copies the files as they are now. No task starts on the copy afterwards, until an operator has dealt with them.
    pub fn save(&self) -> Result<(), VolumeError> {
        let directory = relocation::saved_files(&self.record);
        self.copy_to(&directory).map_err(failed("write", &directory))?;
        relocation::mark_outdated(&self.record).map_err(failed("mark", &self.record))
    }

    fn copy_to(&self, directory: &Path) -> io::Result<()> {
        let size = |found: io::Result<fs::Metadata>| found.map_or(0, |found| found.len());
        let growth = self.files.iter().map(|(path, file)| size(file.metadata()).saturating_sub(size(directory.join(path).metadata())));
        let growth: u64 = growth.sum();
        // These may be the only copies, so they may also take the floor.
        if !Need::new(directory, growth).free_up() && growth > space::usage(directory.parent().unwrap_or(directory))?.available_bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        for (path, mut file) in &self.files {
            let target = directory.join(path);
            fs::create_dir_all(target.parent().unwrap_or(directory))?;
            // A second copy that is interrupted must not leave less than the first one.
            let mut saved = File::options().write(true).create(true).truncate(false).open(target)?;
            file.rewind()?;
            let length = io::copy(&mut file, &mut saved)?;
            saved.set_len(length)?;
        }
        Ok(rustix::fs::syncfs(File::open(directory)?)?)
    }
}

/// `None` unless the descriptor is of a regular file in that mount.
fn reopen(mount: &Mount, descriptor: &fs::DirEntry) -> Option<(PathBuf, File)> {
    let details = fs::read_to_string(mount.process.join("fdinfo").join(descriptor.file_name())).ok()?;
    details.lines().find_map(|line| line.strip_prefix("mnt_id:")).filter(|id| id.trim() == mount.id)?;
    let link = fs::read_link(descriptor.path()).ok()?.to_string_lossy().into_owned();
    let (_, path) = link.strip_suffix(" (deleted)")?.split_once(&format!("{}/", mount.point))?;
    // A file may be called `.. (deleted)`.
    Path::new(path).file_name()?;
    fs::metadata(descriptor.path()).ok().filter(fs::Metadata::is_file)?;
    let file = File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(descriptor.path()).ok()?;
    file.metadata().ok()?.is_file().then(|| (path.into(), file))
}
