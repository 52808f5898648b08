//! Refuses a release for whose `site_env` a site has no values, before a container is stopped for it.

use std::collections::BTreeSet;

use crate::ApiError;
use crate::call::Call;
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_compose::{required_site_env_names, site_env_names};
use pannier_model::{Job, NodeId, TaskGroup, site};
use pannier_releases::{Deployed, JobAction, Plan};
use pannier_scheduler::meets_job_constraints;
use pannier_state::State;

/// How many commands the error lists.
const MAX_COMMANDS: usize = 10;

pub(super) fn require(
    call: &Call,
    principal: &Principal,
    state: &State,
    deployed: &Deployed,
    plan: &Plan,
    is_dry_run: bool,
) -> Result<(), ApiError> {
    let namespace: &str = &deployed.key.namespace;
    let mut commands = BTreeSet::new();
    for write in &plan.writes.jobs {
        let JobAction::Register(submitted) = &write.action else { continue };
        let Some(current) = deployed.running_job(&write.id).filter(|job| job.is_project_at_sites()) else { continue };
        let names = names_to_check(current, &submitted.job, required_site_env_names);
        // A box needs a site also for names that have a default.
        if names.is_empty() && names_to_check(current, &submitted.job, site_env_names).is_empty() {
            continue;
        }
        for node in remaining_nodes(state, &submitted.job) {
            let Some(assigned) = state.security().sites.nodes.get(&node) else {
                commands.insert(format!("pannier node site -set SITE {node}"));
                continue;
            };
            let path = site::variable_path(assigned, &deployed.key.id);
            // A dry run needs few permissions, so it must not reveal the names of items.
            if !is_dry_run || authorize(principal, Capability::VariablesRead, Resource::Variable { namespace, path: &path }) {
                commands.extend(command_for_missing(call, state, namespace, &path, names.clone())?);
            }
        }
    }
    if commands.is_empty() {
        return Ok(());
    }
    let others = commands.len().saturating_sub(MAX_COMMANDS);
    let mut lines: Vec<String> = commands.into_iter().take(MAX_COMMANDS).collect();
    if others > 0 {
        lines.push(format!("and {others} more"));
    }
    Err(ApiError::bad_request(format!(
        "`site_env` needs values that are missing where the project runs; first run:\n  {}",
        lines.join("\n  ")
    )))
}

/// The names that `names_of` finds in `next`. There are none if the nodes can use the values that work with `current`.
fn names_to_check<'a>(current: &Job, next: &'a Job, names_of: fn(&TaskGroup) -> Vec<&str>) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    let mut has_new_name = false;
    let mut keeps_values = false;
    for group in next.groups.iter().filter(|group| group.count > 0) {
        let before = current.group(&group.name).map(names_of).unwrap_or_default();
        let needed = names_of(group);
        has_new_name |= needed.iter().any(|name| !before.contains(name));
        // A scheduled run has no values of its own.
        keeps_values |= !needed.is_empty() && !group.has_node_schedule();
        names.extend(needed);
    }
    if has_new_name || !keeps_values { names } else { BTreeSet::new() }
}

/// The nodes that have containers of the job, and keep them in this version. Absent nodes count, too.
fn remaining_nodes(state: &State, job: &Job) -> BTreeSet<NodeId> {
    let mut nodes: BTreeSet<NodeId> = state.allocations_of_job(&job.key).filter(|row| !row.is_terminal()).map(|row| row.node_id).collect();
    nodes.retain(|id| state.node(*id).is_some_and(|node| meets_job_constraints(job, node)));
    nodes
}

/// The command that adds the missing names to a variable, and keeps its other items. `None` if it has them all.
fn command_for_missing(
    call: &Call,
    state: &State,
    namespace: &str,
    path: &str,
    mut names: BTreeSet<&str>,
) -> Result<Option<String>, ApiError> {
    if let Some(row) = state.variable(namespace, path) {
        let items = call.api.server.variable_items(state, row)?;
        names.retain(|name| !items.contains_key(*name));
    }
    if names.is_empty() {
        return Ok(None);
    }
    let values: Vec<String> = names.iter().map(|name| format!("{name}=VALUE")).collect();
    Ok(Some(format!("pannier var put -merge -namespace {namespace} {path} {}", values.join(" "))))
}
