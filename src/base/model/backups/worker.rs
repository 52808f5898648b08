//! The messages of the child process that reads and writes repositories. Each is one line of JSON.
//!
//! The parent writes a [`WorkerRequest`] to its standard input, so that no secret is on a command line. The worker answers with
//! [`WorkerEvent`]s. It ends after [`WorkerEvent::Ended`], or when its input is closed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::Text;
use crate::backup_policy::{BackupPolicy, BackupSecrets, BackupTarget, Retention};
use crate::volume_backup::{BackupOutcome, BackupProgress, SavedBackup};

/// The argument that makes the program a worker.
pub const WORKER_MODE: &str = "backup-worker";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerRequest {
    pub access: RepositoryAccess,
    pub task: WorkerTask,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RepositoryAccess {
    pub target: BackupTarget,
    pub region: Text,
    /// The path below the target.
    pub repository: Text,
    pub secrets: BackupSecrets,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WorkerTask {
    List,
    Save(SaveTask),
    /// `snapshot` is the beginning of an id; empty: the newest.
    Restore {
        snapshot: Text,
        destination: PathBuf,
        /// A restore of the newest backup fails if the repository has neither this one nor a later one.
        #[serde(default)]
        newest_known: Option<SavedBackup>,
    },
}

/// Writes a snapshot, verifies the repository if asked to, and prunes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SaveTask {
    pub source: PathBuf,
    /// A directory for temporary files.
    pub spool: PathBuf,
    pub hostname: Text,
    pub tag: Text,
    pub expectation: Expectation,
    /// Whether a last pass runs while the tasks are frozen or stopped.
    pub pauses: bool,
    /// Whether the snapshot needs the parent's order even without a pause.
    pub awaits_commit: bool,
    pub verify: bool,
    pub retention: Retention,
    /// Files of the source, each with a copy that is saved in its place. The copies are complete at the parent's order to commit.
    #[serde(default)]
    pub copies: BTreeMap<PathBuf, PathBuf>,
    /// The target is a directory on a disk that tasks use, so the backup fails before that is full.
    #[serde(default)]
    pub shares_disk: bool,
}

/// What a backup expects to find at its target. It fails otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expectation {
    /// No snapshots of another volume or cluster: a restore would take the new, possibly empty one instead.
    Unused,
    /// A repository. A missing one may mean that a disk is not mounted.
    Existing,
    /// The source may also have become empty.
    Anything,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WorkerEvent {
    Progress(BackupProgress),
    /// The live passes are done. The worker waits for the order to begin the last one.
    ReadyToPause,
    /// The last pass has read everything. The worker waits for the order to write the snapshot.
    Resumed,
    Ended(Box<BackupOutcome>),
}

impl RepositoryAccess {
    pub fn new(policy: &BackupPolicy, repository: Text, secrets: BackupSecrets) -> Self {
        Self { target: policy.target.clone(), region: policy.region.clone(), repository, secrets }
    }
}
