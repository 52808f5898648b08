//! What can go wrong with the data of a volume.

use std::io;
use std::path::{Path, PathBuf};

use pannier_files::room::Refusal;

#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(
        "the volume's data is missing: there is no directory {}. Mount its disk again, or use a standby's copy. Without a standby, \
         restore a backup. If the volume was made or restored while that disk was away, its data is below the mount point: unmount the \
         disk to reach it",
        .0.display()
    )]
    Missing(PathBuf),
    #[error(
        "the list of standby copies, {}, is damaged, so they stay as they are. Save what you need from images/*/standby beside it, and \
         remove the list: the node then deletes these copies, and receives new ones",
        .0.display()
    )]
    DamagedList(PathBuf),
    #[error(
        "the volume's data is missing: there is no directory {}, but the node has the newer copy {}, which the cluster's state does not \
         know. `pannier volume adopt` uses that copy",
        path.display(),
        newer.display()
    )]
    Superseded { path: PathBuf, newer: PathBuf },
    #[error(
        "the volume's data is missing: {} is now another directory. Mount its disk again; to use the directory as it is, remove the \
         file {} on the node",
        path.display(),
        record.display()
    )]
    Replaced { path: PathBuf, record: PathBuf },
    #[error(
        "the volume's data is missing: the disk of {} is not mounted, or the directory is an outdated copy. Mount the right disk; if it \
         is lost, and the directory is to be used as it is, remove the file {} on the node",
        path.display(),
        record.display()
    )]
    DiskMissing { path: PathBuf, record: PathBuf },
    #[error(
        "{} was replaced while a task used it, and may lack what that task has written last. {}. Then remove the file {} on the node",
        path.display(),
        how_to_complete(path, saved.as_deref()),
        record.display()
    )]
    Relocated { path: PathBuf, record: PathBuf, saved: Option<PathBuf> },
    #[error("the cluster's state is older than the data in {}: see `pannier volume status`", .0.display())]
    StateIsOlder(PathBuf),
    #[error("{} exists already", .0.display())]
    Exists(PathBuf),
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{program} has failed: {message}")]
    Program { program: &'static str, message: String },
    #[error(transparent)]
    NoRoom(#[from] Refusal),
    #[error("the file system in {} has become read-only after an error: see the kernel's log, and stop the volume's jobs", .0.display())]
    ReadOnlyImage(PathBuf),
    #[error("the snapshot {} is incomplete", .0.display())]
    IncompleteSnapshot(PathBuf),
    #[error("{0}")]
    Parameter(String),
    #[error("the plugin {plugin:?} {problem}")]
    Plugin { plugin: String, problem: String },
}

/// For `map_err`: "cannot `action` `path`: ...".
pub(crate) fn failed<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> VolumeError + 'a {
    move |source| VolumeError::Io { action, path: path.to_owned(), source }
}

fn how_to_complete(path: &Path, saved: Option<&Path>) -> String {
    match saved {
        Some(saved) => format!("The task was stopped, and its open files were saved: run `cp -r {}/. {}`", saved.display(), path.display()),
        None => "Stop the job, and copy the earlier directory again; if that is gone, check the data or restore a backup".to_owned(),
    }
}
