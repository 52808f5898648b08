//! Keeps a new volume from starting empty if its target has backups of its name.
//!
//! A new cluster does not know the volumes of a lost one, and a recovered state lacks those that were made after its backup. Only their
//! repositories show that they have existed.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::cluster::Failure;
use super::site_repositories::{self, Newest, Unopened};
use super::{decision, scopes};
use crate::Server;
use pannier_model::backup_policy::{BackupPolicy, BackupSecrets};
use pannier_model::backup_repository::PasswordScope;
use pannier_model::backup_worker::RepositoryAccess;
use pannier_model::volume::VolumeStatus;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{Text, Volume, VolumeId};
use pannier_state::State;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_util::sync::lock;
use pannier_util::task::OwnedTask;

/// For this long after a recovery, a target that cannot be read stops a new volume, too, because lost volumes are then to be expected.
const GUARDED_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

/// At other times, a silent target delays a new volume for at most this long.
const SEARCH_PATIENCE: Duration = Duration::from_secs(20);

/// The node gives up its report after 10 s.
const REPORT_PATIENCE: Duration = Duration::from_secs(8);

/// The searches that have outlasted a report, because the leader or the target is slow. A later report takes the result.
#[derive(Default)]
pub(crate) struct BackupSearches(Mutex<BTreeMap<VolumeId, Search>>);

struct Search {
    policy: BackupPolicy,
    repositories: Vec<(Text, BackupSecrets)>,
    began: Instant,
    task: OwnedTask<Result<Option<Newest>, Failure>>,
}

/// The status to record instead of the one that the volume's node reports. The node repeats its report for as long as they differ.
pub(in crate::volumes) async fn await_restore(server: &Server, state: &State, volume: &Volume) -> Option<VolumeStatus> {
    if volume.path().is_some() || volume.registered_path.is_some() || !owns_its_name(state, volume) {
        return None;
    }
    let policy = state.backup_block(volume, None)?;
    if state.object::<Backups>(&BackupSubject::Volume(volume.id)).is_some_and(|row| row.starts_empty || row.awaits_restore) {
        return None;
    }
    let recovered_at = state.object::<Backups>(&BackupSubject::Cluster).and_then(|row| row.restored_at);
    let needs_answer = volume.is_stopped_at_backups() || recovered_at.is_some_and(|at| volume.create_time <= at + GUARDED_FOR);
    let target = policy.target.text();
    let variable = &policy.variable;
    let problem = match newest_backup(server, state, volume, &policy, needs_answer).await {
        Ok(Poll::Ready(None)) => return None,
        Ok(Poll::Ready(Some(Newest { repository, .. }))) => {
            format!("{target} has backups of its name. Restore them with `{}`", restore_command(state, volume, &policy, &repository))
        }
        // The result of the last search stays visible.
        Ok(Poll::Pending) if volume.is_stopped_at_backups() || !needs_answer => return Some(volume.status.clone()),
        Ok(Poll::Pending) => format!("it may have backups from before the recovery. The leader is still reading {target}"),
        Err(error) => match error.downcast_ref() {
            Some(Unopened(repository)) => format!(
                "{target} has backups of its name. Store their password in the variable {variable:?}, and restore them with `{}`",
                restore_command(state, volume, &policy, repository)
            ),
            None => {
                // The reason leaves the error out, because each new text would be a write.
                tracing::warn!(volume = %volume.name, %error, "cannot look for the backups of an earlier volume");
                if !needs_answer {
                    return None;
                }
                format!("it may have backups, and the leader cannot read {target}. Check the credentials in the variable {variable:?}")
            }
        },
    };
    let problem = problem + &recovery_advice(state, volume).unwrap_or_default();
    let start_empty = format!("pannier volume backup{} -force {}", namespace_flag(&volume.namespace), volume.id.short());
    let reason = format!("it does not start empty, because {problem}. To start empty instead, run `{start_empty}`");
    Some(VolumeStatus::Failed { reason: reason.into() })
}

/// A deleted volume of the same name may be newer than its last backup.
fn recovery_advice(state: &State, volume: &Volume) -> Option<String> {
    let recoverable = state.volumes_named(&volume.namespace, &volume.name).filter(|other| other.is_recoverable());
    let deleted = recoverable.max_by_key(|other| other.deleted_at)?;
    let flag = namespace_flag(&volume.namespace);
    Some(format!(
        ". The deleted volume may have newer data: for that, stop the job, and run `pannier volume delete{flag} {}` and \
         `pannier volume recover{flag} {}`",
        volume.id.short(),
        deleted.id.short()
    ))
}

/// Whether backups of its name would be those of this volume. The nodes of a system job share a name, unless each is the box of a site.
/// The replacement of a box decides about the data of the old one.
fn owns_its_name(state: &State, volume: &Volume) -> bool {
    if !volume.is_per_node() {
        return true;
    }
    let PasswordScope::Site(site) = scopes::of_volume(state, volume) else { return false };
    let is_replaced = state.site(&site).is_some_and(|site| site.replacement.is_some());
    !is_replaced && state.volumes_of_site(&site).all(|other| other.id == volume.id || other.name != volume.name)
}

fn restore_command(state: &State, volume: &Volume, policy: &BackupPolicy, repository: &str) -> String {
    let namespace = namespace_flag(&volume.namespace);
    if *decision::new_row(state, volume, volume.create_time).repository == *repository {
        return format!("pannier volume restore{namespace} {}", volume.id.short());
    }
    let site = PasswordScope::of_repository(repository).site().map(|site| format!(" -site {site}")).unwrap_or_default();
    let target = quoted(policy.target.text());
    let variable = &policy.variable;
    let name = quoted(repository.rsplit('/').next().unwrap_or_default());
    format!("pannier volume restore{namespace} -from {target} -variable {variable}{site} -into {} {name}", volume.id)
}

/// Where an earlier volume may have been saved: at its site, or as it was before the cluster knew sites.
fn repositories(server: &Server, state: &State, volume: &Volume, policy: &BackupPolicy) -> Result<Vec<(Text, BackupSecrets)>, Failure> {
    let of_site = scopes::of_volume(state, volume).site().cloned().map(PasswordScope::Site);
    let mut found = Vec::new();
    for scope in of_site.into_iter().chain([PasswordScope::Shared]) {
        let repository = scopes::new_repository(state, volume, &scope);
        let secrets = site_repositories::secrets_for(server, state, &volume.namespace, policy, &repository)?;
        // A fleet may have no other keys than those of its sites. The shared backups of a system job may be those of any node.
        if found.is_empty() || !(volume.is_per_node() || secrets.lacks_credentials(&policy.target)) {
            found.push((repository, secrets));
        }
    }
    Ok(found)
}

async fn newest_backup(
    server: &Server,
    state: &State,
    volume: &Volume,
    policy: &BackupPolicy,
    needs_answer: bool,
) -> Result<Poll<Option<Newest>>, Failure> {
    let repositories = repositories(server, state, volume, policy)?;
    if repositories.iter().any(|(_, secrets)| secrets.lacks_credentials(&policy.target)) {
        return Err("the credentials are missing".into());
    }
    let searches = &server.backup_searches.0;
    lock(searches).retain(|id, _| state.volume(*id).is_some_and(|other| other.path().is_none()));
    let begun = lock(searches).remove(&volume.id);
    let mut search = match begun {
        Some(search) if search.policy == *policy && search.repositories == repositories => search,
        _ => {
            let accesses = repositories.iter().map(|(path, secrets)| RepositoryAccess::new(policy, path.clone(), secrets.clone()));
            let task = OwnedTask::spawn(read_first(accesses.collect()));
            Search { policy: policy.clone(), repositories, began: Instant::now(), task }
        }
    };
    let Ok(result) = timeout(REPORT_PATIENCE, &mut search.task).await else {
        if !needs_answer && search.began.elapsed() > SEARCH_PATIENCE {
            return Err("the target does not answer".into());
        }
        lock(searches).insert(volume.id, search);
        return Ok(Poll::Pending);
    };
    result?.map(Poll::Ready)
}

/// The newest backup at the site, or else in the shared repository.
async fn read_first(accesses: Vec<RepositoryAccess>) -> Result<Option<Newest>, Failure> {
    for access in accesses {
        let is_of_site = PasswordScope::of_repository(&access.repository).site().is_some();
        let others = if is_of_site { site_repositories::others(&access).await } else { Vec::new() };
        if let Some(newest) = site_repositories::newest(&access, &others).await? {
            return Ok(Some(newest));
        }
    }
    Ok(None)
}
