//! The snapshots that this node has received as a standby. All functions block.
//!
//! One file names the newest complete snapshot of each volume. A single write replaces those of a set, so they always fit together.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::btrfs;
use crate::error::{VolumeError, failed};
use crate::store::{RETIRED, Store, make};
use pannier_model::VolumeId;
use pannier_model::standby::RECEIVED;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

/// The list is written this often while the snapshots stay the same. After a restart, it tells their age.
const TIME_PRECISION: Duration = Duration::from_secs(60);

/// Held from the reading of the list until the snapshots agree with it.
static LIST: Mutex<()> = Mutex::new(());

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceivedCopy {
    pub volume: VolumeId,
    pub number: u32,
    /// That of the copy of which it is a snapshot.
    pub generation: u32,
    pub snapshot: String,
    pub taken_at: Timestamp,
}

impl Store {
    fn list_file(&self) -> PathBuf {
        self.root().join("standbys")
    }

    /// A list that cannot be read is an error, because snapshots that it does not name are deleted.
    fn listed(&self) -> Result<Vec<ReceivedCopy>, VolumeError> {
        let file = self.list_file();
        match fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|_| VolumeError::DamagedList(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(failed("read", &file)(error)),
        }
    }

    fn write_list(&self, copies: &[ReceivedCopy]) -> Result<(), VolumeError> {
        let (file, bytes) = (self.list_file(), serde_json::to_vec(copies).unwrap_or_default());
        atomic_file::write(&file, &bytes, Mode::Private, Durability::Synced).map_err(failed("write", &file))
    }

    /// The directory with the received snapshots of a volume.
    pub fn received_path(&self, id: VolumeId) -> PathBuf {
        self.image(id).directory.join(RECEIVED)
    }

    pub fn received(&self) -> Vec<ReceivedCopy> {
        let mut copies = self.listed().unwrap_or_default();
        copies.retain(|copy| self.received_path(copy.volume).join(&copy.snapshot).is_dir());
        copies
    }

    /// Makes the directory for the next snapshot of a volume, and deletes what an interrupted stream has left there.
    pub fn prepare_to_receive(&self, id: VolumeId) -> Result<PathBuf, VolumeError> {
        self.make_image(id)?;
        let (_list, directory) = (lock(&LIST), self.received_path(id));
        make(&directory)?;
        let listed = self.listed()?.into_iter().find(|copy| copy.volume == id);
        btrfs::delete_others(&directory, listed.as_ref().map(|copy| copy.snapshot.as_str())).map(|()| directory)
    }

    /// Makes these snapshots the ones that count, and deletes the earlier ones. Retire those of another generation first.
    pub fn commit_received(&self, copies: &[ReceivedCopy]) -> Result<(), VolumeError> {
        let _list = lock(&LIST);
        let mut listed = self.listed()?;
        let is_listed = |copy: &ReceivedCopy| {
            let is_same = |old: &&ReceivedCopy| *copy == ReceivedCopy { taken_at: copy.taken_at, ..(*old).clone() };
            listed.iter().find(is_same).is_some_and(|old| copy.taken_at.waited_since(old.taken_at) < TIME_PRECISION)
        };
        for path in copies.iter().map(|copy| self.received_path(copy.volume).join(&copy.snapshot)) {
            btrfs::is_received(&path).then_some(()).ok_or(VolumeError::IncompleteSnapshot(path))?;
        }
        if copies.iter().all(is_listed) {
            return Ok(());
        }
        copies.iter().try_for_each(|copy| btrfs::sync(&self.received_path(copy.volume)))?;
        listed.retain(|old| copies.iter().all(|copy| copy.volume != old.volume));
        self.write_list(&[&listed, copies].concat())?;
        copies.iter().try_for_each(|copy| btrfs::delete_others(&self.received_path(copy.volume), Some(&copy.snapshot)))
    }

    /// Makes the received copy with this number a complete copy, if there is one.
    pub fn promote(&self, id: VolumeId, number: u32) -> Result<(), VolumeError> {
        let _list = lock(&LIST);
        let Some(copy) = self.received().into_iter().find(|copy| (copy.volume, copy.number) == (id, number)) else { return Ok(()) };
        if !self.copies(id).contains(&number) {
            btrfs::writable_snapshot(&self.received_path(id).join(copy.snapshot), &self.image(id).directory.join(number.to_string()))?;
        }
        // A full disk must not keep tasks from the copy. The next call tries again.
        self.delete_received(id).or_log();
        Ok(())
    }

    /// Makes a received copy the retired copy with this number, unless it was renewed or promoted meanwhile.
    pub fn retire_received(&self, copy: &ReceivedCopy, number: u32, now: Timestamp) -> Result<(), VolumeError> {
        let _list = lock(&LIST);
        if !self.listed()?.contains(copy) {
            return Ok(());
        }
        let retired = self.image(copy.volume).directory.join(format!("{number}{RETIRED}{}", now.seconds()));
        if retired.exists() {
            return Err(VolumeError::Exists(retired));
        }
        btrfs::writable_snapshot(&self.received_path(copy.volume).join(&copy.snapshot), &retired)?;
        self.delete_received(copy.volume)
    }

    /// Deletes what an interrupted first transfer of a volume has left.
    pub fn discard_incomplete_snapshots(&self, id: VolumeId) -> Result<(), VolumeError> {
        let _list = lock(&LIST);
        if self.listed()?.iter().any(|copy| copy.volume == id) {
            return Ok(());
        }
        btrfs::delete_all(&self.received_path(id))
    }

    /// Deletes the snapshots of a volume after another copy has got their data. The caller holds [`LIST`].
    fn delete_received(&self, id: VolumeId) -> Result<(), VolumeError> {
        let mut listed = self.listed()?;
        listed.retain(|copy| copy.volume != id);
        self.write_list(&listed)?;
        btrfs::delete_all(&self.received_path(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_list_is_not_taken_for_an_empty_one() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::new(directory.path().to_owned());
        let id = VolumeId(1);
        fs::create_dir_all(store.received_path(id)).unwrap();
        fs::write(store.list_file(), "[{").unwrap();
        assert!(matches!(store.discard_incomplete_snapshots(id), Err(VolumeError::DamagedList(_))));
        assert!(store.received_path(id).exists());

        fs::remove_file(store.list_file()).unwrap();
        store.discard_incomplete_snapshots(id).unwrap();
        assert!(!store.received_path(id).exists());
    }
}
