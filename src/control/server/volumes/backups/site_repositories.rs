//! Finds the repository in which a volume has gone on, where the state does not know it.
//!
//! A node that has only the label of a site uses the shared bucket key, the name `NAME@VOLUME_ID`, and the password for
//! `site/SITE/VOLUME_ID`. Backups from before an assignment stay restorable, but are not pruned.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use super::cluster::{Failure, run_worker};
use super::{decision, secrets};
use crate::{Server, ServerError};
use pannier_model::Text;
use pannier_model::backup_policy::{BackupPolicy, BackupSecrets, BackupTarget};
use pannier_model::backup_repository::{PasswordScope, named_repository};
use pannier_model::backup_worker::{RepositoryAccess, WorkerRequest, WorkerTask};
use pannier_model::volume_backup::Backups;
use pannier_state::State;
use pannier_state::requests::backups::RestoreVolume;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::shell::{namespace_flag, quoted};

const LIST_TIMEOUT: Duration = Duration::from_secs(300);

/// How long each search may delay the request for a restore.
const PATIENCE: Duration = Duration::from_secs(8);

pub(super) struct Newest {
    pub time: Timestamp,
    pub repository: Text,
}

/// A repository exists at this path, but its backups cannot be listed.
#[derive(Debug, thiserror::Error)]
#[error("the repository {0} cannot be opened with the password")]
pub(super) struct Unopened(pub Text);

/// The credentials for a repository, with the operator's password, from which those of its neighbours are derived.
pub(super) fn secrets_for(
    server: &Server,
    state: &State,
    namespace: &str,
    policy: &BackupPolicy,
    repository: &str,
) -> Result<BackupSecrets, ServerError> {
    let password = secrets::of_repository(server, state, namespace, policy, &named_repository(None, namespace, ""), None)?.password;
    Ok(BackupSecrets { password, ..secrets::of_repository(server, state, namespace, policy, repository, None)? })
}

/// See [`pannier_backup::namesakes`]. It is empty if the leader cannot list them.
pub(super) async fn others(access: &RepositoryAccess) -> Vec<Text> {
    let listed = pannier_backup::namesakes(access.clone()).await;
    listed.inspect_err(|error| tracing::warn!(%error, "cannot list the repositories of sites")).unwrap_or_default()
}

/// The newest backup in the repository of `access` and the `others`. Its secrets are those of [`secrets_for`].
pub(super) async fn newest(access: &RepositoryAccess, others: &[Text]) -> Result<Option<Newest>, Failure> {
    let mut found = Vec::new();
    for repository in others.iter().chain([&access.repository]) {
        let time = newest_time(RepositoryAccess { repository: repository.clone(), ..access.clone() }).await?;
        found.extend(time.map(|time| Newest { time, repository: repository.clone() }));
    }
    Ok(found.into_iter().max_by_key(|newest| newest.time))
}

async fn newest_time(mut access: RepositoryAccess) -> Result<Option<Timestamp>, Failure> {
    // Most new volumes have no repository, and need no worker for that answer.
    if let BackupTarget::Directory(target) = &access.target {
        let path = Path::new(&**target).join(&*access.repository);
        if !blocking::run(move || path.try_exists()).await?? {
            return Ok(None);
        }
    }
    access.secrets.password = PasswordScope::of_repository(&access.repository).password(&access.secrets.password);
    if access.secrets.password.is_empty() {
        // Any password shows whether there is a repository.
        access.secrets.password = BackupSecrets::generate_password();
    }
    let repository = access.repository.clone();
    let request = WorkerRequest { access, task: WorkerTask::List };
    let outcome = timeout(LIST_TIMEOUT, run_worker(&request)).await??;
    match outcome.snapshots {
        Some(listed) => Ok(listed.last().map(|newest| newest.time)),
        None if outcome.has_repository => Err(Box::new(Unopened(repository))),
        None => Err(outcome.error.unwrap_or_default().to_string().into()),
    }
}

/// Refuses to restore "the newest" backup from a repository that the volume may have left for one of a site.
pub(super) async fn check_newest(server: &Server, request: &RestoreVolume) -> Result<(), ServerError> {
    let RestoreVolume { namespace, policy, repository, snapshot, .. } = request;
    let is_of_site = PasswordScope::of_repository(repository).site().is_some();
    let state = server.store().load();
    if !snapshot.is_empty() || (is_of_site && repository.contains('@')) || is_known_as_newest(&state, request) {
        return Ok(());
    }
    // The restore itself reports what is wrong with the secrets.
    let Ok(secrets) = secrets_for(server, &state, namespace, policy, repository) else { return Ok(()) };
    let access = RepositoryAccess::new(policy, repository.clone(), secrets);
    let found = timeout(PATIENCE, others(&access)).await.unwrap_or_default();
    let Some(first) = found.first() else { return Ok(()) };
    let compared = if is_of_site { timeout(PATIENCE, newest(&access, &found)).await.ok().and_then(Result::ok).flatten() } else { None };
    let other = compared.as_ref().map_or(first, |newest| &newest.repository);
    if other == repository {
        return Ok(());
    }
    let scope = PasswordScope::of_repository(other);
    let site = scope.site().map_or("", |site| &**site);
    let name = other.rsplit('/').next().unwrap_or_default();
    Err(ServerError::Invalid(vec![format!(
        "{repository} may lack the newest backups, because a site has saved a volume of this name in {other}. Restore that with `pannier \
         volume restore{} -from {} -site {} {}`, or choose a backup with -backup ID. `pannier volume backups -from` lists the backups and \
         the other repositories",
        namespace_flag(namespace),
        quoted(policy.target.text()),
        quoted(site),
        quoted(name)
    )]))
}

/// Whether a volume of this cluster has its newest backup there.
fn is_known_as_newest(state: &State, request: &RestoreVolume) -> bool {
    state.objects::<Backups>().any(|row| {
        let has_target = row.policy.as_ref().is_some_and(|policy| policy.target == request.policy.target);
        let is_live = || decision::volume_of(state, row).is_some_and(|volume| !volume.is_deleted());
        has_target && row.newest().is_some() && *row.repository_of("") == request.repository && is_live()
    })
}
