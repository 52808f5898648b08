//! The directories of the volumes that pannier itself stores.
//!
//! ```text
//! ROOT/ID/2                  copy 2, complete
//! ROOT/ID/3.staging          copy 3, while a move or a restore writes it
//! ROOT/ID/2.replaces         has the number of the copy to retire when the restored copy 2 is in use
//! ROOT/ID/1.retired-SECONDS  copy 1, replaced at this Unix time
//! ROOT/ID/1.moved            has the number of the copy on another node to which the retired copy 1 was moved
//! ROOT/ID/removing           a retired or incomplete copy, while it is removed
//! ROOT/records/ID.2          the record of copy 2, written before its first use
//! ROOT/starts                tells this directory from a bare mount point
//! ROOT/images/ID.btrfs       the image of a volume with snapshots
//! ROOT/images/ID.lock        locked while the image is changed
//! ROOT/images/ID             its mount point; it has copies like ROOT/ID, as subvolumes
//! ROOT/local-snapshots/ID    the repository with the local snapshots of a volume
//! ROOT/standbys              names the snapshots that this node has received
//! ```
//!
//! A copy changes its state by one rename, so a crash leaves it in the old state or in the new one. Every call can be repeated, and blocks.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use crate::btrfs;
use crate::disk::{DiskGuard, mount_point};
use crate::error::{VolumeError, failed};
use crate::image::Image;
use pannier_files::removal::{protected_in, remove_tree};
use pannier_model::VolumeId;
use pannier_model::standby::IMAGES;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

const STAGING: &str = ".staging";
pub(crate) const RETIRED: &str = ".retired-";
const REMOVING: &str = "removing";

#[derive(Clone, Debug)]
pub struct Store {
    root: PathBuf,
    guard: Option<DiskGuard>,
}

/// A copy that is no longer in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetiredCopy {
    pub volume: VolumeId,
    pub copy: u32,
    pub retired_at: Timestamp,
    pub path: PathBuf,
}

impl Store {
    /// Creates nothing.
    pub fn new(root: PathBuf) -> Self {
        Self { root, guard: None }
    }

    /// A store that cannot be used while its disk is missing. The file `record` is on the disk of the agent.
    pub fn guarded(root: PathBuf, record: PathBuf) -> Self {
        Self { guard: Some(DiskGuard { root: root.clone(), record }), root }
    }

    /// Records the disk as it is now. An unused store is recorded only if it has a disk of its own.
    pub fn open(&self, has_data: bool) -> Result<(), VolumeError> {
        match &self.guard {
            Some(guard) if self.root.is_dir() => guard.advance(),
            Some(guard) if has_data && !guard.record.exists() => guard.expect_directory(),
            Some(guard) if mount_point(&self.root).is_some_and(|own| !guard.record.starts_with(own)) => self.make_root(),
            _ => Ok(()),
        }
    }

    /// # Errors
    /// [`VolumeError::DiskMissing`]
    pub fn check_disk(&self) -> Result<(), VolumeError> {
        self.guard.as_ref().map_or(Ok(()), |guard| guard.check().map(drop))
    }

    /// The directory with the records of the copies.
    pub fn records(&self) -> PathBuf {
        self.root.join("records")
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The directory with the copies of a volume that are not in its image. Tasks never see it.
    pub fn directory(&self, id: VolumeId) -> PathBuf {
        self.root.join(id.to_string())
    }

    /// It need not exist.
    pub fn image(&self, id: VolumeId) -> Image {
        Image { directory: self.root.join(IMAGES).join(id.to_string()) }
    }

    /// The volumes that have an image.
    pub fn images(&self) -> Vec<VolumeId> {
        names(&self.root.join(IMAGES)).iter().filter_map(|name| name.strip_suffix(".btrfs")?.parse().ok()).collect()
    }

    pub(crate) fn make_image(&self, id: VolumeId) -> Result<(), VolumeError> {
        self.make_root()?;
        self.image(id).create()
    }

    fn directories(&self, id: VolumeId) -> [PathBuf; 2] {
        [self.directory(id), self.image(id).directory]
    }

    /// The entry of this name in the image, unless there is one beside it: a damaged image may have one that cannot be removed.
    fn entry(&self, id: VolumeId, name: &str) -> PathBuf {
        let [plain, in_image] = self.directories(id).map(|directory| directory.join(name));
        if is_directory(&in_image) && !is_directory(&plain) { in_image } else { plain }
    }

    /// Where a complete copy is, or will be.
    pub fn path(&self, id: VolumeId, copy: u32) -> PathBuf {
        self.entry(id, &copy.to_string())
    }

    /// Mounts the image of a volume, unless there is none or the copy is beside it.
    pub fn mount(&self, id: VolumeId, copy: u32) -> Result<(), VolumeError> {
        self.check_disk()?;
        let (image, is_plain) = (self.image(id), is_directory(&self.directory(id).join(copy.to_string())));
        if image.exists() && !is_plain { image.mount() } else { Ok(()) }
    }

    /// The directory of a complete copy.
    ///
    /// # Errors
    /// [`VolumeError::Missing`] if there is none.
    pub fn existing(&self, id: VolumeId, copy: u32) -> Result<PathBuf, VolumeError> {
        self.check_disk()?;
        let path = self.path(id, copy);
        if is_directory(&path) { Ok(path) } else { Err(VolumeError::Missing(path)) }
    }

    /// As [`Self::existing`], for the copy that the servers name. The error names a newer copy, if there is one.
    pub fn in_use(&self, id: VolumeId, copy: u32) -> Result<PathBuf, VolumeError> {
        self.mount(id, copy)?;
        let path = self.existing(id, copy).map_err(|missing| match self.copies(id).into_iter().max().filter(|newest| *newest > copy) {
            Some(newest) => VolumeError::Superseded { path: self.path(id, copy), newer: self.path(id, newest) },
            None => missing,
        })?;
        self.identities(id).map_or(Ok(()), |records| crate::relocation::check(&path, id, copy, &records))?;
        Ok(path)
    }

    /// Records whether tasks use the copy. A directory that replaces it meanwhile counts as outdated, also after a reboot.
    pub fn note_use(&self, id: VolumeId, copy: u32, is_used: bool) -> Result<(), VolumeError> {
        self.in_use(id, copy)?;
        let Some(records) = self.identities(id) else { return Ok(()) };
        crate::relocation::set_in_use(&records.join(copy.to_string()), is_used).map_err(failed("write", &records))
    }

    /// What tasks have open in the copy, if its directory was deleted under them.
    pub fn deleted_files(&self, id: VolumeId, copy: u32) -> Option<crate::DeletedFiles> {
        crate::DeletedFiles::open(id, copy, &self.identities(id)?)
    }

    fn identities(&self, id: VolumeId) -> Option<PathBuf> {
        Some(self.guard.as_ref()?.record.with_extension("copies").join(id.to_string()))
    }

    /// Where a copy is while it is written.
    pub fn staging_path(&self, id: VolumeId, copy: u32) -> PathBuf {
        self.entry(id, &format!("{copy}{STAGING}"))
    }

    /// Lets [`Self::stage`] write this copy in the volume's image.
    pub fn stage_in_image(&self, id: VolumeId, copy: u32) -> Result<(), VolumeError> {
        self.make_image(id)?;
        let staging = self.image(id).directory.join(format!("{copy}{STAGING}"));
        if is_directory(&staging) || is_directory(&self.path(id, copy)) { Ok(()) } else { btrfs::create(&staging) }
    }

    /// Returns the directory in which a new copy is written. It keeps what an earlier attempt has written.
    ///
    /// # Errors
    /// [`VolumeError::Exists`] if this copy is complete already.
    pub fn stage(&self, id: VolumeId, copy: u32) -> Result<PathBuf, VolumeError> {
        if let Ok(path) = self.existing(id, copy) {
            return Err(VolumeError::Exists(path));
        }
        let staging = self.staging_path(id, copy);
        self.make_root()?;
        staging.parent().map_or(Ok(()), make)?;
        make(&staging).map(|()| staging)
    }

    /// Returns an empty directory for a restore, outside of any image. A complete copy of this number stays as it is.
    pub fn stage_restore(&self, id: VolumeId, copy: u32) -> Result<PathBuf, VolumeError> {
        let [staging, _] = self.clear_for_restore(id, copy)?;
        self.make_root()?;
        make(&self.directory(id))?;
        make(&staging).map(|()| staging)
    }

    /// As [`Self::stage_restore`], in the volume's image, for up to `bytes` of data.
    pub fn stage_restore_in_image(&self, id: VolumeId, copy: u32, bytes: u64) -> Result<PathBuf, VolumeError> {
        btrfs::check_support().map_err(|problem| VolumeError::Program { program: "btrfs", message: problem.to_owned() })?;
        self.make_image(id)?;
        let [_, staging] = self.clear_for_restore(id, copy)?;
        self.image(id).expect_data(bytes)?;
        btrfs::create(&staging).map(|()| staging)
    }

    /// Removes what an earlier attempt has written. Returns the paths for the next one, beside the image and in it.
    fn clear_for_restore(&self, id: VolumeId, copy: u32) -> Result<[PathBuf; 2], VolumeError> {
        // A restored state repeats the restore that ran when it was saved. That copy may have been used since.
        if self.records().join(format!("{id}.{copy}")).exists() {
            return Err(VolumeError::StateIsOlder(self.path(id, copy)));
        }
        let [plain, in_image] = self.directories(id).map(|directory| directory.join(format!("{copy}{STAGING}")));
        remove(&in_image).or_log();
        remove(&plain).map(|()| [plain, in_image])
    }

    /// Completes a restore whose content is on the disk. `replaced` is the copy in use, if this node has it.
    pub fn commit_restore(&self, id: VolumeId, copy: u32, replaced: Option<u32>, now: Timestamp) -> Result<(), VolumeError> {
        if let Some(replaced) = replaced {
            let note = self.note_of_replaced(id, copy);
            make(&self.directory(id))?;
            atomic_file::write(&note, replaced.to_string().as_bytes(), Mode::Private, Durability::Synced)
                .map_err(failed("write", &note))?;
        }
        // An attempt whose report was lost may have left a copy with other content.
        self.retire(id, copy, now)?;
        self.commit_synced(id, copy).map(drop)
    }

    /// Retires the copy that the restored `copy` has replaced. Other copies stay: they may have data that no other has.
    pub fn retire_replaced(&self, id: VolumeId, copy: u32, now: Timestamp) -> Result<(), VolumeError> {
        let note = self.note_of_replaced(id, copy);
        let Some(replaced) = fs::read_to_string(&note).ok().and_then(|text| text.parse().ok()) else { return Ok(()) };
        self.retire(id, replaced, now)?;
        fs::remove_file(&note).map_err(failed("remove", &note))
    }

    fn note_of_replaced(&self, id: VolumeId, copy: u32) -> PathBuf {
        self.directory(id).join(format!("{copy}.replaces"))
    }

    /// Makes a copy that was never used, complete or not, the beginning of the copy `next`, unless that has one.
    pub fn restage(&self, id: VolumeId, copy: u32, next: u32) -> Result<(), VolumeError> {
        self.check_disk()?;
        let found = [self.staging_path(id, copy), self.path(id, copy)].into_iter().find(|path| is_directory(path));
        match found.filter(|path| protected_in(path).is_none() && !is_directory(&self.staging_path(id, next))) {
            Some(path) => rename(&path, &format!("{next}{STAGING}")).map(drop),
            None => Ok(()),
        }
    }

    /// Retires a copy whose data has moved to the copy `successor` on another node.
    pub fn retire_moved(&self, id: VolumeId, copy: u32, successor: u32, now: Timestamp) -> Result<(), VolumeError> {
        if is_directory(&self.directory(id).join(copy.to_string())) {
            // A full disk must not keep the copy from being retired.
            fs::write(self.note_of_move(id, copy), successor.to_string()).or_log();
        }
        self.retire(id, copy, now)
    }

    /// Makes the retired copy that was moved to `successor` the beginning of the copy `next`. Returns whether there is one. Other retired
    /// copies may have data that no other has.
    pub fn stage_predecessor(&self, id: VolumeId, successor: u32, next: u32) -> Result<bool, VolumeError> {
        let is_predecessor = |retired: &RetiredCopy| {
            let note = fs::read_to_string(self.note_of_move(id, retired.copy));
            note.is_ok_and(|text| text == successor.to_string()) && protected_in(&retired.path).is_none()
        };
        let Some(retired) = self.retired_of(id).into_iter().find(is_predecessor) else { return Ok(false) };
        self.forget_move(id, retired.copy);
        rename(&retired.path, &format!("{next}{STAGING}")).map(|_| true)
    }

    fn note_of_move(&self, id: VolumeId, copy: u32) -> PathBuf {
        self.directory(id).join(format!("{copy}.moved"))
    }

    fn forget_move(&self, id: VolumeId, copy: u32) {
        // Most copies have no such note.
        let _ = fs::remove_file(self.note_of_move(id, copy));
    }

    /// Removes an incomplete copy, if there is one.
    pub fn discard_staging(&self, id: VolumeId, copy: u32) -> Result<(), VolumeError> {
        remove(&self.staging_path(id, copy))?;
        self.remove_if_empty(id);
        Ok(())
    }

    /// Removes the incomplete copies of all volumes that nothing writes. `is_written` is asked after a copy was found.
    pub fn discard_abandoned(&self, is_written: impl Fn(VolumeId, u32) -> bool) -> Result<(), VolumeError> {
        if self.check_disk().is_err() {
            return Ok(());
        }
        self.images().into_iter().for_each(|id| self.image(id).mount().or_log());
        for (id, directory) in self.volumes().into_iter().flat_map(|id| self.directories(id).map(|directory| (id, directory))) {
            let staged = |name: &str| name.strip_suffix(STAGING)?.parse::<u32>().ok();
            for name in names(&directory).into_iter().filter(|name| staged(name).is_some_and(|copy| !is_written(id, copy))) {
                self.remove_copy(id, &directory.join(name))?;
            }
        }
        Ok(())
    }

    /// Writes a staged copy to the disk, makes it a complete one, and returns its directory. This syncs the whole file system.
    pub fn commit(&self, id: VolumeId, copy: u32) -> Result<PathBuf, VolumeError> {
        let staging = self.staging_path(id, copy);
        if is_directory(&staging) {
            btrfs::sync(&staging)?;
        }
        self.commit_synced(id, copy)
    }

    /// As [`Self::commit`], for a copy whose content is on the disk already.
    pub fn commit_synced(&self, id: VolumeId, copy: u32) -> Result<PathBuf, VolumeError> {
        let (staging, path) = (self.staging_path(id, copy), self.path(id, copy));
        match (is_directory(&staging), is_directory(&path)) {
            (true, false) => rename(&staging, &copy.to_string()),
            (true, true) => Err(VolumeError::Exists(path)),
            (false, true) => path.parent().map_or(Ok(()), sync).map(|()| path),
            (false, false) => Err(VolumeError::Missing(staging)),
        }
    }

    /// Takes a complete copy out of use, if there is one. One that is registered as another volume stays.
    pub fn retire(&self, id: VolumeId, copy: u32, now: Timestamp) -> Result<(), VolumeError> {
        self.check_disk()?;
        let Some(path) = self.existing(id, copy).ok().filter(|path| protected_in(path).is_none()) else { return Ok(()) };
        let name = |seconds| format!("{copy}{RETIRED}{seconds}");
        let mut seconds = now.seconds();
        while path.with_file_name(name(seconds)).exists() {
            seconds += 1;
        }
        self.image(id).with_reserve(|| rename(&path, &name(seconds))).map(drop)
    }

    /// Makes a retired copy a complete one again, unless there is one of this number.
    pub fn reinstate(&self, id: VolumeId, copy: u32) -> Result<(), VolumeError> {
        self.check_disk()?;
        let path = self.path(id, copy);
        let retired = self.retired_of(id).into_iter().filter(|retired| retired.copy == copy && !path.exists());
        let Some(last) = retired.filter(|retired| protected_in(&retired.path).is_none()).max_by_key(|retired| retired.retired_at) else {
            return Ok(());
        };
        self.forget_move(id, copy);
        self.image(id).with_reserve(|| rename(&last.path, &copy.to_string())).map(drop)
    }

    /// The numbers of the complete copies of a volume.
    pub fn copies(&self, id: VolumeId) -> Vec<u32> {
        self.directories(id).iter().flat_map(|directory| names(directory)).filter_map(|name| name.parse().ok()).collect()
    }

    /// The volumes that have a directory or an image.
    pub fn volumes(&self) -> Vec<VolumeId> {
        let all: BTreeSet<VolumeId> = names(&self.root).iter().filter_map(|name| name.parse().ok()).chain(self.images()).collect();
        all.into_iter().collect()
    }

    /// The retired copies of one volume. The images of other volumes are not read.
    pub fn retired_of(&self, volume: VolumeId) -> Vec<RetiredCopy> {
        let mut found = Vec::new();
        for directory in self.directories(volume) {
            found.extend(names(&directory).iter().filter_map(|name| {
                let (copy, seconds) = name.split_once(RETIRED)?;
                let retired_at = Timestamp(seconds.parse::<i64>().ok()?.checked_mul(1_000_000_000)?);
                Some(RetiredCopy { volume, copy: copy.parse().ok()?, retired_at, path: directory.join(name) })
            }));
        }
        found
    }

    pub fn remove_retired(&self, retired: &RetiredCopy) -> Result<(), VolumeError> {
        self.forget_move(retired.volume, retired.copy);
        self.remove_copy(retired.volume, &retired.path)
    }

    /// The copy is renamed first, so that a part of it is never taken for the whole.
    fn remove_copy(&self, id: VolumeId, path: &Path) -> Result<(), VolumeError> {
        self.finish_removal(id)?;
        if protected_in(path).is_none()
            && is_directory(path)
            && let Err(error) = rename(path, REMOVING)
        {
            // A full image refuses a rename, but keeps a reserve for the deletion of a subvolume, which is one step too.
            return if self.image(id).has_subvolume(path) { btrfs::delete(path) } else { Err(error) };
        }
        self.finish_removal(id)
    }

    /// Removes what an interrupted [`Self::remove_retired`] has left.
    pub fn finish_removal(&self, id: VolumeId) -> Result<(), VolumeError> {
        for path in self.directories(id).map(|directory| directory.join(REMOVING)).into_iter().filter(|path| path.exists()) {
            remove(&path)?;
            self.remove_if_empty(id);
        }
        Ok(())
    }

    /// Removes all copies of a volume, except those that are registered as other volumes.
    pub fn purge(&self, id: VolumeId) -> Result<(), VolumeError> {
        self.check_disk()?;
        self.identities(id).map_or(Ok(()), |records| remove(&records))?;
        let image = self.image(id);
        if protected_in(&image.directory).is_none() {
            image.remove()?;
        } else {
            let copies = self.copies(id).into_iter().map(|copy| image.directory.join(copy.to_string()));
            copies.filter(|path| protected_in(path).is_none()).try_for_each(|path| remove(&path))?;
        }
        let directory = self.directory(id);
        let mut unused = names(&directory).into_iter().map(|name| directory.join(name)).filter(|path| protected_in(path).is_none());
        if protected_in(&directory).is_none() {
            remove(&directory)
        } else if protected_in(&directory) == fs::canonicalize(&directory).ok() {
            Ok(())
        } else {
            unused.try_for_each(|path| remove(&path))
        }
    }

    /// Creates the root and the directories above it.
    pub fn make_root(&self) -> Result<(), VolumeError> {
        let is_recorded = self.guard.as_ref().map_or(Ok(true), DiskGuard::check)?;
        self.root.parent().map_or(Ok(()), make)?;
        make(&self.root)?;
        self.guard.as_ref().filter(|_| !is_recorded).map_or(Ok(()), DiskGuard::advance)
    }

    fn remove_if_empty(&self, id: VolumeId) {
        // Fails while the directory has other copies.
        let _ = fs::remove_dir(self.directory(id));
    }
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

/// Gives a directory another name in its parent, durably. Returns its new path.
pub(crate) fn rename(path: &Path, name: &str) -> Result<PathBuf, VolumeError> {
    let renamed = path.with_file_name(name);
    fs::rename(path, &renamed).map_err(failed("rename", path))?;
    path.parent().map_or(Ok(()), sync).map(|()| renamed)
}

pub(crate) fn names(directory: &Path) -> Vec<String> {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Only the agent may enter it: tasks get their volumes as mounts.
pub(crate) fn make(path: &Path) -> Result<(), VolumeError> {
    if path.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed("create", path))?;
    path.parent().map_or(Ok(()), sync)
}

pub(crate) fn sync(directory: &Path) -> Result<(), VolumeError> {
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed("write", directory))
}

pub(crate) fn remove(path: &Path) -> Result<(), VolumeError> {
    match remove_tree(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path)(error)),
        _ => Ok(()),
    }
}
