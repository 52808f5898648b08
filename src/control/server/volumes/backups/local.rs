//! Decides whether a run on the local snapshots of a volume can start.
//!
//! A snapshot saves one volume, and pauses its tasks as the `backup` block says, or else freezes them for at most a minute. Its failure
//! starts no alert.

use std::sync::Arc;

use super::decision::{is_up, new_row};
use pannier_model::backup_worker::Expectation;
use pannier_model::volume_backup::{BackupProgress, BackupRun, BackupSubject, BackupTask, Backups};
use pannier_model::{NodeId, Text, Volume, VolumeId, local_snapshots};
use pannier_state::State;
use pannier_state::requests::backups::RestoreVolume;
use pannier_util::clock::Timestamp;

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum LocalError {
    #[error("volume not found")]
    NoVolume,
    #[error("the volume has no data yet: see `pannier volume status`")]
    NoData,
    #[error("{0}")]
    Unusable(String),
    #[error("the volume's node is down, and local snapshots are only there: wait for it")]
    NodeDown,
    #[error("local snapshots need pannier 0.18 on the volume's node: upgrade {0} first")]
    OldNode(Text),
    #[error("the volume has no local snapshot on its node: `pannier volume backup -local` takes one")]
    NoSnapshot,
    #[error("a local snapshot can be restored only on its own node: restore into a new volume with -into, and move that")]
    OtherNode,
    #[error("the node of the volume's site is being replaced: wait for the end of that")]
    SiteReplacement,
}

/// The volume's row, and the run that takes a snapshot.
pub(super) fn save(state: &State, volume: &Volume, now: Timestamp) -> Result<(Backups, BackupRun), LocalError> {
    let row = row_of(state, volume, now);
    if row.awaits_restore || volume.path().is_none() {
        return Err(LocalError::NoData);
    }
    check_node(state, volume.node)?;
    if let Some(problem) = volume.status.problem() {
        return Err(LocalError::Unusable(problem.to_string()));
    }
    let task = BackupTask::Save { tag: row.tag.clone(), expectation: Expectation::Anything, verify: false };
    Ok((row, run(state, volume, task, now)))
}

/// The volume's row, and the run that deletes its snapshots. It needs no listed one, because an interrupted run may have left files.
pub(super) fn delete(state: &State, volume: &Volume, now: Timestamp) -> Result<(Backups, BackupRun), LocalError> {
    check_node(state, volume.node)?;
    Ok((row_of(state, volume, now), run(state, volume, BackupTask::DeleteSnapshots, now)))
}

/// The node on which `request` restores a snapshot of the volume `saved`.
pub(super) fn node_of_restore(state: &State, saved: VolumeId, request: &RestoreVolume) -> Result<NodeId, LocalError> {
    let saved = state.volume(saved).filter(|saved| saved.namespace == request.namespace).ok_or(LocalError::NoVolume)?;
    let local = state.object::<Backups>(&BackupSubject::Volume(saved.id)).and_then(|row| row.local.as_ref());
    if local.is_none_or(|local| local.usable(saved).is_empty()) {
        return Err(LocalError::NoSnapshot);
    }
    check_node(state, saved.node)?;
    let replaced = request.replaced.and_then(|id| state.volume(id));
    if request.node.into_iter().chain(replaced.map(|volume| volume.node)).any(|node| node != saved.node) {
        return Err(LocalError::OtherNode);
    }
    // A replacement takes any restore since its start for its own.
    let site = replaced.and_then(|volume| state.site(volume.site.as_deref()?));
    if site.is_some_and(|site| site.replacement.is_some()) {
        return Err(LocalError::SiteReplacement);
    }
    Ok(saved.node)
}

/// The row without its list of snapshots, if the volume has left their node. That node removes them.
pub(super) fn left_behind(row: &Backups, volume: &Volume) -> Option<Backups> {
    row.local.as_ref().filter(|local| local.usable(volume).len() < local.snapshots.len())?;
    let mut next = row.clone();
    next.local.as_mut()?.snapshots.clear();
    Some(next)
}

fn check_node(state: &State, id: NodeId) -> Result<(), LocalError> {
    let Some(node) = state.node(id) else { return Err(LocalError::NodeDown) };
    if !is_up(state, id) {
        return Err(LocalError::NodeDown);
    }
    if node.attributes.contains_key(local_snapshots::ATTRIBUTE) { Ok(()) } else { Err(LocalError::OldNode(node.name.clone())) }
}

fn row_of(state: &State, volume: &Volume, now: Timestamp) -> Backups {
    let stored = state.object::<Backups>(&BackupSubject::Volume(volume.id));
    stored.map_or_else(|| new_row(state, volume, now), |row| Backups::clone(row))
}

fn run(state: &State, volume: &Volume, task: BackupTask, now: Timestamp) -> BackupRun {
    BackupRun {
        started_at: now,
        node: Some(volume.node),
        policy: Arc::new(local_snapshots::policy(state.backup_block(volume, None).as_deref())),
        repository: Text::default(),
        task,
        progress: BackupProgress::default(),
        needs_stopped_users: false,
        local: Some(volume.id),
    }
}
