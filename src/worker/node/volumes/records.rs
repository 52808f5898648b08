//! The records of the copies on this node. All functions block.
//!
//! The record of a built-in volume is on the disk of its data. Other volumes have theirs with the node's files, because pannier writes
//! nothing into their directories.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use crate::config::NodeConfig;
use pannier_codec::Persisted;
use pannier_model::volume::{MKDIR_PLUGIN, VolumeStatus};
use pannier_model::volume_copy::{CopyKey, CopyRecord, VolumeCopy};
use pannier_model::{Volume, VolumeId};
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::sync::lock;
use pannier_volumes::Store;

pub(super) struct Records {
    store: Store,
    external: PathBuf,
    /// Held from the reading of a record to its writing.
    writing: Mutex<()>,
}

#[derive(Serialize, Deserialize)]
struct StoredRecord(CopyRecord);

impl Persisted for StoredRecord {
    const KIND: u8 = 46;
    const VERSION: u16 = 1;
}

impl Records {
    pub fn new(config: &NodeConfig) -> Self {
        Self { store: config.volume_store(), external: config.client_dir().join("host-volume-records"), writing: Mutex::default() }
    }

    pub fn get(&self, key: CopyKey) -> Option<CopyRecord> {
        self.files(key).iter().find_map(|file| read(file))
    }

    /// The records of the volumes that are registered, or made by external plugins.
    pub fn external(&self) -> Vec<CopyRecord> {
        let files = fs::read_dir(&self.external).into_iter().flatten().flatten().map(|entry| entry.path());
        files.filter_map(|file| read(&file).filter(|record| self.file(&record.volume, record.volume.copy) == file)).collect()
    }

    /// Whether the records contradict the row. The servers find the same, but only after this node's report.
    pub fn are_newer_than(&self, volume: &Volume) -> bool {
        self.get((volume.id, volume.copy)).is_some_and(|own| match volume.is_deleted() {
            true => own.outlives(volume),
            false => own.replaced_by > volume.generation().max(own.volume.generation()),
        })
    }

    /// The generation with which a copy was last in use.
    pub fn generation(&self, key: CopyKey) -> Option<u32> {
        self.get(key).map(|record| record.volume.generation())
    }

    /// Records that the state with the index `seen_at` names this copy.
    pub fn put(&self, volume: &Volume, seen_at: u64) -> io::Result<()> {
        let _writing = lock(&self.writing);
        let before = self.get((volume.id, volume.copy));
        // A restored row may be from before an adoption.
        let adopted_generation = volume.adopted_generation.max(before.as_ref().map_or(0, |before| before.volume.adopted_generation));
        let volume = Arc::new(Volume { adopted_generation, operation: None, is_held: false, ..volume.clone() });
        let same_generation = before.as_ref().filter(|before| before.volume.generation() == volume.generation());
        let seen_at = seen_at.max(same_generation.map_or(0, |before| before.seen_at));
        let record = CopyRecord { volume, seen_at, replaced_by: before.as_ref().map_or(0, |before| before.replaced_by), copied_at: None };
        if before.as_ref() == Some(&record) { Ok(()) } else { self.write(record.volume.copy, record) }
    }

    /// Writes the record of a standby's copy, unless a complete or retired copy has this number.
    pub fn put_received(&self, number: u32, mut record: CopyRecord) -> io::Result<()> {
        let _writing = lock(&self.writing);
        let key = (record.volume.id, number);
        // An adoption takes the volume's path from the record.
        let path = self.store.image(record.volume.id).directory.join(number.to_string());
        let status = VolumeStatus::Ready { path: path.to_string_lossy().into(), size: record.volume.size() };
        record.volume = Arc::new(Volume { status, operation: None, is_held: false, conflict: None, ..Volume::clone(&record.volume) });
        if self.get(key).as_ref() == Some(&record) || self.keys_of(record.volume.id).contains(&key) {
            return Ok(());
        }
        self.write(number, record)
    }

    /// Marks the copies whose records are older than this node has reported them. Each start of the agent renews a record, so they are on
    /// an earlier copy of the disk, such as the directory below a mount point.
    pub fn mark_rolled_back(&self, reported: &[VolumeCopy]) -> io::Result<()> {
        let age = |record: &CopyRecord| (record.volume.generation(), record.seen_at);
        for (key, newer) in reported.iter().filter_map(|copy| Some((copy.key(), copy.record.as_ref()?))) {
            if *newer.volume.plugin == *MKDIR_PLUGIN
                && self.store.check_disk().is_ok()
                && self.get(key).is_some_and(|own| age(&own) < age(newer))
            {
                self.mark_replaced(key, newer.volume.generation().saturating_add(1))?;
            }
        }
        Ok(())
    }

    pub fn mark_replaced(&self, key: CopyKey, replaced_by: u32) -> io::Result<()> {
        let _writing = lock(&self.writing);
        let outdated = self.get(key).filter(|record| record.replaced_by < replaced_by);
        outdated.map_or(Ok(()), |record| self.write(key.1, CopyRecord { replaced_by, ..record }))
    }

    /// A record of a built-in volume that is left behind does no harm: only copies that exist are reported.
    pub fn remove(&self, key: CopyKey) {
        self.files(key).iter().for_each(|file| _ = fs::remove_file(file));
    }

    /// The copies of a built-in volume, retired ones included.
    pub fn keys_of(&self, id: VolumeId) -> Vec<CopyKey> {
        let retired = self.store.retired_of(id).into_iter().map(|retired| retired.copy);
        self.store.copies(id).into_iter().chain(retired).map(|number| (id, number)).collect()
    }

    fn files(&self, (id, number): CopyKey) -> [PathBuf; 2] {
        [&self.store.records(), &self.external].map(|directory| directory.join(format!("{id}.{number}")))
    }

    fn file(&self, volume: &Volume, number: u32) -> PathBuf {
        let [built_in, external] = self.files((volume.id, number));
        if *volume.plugin == *MKDIR_PLUGIN { built_in } else { external }
    }

    pub fn write(&self, number: u32, record: CopyRecord) -> io::Result<()> {
        let file = self.file(&record.volume, number);
        if let Some(directory) = file.parent().filter(|directory| !directory.exists()) {
            fs::create_dir(directory)?;
            File::open(directory.join(".."))?.sync_all()?;
        }
        let bytes = pannier_codec::encode(&StoredRecord(record)).map_err(io::Error::other)?;
        atomic_file::write(&file, &bytes, Mode::Private, Durability::Synced)
    }
}

/// A copy with a damaged record is listed without one, and gets a new one when it is used.
fn read(file: &Path) -> Option<CopyRecord> {
    pannier_codec::decode::<StoredRecord>(&fs::read(file).ok()?).ok().map(|stored| stored.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::NodeId;
    use pannier_strict_disk::StrictDisk;
    use pannier_util::clock::Timestamp;

    const KEY: CopyKey = (VolumeId(1), 0);

    #[test]
    fn each_change_of_a_record_survives_a_power_cut() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records::new(&NodeConfig::new(directory.path().to_owned()));
        records.store.make_root().unwrap();
        let Some(disk) = StrictDisk::watch(directory.path()) else { return };

        records.put(&Volume::new(KEY.0, "default".into(), "db".into(), NodeId(1), Timestamp(1)), 7).unwrap();
        disk.cut_power();
        assert_eq!(records.get(KEY).unwrap().seen_at, 7);

        records.mark_replaced(KEY, 3).unwrap();
        disk.cut_power();
        assert_eq!(records.get(KEY).unwrap().replaced_by, 3);
    }

    fn empty_records() -> (tempfile::TempDir, Records) {
        let directory = tempfile::tempdir().unwrap();
        let config = NodeConfig::new(directory.path().to_owned());
        fs::create_dir_all(config.client_dir()).unwrap();
        let records = Records::new(&config);
        records.store.make_root().unwrap();
        (directory, records)
    }

    fn volume(generation: u32) -> Volume {
        let new = Volume::new(KEY.0, "default".into(), "db".into(), NodeId(1), Timestamp(1));
        Volume { plugin: MKDIR_PLUGIN.into(), adopted_generation: generation, ..new }
    }

    fn record(volume: Volume, seen_at: u64) -> CopyRecord {
        CopyRecord { volume: Arc::new(volume), seen_at, replaced_by: 0, copied_at: None }
    }

    fn busy(volume: Volume) -> Volume {
        Volume { operation: Some(pannier_model::volume::VolumeOperation::Purge), is_held: true, ..volume }
    }

    #[test]
    fn an_older_state_does_not_roll_a_record_back() {
        let (_directory, records) = empty_records();
        records.put(&volume(3), 20).unwrap();
        records.mark_replaced(KEY, 5).unwrap();
        records.put(&busy(volume(0)), 10).unwrap();
        records.mark_replaced(KEY, 4).unwrap();
        assert_eq!(records.get(KEY), Some(CopyRecord { replaced_by: 5, ..record(volume(3), 20) }));
        assert_eq!(records.generation(KEY), Some(3));

        records.put(&volume(6), 11).unwrap();
        assert_eq!(records.get(KEY).unwrap().seen_at, 11, "a new generation has its own indexes");
    }

    #[test]
    fn a_row_is_contradicted_if_its_copy_was_replaced_later() {
        for (recorded, replaced_by, in_row, expected) in [(2, 0, 2, false), (2, 3, 2, true), (2, 3, 3, false), (4, 3, 2, false)] {
            let (_directory, records) = empty_records();
            assert!(!records.are_newer_than(&volume(in_row)));
            records.write(KEY.1, CopyRecord { replaced_by, ..record(volume(recorded), 7) }).unwrap();
            assert_eq!(records.are_newer_than(&volume(in_row)), expected, "{recorded} {replaced_by} {in_row}");
        }
    }

    #[test]
    fn a_deletion_is_contradicted_if_the_copy_was_used_after_it() {
        let (_directory, records) = empty_records();
        records.put(&volume(0), 7).unwrap();
        let deleted = |modify_index| Volume { deleted_at: Some(Timestamp(2)), modify_index, ..volume(0) };
        assert!(records.are_newer_than(&deleted(6)));
        assert!(!records.are_newer_than(&deleted(7)));
    }

    #[test]
    fn a_received_copy_does_not_take_the_record_of_a_complete_or_retired_one() {
        let (_directory, records) = empty_records();
        records.store.stage(KEY.0, KEY.1).unwrap();
        records.store.commit_synced(KEY.0, KEY.1).unwrap();
        records.put(&volume(0), 7).unwrap();
        records.put_received(KEY.1, record(volume(0), 9)).unwrap();
        records.store.retire(KEY.0, KEY.1, Timestamp(1)).unwrap();
        records.put_received(KEY.1, record(volume(0), 9)).unwrap();
        assert_eq!(records.get(KEY), Some(record(volume(0), 7)));
    }

    #[test]
    fn the_record_of_a_received_copy_has_its_own_path_and_no_operation() {
        let (_directory, records) = empty_records();
        let original = Volume { conflict: Some("two copies".into()), ..busy(volume(0)) };
        records.put_received(4, record(original, 9)).unwrap();
        let path = records.store.image(KEY.0).directory.join("4");
        let status = VolumeStatus::Ready { path: path.to_string_lossy().into(), size: 0 };
        assert_eq!(records.get((KEY.0, 4)), Some(record(Volume { status, ..volume(0) }, 9)));
    }

    #[test]
    fn a_built_in_copy_counts_as_replaced_if_its_record_is_older_than_the_last_report() {
        for (plugin, generation, seen_at, replaced_by) in
            [(MKDIR_PLUGIN, 2, 8, 3), (MKDIR_PLUGIN, 3, 1, 4), (MKDIR_PLUGIN, 2, 7, 0), (MKDIR_PLUGIN, 1, 9, 0), ("zfs", 2, 8, 0)]
        {
            let (_directory, records) = empty_records();
            let of_plugin = |generation| Volume { plugin: plugin.into(), ..volume(generation) };
            records.put(&of_plugin(2), 7).unwrap();
            let record = Some(record(of_plugin(generation), seen_at));
            records.mark_rolled_back(&[VolumeCopy { volume: KEY.0, number: KEY.1, path: "".into(), retired_at: None, record }]).unwrap();
            assert_eq!(records.get(KEY).unwrap().replaced_by, replaced_by, "{plugin} {generation} {seen_at}");
        }
    }

    #[test]
    fn the_records_of_other_plugins_are_listed_until_they_are_removed() {
        let (_directory, records) = empty_records();
        let external = Volume { id: VolumeId(2), plugin: "zfs".into(), ..volume(0) };
        let key = (external.id, external.copy);
        records.put(&volume(0), 7).unwrap();
        records.put(&external, 7).unwrap();
        fs::copy(records.file(&external, key.1), records.external.join("stray")).unwrap();
        assert_eq!(records.external(), [record(external, 7)]);

        records.remove(key);
        assert_eq!(records.external(), []);
        assert!(records.get(KEY).is_some());
    }
}
