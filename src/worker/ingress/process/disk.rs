//! Tests the disk that holds the proxy's directory.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use nix::libc::{EIO, EROFS};
use tokio::time::timeout;

use pannier_util::blocking;
use pannier_util::task::OwnedTask;

/// The keeper of a volume gives a disk the same time before it allows a failover.
const HANG: Duration = Duration::from_secs(15);

pub struct DiskProbe {
    directory: Arc<File>,
    /// A test that hangs. No further one starts meanwhile, because each would take a thread.
    running: Option<OwnedTask<bool>>,
}

impl DiskProbe {
    pub fn new(directory: Arc<File>) -> Self {
        Self { directory, running: None }
    }

    /// Whether the disk fails or hangs. A full disk has not failed.
    pub async fn has_failed(&mut self) -> bool {
        let test = self.running.get_or_insert_with(|| OwnedTask::spawn(fails(Arc::clone(&self.directory))));
        let Ok(ended) = timeout(HANG, test).await else { return true };
        self.running = None;
        matches!(ended, Ok(true))
    }
}

/// A file system that has turned read-only after an error reports `EROFS`.
async fn fails(directory: Arc<File>) -> bool {
    let synced = blocking::run(move || directory.sync_all()).await.flatten();
    synced.is_err_and(|error| matches!(error.raw_os_error(), Some(EIO | EROFS)))
}
