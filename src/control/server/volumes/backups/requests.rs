//! Starts and cancels runs for users.

use std::sync::Arc;

use super::node_choice::{node_for_copy, trusted_node};
use super::{controller, decision, end, local, propose, secrets, site_repositories, together, write};
use crate::autopilot::is_named_like_project_volume;
use crate::{Server, ServerError, request_id};
use pannier_model::backup_policy::{BackupPolicy, BackupSecrets, CLUSTER_REPOSITORY};
use pannier_model::volume::MKDIR_PLUGIN;
use pannier_model::volume_backup::{BackupOutcome, BackupProgress, BackupRun, BackupSubject, BackupTask, Backups, PAUSED};
use pannier_model::{NodeId, NodeStatus, Text, Volume, VolumeId};
use pannier_state::requests::backups::{BackupsChanged, ChangeBackups, RestoreVolume};
use pannier_state::{Rejection, State};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

/// The controller and the nodes write the same rows.
const ATTEMPTS: usize = 5;

impl Server {
    pub(crate) async fn change_backups(&self, request: ChangeBackups) -> Result<BackupsChanged, ServerError> {
        if let ChangeBackups::Restore(restore) = &request
            && restore.local.is_none()
        {
            Box::pin(site_repositories::check_newest(self, restore)).await?;
        }
        let mut attempt = 1;
        loop {
            match Box::pin(change(self, request.clone())).await {
                Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) if attempt < ATTEMPTS => attempt += 1,
                result => return result,
            }
        }
    }
}

async fn change(server: &Server, request: ChangeBackups) -> Result<BackupsChanged, ServerError> {
    server.raft().read_barrier(pannier_raft::Consistency::Lease).await?;
    let (state, at) = (server.store().load(), Timestamp::now());
    let row_of = |subject| state.object::<Backups>(&subject).map(|row| Backups::clone(row));
    if server.written_before().is_some() {
        return Ok(changed_before(&state, &request, at));
    }
    let subject = match request {
        ChangeBackups::Save { subject, verify, force, confirms_retention } => {
            let mut row =
                decision::current_row(&state, subject, at).filter(|row| row.policy.is_some()).ok_or_else(|| no_policy(subject))?;
            let volume = decision::volume_of(&state, &row);
            if force && volume.is_some_and(|volume| volume.is_stopped_at_backups()) {
                check_idle(&row, volume.map(|volume| &**volume))?;
                Box::pin(write(server, &state, Backups { starts_empty: true, ..row })).await?;
                return Ok(BackupsChanged { subject, at });
            }
            if state.are_backups_paused() {
                return Err(invalid(PAUSED));
            }
            // A script may start the backups of related volumes one by one.
            let has_options = verify || force || confirms_retention;
            if !has_options && let Some(at) = together::shared_start(&state, &row) {
                return Ok(BackupsChanged { subject, at });
            }
            check_idle(&row, decision::volume_of(&state, &row).map(|volume| &**volume))?;
            if row.awaits_restore {
                return Err(invalid("the volume has no data yet: repeat `pannier volume restore`"));
            }
            if decision::volume_of(&state, &row).is_some_and(|volume| volume.path().is_none()) {
                return Err(invalid("the volume's node has not made it yet"));
            }
            if confirms_retention && let Some(block) = decision::volume_of(&state, &row).and_then(|volume| state.backup_block(volume, None))
            {
                row.schedule(block, at);
            }
            let related = together::related_rows(&state, &row, at);
            Box::pin(controller::begin(server, &state, row, related, verify, force, at)).await?;
            subject
        }
        ChangeBackups::SaveLocal(id) | ChangeBackups::DeleteLocal(id) => {
            let volume = state.volume(id).filter(|volume| !volume.is_deleted()).ok_or(ServerError::NotFound("volume not found".into()))?;
            let decide = if matches!(request, ChangeBackups::SaveLocal(_)) { local::save } else { local::delete };
            let (mut row, run) = decide(&state, volume, at).map_err(|error| invalid(error.to_string()))?;
            check_idle(&row, Some(&**volume))?;
            row.run = Some(run);
            Box::pin(write(server, &state, row)).await?;
            BackupSubject::Volume(id)
        }
        ChangeBackups::Restore(request) => {
            let (row, volume) = restore(server, &state, request, at)?;
            if state.volume(volume.id).is_none() && is_named_like_project_volume(&volume.name) {
                server.record_level_before_volume().await?;
            }
            if let Some(lost) = state.volume(volume.id).filter(|stored| state.node(stored.node).is_none_or(|node| node.is_unreachable())) {
                server.prepare_for_lost_steps(&[lost]).await;
            }
            let (subject, node) = (row.subject, volume.node);
            propose(server, decision::writes(&state, row, Some(volume), at)).await?;
            // The user has given up the volume's node, so the switch need not wait for it to join.
            server.with_heartbeats(|heartbeats| heartbeats.expire_orphan(node, tokio::time::Instant::now()));
            subject
        }
        ChangeBackups::Cancel(volume) => {
            let subject = BackupSubject::Volume(volume);
            let row = row_of(subject).filter(|row| row.run.is_some()).ok_or_else(|| invalid("no backup or restore of the volume runs"))?;
            end(server, &state, decision::without_retry(row, at), BackupOutcome::failed(pannier_model::volume_backup::CANCELLED)).await?;
            subject
        }
        ChangeBackups::ScheduleCluster { policy, secrets, confirms_retention } => {
            if !confirms_retention {
                check_cluster_retention(&state, &policy, at)?;
            }
            write(server, &state, schedule_cluster(server, &state, policy, secrets, at)?).await?;
            BackupSubject::Cluster
        }
    };
    Ok(BackupsChanged { subject, at })
}

/// Refuses a lower retention. The cluster's state has no block in which it could wait for its confirmation.
fn check_cluster_retention(state: &State, policy: &BackupPolicy, now: Timestamp) -> Result<(), ServerError> {
    let row = state.object::<Backups>(&BackupSubject::Cluster);
    let Some(cut) = row.and_then(|row| row.retention_cut(policy.retention, Timestamp::default(), now)) else { return Ok(()) };
    Err(invalid(format!(
        "{cut}. Nothing was changed: set the higher numbers with the -keep flags, or give them up with -confirm-retention"
    )))
}

/// The response to a request that an earlier attempt has applied.
fn changed_before(state: &State, request: &ChangeBackups, now: Timestamp) -> BackupsChanged {
    let subject = match request {
        ChangeBackups::Save { subject, .. } => *subject,
        ChangeBackups::Restore(restore) => BackupSubject::Volume(restore.replaced.unwrap_or_else(new_volume_id)),
        ChangeBackups::SaveLocal(volume) | ChangeBackups::DeleteLocal(volume) | ChangeBackups::Cancel(volume) => {
            BackupSubject::Volume(*volume)
        }
        ChangeBackups::ScheduleCluster { .. } => BackupSubject::Cluster,
    };
    let row = state.object::<Backups>(&subject);
    let running = row.and_then(|row| row.run.as_ref()).map(|run| run.started_at);
    let ended_local = row.and_then(|row| row.local.as_ref()?.last_run.as_ref()).map(|run| run.started_at);
    let ended = row.and_then(|row| row.last_run.as_ref()).map(|run| run.started_at).max(ended_local);
    BackupsChanged { subject, at: running.or(ended).unwrap_or(now) }
}

fn new_volume_id() -> VolumeId {
    VolumeId::derive(request_id::new_object(), 0)
}

/// The secrets that the request leaves out stay as they are.
fn schedule_cluster(
    server: &Server,
    state: &State,
    policy: Arc<BackupPolicy>,
    mut given: BackupSecrets,
    now: Timestamp,
) -> Result<Backups, ServerError> {
    let row = state.object::<Backups>(&BackupSubject::Cluster).map(|row| Backups::clone(row));
    let mut row = row.unwrap_or_else(|| Backups::new(BackupSubject::Cluster, CLUSTER_REPOSITORY.into(), Text::default(), now));
    if row.tag.is_empty() {
        row.tag = format!("cluster:{:032x}", random_u128()).into();
    }
    let stored = secrets::of_cluster(server, &row).unwrap_or_default();
    if given.password.is_empty() {
        given.password.clone_from(&stored.password);
    }
    if given.access_key_id.is_empty() && given.secret_access_key.is_empty() {
        given = BackupSecrets { password: given.password, ..stored };
    }
    if given.password.is_empty() {
        return Err(invalid("a password is required"));
    }
    if given.lacks_credentials(&policy.target) {
        return Err(invalid("a target in S3 needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the command"));
    }
    row.sealed_secrets = secrets::seal(server, &given)?;
    // A run with the earlier settings ends.
    row.run = None;
    row.schedule(policy, now);
    Ok(row)
}

/// The row with the run of a restore, and its volume.
fn restore(server: &Server, state: &State, request: RestoreVolume, now: Timestamp) -> Result<(Backups, Volume), ServerError> {
    let node = match request.local {
        Some(saved) => Some(local::node_of_restore(state, saved, &request).map_err(|error| invalid(error.to_string()))?),
        None => request.node,
    };
    let RestoreVolume { namespace, replaced, name, capacity, policy, repository, snapshot, abandons_node, local, .. } = request;
    let mut volume = match replaced {
        Some(id) => Volume::clone(state.volume(id).ok_or(ServerError::NotFound("volume not found".into()))?),
        None if state.volume_named(&namespace, &name).is_some() => return Err(invalid(format!("the volume {name:?} exists already"))),
        None => Volume { capacity_min: capacity, ..Volume::new(new_volume_id(), namespace, name, NodeId(0), now) },
    };
    if *volume.plugin != *MKDIR_PLUGIN {
        return Err(invalid("only a volume of the plugin mkdir can be replaced: restore into a new volume with -into"));
    }
    check_standby_keeps_copy(state, &volume)?;
    let is_orphan = |node: NodeId| server.is_orphan(node);
    let chosen = node_for_copy(state, &volume, node, &is_orphan, now).map_err(invalid)?;
    let is_free_choice = replaced.is_none() && node.is_none();
    let node = if is_free_choice { trusted_node(state, &volume, &repository, chosen, &is_orphan, now) } else { chosen };
    if replaced.is_none() {
        volume.node = node;
    }
    let stored = state.object::<Backups>(&BackupSubject::Volume(volume.id));
    let mut row = stored.map_or_else(|| decision::new_row(state, &volume, now), |row| Backups::clone(row));
    check_idle(&row, Some(&volume))?;
    row.awaits_restore |= replaced.is_none();
    let needs_stopped_users = !abandons_node && node != volume.node;
    if needs_stopped_users {
        check_users_can_stop(server, state, &volume)?;
    }
    let copy = state.last_generation(&volume).checked_add(1).ok_or_else(|| invalid("there is no number left for a copy"))?;
    let task = BackupTask::Restore { snapshot, copy };
    let progress = BackupProgress::default();
    let run = BackupRun { started_at: now, node: Some(node), policy, repository, task, progress, needs_stopped_users, local };
    if local.is_none() {
        secrets::check(server, &volume.namespace, &run).map_err(invalid)?;
    }
    row.run = Some(run);
    Ok((row, volume))
}

/// A node that is only cut off runs its tasks until it reaches the servers again.
fn check_users_can_stop(server: &Server, state: &State, volume: &Volume) -> Result<(), ServerError> {
    let is_suspect = server.is_orphan(volume.node) || state.node(volume.node).is_some_and(|node| node.is_suspect);
    let answers = decision::is_up(state, volume.node) && !is_suspect;
    if answers || state.volume_users(volume).is_empty() { Ok(()) } else { Err(invalid(decision::USERS_MAY_RUN)) }
}

/// Refuses a restore that would destroy the newest data. A standby of an older release overwrites its copy, and writes no record.
fn check_standby_keeps_copy(state: &State, volume: &Volume) -> Result<(), ServerError> {
    let is_reachable = state.node(volume.node).is_some_and(|node| node.status == NodeStatus::Ready && !node.is_suspect);
    if is_reachable && volume.status.problem().is_none() {
        return Ok(());
    }
    match state.fallback(volume) {
        Some(fallback) if fallback.command.is_some() && fallback.listed.copy.record.is_none() => Err(invalid(format!(
            "the standby {} runs an older pannier, and would lose its copy. Upgrade it first, restore with -into, or {}",
            fallback.listed.list.node_name,
            fallback.advice()
        ))),
        _ => Ok(()),
    }
}

fn check_idle(row: &Backups, volume: Option<&Volume>) -> Result<(), ServerError> {
    match (volume.and_then(|volume| volume.operation), &row.run) {
        (Some(operation), _) => Err(invalid(format!("a {} of the volume is in progress: wait for its end", operation.name()))),
        (None, Some(_)) => Err(invalid("a backup is in progress: wait for its end")),
        (None, None) => Ok(()),
    }
}

fn no_policy(subject: BackupSubject) -> ServerError {
    invalid(match subject {
        BackupSubject::Cluster => "the cluster's state has no backups: see `pannier operator backup enable`",
        BackupSubject::Volume(_) => {
            "the volume has no `backup` block: add one to its job or its specification, or take a snapshot on its own node with -local; \
             see `pannier docs backup`"
        }
    })
}

fn invalid(message: impl Into<String>) -> ServerError {
    ServerError::Invalid(vec![message.into()])
}
