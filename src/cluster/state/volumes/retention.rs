//! Finds the `backup` block of a volume, and tells whether its retention waits for a confirmation.

use std::fmt;
use std::sync::Arc;

use crate::problems::explanation::namespace_flag;
use crate::{JobFeature, State};
use pannier_model::backup_policy::BackupPolicy;
use pannier_model::backup_retention::RetentionCut;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{Job, Text, Volume};
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;

/// A lower retention in a volume's block, which is not in effect.
pub struct PendingRetention {
    pub volume: Text,
    pub cut: RetentionCut,
    /// The command that confirms it.
    pub command: String,
}

impl State {
    /// The block of the volume's specification, or else that of a job. The job that has made the volume goes first.
    ///
    /// `submitted` is a job of the volume's namespace that takes the place of its stored version.
    pub fn backup_block(&self, volume: &Volume, submitted: Option<&Job>) -> Option<Arc<BackupPolicy>> {
        if volume.is_deleted() {
            return None;
        }
        if volume.backup.is_some() {
            return volume.backup.clone();
        }
        let mut jobs: Vec<&Job> =
            self.jobs_in_namespace_with(&volume.namespace, JobFeature::VolumeBackup).into_iter().map(Arc::as_ref).collect();
        if let Some(submitted) = submitted {
            jobs.retain(|job| job.key != submitted.key);
            jobs.insert(jobs.partition_point(|job| job.key < submitted.key), submitted);
        }
        jobs.sort_by_key(|job| (volume.creator.as_ref().is_none_or(|creator| creator.job != job.key.id), job.parent_id.is_some()));
        let requests = jobs.iter().flat_map(|job| &job.groups).flat_map(|group| group.volumes.values());
        requests.filter(|request| request.names(&volume.name)).find_map(|request| request.backup.clone())
    }

    /// What waits for a confirmation once `volume` and `submitted` are stored.
    pub fn pending_retention(&self, volume: &Volume, submitted: Option<&Job>, now: Timestamp) -> Option<PendingRetention> {
        let row = self.object::<Backups>(&BackupSubject::Volume(volume.id))?;
        let cut = row.retention_cut(self.backup_block(volume, submitted)?.retention, volume.create_time, now)?;
        let is_ambiguous = self.volumes_named(&volume.namespace, &volume.name).any(|other| other.id != volume.id);
        let name = if is_ambiguous { volume.id.to_string() } else { volume.name.to_string() };
        let command = format!("pannier volume backup{} -confirm-retention {}", namespace_flag(&volume.namespace), quoted(&name));
        Some(PendingRetention { volume: volume.name.clone(), cut, command })
    }
}

impl PendingRetention {
    /// The text for a response that can be about several volumes.
    pub fn warning(self) -> String {
        format!("the volume {}: {self}", self.volume)
    }
}

impl fmt::Display for PendingRetention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}. The higher numbers stay in effect: put them in the `backup` block, or give them up with `{}`",
            self.cut, self.command
        )
    }
}
