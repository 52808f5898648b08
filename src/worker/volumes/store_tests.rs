//! What the store refuses, and what it leaves alone.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

use crate::{Store, VolumeError, btrfs};
use pannier_files::removal::{Protection, remove_tree};
use pannier_model::VolumeId;
use pannier_util::clock::Timestamp;
use pannier_util::skipped::skipped;

const ID: VolumeId = VolumeId(7);
const NOW: Timestamp = Timestamp(5_000_000_000);

/// A store in `disk/volumes` that was never used.
fn guarded_store() -> (TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::guarded(directory.path().join("disk/volumes"), directory.path().join("agent/record"));
    (directory, store)
}

fn add_copy(store: &Store, copy: u32, content: &str) -> PathBuf {
    fs::write(store.stage(ID, copy).unwrap().join("data"), content).unwrap();
    store.commit_synced(ID, copy).unwrap()
}

fn content(copy: &Path) -> String {
    fs::read_to_string(copy.join("data")).unwrap()
}

fn protect(path: &Path) -> Protection {
    Protection::new([path.canonicalize().unwrap()])
}

/// Hides the later mounts of this thread from the machine. Returns false if the test must be skipped.
fn isolate_mounts() -> bool {
    if let Err(error) = unshare(CloneFlags::CLONE_NEWNS) {
        skipped(format!("volumes on mounts: needs a mount namespace ({error})"));
        return false;
    }
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
    true
}

#[track_caller]
fn assert_disk_missing(result: Result<(), VolumeError>) {
    let error = result.unwrap_err();
    assert!(matches!(error, VolumeError::DiskMissing { .. }), "{error}");
}

#[test]
fn a_store_is_refused_until_its_disk_is_back() {
    let (directory, store) = guarded_store();
    add_copy(&store, 1, "sales");
    let away = directory.path().join("away");
    fs::rename(store.root(), &away).unwrap();
    store.open(true).unwrap();
    fs::create_dir(store.root()).unwrap();

    assert_disk_missing(store.open(true));
    assert_disk_missing(store.check_disk());
    assert_disk_missing(store.mount(ID, 1));
    assert_disk_missing(store.stage(ID, 1).map(drop));
    assert_disk_missing(store.retire(ID, 1, NOW));
    assert_disk_missing(store.purge(ID));

    fs::rename(&away, store.root()).unwrap();
    assert_eq!(content(&store.in_use(ID, 1).unwrap()), "sales");
}

#[test]
fn a_copy_of_the_store_from_before_the_last_start_is_refused() {
    let (_directory, store) = guarded_store();
    store.make_root().unwrap();
    let counter = store.root().join("starts");
    let earlier = fs::read(&counter).unwrap();
    store.open(false).unwrap();
    store.check_disk().unwrap();
    fs::write(&counter, earlier).unwrap();
    assert_disk_missing(store.check_disk());
}

#[test]
fn a_store_without_a_record_may_be_missing_only_if_it_has_no_data() {
    let (_directory, store) = guarded_store();
    store.open(false).unwrap();
    store.check_disk().unwrap();
    assert!(!store.root().exists());

    store.open(true).unwrap();
    assert_disk_missing(store.check_disk());
}

#[test]
fn an_unused_store_remembers_that_it_has_a_disk_of_its_own() {
    if !isolate_mounts() {
        return;
    }
    let (directory, store) = guarded_store();
    let disk = directory.path().join("disk");
    fs::create_dir(&disk).unwrap();
    mount(Some("tmpfs"), &disk, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    store.open(false).unwrap();
    umount(&disk).unwrap();
    assert_disk_missing(store.make_root());
}

#[test]
fn a_directory_that_was_replaced_while_a_task_used_it_is_refused() {
    for is_used in [false, true] {
        let (directory, store) = guarded_store();
        let path = add_copy(&store, 1, "sales");
        store.note_use(ID, 1, is_used).unwrap();
        fs::rename(&path, directory.path().join("earlier")).unwrap();
        fs::create_dir(&path).unwrap();
        match store.in_use(ID, 1) {
            Ok(_) => assert!(!is_used),
            Err(error) => assert!(is_used && matches!(error, VolumeError::Relocated { .. }), "{error}"),
        }
    }
}

#[test]
fn the_open_files_of_a_deleted_copy_can_be_saved() {
    if !isolate_mounts() {
        return;
    }
    // Mounts are found by the number of the copy, so no other test has this one.
    let copy = 99;
    let (directory, store) = guarded_store();
    let path = add_copy(&store, copy, "sales");
    store.in_use(ID, copy).unwrap();
    let target = directory.path().join("task");
    fs::create_dir(&target).unwrap();
    mount(Some(&path), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
    let output = File::options().append(true).open(target.join("data")).unwrap();
    let mut task = Command::new("cat").stdin(Stdio::piped()).stdout(output).spawn().unwrap();
    let before = store.deleted_files(ID, copy);
    remove_tree(&path).unwrap();
    let after = store.deleted_files(ID, copy);
    task.wait().unwrap();
    assert!(before.is_none());
    after.unwrap().save().unwrap();
    umount(&target).unwrap();

    fs::create_dir(&path).unwrap();
    let Err(VolumeError::Relocated { saved: Some(saved), .. }) = store.in_use(ID, copy) else { panic!("the copy is refused") };
    assert_eq!(content(&saved), "sales");
}

#[test]
fn a_copy_beside_the_image_is_used_without_the_image() {
    let (_directory, store) = guarded_store();
    let beside = add_copy(&store, 1, "sales");
    let image = store.image(ID);
    for name in ["1", "2"] {
        fs::create_dir_all(image.directory.join(name)).unwrap();
    }
    fs::write(image.file(), "damaged").unwrap();
    assert_eq!(store.images(), [ID]);
    assert_eq!(store.in_use(ID, 1).unwrap(), beside);
    assert_eq!(store.path(ID, 2), image.directory.join("2"));
}

#[test]
fn a_copy_in_an_image_keeps_its_data_when_it_is_staged_again_and_a_restore_begins_empty() {
    if let Err(problem) = btrfs::check_support() {
        return skipped(format!("volumes in images: {problem}"));
    }
    if !isolate_mounts() {
        return;
    }
    let (_directory, store) = guarded_store();
    let image = store.image(ID);
    store.stage_in_image(ID, 1).unwrap();
    fs::write(store.stage(ID, 1).unwrap().join("data"), "sales").unwrap();
    store.stage_in_image(ID, 1).unwrap();
    let path = store.commit(ID, 1).unwrap();
    assert!(image.has_subvolume(&path));
    store.stage_in_image(ID, 1).unwrap();
    assert!(!store.staging_path(ID, 1).exists());

    let restored = store.stage_restore_in_image(ID, 2, 0).unwrap();
    assert!(image.has_subvolume(&restored));
    assert_eq!(fs::read_dir(restored).unwrap().count(), 0);

    image.unmount().unwrap();
    assert_eq!(content(&store.in_use(ID, 1).unwrap()), "sales");
    store.purge(ID).unwrap();
}

#[test]
fn a_restore_is_refused_for_a_copy_that_has_a_record() {
    let (_directory, store) = guarded_store();
    add_copy(&store, 1, "sales");
    let records = store.root().join("records");
    fs::create_dir(&records).unwrap();
    fs::write(records.join(format!("{ID}.1")), "").unwrap();
    assert!(matches!(store.stage_restore(ID, 1), Err(VolumeError::StateIsOlder(_))));
    store.stage_restore(ID, 2).unwrap();
}

#[test]
fn an_incomplete_copy_is_discarded_unless_it_is_registered_as_a_volume() {
    let (_directory, store) = guarded_store();
    let staging = store.stage(ID, 1).unwrap();
    let protection = protect(&staging);
    assert!(store.discard_staging(ID, 1).is_err());
    assert!(store.stage_restore(ID, 1).is_err());
    drop(protection);
    store.discard_staging(ID, 1).unwrap();
    assert!(!staging.exists());
}

#[test]
fn an_unused_copy_begins_the_next_one_unless_that_has_begun_or_it_is_registered() {
    let (_directory, store) = guarded_store();
    let path = add_copy(&store, 1, "sales");
    store.stage(ID, 2).unwrap();
    store.restage(ID, 1, 2).unwrap();
    let protection = protect(&path);
    store.restage(ID, 1, 3).unwrap();
    assert_eq!(content(&path), "sales");

    drop(protection);
    store.restage(ID, 1, 3).unwrap();
    assert_eq!(content(&store.staging_path(ID, 3)), "sales");
}

#[test]
fn the_last_retired_copy_of_a_number_is_reinstated_and_replaces_none() {
    let (_directory, store) = guarded_store();
    for text in ["first", "second"] {
        add_copy(&store, 1, text);
        store.retire(ID, 1, NOW).unwrap();
    }
    add_copy(&store, 2, "another copy");
    store.retire(ID, 2, Timestamp(NOW.0 * 2)).unwrap();
    for _ in 0..2 {
        store.reinstate(ID, 1).unwrap();
        assert_eq!(content(&store.path(ID, 1)), "second");
        assert_eq!(store.retired_of(ID).len(), 2);
    }
}

#[test]
fn a_purge_leaves_what_is_registered_as_another_volume() {
    let (_directory, store) = guarded_store();
    let registered = add_copy(&store, 1, "registered");
    let other = add_copy(&store, 2, "other");
    let whole = protect(&store.directory(ID));
    store.purge(ID).unwrap();
    assert_eq!(content(&other), "other");

    drop(whole);
    let _protection = protect(&registered);
    store.purge(ID).unwrap();
    assert_eq!(store.copies(ID), [1]);
    assert_eq!(content(&registered), "registered");
}
