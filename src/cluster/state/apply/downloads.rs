//! The downloads that precede the stops of an update or a move.

use super::{Change, Transaction};
use crate::objects::Write;
use pannier_model::download::{Download, DownloadKey, DownloadStatus};
use pannier_util::clock::Timestamp;

impl Transaction<'_> {
    /// Does nothing if the deployment has ended meanwhile.
    pub(super) fn put_download(&mut self, download: Download) {
        let pending = |row: &Download| u32::from(row.status == DownloadStatus::Pending);
        let before = self.state.object::<Download>(&download.key).map_or(0, |row| pending(row));
        if let Some(id) = download.key.deployment() {
            let Some(deployment) = self.deployment_mut(id).filter(|row| row.status.is_active()) else { return };
            if let Some(group) = deployment.groups.get_mut(&download.key.group) {
                group.downloading = group.downloading.saturating_sub(before) + pending(&download);
            }
        }
        let write = if download.status == DownloadStatus::Abandoned { Write::delete(download.key) } else { Write::put(download) };
        self.changes.extend(write.apply(self.state, self.index).ok());
    }

    pub(super) fn finish_download(&mut self, key: &DownloadKey, status: &DownloadStatus, at: Timestamp) {
        let Some(row) = self.state.object::<Download>(key).filter(|row| row.is_open() && row.status != *status).cloned() else { return };
        self.put_download(Download { status: status.clone(), ..Download::clone(&row) });
        // All groups have waited for it.
        for group in key.deployment().and_then(|id| self.deployment_mut(id)).into_iter().flat_map(|row| row.groups.values_mut()) {
            group.require_progress_by = group.require_progress_by.map(|_| at + group.progress_deadline);
        }
    }

    /// Removes the downloads of deployments that have ended. A failed one stays until the job changes, and keeps the old instances running.
    pub(super) fn settle_downloads(&mut self) {
        let may_end_some = |change: &Change| match change {
            Change::Deployment { after, .. } => after.as_ref().is_none_or(|row| !row.status.is_active()),
            Change::Job { registered, .. } => *registered,
            _ => false,
        };
        if self.state.objects::<Download>().next().is_none() || !self.changes.iter().any(may_end_some) {
            return;
        }
        let is_needed = |download: &Download| {
            let Some(id) = download.key.deployment() else { return true };
            self.state.deployment(id).is_some_and(|deployment| {
                let is_current = self.state.job(&deployment.job.key).is_some_and(|job| job.job_modify_index == deployment.job.modify_index);
                is_current && (deployment.status.is_active() || download.failure().is_some())
            })
        };
        let ended: Vec<DownloadKey> = self.state.objects::<Download>().filter(|row| !is_needed(row)).map(|row| row.key.clone()).collect();
        for key in ended {
            self.changes.extend(Write::<Download>::delete(key).apply(self.state, self.index).ok());
        }
    }
}
