//! What the cluster adds to a valid job, and what it demands of one. Registrations, plans and releases share it.

use super::privileges;
use crate::ApiError;
use crate::call::Call;
use crate::objects::namespaces;
use pannier_auth::Principal;
use pannier_model::Job;
use pannier_model::workload_identity::VAULT_ATTRIBUTE;
use pannier_state::State;

/// Gives a job the form in which it is stored, so that an unchanged one equals its current version. Returns warnings.
pub fn complete(call: &Call, state: &State, job: &mut Job, has_pool: bool) -> Result<Vec<String>, ApiError> {
    let mut warnings = Vec::new();
    if let Some(current) = state.job(&job.key) {
        pannier_jobspec::json::zero_values::keep_equivalent_blocks(job, current);
    }
    // Routes from tags need the same privileges as `ingress` blocks.
    if let Some(entry_points) = call.api.server.tag_entry_points() {
        warnings.extend(pannier_jobspec::route_tags::translate(job, entry_points));
    }
    if !has_pool {
        namespaces::use_default_pool(state, &job.key.namespace.clone(), job);
    }
    let oversubscribes = state.oversubscribes_memory_for(job);
    namespaces::count_memory_limits(state, job, oversubscribes);
    if !oversubscribes {
        warnings.extend(memory_max_warnings(job));
    }
    crate::images::pin(state, job)?;
    if let Some(current) = state.job(&job.key) {
        job.keep_variable_marks(current);
    }
    warnings.extend(crate::images::follow::keep_digests(state, job));
    Ok(warnings)
}

/// Checks a completed job that `principal` submits. Returns warnings.
pub fn check(call: &Call, principal: &Principal, state: &State, job: &Job) -> Result<Vec<String>, ApiError> {
    let mut warnings = check_in_release(call, principal, state, job)?;
    let backups = privileges::backup_change(state, &job.owner(), vec![job]);
    privileges::require_for_backups(principal, &backups)?;
    warnings.extend(crate::backups::end_warnings(&backups));
    Ok(warnings)
}

/// Like [`check`], without the backups. A release checks those for all its jobs together.
pub fn check_in_release(call: &Call, principal: &Principal, state: &State, job: &Job) -> Result<Vec<String>, ApiError> {
    privileges::require_in_release(principal, state, job)?;
    if crate::jobs::credentials::are_hidden(job) {
        return Err(ApiError::bad_request(format!(
            "a password or a file in the job is {:?}: put the real one in, or read the job with a token that may submit it",
            crate::jobs::credentials::REDACTED
        )));
    }
    crate::volumes::node_local::check(state, job).map_err(|refusal| ApiError::bad_request(refusal.to_string()))?;
    let own_region = call.api.server.status().region;
    // `global` is Nomad's default and means the agent's region.
    if !["", "global", own_region.as_str()].contains(&&*job.region) {
        return Err(ApiError::internal("No path to region"));
    }
    let key = &job.key;
    namespaces::require(state, &key.namespace, &format!("job {:?}", &*key.id))?;
    let problems = namespaces::problems(state, job);
    if !problems.is_empty() {
        return Err(ApiError::bad_request(problems.join("\n")));
    }
    let mut warnings = crate::ingress::check(call, state, job)?;
    warnings.extend(crate::network::jobs::check(principal, state, job).map_err(ApiError::bad_request)?);
    warnings.extend(crate::objects::node_pools::job_warning(call, state, job));
    warnings.extend(crate::volumes::job_warnings(state, job, call.api.server.status().peers.len()));
    warnings.extend(crate::services::shared_names::warnings(principal, state, job));
    warnings.extend(super::releases::shared_tag_warnings(state, job));
    warnings.extend(call.api.server.release_warnings(state, job).map_err(ApiError::bad_request)?);
    warnings.extend(crate::scaling::job_warning(state, job));
    warnings.extend(vault_role_warning(state, job));
    Ok(warnings)
}

fn memory_max_warnings(job: &Job) -> impl Iterator<Item = String> {
    job.groups.iter().flat_map(|group| {
        group.tasks.iter().filter(|task| task.resources.memory_max > task.resources.memory).map(|task| {
            format!(
                "job.group[{}].task[{}].resources.memory_max: has no effect until memory oversubscription is enabled in the scheduler \
                 configuration, the cluster's or the node pool's",
                group.name, task.name,
            )
        })
    })
}

fn vault_role_warning(state: &State, job: &Job) -> Option<String> {
    let mut tasks = job.groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    let (group, task) = tasks.find(|(_, task)| task.vault().is_some_and(|vault| !vault.role.is_empty()))?;
    let has_vault = state.nodes().any(|node| node.attributes.contains_key(VAULT_ATTRIBUTE));
    let problem = "has no effect, because no node uses a Vault: the task reads the variables of this cluster; see `pannier docs variables`";
    (!has_vault).then(|| format!("job.group[{}].task[{}].vault.role: {problem}", group.name, task.name))
}
