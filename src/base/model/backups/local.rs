//! Local snapshots: backups of a volume in a repository on its own node.
//!
//! They do not survive the loss of that node. So they share only the run with the backups at a target, and nothing else reads their record.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::backup_policy::{BackupPolicy, BackupTarget, Retention};
use crate::volume_backup::{BackupOutcome, BackupRun, BackupSubject, Backups, EndedRun, SavedBackup};
use crate::{NodeId, Volume};

/// A node with this attribute can take them.
pub const ATTRIBUTE: &str = "storage.local_snapshots";

/// How many of them a volume keeps.
pub const KEPT: u32 = 3;

/// The format needs a password. It protects nothing: whoever can read the repository can read the volume.
pub const PASSWORD: &str = "pannier";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LocalSnapshots {
    /// The node that has `snapshots`.
    pub node: Option<NodeId>,
    /// Oldest first.
    pub snapshots: Vec<SavedBackup>,
    pub last_run: Option<EndedRun>,
    /// How long the last run froze or stopped the tasks.
    pub paused_for: Duration,
}

/// The policy of a local run. It pauses the tasks as the volume's block says. Its target is empty, because the node chooses the directory.
pub fn policy(block: Option<&BackupPolicy>) -> BackupPolicy {
    let target = BackupTarget::Directory("".into());
    let base = block.cloned().unwrap_or_else(|| BackupPolicy::new(target.clone()));
    BackupPolicy { target, region: "".into(), retention: Retention { last: KEPT, ..Retention::default() }, ..base }
}

impl LocalSnapshots {
    /// The snapshots that can be restored. There are none after the volume has left their node.
    pub fn usable(&self, volume: &Volume) -> &[SavedBackup] {
        if self.node == Some(volume.node) { &self.snapshots } else { &[] }
    }
}

impl Backups {
    /// Whether the row exists only for local snapshots.
    pub fn is_only_local(&self) -> bool {
        let has_other_run = self.last_run.is_some() || self.run.as_ref().is_some_and(|run| run.local.is_none());
        let has_local_run = self.local.is_some() || self.run.is_some();
        has_local_run && !has_other_run && self.policy.is_none() && !self.awaits_restore
    }

    pub(super) fn record_local(&mut self, run: &BackupRun, outcome: BackupOutcome) {
        let BackupOutcome { snapshot, snapshots, paused_for, error, .. } = outcome;
        let ended = EndedRun { started_at: run.started_at, is_restore: run.is_restore(), snapshot, error };
        // It explains why a new volume has no data.
        if self.awaits_restore && ended.error.is_some() {
            self.last_run = Some(ended.clone());
        }
        let is_own = run.local.map(BackupSubject::Volume) == Some(self.subject);
        let local = self.local.get_or_insert_default();
        if let Some(snapshots) = snapshots
            && is_own
        {
            local.node = run.node;
            local.snapshots = snapshots;
        }
        local.last_run = Some(ended);
        local.paused_for = paused_for;
    }
}
