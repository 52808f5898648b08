//! The process for backups, with its repositories in memory. The id of a backup is its position there.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures_util::future::{BoxFuture, ready};

use super::host::FakeHost;
use super::{RECORDS, btrfs};
use crate::os::START_TIME;
use pannier_model::backup_worker::{WorkerEvent, WorkerRequest, WorkerTask};
use pannier_model::volume_backup::{BackupOutcome, SavedBackup};
use pannier_node::backup_worker::WorkerOrder;
use pannier_node::host::BackupWorker;

const STEP_TIME: Duration = Duration::from_secs(3);

pub struct Worker {
    host: Arc<FakeHost>,
    request: WorkerRequest,
    /// What a backup has read, while it waits for the order to commit.
    read: Option<Vec<u8>>,
}

fn saved(position: usize) -> SavedBackup {
    SavedBackup { id: format!("{position:064}").into(), time: START_TIME, files: 1, bytes: 1, added_bytes: 1 }
}

impl Worker {
    pub fn new(host: Arc<FakeHost>, request: WorkerRequest) -> Self {
        Self { host, request, read: None }
    }

    fn step(&mut self) -> io::Result<WorkerEvent> {
        let mut world = self.host.context.world();
        let repository = world.backups.entry(self.request.access.repository.to_string()).or_default();
        let position = match (&self.request.task, self.read.take()) {
            (WorkerTask::List, _) => None,
            (WorkerTask::Save(task), None) => {
                self.read = Some(btrfs::read(&task.source)?);
                return Ok(WorkerEvent::Resumed);
            }
            (WorkerTask::Save(_), Some(records)) => {
                repository.push(records);
                Some(repository.len() - 1)
            }
            (WorkerTask::Restore { snapshot, destination, .. }, _) => {
                let newest = repository.len().checked_sub(1).ok_or_else(|| io::Error::other("the repository has no backup"))?;
                let position: usize = if snapshot.is_empty() { newest } else { snapshot.parse().map_err(io::Error::other)? };
                fs::write(destination.join(RECORDS), &repository[position])?;
                Some(position)
            }
        };
        let snapshots = Some((0..repository.len()).map(saved).collect());
        Ok(WorkerEvent::Ended(Box::new(BackupOutcome { snapshot: position.map(saved), snapshots, ..BackupOutcome::default() })))
    }
}

impl BackupWorker for Worker {
    fn order<'a>(&'a mut self, order: &'a WorkerOrder) -> BoxFuture<'a, io::Result<()>> {
        assert!(matches!(order, WorkerOrder::Commit), "simulated backups pause no task");
        Box::pin(ready(Ok(())))
    }

    fn next_event(&mut self) -> BoxFuture<'_, io::Result<WorkerEvent>> {
        Box::pin(async {
            tokio::time::sleep(STEP_TIME).await;
            self.host.use_disk().await;
            self.step()
        })
    }
}
