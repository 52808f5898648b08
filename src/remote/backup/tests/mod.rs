//! Tests with real directories. The program `restic` judges the format, and `rclone` serves S3.

mod faults;
mod format;
mod locks;
mod passes;
mod pruning;
mod s3;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::store::hash;
use crate::{Backup, BackupOptions, Progress, Repository, Retention, Share, Snapshot, Target};
use pannier_util::random::split_mix;
use pannier_util::skipped::skipped;

const PASSWORD: &str = "a password";
const TAG: &str = "tag";
const ALL: Share = Share { round: 0, parts: 1 };
const LAST: Retention = Retention { last: 1, hourly: 0, daily: 0, weekly: 0, monthly: 0, yearly: 0 };

struct Fixture {
    directory: TempDir,
    source: PathBuf,
    target: Target,
    repository: Repository,
}

impl Fixture {
    fn new() -> Self {
        Self::on(|directory| Target::Directory(directory.join("repository")))
    }

    fn on(target: impl FnOnce(&Path) -> Target) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (source, target) = (directory.path().join("source"), target(directory.path()));
        fs::create_dir(&source).unwrap();
        Self { repository: Repository::open_or_create(&target, PASSWORD).unwrap(), directory, source, target }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.source.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn options(&self) -> BackupOptions {
        let (source, spool) = (self.source.clone(), self.directory.path().to_owned());
        BackupOptions {
            source,
            spool,
            hostname: "node".to_owned(),
            tags: vec![TAG.to_owned()],
            time: jiff::Timestamp::now(),
            allows_emptied: true,
            rereads: false,
        }
    }

    fn begin(&self) -> Backup<'_> {
        self.repository.begin_backup(self.options(), &Progress::default()).unwrap()
    }

    /// Trusts the times of new files, as if they were old.
    fn begin_settled(&self) -> Backup<'_> {
        let mut backup = self.begin();
        backup.settle_time = Duration::ZERO;
        backup
    }

    fn back_up(&self) -> Snapshot {
        let mut backup = self.begin();
        backup.pass().unwrap();
        backup.commit().unwrap()
    }

    fn restore(&self, snapshot: &Snapshot) -> TempDir {
        let destination = tempfile::tempdir().unwrap();
        self.repository.restore(&snapshot.id[..8], destination.path(), &Progress::default()).unwrap();
        destination
    }

    #[track_caller]
    fn assert_restores_source(&self, snapshot: &Snapshot) {
        assert_eq!(describe(self.restore(snapshot).path()), describe(&self.source));
    }

    fn restic(&self, arguments: &[&str]) -> Command {
        restic(&self.target, arguments)
    }

    #[track_caller]
    fn assert_valid(&self) {
        self.repository.verify(ALL, &Progress::default()).unwrap();
        if has("restic") {
            run(self.restic(&["check", "--read-data"]));
        }
    }
}

fn has(program: &str) -> bool {
    let is_found = std::env::split_paths(&std::env::var_os("PATH").unwrap()).any(|directory| directory.join(program).exists());
    if !is_found {
        skipped(format_args!("backups with {program}: it is not installed"));
    }
    is_found
}

fn restic(target: &Target, arguments: &[&str]) -> Command {
    let mut command = Command::new("restic");
    command.args(["--no-cache", "-r", &target.to_string()]).args(arguments).env("RESTIC_PASSWORD", PASSWORD);
    if let Target::S3(s3) = target {
        command.env("AWS_ACCESS_KEY_ID", &s3.access_key_id).env("AWS_SECRET_ACCESS_KEY", &s3.secret_access_key);
    }
    command
}

#[track_caller]
fn run(mut command: Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {text}");
    text
}

/// Does not compress.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    (0..length as u64 / 8).flat_map(|number| split_mix((seed << 32) + number).to_le_bytes()).collect()
}

/// All that a restore must keep, by relative path.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        if meta.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        let content = meta.is_file().then(|| (hash(&fs::read(&path).unwrap()), meta.nlink()));
        let mut value = [0; 64];
        let attribute = rustix::fs::lgetxattr(&path, "user.note", &mut value[..]).ok().map(|length| value[..length].to_vec());
        let numbers = (meta.uid(), meta.gid(), meta.mtime(), meta.mtime_nsec(), meta.rdev());
        let text = format!("{:o} {numbers:?} {content:?} {:?} {attribute:?}", meta.mode(), fs::read_link(&path).ok());
        found.insert(path.strip_prefix(root).unwrap().to_owned(), text);
    }
    found
}
