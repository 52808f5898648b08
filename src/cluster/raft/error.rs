//! Errors of consensus, one variant for each thing that the caller can do about it.

use std::io;
use std::path::{Path, PathBuf};

use pannier_codec::CodecError;
use pannier_state::Rejection;
use pannier_state::requests::ServerError;

const AFTER_DAMAGE: &str = "A server that is alone gets its state back from a backup with `pannier operator recover TARGET`. In a \
                            cluster never put an old copy back: move only `server` in the data directory away and join with a new token, \
                            and the others bring this one up to date";

/// Why consensus did not start or stop. The agent prints it and exits.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    #[error("another agent runs on the data directory {}", path.display())]
    Locked { path: PathBuf },
    #[error("{} was written by a newer pannier ({found}); start that version or a newer one", path.display())]
    NewerFormat { path: PathBuf, found: String },
    #[error("the log in {} is damaged: {reason}. {AFTER_DAMAGE}", path.display())]
    DamagedLog { path: PathBuf, reason: String },
    #[error("the snapshot {} cannot be used: {reason}; the log does not reach back to an older one. {AFTER_DAMAGE}", path.display())]
    DamagedSnapshot { path: PathBuf, reason: String },
    #[error("{} holds snapshots but {} holds no log that belongs to them; put the log back, or move both away to start empty", snapshots.display(), log.display())]
    MissingLog { snapshots: PathBuf, log: PathBuf },
    #[error("no space is left for {}", path.display())]
    DiskFull { path: PathBuf },
    #[error("{} cannot be written: {reason}", path.display())]
    NotWritable { path: PathBuf, reason: String },
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("bad consensus settings: {0}")]
    Settings(String),
    /// The core stopped; nothing can be proposed any more.
    #[error("consensus stopped: {0}")]
    Fatal(String),
}

impl RaftError {
    /// Maps an I/O error to the variant that tells the operator what to do.
    pub(super) fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull { path },
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Self::NotWritable { path, reason: source.to_string() },
            _ => Self::Io { path, source },
        }
    }
}

/// Why a proposal was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The request is in the log, but the state machine rejected it: nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// This server does not lead, or lost the leadership before it knew the outcome. The request may still be carried out. Retry with the
    /// same request id.
    #[error("no leader; retry")]
    NoLeader,
    #[error("request of {bytes} bytes is larger than a log entry may be ({limit} bytes)")]
    TooLarge { bytes: usize, limit: usize },
    #[error("request cannot be written to the log: {0}")]
    Unwritable(CodecError),
    /// Nothing was written.
    #[error("server {server:?} may not understand this request: {reason}")]
    NotUnderstood { server: String, reason: String },
    #[error("the server is shutting down")]
    ShuttingDown,
    #[error("consensus stopped: {0}")]
    Fatal(String),
}

/// Why a linearizable read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("no leader; retry")]
    NoLeader,
    #[error("the server is shutting down")]
    ShuttingDown,
    #[error("consensus stopped: {0}")]
    Fatal(String),
}

impl From<ProposeError> for ServerError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(rejection) => Self::Rejected(rejection),
            // A server whose disk failed or that is stopping loses the leadership. Another server takes over, so the client should retry.
            ProposeError::NoLeader | ProposeError::Fatal(_) | ProposeError::ShuttingDown => Self::NoLeader,
            other => Self::Internal(other.to_string()),
        }
    }
}

impl From<ReadError> for ServerError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NoLeader | ReadError::Fatal(_) | ReadError::ShuttingDown => Self::NoLeader,
        }
    }
}
