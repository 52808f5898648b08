//! The table of the backups of volumes and of the cluster's state.

use super::Object;
use crate::State;
use pannier_model::volume_backup::{BackupSubject, Backups};

impl State {
    /// See [`Backups::is_paused`].
    pub fn are_backups_paused(&self) -> bool {
        self.object::<Backups>(&BackupSubject::Cluster).is_some_and(|row| row.is_paused)
    }
}

impl Object for Backups {
    type Key = BackupSubject;

    const NOUN: &str = "backup record";
    const SINCE: u32 = 7;

    fn key(&self) -> BackupSubject {
        self.subject
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::backup_policy::{BackupPolicy, BackupTarget};
        use pannier_model::volume_backup::*;
        use pannier_util::clock::Timestamp;
        let policy = std::sync::Arc::new(BackupPolicy::new(BackupTarget::of("s3://bucket")));
        let snapshot = SavedBackup { id: "0a".into(), time: Timestamp(2), files: 3, bytes: 4, added_bytes: 5 };
        Self {
            policy: Some(policy.clone()),
            sealed_secrets: vec![6; 2],
            run: Some(BackupRun {
                started_at: Timestamp(7),
                node: Some(pannier_model::NodeId(8)),
                policy,
                repository: "cluster".into(),
                task: BackupTask::Save { tag: "a".into(), expectation: pannier_model::backup_worker::Expectation::Existing, verify: true },
                progress: BackupProgress { step: BackupStep::Pruning, bytes: 9, total_bytes: 10 },
                needs_stopped_users: false,
                local: None,
            }),
            last_run: Some(EndedRun { started_at: Timestamp(2), is_restore: false, snapshot: Some(snapshot.clone()), error: None }),
            snapshots: vec![snapshot],
            failure: Some(BackupFailure { message: "no".into(), at: Timestamp(3), count: 1 }),
            verification: Some(Verification { at: Timestamp(3), is_damaged: true }),
            ..Self::new(BackupSubject::Cluster, "cluster".into(), "a".into(), Timestamp(1))
        }
    }
}
