//! What pruning removes and rewrites, and what a verification reads.

use rustic_core::Id;
use rustic_core::repofile::IndexFile;

use super::*;
use crate::key::json;
use crate::reader::Reader;
use crate::store::Kind;

impl Fixture {
    fn files(&self, kind: Kind) -> BTreeMap<Id, u64> {
        self.repository.store.list(kind).unwrap().into_iter().collect()
    }

    fn save_index(&self, file: &IndexFile) -> Id {
        self.repository.store.save(Kind::Index, self.repository.key.encrypt(&json(file))).unwrap()
    }

    fn pack_bytes(&self) -> u64 {
        self.files(Kind::Pack).values().sum()
    }

    fn largest_pack(&self) -> Id {
        self.files(Kind::Pack).into_iter().max_by_key(|(_, size)| *size).unwrap().0
    }
}

#[test]
fn backups_with_another_tag_are_not_pruned() {
    let fixture = Fixture::new();
    for content in ["first", "second"] {
        fixture.write("file", content);
        fixture.back_up();
    }
    let before = [Kind::Pack, Kind::Index, Kind::Snapshot].map(|kind| fixture.files(kind));
    let pruned = fixture.repository.prune("another", &LAST, &Progress::default()).unwrap();
    assert_eq!((pruned.kept.len(), pruned.freed_bytes), (2, 0));
    assert_eq!([Kind::Pack, Kind::Index, Kind::Snapshot].map(|kind| fixture.files(kind)), before);
}

#[test]
fn a_pack_is_rewritten_only_if_more_than_a_quarter_of_it_is_unused() {
    for (unused_bytes, is_rewritten) in [(1600, false), (4000, true)] {
        let fixture = Fixture::new();
        fixture.write("stays", noise(1, 8000));
        fixture.write("goes", noise(2, unused_bytes));
        fixture.back_up();
        fs::remove_file(fixture.source.join("goes")).unwrap();
        let snapshot = fixture.back_up();
        let (pack, bytes) = (fixture.largest_pack(), fixture.pack_bytes());

        let pruned = fixture.repository.prune(TAG, &LAST, &Progress::default()).unwrap();
        assert_eq!(!fixture.files(Kind::Pack).contains_key(&pack), is_rewritten);
        assert_eq!(pruned.freed_bytes, bytes - fixture.pack_bytes());
        fixture.assert_restores_source(&snapshot);
    }
}

#[test]
fn a_backup_fails_its_check_if_it_lacks_a_pack() {
    let fixture = Fixture::new();
    fixture.write("file", noise(1, 8000));
    let snapshot = fixture.back_up();
    let check = || fixture.repository.check_snapshot(&snapshot.id, &Progress::default());
    assert_eq!(check(), Ok(()));
    let pack = fixture.largest_pack();
    fixture.repository.store.remove(&Kind::Pack.path(&pack)).unwrap();
    assert_eq!(check(), Err(Kind::Pack.missing(&pack)));
}

#[test]
fn consecutive_rounds_of_a_verification_read_each_pack_once() {
    let fixture = Fixture::new();
    fixture.write("file", noise(1, 8000));
    fixture.back_up();
    let verify = |round, parts| fixture.repository.verify(Share { round, parts }, &Progress::default());
    assert_eq!(verify(5, 0).unwrap().read_bytes, fixture.pack_bytes());

    let path = fixture.path("repository").join(Kind::Pack.path(&fixture.largest_pack()));
    let mut content = fs::read(&path).unwrap();
    content[4000] ^= 1;
    fs::write(&path, content).unwrap();
    assert_eq!((7..10).filter(|round| verify(*round, 3).is_err()).count(), 1);
}

#[test]
fn more_than_sixteen_small_packs_are_merged_although_all_are_needed() {
    let fixture = Fixture::new();
    let all = Retention { last: 100, ..LAST };
    // Each backup adds a pack of data and a pack of trees.
    for (numbers, expected) in [(0..8, 16), (8..9, 2)] {
        for number in numbers {
            fixture.write("file", noise(number, 64));
            fixture.back_up();
        }
        fixture.repository.prune(TAG, &all, &Progress::default()).unwrap();
        assert_eq!(fixture.files(Kind::Pack).len(), expected);
    }
    fixture.repository.verify(ALL, &Progress::default()).unwrap();
}

#[test]
fn more_than_sixteen_small_index_files_are_merged() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let snapshot = fixture.back_up();
    for (count, expected) in [(16, 16), (17, 1)] {
        for _ in fixture.files(Kind::Index).len()..count {
            fixture.save_index(&IndexFile::default());
        }
        fixture.repository.prune(TAG, &LAST, &Progress::default()).unwrap();
        assert_eq!(fixture.files(Kind::Index).len(), expected);
    }
    fixture.assert_restores_source(&snapshot);
}

#[test]
fn a_mark_for_deletion_is_removed_and_its_pack_stays_if_it_is_needed() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let snapshot = fixture.back_up();
    let reader = Reader::new(&fixture.repository, &fixture.repository.backend(&Progress::default())).unwrap();
    let (index, _) = fixture.files(Kind::Index).pop_first().unwrap();
    let packs_to_delete = reader.index_file(index).unwrap().packs;
    let marks = fixture.save_index(&IndexFile { packs_to_delete, ..IndexFile::default() });

    fixture.repository.prune(TAG, &LAST, &Progress::default()).unwrap();
    assert!(!fixture.files(Kind::Index).contains_key(&marks));
    fixture.assert_restores_source(&snapshot);
}

#[test]
fn a_large_index_is_split_into_several_files() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    fixture.back_up();
    let reader = Reader::new(&fixture.repository, &fixture.repository.backend(&Progress::default())).unwrap();
    let (index, _) = fixture.files(Kind::Index).pop_first().unwrap();
    let small = reader.index_file(index).unwrap().packs.remove(0);
    let mut large = small.clone();
    large.blobs = vec![small.blobs[0]; 20_000];
    fixture.repository.store.remove(&Kind::Index.path(&index)).unwrap();

    fixture.repository.write_index(vec![small, large]).unwrap();
    assert_eq!(fixture.files(Kind::Index).len(), 2);
}
