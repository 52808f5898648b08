//! Locks between our operations and restic's.

use std::io::Write as _;
use std::process::Stdio;

use super::*;
use crate::BackupError;
use crate::key::json;
use crate::lock::{Access, LockFile};
use crate::store::Kind;

#[test]
fn restic_respects_our_locks() {
    if !has("restic") {
        return;
    }
    let fixture = Fixture::new();
    for (access, command) in [(Access::Shared, "prune"), (Access::Exclusive, "snapshots")] {
        let lock = fixture.repository.lock(access).unwrap();
        lock.renew().unwrap();
        let output = fixture.restic(&[command]).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("already locked"), "{output:?}");
    }
    run(fixture.restic(&["prune"]));
}

#[test]
fn lock_of_restic_stops_a_prune_until_restic_is_killed() {
    if !has("restic") {
        return;
    }
    let fixture = Fixture::new();
    let mut child = fixture.restic(&["backup", "--stdin"]).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    // More than a pipe holds. restic reads only when it has the lock.
    child.stdin.as_mut().unwrap().write_all(&vec![0; 2 << 20]).unwrap();
    let refused = fixture.repository.prune(TAG, &LAST, &Progress::default());
    let shared = fixture.repository.lock(Access::Shared).map(drop);
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(matches!(refused, Err(BackupError::Locked { pid, .. }) if pid as u32 == child.id()), "{refused:?}");
    assert_eq!(shared, Ok(()));
    fixture.repository.prune(TAG, &LAST, &Progress::default()).unwrap();
    assert_eq!(fixture.repository.store.list(Kind::Lock).unwrap(), []);
}

#[test]
fn only_stale_locks_are_removed() {
    let repository = &Fixture::new().repository;
    let own = || LockFile::new(Access::Exclusive);
    let remote = || LockFile { hostname: "elsewhere".to_owned(), pid: i32::MAX, ..own() };
    let old = (jiff::Timestamp::now() - Duration::from_secs(31 * 60)).to_string();
    let ahead = (jiff::Timestamp::now() + Duration::from_secs(31 * 60)).to_string();
    for (file, is_stale) in [
        (own(), false),
        (remote(), false),
        (LockFile { time: old, ..remote() }, true),
        (LockFile { time: ahead, ..remote() }, true),
        (LockFile { pannier_process: 1, pannier_writer: false, ..own() }, true),
        (LockFile { pannier_process: 1, ..remote() }, true),
        (LockFile { pannier_process: 1, pannier_writer: false, ..remote() }, false),
    ] {
        let id = repository.store.save(Kind::Lock, repository.key.encrypt(&json(&file))).unwrap();
        assert_eq!(repository.lock(Access::Shared).is_ok(), is_stale);
        assert_eq!(repository.store.list(Kind::Lock).unwrap().len(), usize::from(!is_stale));
        repository.store.remove(&Kind::Lock.path(&id)).unwrap();
    }
}

#[test]
fn prune_leaves_the_lock_of_a_later_backup() {
    let repository = &Fixture::new().repository;
    let file = LockFile { hostname: "elsewhere".to_owned(), pannier_process: 1, ..LockFile::new(Access::Shared) };
    repository.store.save(Kind::Lock, repository.key.encrypt(&json(&file))).unwrap();
    assert!(matches!(repository.prune(TAG, &LAST, &Progress::default()), Err(BackupError::Locked { .. })));
}

#[test]
fn backup_whose_lock_was_removed_is_not_committed() {
    let fixture = Fixture::new();
    let mut backup = fixture.begin();
    backup.pass().unwrap();
    pannier_files::removal::remove_tree(fixture.path("repository/locks")).unwrap();
    assert_eq!(backup.commit(), Err(BackupError::LockLost));
}

#[test]
fn restore_neither_waits_for_a_lock_nor_removes_it() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let (snapshot, repository) = (fixture.back_up(), &fixture.repository);
    let file = LockFile { hostname: "elsewhere".to_owned(), pannier_process: 1, ..LockFile::new(Access::Exclusive) };
    repository.store.save(Kind::Lock, repository.key.encrypt(&json(&file))).unwrap();
    fixture.assert_restores_source(&snapshot);
    assert_eq!(repository.store.list(Kind::Lock).unwrap().len(), 1);
}

#[test]
fn holder_of_a_removed_lock_removes_nothing() {
    let fixture = Fixture::new();
    let lock = fixture.repository.lock(Access::Exclusive).unwrap();
    fs::rename(fixture.path("repository/locks"), fixture.path("locks")).unwrap();
    assert_eq!([lock.renew(), lock.remove("config")], [Err(BackupError::LockLost), Err(BackupError::LockLost)]);
    assert!(fixture.path("repository/config").exists());
}
