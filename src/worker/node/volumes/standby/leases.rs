//! Renews the lease of each volume that is in an image, or will be. Without a standby, the lease is unlimited.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::{peers, report};
use crate::alloc_runner::AllocMessage;
use crate::config::NodeConfig;
use crate::shared::Shared;
use pannier_model::event_cause::EventCause;
use pannier_model::standby::{LEASE, StandbyReport};
use pannier_model::volume_copy::CopyKey;
use pannier_model::{NodeId, TaskRunState, Volume};
use pannier_runtime::lease::{self, Lease, UNLIMITED};
use pannier_util::blocking;
use pannier_util::task::OwnedTask;

const INTERVAL: Duration = Duration::from_secs(2);

/// A standby counts as unreachable after so many requests without an answer.
const MAX_MISSES: u32 = 15;

pub fn is_needed(volume: &Volume) -> bool {
    !volume.is_deleted() && (volume.standby.is_some() || volume.is_in_image() == Some(true))
}

fn directory(config: &NodeConfig) -> PathBuf {
    config.client_dir().join("leases")
}

pub fn file(config: &NodeConfig, (id, copy): CopyKey) -> PathBuf {
    directory(config).join(format!("{id}.{copy}"))
}

pub async fn run(shared: &Arc<Shared>) {
    let mut changes = shared.volumes.known.subscribe();
    let mut tasks: BTreeMap<CopyKey, OwnedTask> = BTreeMap::new();
    loop {
        let (volumes, is_confirmed) = {
            let known = changes.borrow_and_update();
            (known.volumes.clone(), known.is_confirmed)
        };
        // A volume keeps its lease when it loses its standby before its row has the path in the image.
        tasks.retain(|key, _| volumes.iter().any(|volume| (volume.id, volume.copy) == *key));
        for key in volumes.iter().filter(|volume| is_needed(volume)).map(|volume| (volume.id, volume.copy)) {
            tasks.entry(key).or_insert_with(|| OwnedTask::spawn(keep(Arc::clone(shared), key)));
        }
        if is_confirmed {
            let own: Vec<PathBuf> = volumes.iter().map(|volume| file(&shared.config, (volume.id, volume.copy))).collect();
            blocking::in_place(|| revoke_others(&directory(&shared.config), &own));
        }
        let _ = changes.changed().await;
    }
}

/// This kills the tasks that still use a copy that is no longer the volume's. They must not answer a request that was in progress.
fn revoke_others(directory: &Path, own: &[PathBuf]) {
    let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    files.filter(|file| !own.contains(file)).for_each(|file| _ = fs::remove_file(file));
}

async fn keep(shared: Arc<Shared>, key: CopyKey) {
    let (file, mut changes) = (file(&shared.config, key), shared.volumes.known.subscribe());
    let (mut misses, mut was_valid) = (BTreeMap::new(), false);
    while let Some(volume) = shared.volumes.volume(key.0).filter(|volume| volume.copy == key.1) {
        let began = tokio::time::Instant::now();
        if volume.standby_nodes().next().is_none() {
            set(&shared, &file, |_| UNLIMITED);
        } else {
            // No standby has a copy yet. Its first one counts as a renewal.
            set(&shared, &file, |end| if end == UNLIMITED { lease::now() + LEASE } else { end });
            if is_usable(&shared, &volume) {
                renew(&shared, &volume, &file, &mut misses).await;
            }
        }
        let is_valid = Lease::read(&file).is_valid();
        if std::mem::replace(&mut was_valid, is_valid) && !is_valid {
            tell_users(&shared, &volume);
        }
        let is_settled = is_valid && volume.standby_nodes().next().is_none();
        tokio::select! {
            () = tokio::time::sleep_until(began + INTERVAL), if !is_settled => {}
            () = async { drop(changes.wait_for(|known| !known.volumes.contains(&volume)).await) } => {}
        }
    }
}

/// A node that has lost the data leaves the volume to its standby.
fn is_usable(shared: &Shared, volume: &Volume) -> bool {
    let known = shared.volumes.known.borrow();
    known.found.get(&volume.id).is_none_or(|(copy, status)| *copy != volume.copy || status.problem().is_none())
}

/// `misses` counts the unanswered requests to each standby.
async fn renew(shared: &Shared, volume: &Volume, file: &Path, misses: &mut BTreeMap<NodeId, u32>) {
    let end = lease::now() + LEASE;
    let unreachable = misses.iter().filter(|(_, count)| **count >= MAX_MISSES).map(|(node, _)| *node).collect();
    let by_leader = async {
        if report(shared, StandbyReport::Lease { volume: volume.id, generation: volume.generation(), unreachable }).await.is_ok() {
            set(shared, file, |known| known.max(end));
        }
    };
    let by_standbys = async {
        let answers = join_all(volume.standby_nodes().map(|standby| peers::ask(shared, volume.id, standby))).await;
        if answers.iter().all(|answer| *answer == Some(true)) {
            set(shared, file, |known| known.max(end));
        }
        let count =
            |node: NodeId, answer| if answer == Some(false) { misses.get(&node).map_or(1, |count| count.saturating_add(1)) } else { 0 };
        *misses = volume.standby_nodes().zip(answers).map(|(standby, answer)| (standby.node, count(standby.node, answer))).collect();
    };
    tokio::join!(by_leader, by_standbys);
}

/// Replaces the end of the lease, and wakes the tasks that wait for it.
fn set(shared: &Shared, file: &Path, change: impl FnOnce(Duration) -> Duration) {
    let before = Lease::read(file);
    let end = change(if let Lease::Until(end) = before { end } else { Duration::ZERO });
    if before == Lease::Until(end) {
        return;
    }
    match blocking::in_place(|| fs::create_dir_all(directory(&shared.config)).and_then(|()| lease::write(file, end))) {
        Ok(()) if !before.is_valid() => shared.volumes.known.send_modify(|_| {}),
        Ok(()) => {}
        Err(error) => tracing::warn!(%error, "cannot renew the lease of a volume"),
    }
}

fn tell_users(shared: &Shared, volume: &Volume) {
    tracing::warn!(volume = %volume.name, "the lease of a volume has ended, so its tasks are suspended");
    let message =
        format!("Warning: the task was suspended, because neither the leader nor the standbys of the volume {} answered", volume.name);
    for (_, runner) in shared.volumes.users(volume.id) {
        for (task, _) in runner.view().task_states.into_iter().filter(|(_, state)| state.state == TaskRunState::Running) {
            runner.send(AllocMessage::Warn { task, cause: EventCause::Warning, message: message.clone() });
        }
    }
}
