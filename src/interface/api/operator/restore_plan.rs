//! Compares a snapshot with the state that it would replace.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::StatusCode;

use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_model::{Job, JobStatus, NodeId, Text};
use pannier_state::{State, snapshot};
use pannier_util::blocking;
use pannier_wire::types::restore_plan::RestorePlan;

pub async fn plan(call: Call) -> HandlerResult {
    let (bytes, current) = (super::snapshots::unpack(&call).await?, call.api.server.store().load());
    let plan = blocking::run(move || snapshot::decode(&bytes).map(|saved| compare(&current, &saved))).await;
    let plan = plan.map_err(|error| ApiError::internal(error.to_string()))?;
    call.plain(&plan.map_err(|error| ApiError::bad_request(format!("the snapshot cannot be restored: {error}")))?)
}

fn compare(current: &State, saved: &State) -> RestorePlan {
    let mut plan = RestorePlan::default();
    for job in current.jobs().filter(|job| runs(job)) {
        let mut instances = current.allocations_of_job(&job.key).filter(|row| !row.is_terminal());
        let are_known = instances.all(|row| saved.allocation(row.id).is_some_and(|old| !old.is_terminal()));
        plan.displaced_disks.extend(displaced_disks(current, saved, job));
        match saved.job(&job.key).filter(|old| runs(old)) {
            None => plan.stopped_jobs.push(name(&job.key.namespace, &job.key.id)),
            Some(old) if are_known && old.reference() == job.reference() => {}
            Some(_) => plan.replaced_jobs.push(name(&job.key.namespace, &job.key.id)),
        }
    }
    for job in saved.jobs().filter(|old| runs(old) && current.job(&old.key).is_none_or(|job| !runs(job))) {
        plan.started_jobs.push(name(&job.key.namespace, &job.key.id));
    }
    for volume in current.volumes().filter(|volume| !volume.is_deleted() && volume.path().is_some()) {
        let is_newer =
            |old: &pannier_model::Volume| (old.node, old.copy) != (volume.node, volume.copy) && old.generation() < volume.generation();
        if saved.volume(volume.id).is_none_or(|old| old.is_deleted() || is_newer(old)) {
            plan.volumes_to_adopt.push(name(&volume.namespace, &volume.name));
        }
    }
    for variable in current.variables("") {
        let key = &variable.key;
        if saved.variable(&key.namespace, &key.path).is_none_or(|old| old.modify_index != variable.modify_index) {
            plan.changed_variables.push(name(&key.namespace, &key.path));
        }
    }
    plan
}

/// Refuses a snapshot that would run an instance on another node than the one that has its sticky disk now.
pub(super) fn check_sticky_disks(current: &State, saved: &State) -> Result<(), ApiError> {
    let is_restored = |job: &&Arc<Job>| runs(job) && saved.job(&job.key).is_some_and(|old| runs(old));
    let mut left = Vec::new();
    for job in current.jobs().filter(is_restored) {
        let (now, then) = (sticky_instances(current, job), sticky_instances(saved, job));
        let moved = now.difference(&then).filter(|(instance, ..)| then.iter().any(|(other, ..)| other == instance));
        left.extend(moved.map(|(instance, _, node)| format!("{instance} on {node}")));
    }
    if left.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the snapshot has these instances on other nodes, where they would start without their sticky disks: {}. Nothing was restored. \
         Move them back first, or leave the disks where they are with -force (force=true)",
        left.join(", ")
    );
    Err(ApiError::new(StatusCode::CONFLICT, message))
}

fn displaced_disks(current: &State, saved: &State, job: &Job) -> Vec<String> {
    let (now, then) = (sticky_instances(current, job), sticky_instances(saved, job));
    now.difference(&then).map(|(instance, _, node)| format!("{instance} on {node}")).collect()
}

/// The name of each instance, and the id and the name of its node.
fn sticky_instances(state: &State, job: &Job) -> BTreeSet<(String, NodeId, Text)> {
    let sticky = state.allocations_of_job(&job.key).filter(|row| job.group(&row.group).is_some_and(|group| group.ephemeral_disk.sticky));
    sticky.filter(|row| !row.is_terminal()).map(|row| (name(&job.key.namespace, &row.name()), row.node_id, row.node_name.clone())).collect()
}

fn runs(job: &Job) -> bool {
    !job.stop && job.status != JobStatus::Dead
}

fn name(namespace: &str, name: &str) -> String {
    if namespace == "default" { name.to_owned() } else { format!("{name} ({namespace})") }
}
