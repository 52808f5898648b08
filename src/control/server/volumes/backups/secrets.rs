//! Finds the password and the credentials of a repository.

use super::decision::volume_of;
use super::scopes;
use crate::variables::root_keys::internal;
use crate::{Server, ServerError};
use pannier_model::NodeId;
use pannier_model::backup_policy::{BackupPolicy, BackupSecrets};
use pannier_model::backup_repository::PasswordScope;
use pannier_model::volume_backup::{BackupRun, Backups};
use pannier_state::State;
use pannier_util::shell::namespace_flag;

const PURPOSE: &[u8] = b"pannier cluster backup";

struct Found {
    secrets: BackupSecrets,
    is_generated: bool,
}

/// The operator's secrets. The user's password goes before a generated one.
fn shared(server: &Server, state: &State, namespace: &str, policy: &BackupPolicy) -> Result<Found, ServerError> {
    let read = |path: &str| match state.variable(namespace, path) {
        Some(row) => server.open_items(state, row).map(|items| BackupSecrets::of_items(&items)),
        None => Ok(BackupSecrets::default()),
    };
    let mut secrets = read(&policy.variable)?;
    let is_given = !secrets.password.is_empty();
    if !is_given {
        secrets.password = read(&policy.generated_variable())?.password;
    }
    Ok(Found { is_generated: !is_given && !secrets.password.is_empty(), secrets })
}

/// What `reader` needs to open a volume's repository. `None` stands for the leader.
pub(super) fn of_repository(
    server: &Server,
    state: &State,
    namespace: &str,
    policy: &BackupPolicy,
    repository: &str,
    reader: Option<NodeId>,
) -> Result<BackupSecrets, ServerError> {
    let scope = PasswordScope::of_repository(repository);
    if let Some(node) = reader {
        scopes::check_reader(state, node, &scope)?;
    }
    let site_key = match scopes::key_variable(state, policy, &scope, reader).and_then(|path| state.variable(namespace, &path)) {
        Some(row) => Some(BackupSecrets::of_items(&server.open_items(state, row)?)),
        None => None,
    };
    Ok(scopes::narrowed(shared(server, state, namespace, policy)?.secrets, &scope, site_key))
}

pub(super) fn of_run(server: &Server, state: &State, namespace: &str, run: &BackupRun) -> Result<BackupSecrets, ServerError> {
    of_repository(server, state, namespace, &run.policy, &run.repository, run.node)
}

/// Says why the run's node cannot open its repository.
pub(super) fn check(server: &Server, namespace: &str, run: &BackupRun) -> Result<(), String> {
    let state = server.store().load();
    let policy = &run.policy;
    let secrets = of_run(server, &state, namespace, run).map_err(|error| match error {
        ServerError::Invalid(reasons) => reasons.join("; "),
        other => other.to_string(),
    })?;
    let site_variable = scopes::key_variable(&state, policy, &PasswordScope::of_repository(&run.repository), run.node);
    let key_variable = site_variable.filter(|path| state.variable(namespace, path).is_some());
    let (variable, items) = match (secrets.password.is_empty(), secrets.lacks_credentials(&policy.target)) {
        (false, false) => return Ok(()),
        (false, true) => (key_variable.as_ref().unwrap_or(&policy.variable), "access_key_id=KEY secret_access_key=SECRET"),
        (true, true) if key_variable.is_none() => (&policy.variable, "password=PASSWORD access_key_id=KEY secret_access_key=SECRET"),
        (true, _) => (&policy.variable, "password=PASSWORD"),
    };
    let (missing, advice) = match secrets.password.is_empty() {
        true => ("password", ". Keep the password outside of the cluster: no backup can be read without it"),
        false => ("credentials", ""),
    };
    let flag = namespace_flag(namespace);
    Err(format!("the variable {variable:?} has no {missing}: run `pannier var put{flag} -merge {variable} {items}`{advice}"))
}

/// Says why the backup in the row's run cannot begin. It needs a password that a user has stored, because only the cluster may know a
/// generated one. The volumes that had such a password before the upgrade keep it.
pub(super) fn check_backup(server: &Server, namespace: &str, row: &Backups) -> Result<(), String> {
    let Some(run) = &row.run else { return Ok(()) };
    check(server, namespace, run)?;
    let is_generated = shared(server, &server.store().load(), namespace, &run.policy).is_ok_and(|found| found.is_generated);
    if !is_generated || may_use_generated_password(row) {
        return Ok(());
    }
    let flag = namespace_flag(namespace);
    let variable = &run.policy.variable;
    let generated = run.policy.generated_variable();
    Err(format!(
        "the password was generated, so nobody may have it when the cluster is lost. Read it with `pannier var get{flag} {generated}`, \
         keep it outside of the cluster, and store it with `pannier var put{flag} -merge {variable} password=PASSWORD`"
    ))
}

fn may_use_generated_password(row: &Backups) -> bool {
    row.has_generated_password || row.newest().is_some()
}

/// Whether the backups of a volume use a generated password. `None` if that cannot be told.
pub(super) fn has_generated_password(server: &Server, state: &State, row: &Backups) -> Option<bool> {
    let found = shared(server, state, &volume_of(state, row)?.namespace, row.policy.as_ref()?).ok()?;
    Some(found.is_generated && may_use_generated_password(row))
}

pub(super) fn seal(server: &Server, secrets: &BackupSecrets) -> Result<Vec<u8>, ServerError> {
    let key = server.config().seal_keys.first().ok_or_else(|| ServerError::Internal("this server has no sealing key".to_owned()))?;
    let plain = serde_json::to_vec(secrets).map_err(|error| ServerError::Internal(error.to_string()))?;
    key.seal_for(PURPOSE, &plain).map_err(internal)
}

/// The secrets of the cluster's repository. After a recovery, an earlier key opens them.
pub(super) fn of_cluster(server: &Server, row: &Backups) -> Option<BackupSecrets> {
    let plain = server.config().seal_keys.iter().find_map(|key| key.unseal_for(PURPOSE, &row.sealed_secrets).ok())?;
    serde_json::from_slice(&plain).ok()
}

/// Whether the key that all servers have opens them.
pub(super) fn has_current_seal(server: &Server, row: &Backups) -> bool {
    server.config().seal_keys.first().is_some_and(|key| key.unseal_for(PURPOSE, &row.sealed_secrets).is_ok())
}
