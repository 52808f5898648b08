//! Finds the password and the credentials of a repository, and generates a missing password.

use super::decision::volume_of;
use crate::variables::root_keys::internal;
use crate::{Server, ServerError};
use pannier_model::Text;
use pannier_model::backup_policy::{BackupPolicy, BackupSecrets};
use pannier_model::variable::{Items, VariableKey, VariableRequest};
use pannier_model::volume_backup::Backups;
use pannier_state::State;

const PURPOSE: &[u8] = b"pannier cluster backup";

pub(super) struct Found {
    pub secrets: BackupSecrets,
    pub is_generated: bool,
}

/// The user's password goes before a generated one.
pub(super) fn of_volume(server: &Server, state: &State, namespace: &str, policy: &BackupPolicy) -> Result<Found, ServerError> {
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

/// Says what is missing to open a volume's repository.
pub(super) fn check(server: &Server, namespace: &str, policy: &BackupPolicy) -> Result<(), String> {
    let secrets = of_volume(server, &server.store().load(), namespace, policy).map_err(|error| error.to_string())?.secrets;
    let missing = match (secrets.password.is_empty(), secrets.lacks_credentials(&policy.target)) {
        (false, false) => return Ok(()),
        (true, false) => "`password`",
        (false, true) => "`access_key_id` and `secret_access_key`",
        (true, true) => "`password`, `access_key_id` and `secret_access_key`",
    };
    Err(format!("the variable {:?} in the namespace {namespace:?} needs {missing}: see `pannier var put`", policy.variable))
}

/// Generates a password for a volume that has neither one nor backups, and notes in the row which kind it has.
pub(super) async fn provide_password(server: &Server, state: &State, row: &mut Backups) -> Result<(), ServerError> {
    let Some((volume, policy)) = volume_of(state, row).zip(row.policy.clone()) else { return Ok(()) };
    // An earlier step of the round may have generated it. A variable that cannot be decrypted is reported by `check`.
    let Ok(found) = of_volume(server, &server.store().load(), &volume.namespace, &policy) else { return Ok(()) };
    row.has_generated_password = found.is_generated;
    let key = VariableKey { namespace: volume.namespace.clone(), path: policy.generated_variable() };
    let is_needed = found.secrets.password.is_empty() && row.is_scheduled && row.snapshots.is_empty();
    if is_needed && state.variable(&key.namespace, &key.path).is_none() {
        let (namespace, path): (Text, Text) = (key.namespace.clone(), key.path.clone());
        let items = Items::from([(BackupSecrets::PASSWORD.to_owned(), BackupSecrets::generate_password())]);
        // Its own id keeps a repeated request from taking this write for its next one.
        let written = server.change_variable(key, VariableRequest::Write { items, check_index: Some(0), lock: None });
        crate::request_id::scope(pannier_util::random::random_u128(), written).await?;
        row.has_generated_password = true;
        tracing::warn!(%namespace, variable = %path, "generated a password for backups; keep a copy outside of the cluster");
    }
    Ok(())
}

/// The rows whose note about a generated password is no longer true.
pub(super) fn outdated_rows<'a>(server: &'a Server, state: &'a State) -> impl Iterator<Item = Backups> + 'a {
    state.objects::<Backups>().filter_map(move |row| {
        let found = of_volume(server, state, &volume_of(state, row)?.namespace, row.policy.as_ref()?).ok()?;
        (found.is_generated != row.has_generated_password).then(|| Backups::clone(row))
    })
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
