//! On a machine that is open to all its users, those outside of the group `pannier` may do nothing that amounts to root.
//!
//! [`Capability::amounts_to_root`] decides for whole routes. This module decides where that depends on the job or the object.

use axum::http::StatusCode;

use super::operator_paths;
use crate::{ApiError, PERMISSION_DENIED};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_jobspec::privileges::{self, Privilege};
use pannier_model::acl::AclPolicy;
use pannier_model::group::VolumeRequest;
use pannier_model::pushed_image::short_name;
use pannier_model::{Job, Task, TaskGroup};
use pannier_state::State;
use pannier_util::operator_group::OPERATOR_GROUP;

/// Refuses such a user. `reason` says how the request could make it root.
pub fn refuse(principal: &Principal, reason: &str) -> Result<(), ApiError> {
    if !principal.is_other_user() {
        return Ok(());
    }
    let message = format!(
        "{PERMISSION_DENIED}: {reason}. Use sudo or a token, or join the group `{OPERATOR_GROUP}` with `sudo groupadd -f {OPERATOR_GROUP} && \
         sudo gpasswd -a $USER {OPERATOR_GROUP}`; see `pannier docs security`"
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, message))
}

pub fn require_for_job(principal: &Principal, state: &State, job: &Job, current: Option<&Job>) -> Result<(), ApiError> {
    if !principal.is_other_user() {
        return Ok(());
    }
    let mut uses = operator_paths::remaining_uses(job, current).into_iter();
    if let Some(found) = uses.find(|found| reaches_into_node(&found.privilege)) {
        let hint =
            if found.privilege == Privilege::HostPaths { ", unless its paths are in the task's directory, as `local/x` is" } else { "" };
        return refuse(principal, &format!("job.{} can act as root on its node{hint}", found.place));
    }
    match job.groups.iter().find_map(|group| way_to_root(state, job, group).or_else(|| loaded_archive(group))) {
        Some(place) => refuse(principal, &format!("job.{place} can act as root on its node")),
        None => Ok(()),
    }
}

/// `task` is `None` if the request names none.
pub fn require_for_command(principal: &Principal, state: &State, job: &Job, group: &str, task: Option<&str>) -> Result<(), ApiError> {
    if !principal.is_other_user() {
        return Ok(());
    }
    let Some(group) = job.group(group) else { return Ok(()) };
    let mut meant = group.tasks.iter().filter(|other| task.is_none_or(|wanted| *wanted == *other.name));
    if meant.any(is_unconfined) || way_to_root(state, job, group).is_some() {
        return refuse(principal, "a command in this task can act as root on its node");
    }
    Ok(())
}

/// A job gets the image that has its name when it is next submitted, or at once if it follows the tag.
pub fn require_for_push(principal: &Principal, state: &State, namespace: &str, names: &[String]) -> Result<(), ApiError> {
    if !principal.is_other_user() {
        return Ok(());
    }
    let names: Vec<String> = names.iter().map(|name| name_and_tag(name)).collect();
    let is_named = |task: &Task| task.image().is_some_and(|image| names.contains(&name_and_tag(image)));
    for job in state.jobs().filter(|job| *job.key.namespace == *namespace) {
        for group in &job.groups {
            let mut users = group.tasks.iter().filter(|task| is_named(task));
            if users.any(|task| is_unconfined(task) || way_to_root(state, job, group).is_some()) {
                return refuse(principal, &format!("the job {:?} runs this image, and can act as root on its node", &*job.key.id));
            }
        }
    }
    Ok(())
}

/// A job keeps only this part of the name of a pushed image.
fn name_and_tag(image: &str) -> String {
    let without_digest = image.split('@').next().unwrap_or(image);
    short_name(without_digest.rsplit('/').next().unwrap_or(without_digest))
}

fn reaches_into_node(privilege: &Privilege) -> bool {
    matches!(privilege, Privilege::RawExec | Privilege::Privileged | Privilege::HostPaths)
}

fn is_unconfined(task: &Task) -> bool {
    privileges::of_command(task).iter().any(reaches_into_node)
}

/// The block by which the isolated tasks of a group could give root to a user of their node.
fn way_to_root(state: &State, job: &Job, group: &TaskGroup) -> Option<String> {
    // Root in a container can leave a setuid program in each directory that the node's users reach.
    if let Some((label, _)) = group.volumes.iter().find(|(_, request)| !is_private(state, job, request)) {
        return Some(format!("group[{}].volume[{label}]", group.name));
    }
    // They reach the allocation's directory if a virtual machine has to.
    let has_machine = group.tasks.iter().any(|task| matches!(&*task.driver, "qemu" | "vm"));
    if has_machine && group.tasks.iter().any(|task| task.image().is_some()) {
        return Some(format!("group[{}]", group.name));
    }
    let task = group.tasks.iter().find(|task| has_policy_for_root(state, job, group, task))?;
    Some(format!("group[{}].task[{}].identity", group.name, task.name))
}

/// Whether pannier has created or will create the directory of the volume. Registered and configured ones can be anywhere.
fn is_private(state: &State, job: &Job, request: &VolumeRequest) -> bool {
    // With `per_alloc`, the name continues with the index of the instance.
    let is_meant = |name: &str| name.strip_prefix(&*request.source).is_some_and(|rest| rest.is_empty() || rest.starts_with('['));
    let is_configured = state.nodes().any(|node| node.host_volumes.keys().any(|name| is_meant(name)));
    let volumes: Vec<_> = state.volumes().filter(|volume| volume.namespace == job.key.namespace && is_meant(&volume.name)).collect();
    let is_registered = volumes.iter().any(|volume| volume.registered_path.is_some());
    !is_configured && !is_registered && (request.create || !volumes.is_empty())
}

fn has_policy_for_root(state: &State, job: &Job, group: &TaskGroup, task: &Task) -> bool {
    let id = job.parent_id.as_ref().unwrap_or(&job.key.id);
    let is_attached = |policy: &AclPolicy| {
        policy.workloads.as_ref().is_some_and(|selector| selector.selects(&job.key.namespace, id, &group.name, &task.name))
    };
    state.objects::<AclPolicy>().any(|policy| is_attached(policy) && can_give_root(policy))
}

fn can_give_root(policy: &AclPolicy) -> bool {
    let Ok(holder) = Principal::with_rules(&policy.rules) else { return true };
    // Whoever may submit jobs can take over those that have other policies.
    let reaches_jobs = [Capability::RegisterJob, Capability::AllocExec, Capability::HostVolumeRegister, Capability::SourceWrite];
    reaches_jobs.into_iter().any(|capability| authorize(&holder, capability, Resource::Any))
}

/// The images in an archive get their names for all tasks of the namespace.
fn loaded_archive(group: &TaskGroup) -> Option<String> {
    let task = group.tasks.iter().find(|task| task.config.get("load").is_some())?;
    Some(format!("group[{}].task[{}].config.load", group.name, task.name))
}
