//! Describes backups. A principal sees those of the volumes that it may read, and those of the cluster's state with `OperatorRead`.

use std::time::Duration;

use super::VisibleState;
use pannier_auth::{Capability, Resource};
use pannier_model::backup_repository::PasswordScope;
use pannier_model::volume_backup::{self, BackupSubject, Backups, EndedRun};
use pannier_model::{Volume, VolumeId};
use pannier_util::clock::Timestamp;
use pannier_wire::types::backup::{Backup, BackupResult, BackupRun, BackupStatus, EarlierRepository, LeftCopy, PendingRetention};

/// How long lists name the copy that a restore has left on another node.
const LEFT_COPY_LISTED: Duration = Duration::from_secs(7 * 24 * 3600);

impl VisibleState {
    /// The backups of the cluster's state and of the volumes that exist, each with only its newest backup.
    pub fn backups(&self) -> Vec<BackupStatus> {
        let shown = self.state.objects::<Backups>().filter(|row| row.is_scheduled || row.awaits_restore);
        shown.filter_map(|row| self.describe_backups(row, 1)).collect()
    }

    /// `None` if it has never had a `backup` block or a restore.
    pub fn backups_of(&self, volume: Option<VolumeId>) -> Option<BackupStatus> {
        let row = self.state.object::<Backups>(&volume.map_or(BackupSubject::Cluster, BackupSubject::Volume));
        let is_only_pause = |row: &Backups| volume.is_none() && !row.is_scheduled;
        self.describe_backups(row.filter(|row| !row.is_only_local() && !is_only_pause(row))?, usize::MAX)
    }

    /// The local snapshots of a volume that the principal may read, in the place of its backups.
    pub(crate) fn local_snapshots_of(&self, volume: &Volume) -> BackupStatus {
        let row = self.state.object::<Backups>(&BackupSubject::Volume(volume.id));
        let local = row.and_then(|row| row.local.clone()).unwrap_or_default();
        BackupStatus {
            volume_id: volume.id.to_string(),
            namespace: volume.namespace.to_string(),
            name: volume.name.to_string(),
            site: crate::sites::site_of_volume(&self.state, volume).unwrap_or_default().to_owned(),
            backups: local.usable(volume).iter().map(Backup::from).collect(),
            paused_for: u64::try_from(local.paused_for.as_nanos()).unwrap_or(u64::MAX),
            awaits_restore: row.is_some_and(|row| row.awaits_restore),
            run: row.and_then(|row| row.run.as_ref()).filter(|run| run.local.is_some()).map(describe_run),
            last_run: local.last_run.as_ref().map(describe_result),
            ..BackupStatus::default()
        }
    }

    fn describe_pending_retention(&self, subject: BackupSubject) -> Option<PendingRetention> {
        let BackupSubject::Volume(id) = subject else { return None };
        let pending = self.state.pending_retention(self.state.volume(id)?, None, Timestamp::now())?;
        Some(PendingRetention {
            deleted: pending.cut.deleted as u64,
            shortened: pending.cut.shortened as u64,
            message: pending.to_string(),
        })
    }

    fn describe_backups(&self, row: &Backups, listed: usize) -> Option<BackupStatus> {
        let (volume_id, namespace, name, site) = match row.subject {
            BackupSubject::Cluster => self.allows(Capability::OperatorRead, Resource::Cluster).then(Default::default)?,
            BackupSubject::Volume(id) => {
                let volume = self.state.volume(id).filter(|volume| !volume.is_deleted())?;
                let may_read = self.allows(Capability::HostVolumeRead, Resource::Namespace(&volume.namespace));
                let site = crate::sites::site_of_volume(&self.state, volume).unwrap_or_default().to_owned();
                may_read.then(|| (id.to_string(), volume.namespace.to_string(), volume.name.to_string(), site))?
            }
        };
        let paused = row.is_scheduled && self.state.are_backups_paused();
        let policy = row.policy.as_deref();
        let generated = policy.filter(|_| row.has_generated_password).map(|policy| policy.generated_variable().to_string());
        let left = row.left_copy.as_ref().filter(|left| listed > 1 || Timestamp::now().since(left.left_at) < LEFT_COPY_LISTED);
        let mut backups: Vec<Backup> = row.all_backups().rev().take(listed).map(Backup::from).collect();
        backups.reverse();
        let earlier_repositories = row.earlier.iter().map(|earlier| EarlierRepository {
            repository: policy.map(|policy| policy.target.location(&earlier.repository)).unwrap_or_default(),
            shared_password: PasswordScope::of_repository(&earlier.repository) == PasswordScope::Shared,
        });
        Some(BackupStatus {
            site,
            earlier_repositories: earlier_repositories.collect(),
            pending_retention: self.describe_pending_retention(row.subject),
            left_copy: left.and_then(|left| {
                let node_name = self.state.node(left.node)?.name.to_string();
                Some(LeftCopy { node_name, path: left.path.to_string(), restore_time: left.left_at.0 })
            }),
            volume_id,
            namespace,
            name,
            policy: policy.map(pannier_jobspec::json::backup::to_api),
            repository: policy.map(|policy| policy.target.location(&row.repository)).unwrap_or_default(),
            generated_password_variable: generated.unwrap_or_default(),
            next_time: if paused { 0 } else { row.next_backup(Timestamp::now()).map_or(0, |time| time.0) },
            backups,
            error: row.failure.as_ref().map(|failure| failure.message.to_string()).unwrap_or_default(),
            verify_time: row.verification.as_ref().map_or(0, |verification| verification.at.0),
            damaged: row.verification.as_ref().is_some_and(|verification| verification.is_damaged),
            paused_for: u64::try_from(row.paused_for.as_nanos()).unwrap_or(u64::MAX),
            awaits_restore: row.awaits_restore,
            paused,
            run: row.run.as_ref().filter(|run| run.local.is_none() || run.is_restore()).map(describe_run),
            last_run: row.last_run.as_ref().map(describe_result),
            last_restore: row.recent_restore(Timestamp::now()).map(describe_result),
        })
    }
}

fn describe_run(run: &volume_backup::BackupRun) -> BackupRun {
    BackupRun {
        start_time: run.started_at.0,
        restore: run.is_restore(),
        step: run.progress.step.name().to_owned(),
        bytes: run.progress.bytes,
        total_bytes: run.progress.total_bytes,
    }
}

fn describe_result(run: &EndedRun) -> BackupResult {
    BackupResult {
        start_time: run.started_at.0,
        restore: run.is_restore,
        backup: run.snapshot.as_ref().map(Backup::from),
        error: run.error.as_deref().unwrap_or_default().to_owned(),
    }
}
