//! Backups and restores of volumes, scheduled backups of the cluster's state, and their metrics.

pub(crate) mod local;
pub(crate) mod routes;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use crate::volumes::find;
use pannier_auth::{Capability, Resource};
use pannier_jobspec::json::types::ApiBackup;
use pannier_jobspec::privileges::BackupChange;
use pannier_model::backup_policy::{BackupPolicy, BackupSecrets};
use pannier_model::backup_repository::{PasswordScope, named_repository, without_id};
use pannier_model::volume::check_name;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{Job, Text, Volume, VolumeId, local_snapshots, site};
use pannier_state::objects::Write;
use pannier_state::requests::backups::{ChangeBackups, RestoreVolume};
use pannier_state::volume_retention::PendingRetention;
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;
use pannier_util::metrics::MetricKey;
use pannier_wire::types::backup::{BackupStarted, BackupStatus, ClusterBackupRequest, RestoreRequest};

const TABLES: &[Table] = &[Table::Backups, Table::Volumes, Table::Jobs];

const NO_CLUSTER_BACKUPS: &str = "the cluster's state has no backups: see `pannier operator backup enable`";

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(TABLES).await?;
    let (namespace, job) = (call.query.namespace(), call.query.get("job").map(str::to_owned));
    call.computed(&view, move |view| {
        let (state, job) = (view.state.unfiltered(), job.as_deref());
        let is_wanted = |status: &BackupStatus| match status.volume_id.parse().ok().and_then(|id| state.volume(id)) {
            Some(volume) if namespace.includes(&volume.namespace) => {
                job.is_none_or(|job| state.jobs_of_volume(volume).iter().any(|found| *found.key.id == *job))
            }
            Some(_) => false,
            None => job.is_none(),
        };
        let mut found = view.state.backups();
        found.retain(is_wanted);
        Ok(found)
    })
    .await
}

pub async fn read(call: Call) -> HandlerResult {
    let view = call.view_of_tables(TABLES).await?;
    let volume = find(&call, view.state.unfiltered(), Capability::HostVolumeRead)?;
    let (volume_id, namespace, name) = (volume.id.to_string(), volume.namespace.to_string(), volume.name.to_string());
    let site = crate::sites::site_of_volume(view.state.unfiltered(), &volume).unwrap_or_default().to_owned();
    let without_backups = BackupStatus { volume_id, namespace, name, site, ..Default::default() };
    call.found(&view, &view.state.backups_of(Some(volume.id)).unwrap_or(without_backups))
}

pub async fn start(call: Call) -> HandlerResult {
    let volume = find(&call, &call.api.server.store().load(), Capability::HostVolumeWrite)?;
    let confirms_retention = call.query.flag("confirm_retention", false)?;
    submit(&call, save_request(&call, BackupSubject::Volume(volume.id), confirms_retention)?).await
}

pub async fn cancel(call: Call) -> HandlerResult {
    let volume = find(&call, &call.api.server.store().load(), Capability::HostVolumeWrite)?;
    call.api.server.submit(ChangeBackups::Cancel(volume.id)).await?;
    Ok(done())
}

/// The repositories stay at the target.
pub async fn forget_earlier(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    let volume = find(&call, &state, Capability::HostVolumeWrite)?;
    let row = state.object::<Backups>(&BackupSubject::Volume(volume.id)).filter(|row| !row.earlier.is_empty());
    let row = row.ok_or_else(|| ApiError::bad_request("the volume has no earlier repository"))?;
    if row.snapshots.is_empty() {
        return Err(ApiError::bad_request("an earlier repository has the newest backup: run `pannier volume backup` first"));
    }
    let write = Write::put(Backups { earlier: Vec::new(), ..Backups::clone(row) }).if_index(Some(row.modify_index));
    call.api.server.submit(write).await?;
    Ok(done())
}

pub async fn restore(call: Call) -> HandlerResult {
    let request = restore_request(&call, &call.api.server.store().load())?;
    submit(&call, ChangeBackups::Restore(request)).await
}

pub async fn read_cluster(call: Call) -> HandlerResult {
    let view = call.view_of_tables(TABLES).await?;
    call.found(&view, &view.state.backups_of(None).ok_or_else(|| ApiError::not_found(NO_CLUSTER_BACKUPS))?)
}

pub async fn schedule_cluster(call: Call) -> HandlerResult {
    let ClusterBackupRequest { policy, password, access_key_id, secret_access_key, session_token } = call.json()?;
    if policy.variable.is_some() || policy.consistency.is_some() || policy.action.is_some() || policy.max_pause.is_some() {
        return Err(ApiError::bad_request("Variable, Consistency, Action and MaxPause are only for the backups of volumes"));
    }
    let secrets = BackupSecrets { password, access_key_id, secret_access_key, session_token };
    let confirms_retention = call.query.flag("confirm_retention", false)?;
    call.api.server.submit(ChangeBackups::ScheduleCluster { policy: valid_policy(policy)?, secrets, confirms_retention }).await?;
    Ok(done())
}

pub async fn start_cluster(call: Call) -> HandlerResult {
    submit(&call, save_request(&call, BackupSubject::Cluster, false)?).await
}

/// The backups at the target stay.
pub async fn disable_cluster(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    let row = state.object::<Backups>(&BackupSubject::Cluster).filter(|row| row.is_scheduled);
    let row = row.ok_or_else(|| ApiError::not_found(NO_CLUSTER_BACKUPS))?;
    let write = match row.is_paused {
        true => Write::put(Backups { restored_at: row.restored_at, ..Backups::paused() }),
        false => Write::<Backups>::delete(BackupSubject::Cluster),
    };
    call.api.server.submit(write).await?;
    Ok(done())
}

fn save_request(call: &Call, subject: BackupSubject, confirms_retention: bool) -> Result<ChangeBackups, ApiError> {
    Ok(ChangeBackups::Save {
        subject,
        verify: call.query.flag("verify", false)?,
        force: call.query.flag("force", false)?,
        confirms_retention,
    })
}

async fn submit(call: &Call, request: ChangeBackups) -> HandlerResult {
    let changed = call.api.server.submit(request).await?;
    let volume_id = match changed.subject {
        BackupSubject::Volume(id) => id.to_string(),
        BackupSubject::Cluster => String::new(),
    };
    call.plain(&BackupStarted { volume_id, start_time: changed.at.0 })
}

fn valid_policy(api: ApiBackup) -> Result<Arc<BackupPolicy>, ApiError> {
    pannier_jobspec::json::backup::policy(api).map(Arc::new).map_err(|problems| ApiError::bad_request(problems.join("\n")))
}

/// The policy of a block from a request. As for a job, the caller must be allowed to read its variable.
pub(crate) fn permitted_policy(call: &Call, namespace: &str, api: ApiBackup) -> Result<Arc<BackupPolicy>, ApiError> {
    let policy = valid_policy(api)?;
    call.require(Capability::VariablesReadByJob, Resource::Variable { namespace, path: &policy.variable })?;
    Ok(policy)
}

/// Says what a lower retention in a volume's specification would delete.
pub(crate) fn volume_warning(state: &State, volume: &Volume) -> Option<String> {
    state.pending_retention(volume, None, Timestamp::now()).map(PendingRetention::warning)
}

/// Says what lower retentions in a job would delete.
pub(crate) fn job_warnings(state: &State, job: &Job) -> BTreeSet<String> {
    let requests = job.groups.iter().flat_map(|group| group.volumes.values());
    let volumes = requests.flat_map(|request| state.volumes_for(&job.key.namespace, request));
    volumes.filter_map(|volume| state.pending_retention(volume, Some(job), Timestamp::now())).map(PendingRetention::warning).collect()
}

/// Names the volumes whose backups end.
pub(crate) fn end_warnings(change: &BackupChange<'_>) -> BTreeSet<String> {
    change.ended().map(|volume| format!("the job no longer backs up the volume {volume}: its `backup` block was removed")).collect()
}

fn restore_request(call: &Call, state: &State) -> Result<RestoreVolume, ApiError> {
    let RestoreRequest { name, backup, into, node_id, from, replace, abandon_node, site, local } = call.json()?;
    let namespace = call.one_namespace()?;
    call.require(Capability::HostVolumeWrite, Resource::Namespace(&namespace))?;
    if backup.len() > 64 || !backup.chars().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(ApiError::bad_request(format!("{backup:?} is not the id of a backup: see `pannier volume backups`")));
    }
    let row_of = |volume: &Volume| state.object::<Backups>(&BackupSubject::Volume(volume.id));
    let site = (!site.is_empty()).then(|| site::parse_name(&site)).transpose().map_err(|error| ApiError::bad_request(error.to_string()))?;
    let plain = without_id(&name);
    let snapshot = Text::from(backup.to_ascii_lowercase());
    let find_saved = || existing(state, &namespace, &name, site.as_deref())?.ok_or_else(|| ApiError::not_found("volume not found"));
    let local = if local { Some(find_saved()?) } else { None };
    let (policy, repository, capacity) = match (from, local) {
        (Some(_), Some(_)) => return Err(ApiError::bad_request("a local snapshot has no target: set either From or Local")),
        (None, Some(saved)) => (Arc::new(local_snapshots::policy(None)), Text::default(), saved.capacity_min),
        (Some(from), None) => {
            check_name(plain).map_err(ApiError::bad_request)?;
            (permitted_policy(call, &namespace, from)?, named_repository(site.clone(), &namespace, &name), 0)
        }
        (None, None) => {
            let saved = find_saved()?;
            let known = row_of(saved).and_then(|row| Some((row.policy.clone()?, row.repository_of(&snapshot).clone(), saved.capacity_min)));
            known.ok_or_else(|| {
                ApiError::bad_request("the volume has no `backup` block: name the target with -from, or use -local for a local snapshot")
            })?
        }
    };
    let destination = if into.is_empty() { plain } else { &into };
    let destination_site = if into.is_empty() { site.as_deref() } else { None };
    let replaced = existing(state, &namespace, destination, destination_site)?;
    match replaced {
        Some(volume) if !replace && !row_of(volume).is_some_and(|row| row.awaits_restore) => {
            return Err(ApiError::bad_request(format!("the volume {:?} exists: set Replace to replace its data", volume.name)));
        }
        Some(_) => {}
        None => check_name(destination).map_err(ApiError::bad_request)?,
    }
    if replaced.is_some_and(|volume| volume.registered_path.is_some()) {
        crate::jobs::other_users::refuse(&call.principal, "the restore writes into a directory of the node as root")?;
    }
    let node = (!node_id.is_empty()).then(|| node_id.parse().map_err(|_| ApiError::not_found("node not found"))).transpose()?;
    let new_volume_site = if replaced.is_none() { destination_site } else { None };
    let site_box = new_volume_site.and_then(|site| {
        let mut assigned = state.security().sites.nodes.iter().filter(|(_, its)| ***its == *site).map(|(id, _)| *id);
        assigned.find(|id| state.serves_site(*id, site))
    });
    let replaced = replaced.map(|volume| volume.id);
    let node = node.or(site_box);
    let abandons_node = abandon_node.unwrap_or(replace);
    let local = local.map(|saved| saved.id);
    Ok(RestoreVolume { namespace, replaced, name: destination.into(), node, capacity, policy, repository, snapshot, abandons_node, local })
}

/// The volume of this id or name, unless it is deleted. With `site`, only the volumes of that site and of its nodes count.
fn existing<'a>(state: &'a State, namespace: &str, name: &str, site: Option<&str>) -> Result<Option<&'a Arc<Volume>>, ApiError> {
    let by_id = name.parse::<VolumeId>().ok().and_then(|id| state.volume(id)).filter(|volume| *volume.namespace == *namespace);
    let is_there = |volume: &Volume| site.is_none() || crate::sites::site_of_volume(state, volume) == site;
    let mut found = by_id.into_iter().chain(state.volumes_named(namespace, name)).filter(|volume| !volume.is_deleted() && is_there(volume));
    match (found.next(), found.next()) {
        (Some(_), Some(_)) => Err(ApiError::bad_request(format!("several volumes are called {name:?}: use an id"))),
        (first, _) => Ok(first),
    }
}

/// The series of the cluster's state have no labels. Without a backup, the age is that of the schedule.
pub(crate) fn gauges(state: &State, now: Timestamp) -> Vec<(MetricKey, f64)> {
    let mut gauges = Vec::new();
    for row in state.objects::<Backups>().filter(|row| row.is_scheduled) {
        let scope = PasswordScope::of_repository(&row.repository);
        let mut labels = match row.subject {
            BackupSubject::Cluster => Vec::new(),
            BackupSubject::Volume(id) => {
                let Some(volume) = state.volume(id) else { continue };
                vec![("namespace", &*volume.namespace), ("volume", row.repository.rsplit('/').next().unwrap_or_default())]
            }
        };
        // The repositories of different sites have the same names.
        labels.extend(scope.site().map(|site| ("site", &**site)));
        let newest = row.newest().map_or(row.settled_at, |newest| newest.time);
        // A backup that was made under a wrong clock must not look fresh.
        let age = if newest.is_ahead_of(now) { newest.since(now) } else { now.since(newest) };
        gauges.push((MetricKey::new("nomad.backup.age_seconds", &labels), age.as_secs() as f64));
        gauges.push((MetricKey::new("nomad.backup.failed", &labels), f64::from(u8::from(row.failure.is_some()))));
        gauges.push((MetricKey::new("nomad.backup.paused_seconds", &labels), row.paused_for.as_secs_f64()));
    }
    gauges
}
