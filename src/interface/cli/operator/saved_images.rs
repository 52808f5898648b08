//! Downloads the pushed images that belong to a backup of the cluster's state.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;

use crate::backups::repository;
use crate::output::note;
use crate::style::printable;
use pannier_files::removal::remove_tree;
use pannier_model::backup_worker::{RepositoryAccess, WorkerTask};
use pannier_model::pushed_image::PushedImage;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// A backup lacks an image whose nodes were down. So this many are tried, beginning with the one that is closest to the state.
const TRIED_BACKUPS: usize = 3;

pub(super) struct SavedImages {
    pub access: RepositoryAccess,
    pub state_time: Timestamp,
}

impl SavedImages {
    /// Writes the parts of the `missing` images to `directory`, and removes those images from the list. A failure is only a warning,
    /// because the rest of the cluster works without them.
    pub async fn fetch(&self, missing: &mut Vec<Arc<PushedImage>>, directory: &Path) {
        if missing.is_empty() {
            return;
        }
        note("Downloading the pushed images");
        let download = directory.with_extension("new");
        if let Err(error) = self.try_backups(missing, &download, directory).await {
            note(&printable(&format!("Warning: cannot read the backup of the pushed images: {error:#}")));
        }
        remove_tree(&download).or_log();
    }

    async fn try_backups(&self, missing: &mut Vec<Arc<PushedImage>>, download: &Path, directory: &Path) -> anyhow::Result<()> {
        let mut backups = repository::execute(self.access.clone(), WorkerTask::List).await?.snapshots.unwrap_or_default();
        backups.sort_by_key(|backup| backup.time.0.abs_diff(self.state_time.0));
        for backup in backups.into_iter().take(TRIED_BACKUPS) {
            let task = WorkerTask::Restore { snapshot: backup.id, destination: download.to_owned(), newest_known: None };
            repository::execute(self.access.clone(), task).await?;
            move_files(download, directory).with_context(|| format!("cannot write to {}", directory.display()))?;
            missing.retain(|image| !image.parts().all(|part| directory.join(image.file_name(part)).exists()));
            if missing.is_empty() {
                break;
            }
        }
        Ok(())
    }
}

fn move_files(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::rename(entry.path(), to.join(entry.file_name()))?;
    }
    File::open(to)?.sync_all()
}
