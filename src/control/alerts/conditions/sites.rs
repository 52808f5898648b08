//! The conditions of nodes that stay behind a release.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Conditions;
use super::jobs::about_job;
use pannier_model::condition::ConditionKind;
use pannier_model::node_revert::{short_list, site_and_name};
use pannier_model::{DeploymentStatus, Job};
use pannier_state::State;
use pannier_state::problems::explanation::{command_for, fleet_command};
use pannier_util::clock::Timestamp;

/// Every window opens within this time.
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

pub(super) fn add(found: &mut Conditions, state: &State, now: Timestamp) {
    for job in state.sampled_jobs().filter(|job| !job.stop) {
        if let Some(cause) = state.describe_reverted_nodes(job) {
            let commands = [fleet_command(job), command_for("retry", job)];
            let predicate = if job.is_project_at_sites() {
                "has a release that failed at some sites"
            } else {
                "has a version that failed on some nodes"
            };
            found.add(about_job(state, ConditionKind::NodeReverted, &job.key, predicate, &cause, &commands));
        } else if let Some(condition) = super::reverted_settings::condition_of(state, job) {
            found.add(condition);
        }
        let late = late_nodes(state, job, now);
        if !late.is_empty() {
            let cause = format!(
                "a deployment has not reached {} for a week. A node must be on and connected during a window; otherwise change the windows",
                short_list(late)
            );
            let commands = [fleet_command(job)];
            found.add(about_job(state, ConditionKind::WindowsMissed, &job.key, "has nodes that miss their windows", &cause, &commands));
        }
    }
}

/// The names of the nodes that lack a version which has been due for a week. Holds and failures at a site are other causes.
fn late_nodes(state: &State, job: &Job, now: Timestamp) -> Vec<String> {
    let Some(staging) = &job.staging else { return Vec::new() };
    if staging.all_stages().iter().all(|stage| staging.windows_of(stage).is_empty()) {
        return Vec::new();
    }
    let mut overdue = state.job_versions(&job.key);
    overdue.retain(|version| due_since(state, version).is_some_and(|since| now.since(since) >= WEEK));
    let reverted: Vec<_> = state.reverted_nodes(job).into_keys().filter_map(|id| state.node(id)).collect();
    let mut late = BTreeMap::new();
    for allocation in state.allocations_of_job(&job.key).filter(|allocation| allocation.is_current()) {
        let Some(own) = state.specification(&allocation.job) else { continue };
        let Some(node) = state.node(allocation.node_id) else { continue };
        let is_missed = |version: &Arc<Job>| version.version > own.version && !own.runs_group_like(version, &allocation.group);
        let is_excused = node.hold_at(now).is_some() || reverted.iter().any(|other| other.site_or_name() == node.site_or_name());
        if !is_excused && overdue.iter().any(is_missed) && !own.runs_group_like(job, &allocation.group) {
            late.insert(node.id, site_and_name(node));
        }
    }
    late.into_values().collect()
}

/// Since when no stage keeps the version from any node.
fn due_since(state: &State, version: &Job) -> Option<Timestamp> {
    let mut deployments = state.deployments_of_job(&version.key).filter(|deployment| deployment.job == version.reference());
    let has_stages = version.staging.as_ref().is_some_and(|staging| staging.all_stages().len() > 1);
    if !has_stages {
        let is_released = version.stable || deployments.any(|deployment| deployment.status == DeploymentStatus::Running);
        return is_released.then_some(version.submit_time);
    }
    let successful = deployments.filter(|deployment| deployment.status == DeploymentStatus::Successful);
    let first_success = successful.map(|deployment| deployment.modify_time).min();
    version.stable.then_some(first_success.unwrap_or(version.submit_time))
}
