//! The requests about backups.

use std::sync::Arc;

use pannier_model::backup_policy::{BackupPolicy, BackupSecrets};
use pannier_model::volume_backup::BackupSubject;
use pannier_model::{NodeId, Text, VolumeId};
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug)]
pub enum ChangeBackups {
    /// Starts a backup. `force` accepts a missing repository, and one with the backups of another volume or cluster.
    Save {
        subject: BackupSubject,
        verify: bool,
        force: bool,
        /// Puts a lower retention of the volume's block into effect.
        confirms_retention: bool,
    },
    /// Takes a local snapshot.
    SaveLocal(VolumeId),
    /// Deletes all local snapshots of a volume.
    DeleteLocal(VolumeId),
    Restore(RestoreVolume),
    /// Ends the backup or restore of a volume.
    Cancel(VolumeId),
    /// Saves the cluster's state by this policy from now on.
    ScheduleCluster {
        policy: Arc<BackupPolicy>,
        secrets: BackupSecrets,
        /// Allows a lower retention.
        confirms_retention: bool,
    },
}

#[derive(Clone, Debug)]
pub struct RestoreVolume {
    pub namespace: Text,
    /// The volume whose data is replaced. `None`: a new one is made.
    pub replaced: Option<VolumeId>,
    pub name: Text,
    /// `None`: the volume's node if it is ready, else any.
    pub node: Option<NodeId>,
    /// Of a new volume, in bytes; 0: none.
    pub capacity: u64,
    /// It names the target and the variable.
    pub policy: Arc<BackupPolicy>,
    pub repository: Text,
    /// The beginning of an id; empty: the newest.
    pub snapshot: Text,
    /// The user accepts that the volume's node, if it does not answer, may go on running its tasks on the old data.
    pub abandons_node: bool,
    /// Restores a local snapshot of this volume, instead of a backup from the target.
    pub local: Option<VolumeId>,
}

/// The response to [`ChangeBackups`].
#[derive(Clone, Copy, Debug)]
pub struct BackupsChanged {
    pub subject: BackupSubject,
    /// The time of the change, which identifies a run that it has started.
    pub at: Timestamp,
}
