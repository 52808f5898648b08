//! Why an operation failed. No message holds a secret.

use std::fmt::Display;
use std::path::{Path, PathBuf};

pub(crate) type Result<T, E = BackupError> = std::result::Result<T, E>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("the target of the backups is not valid: {0}")]
    InvalidTarget(String),
    #[error("{target} cannot be used: {reason}")]
    Target { target: String, reason: String },
    #[error("{0} is full: free space there")]
    Full(String),
    #[error("there are no backups at {0}")]
    NoRepository(String),
    #[error("the password does not open these backups: use the password that they were made with")]
    WrongPassword,
    #[error("the password of the backups is empty")]
    EmptyPassword,
    #[error("there is no backup with the ID {0:?}")]
    NoSnapshot(String),
    #[error("the IDs of several backups begin with {0:?}: give more digits")]
    AmbiguousSnapshot(String),
    #[error(
        "process {pid} on {hostname} has locked the backups: try again when it has finished; if it no longer runs, the lock expires \
         within 30 minutes, and `restic unlock --remove-all` removes it at once"
    )]
    Locked { hostname: String, pid: i32 },
    #[error("the lock on the backups has expired or was removed: try again")]
    LockLost,
    #[error("the backups are damaged: {0}; `restic check --read-data` shows all damage and how to repair it")]
    Damaged(String),
    #[error(
        "the backups are damaged: {cause}. Nothing is pruned until the data is back, or `restic forget {}` removes those that need it",
        ids.join(" ")
    )]
    LacksData { cause: String, ids: Vec<String> },
    #[error("the backups are damaged: the file {0} cannot be read. Nothing is pruned until you replace or remove that file")]
    UnreadableSnapshot(String),
    #[error(
        "the volume is empty, but its last backup has data, so nothing was saved or pruned. Mount its disk or restore it; if it was \
         emptied on purpose, go on by a backup with -force"
    )]
    Emptied,
    #[error("cannot {action} {}: {reason}", path.display())]
    File { action: &'static str, path: PathBuf, reason: String },
    #[error("{0} files changed although their writers were paused: another process writes to the directory")]
    Unsteady(u64),
    #[error("the backup is incomplete and was not kept: {0}")]
    Incomplete(String),
    #[error("the operation was cancelled")]
    Cancelled,
}

impl BackupError {
    /// Whether a file of the repository is lost or has changed.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged(_) | Self::LacksData { .. } | Self::UnreadableSnapshot(_))
    }

    pub(crate) fn file(action: &'static str, path: &Path, reason: &dyn Display) -> Self {
        Self::File { action, path: path.to_owned(), reason: reason.to_string() }
    }
}
