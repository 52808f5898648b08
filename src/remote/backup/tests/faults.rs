//! Damaged files, and targets that fail.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use bytes::Bytes;

use super::*;
use crate::BackupError;
use crate::error::Result;
use crate::store::{Kind, Store};

/// Refuses all changes after a number of them. It leaves what a killed process leaves.
struct Failing {
    store: Arc<dyn Store>,
    changes: AtomicI32,
    /// The path of a file that is listed, but not found.
    hidden: String,
}

impl Failing {
    fn repository(fixture: &Fixture, changes: i32) -> Repository {
        let mut repository = Repository::open(&fixture.target, PASSWORD).unwrap();
        repository.store = Arc::new(Self { store: repository.store.clone(), changes: AtomicI32::new(changes), hidden: String::new() });
        repository
    }

    fn change(&self) -> Result<()> {
        if self.changes.fetch_sub(1, Ordering::Relaxed) > 0 { Ok(()) } else { Err(full()) }
    }
}

impl Store for Failing {
    fn files(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        self.store.files(directory)
    }

    fn directories(&self, parent: &str) -> Result<Vec<String>> {
        self.store.directories(parent)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        if path == self.hidden { Ok(None) } else { self.store.read(path, range) }
    }

    fn write(&self, path: &str, content: Bytes) -> Result<()> {
        self.change().and_then(|()| self.store.write(path, content))
    }

    fn remove(&self, path: &str) -> Result<()> {
        self.change().and_then(|()| self.store.remove(path))
    }
}

fn full() -> BackupError {
    BackupError::Full("the target".to_owned())
}

fn unlock(fixture: &Fixture) {
    let _ = pannier_files::removal::remove_tree(fixture.path("repository/locks"));
}

#[test]
fn backup_that_ends_at_any_step_leaves_no_snapshot() {
    for changes in 0.. {
        let fixture = Fixture::new();
        fixture.write("file", "first");
        let repository = Failing::repository(&fixture, changes);
        let result = repository.begin_backup(fixture.options(), &Progress::default()).and_then(|mut backup| {
            backup.pass()?;
            fixture.write("file", "second");
            backup.final_pass()?;
            backup.commit()
        });
        let Err(error) = result else { return assert!(changes >= 8) };
        assert_eq!((error, fixture.repository.snapshots().unwrap()), (full(), Vec::new()));
        unlock(&fixture);
        let snapshot = fixture.back_up();
        fixture.repository.prune(TAG, &LAST, &Progress::default()).unwrap();
        fixture.assert_restores_source(&snapshot);
    }
}

#[test]
fn prune_that_ends_at_any_step_loses_nothing() {
    for changes in 0.. {
        let fixture = Fixture::new();
        fixture.write("stays", noise(1, 8000));
        fixture.write("changes", noise(2, 8000));
        fixture.back_up();
        fixture.write("changes", "second");
        let snapshot = fixture.back_up();
        let result = Failing::repository(&fixture, changes).prune(TAG, &LAST, &Progress::default());
        unlock(&fixture);
        fixture.repository.verify(ALL, &Progress::default()).unwrap();
        fixture.repository.prune(TAG, &LAST, &Progress::default()).unwrap();
        fixture.repository.verify(ALL, &Progress::default()).unwrap();
        fixture.assert_restores_source(&snapshot);
        assert!(fixture.repository.store.list(Kind::Pack).unwrap().iter().map(|(_, size)| size).sum::<u64>() < 10_000);
        if result.is_ok() {
            return assert!(changes >= 7);
        }
    }
}

#[test]
fn prune_fails_if_a_listed_snapshot_is_not_found() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let snapshot = fixture.back_up();
    let (id, _) = fixture.repository.store.list(Kind::Snapshot).unwrap()[0];
    let mut repository = Repository::open(&fixture.target, PASSWORD).unwrap();
    let hidden = Kind::Snapshot.path(&id);
    repository.store = Arc::new(Failing { store: repository.store.clone(), changes: AtomicI32::new(i32::MAX), hidden });
    assert_eq!(repository.prune(TAG, &LAST, &Progress::default()), Err(BackupError::UnreadableSnapshot(Kind::Snapshot.path(&id))));
    fixture.assert_restores_source(&snapshot);
}

#[test]
fn full_target_can_be_restored_from() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let snapshot = fixture.back_up();
    Failing::repository(&fixture, 0).restore(&snapshot.id, &fixture.path("new"), &Progress::default()).unwrap();
    assert_eq!(describe(&fixture.path("new")), describe(&fixture.source));
}

#[test]
fn damage_of_any_file_is_reported() {
    let fixture = Fixture::new();
    fixture.write("directory/file", noise(1, 8000));
    let snapshot = fixture.back_up();
    let progress = Progress::default();
    for kind in [Kind::Pack, Kind::Index, Kind::Snapshot] {
        for (id, _) in fixture.repository.store.list(kind).unwrap() {
            let path = fixture.path("repository").join(kind.path(&id));
            let content = fs::read(&path).unwrap();
            let mut flipped = content.clone();
            flipped[20] ^= 1;
            for damaged in [&flipped[..], &content[..40], &[]] {
                fs::write(&path, damaged).unwrap();
                let restored = fixture.repository.restore(&snapshot.id, tempfile::tempdir().unwrap().path(), &progress);
                assert_eq!(restored.is_ok(), kind == Kind::Index);
                for error in restored.err().into_iter().chain([fixture.repository.verify(ALL, &progress).unwrap_err()]) {
                    assert!(error.is_damage() && error.to_string().contains(&kind.path(&id)), "{error}");
                }
            }
            fs::write(&path, content).unwrap();
        }
    }
    let read_bytes = |round, parts| fixture.repository.verify(Share { round, parts }, &progress).unwrap().read_bytes;
    assert_eq!((7..10).map(|round| read_bytes(round, 3)).sum::<u64>(), read_bytes(0, 1));
}

#[test]
fn nothing_is_pruned_until_a_missing_pack_is_back() {
    let fixture = Fixture::new();
    fixture.write("file", "first");
    fixture.back_up();
    fixture.write("file", noise(1, 8000));
    let snapshot = fixture.back_up();
    let mut backup = fixture.begin();
    backup.pass().unwrap();
    let (largest, _) = fixture.repository.store.list(Kind::Pack).unwrap().into_iter().max_by_key(|(_, size)| *size).unwrap();
    let path = fixture.path("repository").join(Kind::Pack.path(&largest));
    fs::rename(&path, fixture.path("aside")).unwrap();

    assert_eq!(fixture.begin().pass(), Err(Kind::Pack.missing(&largest)));
    assert_eq!(backup.commit(), Err(Kind::Pack.missing(&largest)));
    fixture.repository.repair(&Progress::default()).unwrap();
    let refused = fixture.repository.prune(TAG, &LAST, &Progress::default());
    assert!(matches!(&refused, Err(BackupError::LacksData { ids, .. }) if *ids == [&snapshot.id[..8]]), "{refused:?}");
    assert_eq!(fixture.repository.snapshots().unwrap().len(), 2);

    fs::rename(fixture.path("aside"), path).unwrap();
    fixture.assert_restores_source(&snapshot);
    fixture.repository.repair(&Progress::default()).unwrap();
    fixture.assert_valid();
}

#[test]
fn repair_keeps_the_intact_blobs_of_a_damaged_pack() {
    let fixture = Fixture::new();
    fixture.write("stays", "content");
    fixture.write("goes", noise(1, 8000));
    fixture.back_up();
    fs::remove_file(fixture.source.join("goes")).unwrap();
    let (snapshot, store) = (fixture.back_up(), &fixture.repository.store);
    let path = Kind::Pack.path(&store.list(Kind::Pack).unwrap().into_iter().max_by_key(|(_, size)| *size).unwrap().0);
    let mut content = store.read(&path, None).unwrap().unwrap().to_vec();
    content[4000] ^= 1;
    store.write(&path, content.into()).unwrap();
    fixture.repository.repair(&Progress::default()).unwrap();
    fixture.repository.prune(TAG, &LAST, &Progress::default()).unwrap();
    fixture.assert_restores_source(&snapshot);
    fixture.assert_valid();
}

/// Confirms the writing of packs, but does not store them.
struct LosingPacks(Arc<dyn Store>);

impl Store for LosingPacks {
    fn files(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        self.0.files(directory)
    }

    fn directories(&self, parent: &str) -> Result<Vec<String>> {
        self.0.directories(parent)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        self.0.read(path, range)
    }

    fn write(&self, path: &str, content: Bytes) -> Result<()> {
        if path.starts_with(Kind::Pack.directory()) { Ok(()) } else { self.0.write(path, content) }
    }

    fn remove(&self, path: &str) -> Result<()> {
        self.0.remove(path)
    }
}

#[test]
fn prune_keeps_the_old_packs_if_the_target_has_lost_the_new_ones() {
    let fixture = Fixture::new();
    fixture.write("stays", noise(1, 8000));
    fixture.write("changes", noise(2, 8000));
    fixture.back_up();
    fixture.write("changes", "second");
    fixture.back_up();
    let packs = || BTreeMap::from_iter(fixture.repository.store.list(Kind::Pack).unwrap());
    let before = packs();
    let mut repository = Repository::open(&fixture.target, PASSWORD).unwrap();
    repository.store = Arc::new(LosingPacks(repository.store.clone()));
    assert!(repository.prune(TAG, &LAST, &Progress::default()).unwrap_err().is_damage());
    assert_eq!(packs(), before);
}
