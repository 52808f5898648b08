//! Cleans up after dev agents that were killed: nothing else ends their tasks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};

use crate::configuration::config::AgentConfig;
use crate::storage::data_dir::{LOCK, TEMPORARY};
use crate::task_runtime::TaskRuntime;
use pannier_network::{NetworkManager, PortFilter};
use pannier_node::{NodeConfig, Runtime as _};

/// Ends the tasks of killed dev agents and removes their directories.
pub async fn remove_all(config: &AgentConfig) {
    for dir in stale_directories(&std::env::temp_dir()) {
        tracing::info!(path = %dir.display(), "stopping the tasks of a dev agent that was killed");
        let node = NodeConfig::new(dir.clone());
        pannier_ingress::stop_former(&crate::ingress::directory(&dir)).await;
        match TaskRuntime::new(config, &dir) {
            Ok(runtime) => {
                runtime.sweep(&node.run_root(), &BTreeSet::new()).await;
                runtime.remove_groups();
            }
            Err(error) => tracing::warn!(path = %dir.display(), "its tasks cannot be ended: {error}"),
        }
        let networks = NetworkManager::new(node.bridge.clone());
        if let Err(error) = networks.repair(&[]).await.and(pannier_util::blocking::in_place(|| networks.cluster().leave())) {
            tracing::debug!(path = %dir.display(), "its networks cannot be removed: {error}");
        }
        if let Some(Err(error)) = PortFilter::new(&node.bridge).map(|mut filter| pannier_util::blocking::in_place(|| filter.remove())) {
            tracing::debug!(path = %dir.display(), "its filter of ports cannot be removed: {error}");
        }
        pannier_node::unmount_secrets(&node.alloc_root());
        if let Err(error) = pannier_files::removal::remove_tree(&dir) {
            tracing::warn!(path = %dir.display(), %error, "its directory cannot be removed");
        }
    }
}

/// The directories of dev agents that no longer run: their lock is free.
fn stale_directories(parent: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(TEMPORARY)).map(|entry| entry.path());
    let is_free = |dir: &PathBuf| {
        let lock = File::options().write(true).open(dir.join(LOCK));
        lock.is_ok_and(|lock| Flock::lock(lock, FlockArg::LockExclusiveNonblock).is_ok())
    };
    dirs.filter(is_free).collect()
}
