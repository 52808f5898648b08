//! Makes a directory of an ended allocation an unused copy, which users can export, adopt and discard like any other.
//!
//! Its record names a deleted volume that the state lacks. So it causes no conflict, and keeps no volume from being made.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::surplus_copies;
use crate::shared::Shared;
use pannier_model::volume::{MAX_NAME_LENGTH, VolumeCreator, VolumeStatus};
use pannier_model::volume_copy::CopyRecord;
use pannier_model::{AllocId, Volume, VolumeId};
use pannier_rpc::Assignment;
use pannier_util::clock::Timestamp;

/// Whose files a directory has.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    pub assignment: &'a Assignment,
    /// `None`: the tasks share it.
    pub task: Option<&'a str>,
    pub label: &'a str,
    /// The room for the copies that all allocations of the instance leave of this directory. `None`: all stay.
    pub max_bytes: Option<u64>,
}

impl Origin<'_> {
    /// Such as `shop.db.0.var-lib-mysql`. The task is left out if it has the name of its group.
    fn name(&self) -> String {
        let allocation = &self.assignment.allocation;
        let index = allocation.index.to_string();
        let task = self.task.filter(|task| **task != *allocation.group).unwrap_or_default();
        let plain = |part: &str| {
            let words = part.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty());
            words.collect::<Vec<_>>().join("-").trim_start_matches(['_', '-']).to_owned()
        };
        let parts = [&*allocation.job.key.id, &*allocation.group, index.as_str(), task, self.label].map(plain);
        let name = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(".");
        name.chars().take(MAX_NAME_LENGTH).collect()
    }

    /// Identifies the directory exactly, which the name does not. `None` if all copies stay.
    fn series(&self) -> Option<String> {
        self.max_bytes?;
        Some(format!("{}/{}/{}", self.assignment.allocation.index, self.task.unwrap_or_default(), self.label))
    }

    fn record(&self, id: VolumeId, path: &Path) -> CopyRecord {
        let Assignment { allocation, job } = self.assignment;
        let now = Timestamp::now();
        let volume = Volume {
            status: VolumeStatus::Ready { path: path.to_string_lossy().into(), size: 0 },
            deleted_at: Some(now),
            parameters: self.series().map(|series| (surplus_copies::SERIES.into(), series.into())).into_iter().collect(),
            creator: Some(VolumeCreator { job: job.key.id.clone(), group: allocation.group.clone(), is_per_node: false }),
            ..Volume::new(id, job.key.namespace.clone(), self.name().into(), allocation.node_id, now)
        };
        CopyRecord { volume: Arc::new(volume), seen_at: 0, replaced_by: 0, copied_at: Some(now) }
    }
}

/// Without an `origin`, the copy has no name. After an error, the files are still in `directory`. Blocks.
pub fn keep(shared: &Shared, allocation: AllocId, directory: &Path, origin: Option<Origin<'_>>) -> io::Result<()> {
    let store = shared.config.volume_store();
    let id = VolumeId::random_for(allocation);
    let path = store.path(id, 0);
    store.make_root().map_err(io::Error::other)?;
    let record = origin.map(|origin| origin.record(id, &path));
    if let Some(record) = &record {
        shared.volumes.records.write(0, record.clone())?;
    }
    if let Err(error) = store.take_in(id, directory, &allocation.to_string()) {
        if store.copies(id).is_empty() {
            shared.volumes.records.remove((id, 0));
        }
        return Err(io::Error::other(error));
    }
    tracing::info!(alloc = %allocation, path = %path.display(), "the files of an ended allocation are set aside");
    if let Some(record) = record
        && let Some(max_bytes) = origin.and_then(|origin| origin.max_bytes)
        && let Err(error) = surplus_copies::remove(shared, &record.volume, max_bytes)
    {
        tracing::warn!(name = %record.volume.name, %error, "cannot delete an earlier copy of an image's VOLUME");
    }
    shared.volumes.copies_changed.notify_one();
    Ok(())
}
