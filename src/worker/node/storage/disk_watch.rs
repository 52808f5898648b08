//! Keeps the floor of the disk free, and watches how much disk space allocations use.
//!
//! An allocation that uses more than its `ephemeral_disk` gets an event, and ends if the operator has configured that. When the disk is
//! nearly full and its owner can delete nothing more, it ends in any case: the agent and all other tasks need the remaining space.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::alloc_dir::AllocDir;
use super::disk_report;
use crate::alloc_runner::AllocMessage;
use crate::allocations::runners::Runners;
use crate::shared::Shared;
use pannier_files::removal::remove_tree;
use pannier_files::room::{self, FloorWatch};
use pannier_files::space;
use pannier_isolation::disk_quota::Project;
use pannier_model::MebiBytes;
use pannier_runtime::kept_root;
use pannier_util::blocking;

const MEASURE_INTERVAL: Duration = Duration::from_secs(20);

const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a measurement is this many times as long as the measurement. So a disk with many files is measured less often.
pub(super) const SHARE_OF_TIME: u32 = 20;

/// The same factor when the disk is nearly full.
const SHARE_WHEN_LOW: u32 = 2;

/// Runs until it is aborted.
pub async fn watch(shared: Arc<Shared>, runners: Arc<Runners>) {
    let _stores = super::stores::register(&shared, &runners);
    let is_low = Notify::new();
    tokio::join!(keep_floor(&shared, &is_low), measure_allocations(&shared, &runners, &is_low), disk_report::measure_on_request(&shared));
}

async fn keep_floor(shared: &Shared, is_low: &Notify) {
    let client_dir = shared.config.client_dir();
    let mut of_client = FloorWatch::new(client_dir.clone());
    let mut of_allocations = FloorWatch::new(shared.config.alloc_root());
    loop {
        sleep(FREE_SPACE_INTERVAL).await;
        of_client.finds_shortage();
        if of_allocations.finds_shortage() {
            is_low.notify_one();
        }
        if !room::fits_cache(&client_dir, 0) {
            blocking::in_place(|| ask_for_images(shared));
        }
        disk_report::update_problem(shared);
    }
}

fn ask_for_images(shared: &Shared) {
    let store = shared.config.volume_store();
    for volume in store.images() {
        if let Err(error) = store.image(volume).ask_for_headroom() {
            tracing::debug!(%volume, %error, "the image of a volume cannot grow");
        }
    }
}

/// Sends the results to the runners of the allocations.
async fn measure_allocations(shared: &Arc<Shared>, runners: &Runners, became_low: &Notify) {
    let root = shared.config.alloc_root();
    loop {
        // Either the time has passed, or the disk is low.
        let is_told = timeout(MEASURE_INTERVAL, became_low.notified()).await.is_ok();
        let is_low = is_told && room::is_low(&root);
        crate::output::logs::prune(shared);
        crate::output::results::prune(shared).await;
        let started = Instant::now();
        for (id, handle) in runners.all() {
            let view = handle.view();
            let Some(group) = view.assignment.job.group(&view.assignment.allocation.group).filter(|_| !view.over) else { continue };
            let limit = group.ephemeral_disk.size;
            let mut directories = view.run_dirs;
            let dirs = AllocDir::new(&root, id);
            directories.extend(group.tasks.iter().filter_map(|task| super::ephemeral_disk::counted_volumes(&dirs, task)));
            let directory = dirs.root().to_owned();
            let is_held = Project::of_directory(&directory).is_some();
            directories.push(directory);
            if let Ok(used) = blocking::run(move || used(&directories)).await {
                handle.send(AllocMessage::DiskUsage { used, limit, is_held, is_low });
            }
        }
        disk_report::measure_spare_bytes(shared).await;
        let share = if is_low { SHARE_WHEN_LOW } else { SHARE_OF_TIME };
        sleep(FREE_SPACE_INTERVAL + started.elapsed() * share).await;
    }
}

/// Removes the temporary files of a task that was killed for the disk, and has been released. Blocks.
///
/// The rest of a container's writable layer stays, because it may hold a database.
pub fn free_space(dirs: &AllocDir, task: &str) {
    discard(&dirs.task(task).join("tmp"));
    discard(&kept_root::layer(dirs.root(), task).join("tmp"));
}

fn discard(path: &Path) {
    if let Err(error) = remove_tree(path)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove the temporary files of a task");
    }
}

fn used(directories: &[PathBuf]) -> MebiBytes {
    MebiBytes(space::used_bytes(directories.iter().map(PathBuf::as_path)) >> 20)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_temporary_files_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let dirs = AllocDir::new(root.path(), pannier_model::AllocId(1));
        let layer = kept_root::layer(dirs.root(), "web");
        let write = |directory: PathBuf, size: usize| {
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("file"), vec![1; size]).unwrap();
            directory.join("file")
        };
        let data = [dirs.task("web").join("local"), dirs.shared().join("data"), kept_root::volumes(dirs.root()).join("web")];
        let data = data.map(|directory| write(directory, 1));
        let temporary = [dirs.task("web").join("tmp"), layer.join("tmp")].map(|directory| write(directory, 3 << 20));
        let database = write(layer.join("var/lib"), 3 << 20);
        free_space(&dirs, "web");
        assert!(!temporary.iter().any(|file| file.exists()));
        assert!(database.exists());
        assert!(data.iter().all(|file| file.exists()));
    }
}
