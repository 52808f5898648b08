//! Backups and restores on the server's side.
//!
//! A [`Backups`] row holds the run of a volume. It is written together with the volume's lock, so a volume has one operation at a time, and
//! a new leader finds it. The run is the node's order; the node repeats it from its beginning after a restart.

mod cluster;
mod controller;
pub(super) mod decision;
mod fleet_changes;
mod images;
mod lists;
mod local;
mod node_choice;
mod pause;
mod recovered_images;
mod requests;
mod scopes;
mod secrets;
mod site_repositories;
#[cfg(test)]
mod tests;
mod together;
mod unknown_volumes;

use std::sync::Arc;

use tracing::{info, warn};

use crate::{Server, ServerError};
use pannier_model::NodeId;
use pannier_model::volume_backup::{
    BackupOrder, BackupOutcome, BackupReport, BackupRun, BackupStep, BackupSubject, Backups, RunStatus, SavedBackup,
};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

pub(crate) use cluster::ClusterBackup;
pub(crate) use controller::BackupScheduler;
pub use images::{ImageParts, PartChunk, PartStream};
pub(crate) use lists::{RecoveredLists, keep_backup_lists};
pub(crate) use pause::{pause_backups, resume_backups};
pub use recovered_images::return_recovered_images;
pub(crate) use scopes::is_hidden_from;
pub(crate) use unknown_volumes::BackupSearches;
pub(super) use unknown_volumes::await_restore;

impl Server {
    /// A restored state has the run that saved it, or a schedule that looks missed. A backup now could prune the ones that are needed.
    ///
    /// `is_recovery`: the state is that of a lost cluster. The row records the time then.
    pub(crate) async fn skip_missed_state_backup(&self, is_recovery: bool) -> Result<(), ServerError> {
        let state = self.store().load();
        let Some(row) = state.object::<Backups>(&BackupSubject::Cluster) else { return Ok(()) };
        let now = Timestamp::now();
        let restored_at = if is_recovery { Some(now) } else { row.restored_at };
        write(self, &state, Backups { run: None, settled_at: now, restored_at, ..Backups::clone(row) }).await
    }
}

/// The state, but not between the restore of a snapshot and [`Server::skip_missed_state_backup`].
async fn settled_state(server: &Server) -> Arc<State> {
    let _restoring = server.restoring.lock().await;
    server.store().load()
}

/// The orders of one node.
pub(super) fn work(server: &Server, state: &State, node: NodeId) -> Vec<BackupOrder> {
    let order = |row: &Arc<Backups>| {
        let run = row.run.as_ref().filter(|run| run.node == Some(node) && run.progress.step != BackupStep::Switching)?;
        let volume = decision::volume_of(state, row)?;
        let into_image = run.is_restore() && volume.standby.is_some();
        let newest_known = newest_known(state, run);
        if run.local.is_some() {
            let secrets = Default::default();
            return Some(BackupOrder { volume: volume.id, run: run.clone(), secrets, into_image, predecessor: None, newest_known });
        }
        // They were there when the run began. Without them, the node reports what is missing.
        let secrets = secrets::of_run(server, state, &volume.namespace, run).unwrap_or_default();
        let predecessor = row.predecessor(run).map(|earlier| earlier.repository.clone());
        Some(BackupOrder { volume: volume.id, run: run.clone(), secrets, into_image, predecessor, newest_known })
    };
    state.objects::<Backups>().filter_map(order).collect()
}

/// The newest backup that any volume lists in the repository from which `run` restores.
fn newest_known(state: &State, run: &BackupRun) -> Option<SavedBackup> {
    if !run.is_restore() {
        return None;
    }
    if let Some(saved) = run.local {
        return state.object::<Backups>(&BackupSubject::Volume(saved))?.local.as_ref()?.snapshots.last().cloned();
    }
    let has_repository = |row: &&Arc<Backups>| row.target() == Some(&run.policy.target) && *row.repository_of("") == run.repository;
    state.objects::<Backups>().filter(has_repository).filter_map(|row| row.newest()).max_by_key(|newest| newest.time).cloned()
}

pub(super) async fn record(server: &Server, node: NodeId, report: BackupReport) -> Result<(), ServerError> {
    record_status(server, BackupSubject::Volume(report.volume), Some(node), report.run, report.status).await
}

/// Drops the status of a run that has ended.
async fn record_status(
    server: &Server,
    subject: BackupSubject,
    node: Option<NodeId>,
    started_at: Timestamp,
    status: RunStatus,
) -> Result<(), ServerError> {
    // A new leader may not have applied the start of the run yet.
    server.raft().read_barrier(pannier_raft::Consistency::Lease).await?;
    let state = server.store().load();
    let Some(mut row) = state.object::<Backups>(&subject).map(|row| Backups::clone(row)) else { return Ok(()) };
    let Some(run) = row.run.as_mut().filter(|run| (run.started_at, run.node) == (started_at, node)) else { return Ok(()) };
    match status {
        _ if run.progress.step == BackupStep::Switching => return Ok(()),
        RunStatus::Running(progress) if progress == run.progress || progress.step == BackupStep::Switching => return Ok(()),
        RunStatus::Running(progress) => run.progress = progress,
        RunStatus::Ended(mut outcome) => {
            let has_left = !run.is_restore() && decision::volume_of(&state, &row).is_some_and(|volume| Some(volume.node) != node);
            if has_left && outcome.error.is_some() {
                outcome.error = Some("a standby has taken over the volume meanwhile; repeat the backup".into());
            }
            return end(server, &state, row, *outcome).await;
        }
    }
    write(server, &state, row).await
}

async fn end(server: &Server, state: &State, mut row: Backups, outcome: BackupOutcome) -> Result<(), ServerError> {
    let (repository, error) = (row.repository.clone(), outcome.error.clone());
    let kind = match &row.run {
        Some(run) if run.local.is_some() => "run on local snapshots",
        Some(run) if run.is_restore() => "restore",
        _ => "backup",
    };
    if let Some(run) = row.run.as_ref().filter(|run| run.is_restore())
        && server.raft().can_use_level(Backups::LAST_RESTORE_SINCE).await
    {
        let snapshot = outcome.snapshot.clone();
        row.last_restore =
            Some(pannier_model::volume_backup::EndedRun { started_at: run.started_at, is_restore: true, snapshot, error: error.clone() });
    }
    row.record(outcome, Timestamp::now());
    write(server, state, row).await?;
    match error {
        Some(error) => warn!(%repository, %error, "a {kind} has failed"),
        None => info!(%repository, "a {kind} has succeeded"),
    }
    Ok(())
}

/// Writes a changed row of `state`, and the lock of its volume.
async fn write(server: &Server, state: &State, row: Backups) -> Result<(), ServerError> {
    let volume = decision::volume_of(state, &row).map(|volume| pannier_model::Volume::clone(volume));
    propose(server, decision::writes(state, row, volume, Timestamp::now())).await
}

async fn propose(server: &Server, writes: Vec<pannier_state::objects::AnyWrite>) -> Result<(), ServerError> {
    server.propose(Command::WriteObjects { writes }).await.map(drop)
}
