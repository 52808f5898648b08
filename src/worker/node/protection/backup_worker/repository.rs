//! The work on a repository. Everything here blocks.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use super::{Link, room, save};
use pannier_backup::{BackupError, Repository, Snapshot, Target};
use pannier_model::backup_worker::{Expectation, RepositoryAccess, SaveTask, WorkerRequest, WorkerTask};
use pannier_model::volume_backup::{BackupOutcome, BackupStep, SavedBackup, Verification};
use pannier_util::clock::Timestamp;

#[derive(Debug, thiserror::Error)]
pub(super) enum WorkError {
    #[error(transparent)]
    Repository(#[from] BackupError),
    #[error("cannot create {}: {source}", .path.display())]
    Directory { path: PathBuf, source: std::io::Error },
    #[error("there is no password: see `pannier docs backup`")]
    NoPassword,
    #[error("the node's disk is nearly full: free some space, or delete the earlier snapshots with `pannier volume backup -local -delete`")]
    NoRoom,
    #[error("the repository has no backup yet")]
    Empty,
    #[error("{}", super::MISSING_REPOSITORY)]
    Missing,
    #[error(
        "the repository has the backups of an earlier volume or cluster of this name, and a new one would become the newest. \
         Restore the newest one, choose another target, or go on by a backup with -force"
    )]
    Foreign,
    #[error("{0}. Other backups may be intact: choose one with -backup")]
    Unrestorable(BackupError),
    #[error("the newest backup {problem}. The newest one that can be read is of {time}: choose it with -backup {id:.8}")]
    NewestLost { problem: &'static str, time: String, id: String },
    #[error("the repository was damaged, and is repaired: {0}. Check its storage; the next backup clears this message")]
    Repaired(String),
}

pub(super) fn execute(request: WorkerRequest, link: &Link) -> BackupOutcome {
    let WorkerRequest { access, task } = request;
    let mut outcome = BackupOutcome::default();
    let result = match task {
        _ if access.secrets.password.is_empty() => Err(WorkError::NoPassword),
        WorkerTask::List => list(&access, &mut outcome).map(drop),
        WorkerTask::Save(task) => back_up(&access, &task, link, &mut outcome),
        WorkerTask::Restore { snapshot, destination, newest_known } => {
            restore(&access, &snapshot, newest_known.as_ref(), &destination, link, &mut outcome)
        }
    };
    match &result {
        Err(WorkError::Repository(error)) if error.is_damage() => note_damage(&mut outcome),
        Err(WorkError::Unrestorable(_) | WorkError::NewestLost { .. } | WorkError::Repaired(_)) => note_damage(&mut outcome),
        _ => {}
    }
    outcome.error = result.err().map(|error| match error {
        // These name the repository themselves.
        WorkError::Repository(BackupError::Target { .. } | BackupError::Full(_) | BackupError::NoRepository(_)) => error.to_string().into(),
        _ => format!("{}: {error}", access.target.location(&access.repository)).into(),
    });
    outcome
}

pub(super) fn note_damage(outcome: &mut BackupOutcome) {
    outcome.verification = Some(Verification { at: Timestamp::now(), is_damaged: true });
}

fn list(access: &RepositoryAccess, outcome: &mut BackupOutcome) -> Result<Repository, WorkError> {
    let opened = Repository::open(&target(access), &access.secrets.password);
    if matches!(opened, Err(BackupError::NoRepository(_))) {
        outcome.snapshots = Some(Vec::new());
    }
    outcome.has_repository = opened.as_ref().err().is_none_or(|error| *error == BackupError::WrongPassword || error.is_damage());
    let repository = opened?;
    let listing = repository.list()?;
    match listing.damage {
        Some(damage) if listing.snapshots.is_empty() => return Err(damage.into()),
        Some(_) => note_damage(outcome),
        None => {}
    }
    outcome.snapshots = Some(listing.snapshots.iter().map(saved).collect());
    Ok(repository)
}

fn back_up(access: &RepositoryAccess, task: &SaveTask, link: &Link, outcome: &mut BackupOutcome) -> Result<(), WorkError> {
    let mut write = || save::execute(&open_for_backup(access, task.expectation, &task.tag)?, task, link, outcome);
    match Target::of(access) {
        Target::Directory(directory) if task.shares_disk => {
            room::guard(&directory, &directory.join(&*access.repository), &link.progress, write)
        }
        _ => write(),
    }
}

/// An empty `id` stands for the newest backup, and never for an earlier one.
fn restore(
    access: &RepositoryAccess,
    id: &str,
    newest_known: Option<&SavedBackup>,
    destination: &Path,
    link: &Link,
    outcome: &mut BackupOutcome,
) -> Result<(), WorkError> {
    let mut listed = BackupOutcome::default();
    let repository = list(access, &mut listed)?;
    let backups = listed.snapshots.as_deref().unwrap_or_default();
    let newest = backups.last().ok_or(WorkError::Empty)?;
    let lost = |problem| WorkError::NewestLost { problem, time: newest.time.rfc3339(), id: newest.id.to_string() };
    if id.is_empty() && newest_known.is_some_and(|known| !backups.iter().any(|backup| backup.id == known.id) && known.time > newest.time) {
        return Err(lost("is missing or damaged"));
    }
    if id.is_empty() && listed.verification.as_ref().is_some_and(|found| found.is_damaged) {
        return Err(lost("may be the one that is damaged"));
    }
    link.step(BackupStep::Restoring);
    let restored = repository.restore(if id.is_empty() { &newest.id } else { id }, destination, &link.progress);
    let restored = restored.map_err(|error| if error.is_damage() { WorkError::Unrestorable(error) } else { error.into() })?;
    // Only a restore that succeeds makes the repository the volume's own.
    *outcome = BackupOutcome { snapshot: Some(saved(&restored)), has_repository: false, ..listed };
    Ok(())
}

fn open_for_backup(access: &RepositoryAccess, expectation: Expectation, tag: &str) -> Result<Repository, WorkError> {
    let (target, password) = (target(access), &access.secrets.password);
    let repository = match Repository::open(&target, password) {
        Err(BackupError::NoRepository(_)) if expectation == Expectation::Existing => return Err(WorkError::Missing),
        Err(BackupError::NoRepository(_)) => {
            if let Target::Directory(path) = &target {
                let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
                made.map_err(|source| WorkError::Directory { path: path.clone(), source })?;
            }
            Repository::open_or_create(&target, password)?
        }
        opened => opened?,
    };
    let is_foreign = |snapshot: &Snapshot| !snapshot.tags.iter().any(|own| own == tag);
    if expectation == Expectation::Unused && repository.snapshots()?.last().is_some_and(is_foreign) {
        return Err(WorkError::Foreign);
    }
    Ok(repository)
}

fn target(access: &RepositoryAccess) -> Target {
    Target::of(access).join(&access.repository)
}

pub(super) fn saved(snapshot: &Snapshot) -> SavedBackup {
    let time = Timestamp(i64::try_from(snapshot.time.as_nanosecond()).unwrap_or_default());
    SavedBackup { id: snapshot.id.as_str().into(), time, files: snapshot.files, bytes: snapshot.bytes, added_bytes: snapshot.added_bytes }
}
