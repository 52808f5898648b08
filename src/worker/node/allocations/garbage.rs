//! Removes the files of ended allocations before the servers collect them: the oldest first, when there are too many or the disk is too
//! full. The servers keep their status and exit codes, and [`crate::output::results`] keeps the results of runs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::statvfs::statvfs;

use super::runners::Runners;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use pannier_util::errors::OrLog as _;

/// Time between two checks whether a directory is gone.
const REMOVAL_POLL: Duration = Duration::from_millis(50);

/// How long an input file stays in the cache after the last run has taken it.
const INPUT_CACHE_TIME: Duration = Duration::from_secs(3600);
const INPUT_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Nomad's settings `gc_*` of a client.
#[derive(Clone, Debug)]
pub struct GarbageOptions {
    /// How many ended allocations are kept, in addition to those with a sticky disk.
    pub max_ended: usize,
    /// Per cent of the disk's space. `None`: no limit.
    pub max_disk_usage: Option<f64>,
    /// Per cent of the disk's inodes. `None`: no limit.
    pub max_inode_usage: Option<f64>,
    /// Time between two checks of the disk.
    pub interval: Duration,
    /// At least 1.
    pub parallel_removals: u16,
    /// How long the result of a run is kept after its end.
    pub result_retention: Duration,
    /// The size of all kept results, in bytes. `None`: as much as the disk has room for.
    pub result_archive_size: Option<u64>,
}

/// Nomad keeps 50 allocations, and none on a disk that is 80 % full. Logs are then often gone before anybody has read them.
impl Default for GarbageOptions {
    fn default() -> Self {
        Self {
            max_ended: 1000,
            max_disk_usage: None,
            max_inode_usage: None,
            interval: Duration::from_secs(60),
            parallel_removals: 2,
            result_retention: pannier_model::run::DEFAULT_RETENTION,
            result_archive_size: None,
        }
    }
}

impl GarbageOptions {
    pub(crate) fn is_too_full(&self, path: &Path) -> bool {
        let exceeds =
            |limit: Option<f64>, used: u64, free: u64| limit.is_some_and(|limit| used as f64 * 100.0 > limit * (used + free) as f64);
        statvfs(path).is_ok_and(|disk| {
            exceeds(self.max_disk_usage, disk.blocks().saturating_sub(disk.blocks_free()), disk.blocks_available())
                || exceeds(self.max_inode_usage, disk.files().saturating_sub(disk.files_free()), disk.files_available())
        })
    }
}

/// Never returns.
pub async fn run(shared: Arc<Shared>, runners: Arc<Runners>) {
    tokio::join!(limit_number(&shared, &runners), limit_disk_usage(&shared, &runners), expire_inputs(&shared));
}

async fn expire_inputs(shared: &Shared) {
    loop {
        let incoming = Arc::clone(&shared.incoming_inputs);
        pannier_util::blocking::run(move || incoming.sweep()).await.or_log();
        match shared.inputs.list().await {
            Ok(cached) if cached.is_empty() => shared.inputs.added().await,
            Ok(cached) => {
                let is_too_full = shared.config.garbage.is_too_full(shared.inputs.directory());
                let grace = if is_too_full { INPUT_CHECK_INTERVAL } else { INPUT_CACHE_TIME };
                shared.inputs.sweep(cached, grace).await.or_log();
            }
            Err(error) => tracing::warn!(%error, "cannot list the cached input files"),
        }
        tokio::time::sleep(INPUT_CHECK_INTERVAL).await;
    }
}

async fn limit_number(shared: &Shared, runners: &Arc<Runners>) {
    loop {
        runners.retired.notified().await;
        while let Some(id) = runners.oldest_removable(shared.config.garbage.max_ended) {
            runners.remove_when_confirmed(id).await;
            // A removal that waits for the disk has a runner, which is far larger than a record. So the next one waits here.
            drop(shared.removal_permits.acquire().await);
        }
    }
}

async fn limit_disk_usage(shared: &Shared, runners: &Arc<Runners>) {
    let (options, root) = (&shared.config.garbage, shared.config.alloc_root());
    if options.max_disk_usage.is_none() && options.max_inode_usage.is_none() {
        return;
    }
    loop {
        tokio::time::sleep(options.interval).await;
        while let Some(id) = runners.oldest_removable(0).filter(|_| options.is_too_full(&root)) {
            if let Some(runner) = runners.remove_when_confirmed(id).await {
                tracing::info!(alloc = %id, "removing an ended allocation: the disk is fuller than the client's gc thresholds allow");
                // On a full disk the runner lives on until the journal can be written, which may need more removals.
                let directory = AllocDir::new(&root, id);
                while directory.root().exists() && tokio::time::timeout(REMOVAL_POLL, runner.ended()).await.is_err() {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::mount::{MsFlags, mount, umount};
    use nix::sched::{CloneFlags, unshare};

    use super::*;
    use pannier_util::skipped::skipped;

    #[test]
    fn a_disk_is_too_full_only_above_one_of_its_limits() {
        if let Err(error) = unshare(CloneFlags::CLONE_NEWNS) {
            return skipped(format!("limits of a disk: needs a mount namespace ({error})"));
        }
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        let disk = tempfile::tempdir().unwrap();
        mount(Some("tmpfs"), disk.path(), Some("tmpfs"), MsFlags::empty(), Some("size=1m,nr_inodes=4")).unwrap();
        // The disk then has 25 % of its bytes and 50 % of its inodes in use.
        std::fs::write(disk.path().join("file"), vec![1; 256 << 10]).unwrap();
        for (max_disk_usage, max_inode_usage, expected) in [
            (None, None, false),
            (Some(24.0), None, true),
            (Some(25.0), None, false),
            (None, Some(49.0), true),
            (Some(90.0), Some(90.0), false),
        ] {
            let options = GarbageOptions { max_disk_usage, max_inode_usage, ..GarbageOptions::default() };
            assert_eq!(options.is_too_full(disk.path()), expected, "{max_disk_usage:?} {max_inode_usage:?}");
        }
        umount(disk.path()).unwrap();
    }
}
