//! restic reads what we write, and we read what it writes.

use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, lchown, symlink};
use std::os::unix::net::UnixListener;
use std::time::UNIX_EPOCH;

use rustix::fs::{CWD, FileType, Mode, XattrFlags, mknodat, setxattr};

use super::*;
use crate::BackupError;
use crate::key::StoredKey;
use crate::store::Kind;

const SPARSE_BYTES: u64 = 5 << 20;

fn write_every_kind(fixture: &Fixture) {
    let path = |name: &str| fixture.source.join(name);
    fixture.write("a/b/large", noise(1, 1_300_000));
    fixture.write("a.txt", "sorted after the content of a");
    fixture.write("empty", "");
    fixture.write("graph.json", "{\"nodes\":[]}\n");
    fs::create_dir(path("nothing")).unwrap();
    fs::write(fixture.source.join(OsStr::from_bytes(b"\xff \"quoted\\\n\x01\xc3\xa4")), "odd name").unwrap();
    fs::hard_link(path("a.txt"), path("a/link")).unwrap();
    symlink("../../outside", path("a/out")).unwrap();
    symlink(OsStr::from_bytes(b"/\xfe"), path("odd link")).unwrap();
    mknodat(CWD, path("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    let sparse = File::create(path("sparse")).unwrap();
    sparse.set_len(SPARSE_BYTES).unwrap();
    sparse.write_all_at(b"middle", 3_000_000).unwrap();
    sparse.set_modified(UNIX_EPOCH - Duration::from_millis(1500)).unwrap();
    for name in ["", "a", "a.txt"] {
        if setxattr(path(name), "user.note", b"\0\xff", XattrFlags::empty()).is_err() {
            skipped("extended attributes in backups: the file system has none");
        }
    }
    if rustix::process::geteuid().is_root() {
        for name in ["", "a/b", "a/b/large", "a/out"] {
            lchown(path(name), Some(70), Some(4321)).unwrap();
        }
        fs::set_permissions(path("empty"), Permissions::from_mode(0o0)).unwrap();
    }
    for (name, mode) in [("", 0o750), ("a/b", 0o3775), ("a/b/large", 0o4555)] {
        fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
    }
}

#[test]
fn every_kind_of_entry_is_restored_by_us_and_by_restic() {
    let fixture = Fixture::new();
    drop(UnixListener::bind(fixture.source.join("socket")).unwrap());
    write_every_kind(&fixture);
    let mut expected = describe(&fixture.source);
    expected.remove(Path::new("socket"));
    let mut backup = fixture.begin();
    backup.final_pass().unwrap();
    let snapshot = backup.commit().unwrap();
    assert_eq!((snapshot.files, snapshot.hostname.as_str(), snapshot.tags.concat().as_str()), (10, "node", "tag"));
    assert!((1_300_000..1_400_000).contains(&snapshot.added_bytes) && snapshot.bytes > SPARSE_BYTES, "{snapshot:?}");
    assert_eq!(Repository::open(&fixture.target, PASSWORD).unwrap().snapshots().unwrap(), std::slice::from_ref(&snapshot));

    let restored = fixture.restore(&snapshot);
    assert_eq!(describe(restored.path()), expected);
    assert!(fs::metadata(restored.path().join("sparse")).unwrap().blocks() * 512 < SPARSE_BYTES / 10);
    fixture.assert_valid();
    if has("restic") {
        run(fixture.restic(&["restore", &snapshot.id, "--target", fixture.path("by-restic").to_str().unwrap()]));
        let mut found = describe(&fixture.path("by-restic"));
        // restic does not know the root's owner and mode.
        found.insert(PathBuf::new(), expected[Path::new("")].clone());
        assert_eq!(found, expected);
    }
}

#[test]
fn repositories_of_restic_are_restored_continued_and_pruned() {
    if !has("restic") {
        return;
    }
    for version in ["1", "2"] {
        let fixture = Fixture::on(|directory| {
            let target = Target::Directory(directory.join("repository"));
            run(restic(&target, &["init", "--repository-version", version]));
            target
        });
        write_every_kind(&fixture);
        run(fixture.restic(&["backup", "--tag", TAG, fixture.source.to_str().unwrap()]));
        fixture.assert_restores_source(&fixture.repository.snapshots().unwrap()[0]);

        fixture.write("a/b/large", "small");
        let snapshot = fixture.back_up();
        assert!(fixture.repository.prune(TAG, &LAST, &Progress::default()).unwrap().freed_bytes > 1_000_000);
        fixture.assert_restores_source(&snapshot);
        fixture.assert_valid();
    }
}

#[test]
fn prune_frees_space_at_once_and_merges_small_files() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.source.join("nothing")).unwrap();
    fixture.write("graph.json", "{\"nodes\":[]}\n");
    fixture.write("stays", noise(1, 100_000));
    fixture.write("goes", noise(2, 100_000));
    let first = fixture.back_up();
    fs::remove_file(fixture.source.join("goes")).unwrap();
    for number in 0..20 {
        fixture.write(&format!("new/{number}"), noise(number + 10, 64));
        fixture.back_up();
    }
    let leftover = fixture.path("repository/index/interrupted.incomplete");
    fs::write(&leftover, "").unwrap();
    let retention = Retention { last: 2, ..LAST };
    let pruned = fixture.repository.prune(TAG, &retention, &Progress::default()).unwrap();
    assert_eq!((pruned.kept.len(), pruned.removed.len(), &pruned.removed[0]), (2, 19, &first));
    assert!(pruned.freed_bytes > 100_000 && !leftover.exists());
    let files = || [Kind::Pack, Kind::Index].map(|kind| fixture.repository.store.list(kind).unwrap());
    let before = files();
    assert_eq!((before[0].len(), before[1].len()), (2, 1));
    fixture.assert_restores_source(&pruned.kept[1]);
    fixture.assert_valid();

    fixture.repository.prune(TAG, &retention, &Progress::default()).unwrap();
    assert_eq!(files(), before);
}

#[test]
fn bad_input_has_its_own_errors() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let snapshot = fixture.back_up();
    assert_eq!(Repository::open_or_create(&fixture.target, "another").err(), Some(BackupError::WrongPassword));
    let missing = Target::Directory(fixture.path("missing"));
    assert!(matches!(Repository::open(&missing, PASSWORD), Err(BackupError::NoRepository(_))));
    assert_eq!(Repository::open_or_create(&missing, "").err(), Some(BackupError::EmptyPassword));
    assert!(!fixture.path("missing").exists());

    let restore = |id: &str, destination: &Path| fixture.repository.restore(id, destination, &Progress::default()).unwrap_err();
    assert_eq!(restore("", &fixture.path("new")), BackupError::NoSnapshot(String::new()));
    assert!(restore(&snapshot.id, &fixture.source).to_string().contains("not empty"));
    let begin = |source| fixture.repository.begin_backup(BackupOptions { source, ..fixture.options() }, &Progress::default()).err();
    assert!(matches!(begin(fixture.path("")), Some(BackupError::InvalidTarget(_))));
    assert!(matches!(begin(fixture.path("missing")), Some(BackupError::File { .. })));
    assert!(matches!(begin(fixture.source.join("file")), Some(BackupError::File { .. })));

    // The key of another repository must not lead to a new configuration.
    fs::rename(fixture.path("repository/keys"), fixture.path("keys")).unwrap();
    fs::rename(Fixture::new().path("repository/keys"), fixture.path("repository/keys")).unwrap();
    assert!(matches!(Repository::open_or_create(&fixture.target, PASSWORD), Err(BackupError::Damaged(_))));
}

#[test]
fn a_line_break_at_the_end_of_the_password_does_not_count() {
    let directory = tempfile::tempdir().unwrap();
    for (number, end) in ["\n", "\r\n"].into_iter().enumerate() {
        let from_file = format!("{PASSWORD}{end}");
        let [new, existing] = ["new", "existing"].map(|name| Target::Directory(directory.path().join(format!("{name}-{number}"))));
        StoredKey::create(&*crate::store::open(&existing).unwrap(), &from_file).unwrap();
        for target in [&new, &existing] {
            Repository::open_or_create(target, &from_file).unwrap();
            Repository::open(target, PASSWORD).unwrap();
            Repository::open(target, &from_file).unwrap();
            assert_eq!(Repository::open(target, &format!("{PASSWORD} ")).err(), Some(BackupError::WrongPassword));
        }
        if has("restic") {
            run(restic(&new, &["snapshots"]));
        }
    }
    let target = Target::Directory(directory.path().join("edited"));
    Repository::open_or_create(&target, &format!("\u{feff}{PASSWORD} \r\n")).unwrap();
    Repository::open(&target, PASSWORD).unwrap();
}

#[test]
fn interrupted_creation_is_continued_with_the_same_key() {
    let fixture = Fixture::new();
    fs::remove_file(fixture.path("repository/config")).unwrap();
    Repository::open_or_create(&fixture.target, PASSWORD).unwrap();
    assert_eq!(fixture.repository.store.list(Kind::Key).unwrap().len(), 1);
}

#[test]
fn order_and_retention_do_not_follow_a_wrong_clock() {
    let fixture = Fixture::new();
    let made = [0, 20_000, 0, -400_000, 0].map(|hours| {
        let options = BackupOptions { time: jiff::Timestamp::now() + jiff::SignedDuration::from_hours(hours), ..fixture.options() };
        let mut backup = fixture.repository.begin_backup(options, &Progress::default()).unwrap();
        backup.pass().unwrap();
        backup.commit().unwrap()
    });
    assert_eq!(fixture.repository.snapshots().unwrap(), made);
    let pruned = fixture.repository.prune(TAG, &Retention { last: 2, ..LAST }, &Progress::default()).unwrap();
    assert_eq!(pruned.removed, [made[0].clone(), made[2].clone()]);
    fixture.assert_valid();
}

#[test]
fn spare_key_does_not_keep_a_changed_password_valid() {
    if !has("restic") {
        return;
    }
    let fixture = Fixture::new();
    fixture.repository.maintain().unwrap();
    fs::write(fixture.path("password"), "new").unwrap();
    run(fixture.restic(&["key", "passwd", "--new-password-file", fixture.path("password").to_str().unwrap()]));
    assert_eq!(Repository::open(&fixture.target, PASSWORD).err(), Some(BackupError::WrongPassword));
    Repository::open(&fixture.target, "new").unwrap().maintain().unwrap();
    fs::rename(fixture.path("repository/keys"), fixture.path("keys")).unwrap();
    assert!(Repository::open(&fixture.target, PASSWORD).is_err() && Repository::open(&fixture.target, "new").is_ok());
}
