use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use crate::mkdir::{self, Options};
use crate::{Store, VolumeError, identity, usage};
use pannier_model::{Text, VolumeId};
use pannier_util::clock::Timestamp;

const ID: VolumeId = VolumeId(7);

fn options(name: &str, value: &str) -> Result<Options, VolumeError> {
    Options::parse(&BTreeMap::from([(Text::from(name), Text::from(value))]))
}

#[test]
fn a_copy_exists_only_after_its_commit_and_every_step_can_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::new(dir.path().join("volumes"));
    fs::write(store.stage(ID, 2).unwrap().join("rows"), "1").unwrap();
    assert!(store.stage(ID, 2).unwrap().join("rows").exists());
    assert!(matches!(store.existing(ID, 2), Err(VolumeError::Missing(_))));
    let path = store.commit(ID, 2).unwrap();
    assert_eq!(store.commit(ID, 2).unwrap(), path);
    assert!(matches!(store.stage(ID, 2), Err(VolumeError::Exists(_))));
    assert_eq!(mkdir::create(&store, ID, 2, Options::default()).unwrap(), path);
    assert_eq!(store.copies(ID), [2]);

    let now = Timestamp(5_000_000_000);
    store.retire(ID, 2, now).unwrap();
    store.retire(ID, 2, now).unwrap();
    assert!(store.copies(ID).is_empty());
    let [retired] = &store.retired_of(ID)[..] else { panic!("one retired copy") };
    assert_eq!((retired.copy, retired.retired_at), (2, now));
    assert!(retired.path.join("rows").exists());
    store.remove_retired(retired).unwrap();
    assert!(store.volumes().is_empty());
}

#[test]
fn links_are_neither_measured_nor_purged() {
    let dir = tempfile::tempdir().unwrap();
    let (store, outside) = (Store::new(dir.path().join("volumes")), dir.path().join("outside"));
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("large"), vec![1; 4 << 20]).unwrap();
    let path = mkdir::create(&store, ID, 0, Options::default()).unwrap();
    symlink(&outside, path.join("link")).unwrap();
    fs::create_dir(path.join("sub")).unwrap();
    fs::write(path.join("sub/a"), vec![1; 1 << 20]).unwrap();
    fs::hard_link(path.join("sub/a"), path.join("b")).unwrap();
    fs::File::create(path.join("hole")).unwrap().set_len(1 << 30).unwrap();
    assert_eq!(usage::measure(&path).unwrap() >> 20, 1);
    store.purge(ID).unwrap();
    assert!(outside.join("large").exists());
    assert_eq!(usage::measure(&path), None);
}

#[test]
fn parameters_of_mkdir_are_checked() {
    let dir = tempfile::tempdir().unwrap();
    let path = mkdir::create(&Store::new(dir.path().to_owned()), ID, 0, options("mode", "0751").unwrap()).unwrap();
    assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o7777, 0o751);
    for (name, value, expected) in [("mode", "rwx", "octal"), ("mode", "17777", "octal"), ("uid", "web", "a number")] {
        assert!(options(name, value).unwrap_err().to_string().contains(expected), "{name} = {value}");
    }
}

#[test]
fn another_directory_is_accepted_only_when_the_record_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (path, record) = (dir.path().join("data"), dir.path().join("records/7"));
    assert!(matches!(identity::check(&path, &record), Err(VolumeError::Missing(_))));
    fs::create_dir(&path).unwrap();
    identity::check(&path, &record).unwrap();
    identity::check(&path, &record).unwrap();
    fs::rename(&path, dir.path().join("unmounted")).unwrap();
    fs::create_dir(&path).unwrap();
    fs::write(path.join("stray"), "").unwrap();
    assert!(matches!(identity::check(&path, &record), Err(VolumeError::Replaced { .. })));
    fs::remove_file(&record).unwrap();
    identity::check(&path, &record).unwrap();
}

#[test]
fn a_restore_retires_only_the_copy_that_it_replaces_and_only_after_its_success() {
    let dir = tempfile::tempdir().unwrap();
    let (store, now) = (Store::new(dir.path().to_owned()), Timestamp(0));
    for copy in [1, 2, 5] {
        mkdir::create(&store, ID, copy, Options::default()).unwrap();
    }
    assert!(matches!(store.in_use(ID, 0), Err(VolumeError::Superseded { newer, .. }) if newer == store.path(ID, 5)));
    store.stage_restore(ID, 5).unwrap();
    store.discard_staging(ID, 5).unwrap();
    store.stage_restore(ID, 9).unwrap();
    store.commit_restore(ID, 9, Some(1), now).unwrap();
    assert_eq!(store.retired_of(ID), []);
    store.retire_replaced(ID, 9, now).unwrap();
    assert_eq!(store.retired_of(ID).iter().map(|retired| retired.copy).collect::<Vec<_>>(), [1]);
}

#[test]
fn an_abandoned_restore_is_removed_and_complete_copies_stay() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::new(dir.path().to_owned());
    mkdir::create(&store, ID, 1, Options::default()).unwrap();
    let staging = store.stage_restore(ID, 2).unwrap();
    fs::write(staging.join("part"), "data").unwrap();
    store.discard_abandoned(|_, copy| copy == 2).unwrap();
    assert!(staging.join("part").exists());
    store.discard_abandoned(|_, copy| copy == 3).unwrap();
    assert_eq!(crate::store::names(&store.directory(ID)), ["1"]);
}

#[test]
fn only_the_copy_that_was_moved_is_overwritten_when_its_volume_returns() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::new(directory.path().to_owned());
    let (id, now) = (VolumeId(1), Timestamp(0));
    for copy in [1, 2] {
        fs::write(store.stage(id, copy).unwrap().join("data"), copy.to_string()).unwrap();
        store.commit(id, copy).unwrap();
    }
    store.retire(id, 1, now).unwrap();
    store.retire_moved(id, 2, 3, now).unwrap();

    assert!(!store.stage_predecessor(id, 4, 5).unwrap());
    assert!(store.stage_predecessor(id, 3, 5).unwrap());
    assert_eq!(fs::read_to_string(store.staging_path(id, 5).join("data")).unwrap(), "2");
    assert_eq!(store.retired_of(id).iter().map(|retired| retired.copy).collect::<Vec<_>>(), [1]);
}

#[test]
fn a_committed_copy_and_its_retirement_survive_a_power_cut() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::new(directory.path().join("volumes"));
    let Some(disk) = pannier_strict_disk::StrictDisk::watch(directory.path()) else { return };
    let id = VolumeId(1);
    fs::write(store.stage(id, 1).unwrap().join("sales"), "42").unwrap();
    let path = store.commit(id, 1).unwrap();
    disk.cut_power();
    assert_eq!(fs::read_to_string(path.join("sales")).unwrap(), "42");

    store.retire(id, 1, Timestamp(1)).unwrap();
    disk.cut_power();
    assert!(store.copies(id).is_empty());
    assert_eq!(store.retired_of(id).len(), 1);
}
