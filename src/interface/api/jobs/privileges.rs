//! A job may only use what its submitter may.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::denial::describe;
use crate::projects::ownership::owns_volume;
use crate::{ApiError, PERMISSION_DENIED};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_jobspec::privileges::{BackupChange, Privilege, Use};
use pannier_model::{Job, JobKey, site};
use pannier_state::State;

/// A refusal lists at most this many blocks.
const MAX_LISTED: usize = 20;

const VOLUME_FLAG: &str = ", which `-volume` of `pannier acl token create` grants";

/// A right that the submitter lacks.
struct Missing {
    place: String,
    capability: Capability,
    resource: String,
    way_out: &'static str,
}

/// Checks the privileges of a job that `principal` plans, registers or brings back.
pub fn require(principal: &Principal, state: &State, job: &Job) -> Result<(), ApiError> {
    require_in_release(principal, state, job)?;
    require_for_backups(principal, &backup_change(state, &job.owner(), vec![job]))
}

/// Like [`require`], without the backups. A release checks those for all its jobs together.
pub fn require_in_release(principal: &Principal, state: &State, job: &Job) -> Result<(), ApiError> {
    crate::images::claims::require(principal, state, job)?;
    let current = state.job(&job.key).map(|current| &**current);
    super::operator_paths::require(principal, job, current)?;
    super::other_users::require_for_job(principal, state, job, current)?;
    if !has_policies(principal) {
        return Ok(());
    }
    super::claims::require(principal, state, job)?;
    let uses = super::operator_paths::remaining_uses(job, current).into_iter().chain(variables_of_other_jobs(principal, state, job));
    let uses = uses.chain(site_variables_of_owner(principal, state, job));
    let is_own = |found: &Use| matches!(&found.privilege, Privilege::HostVolume { name, .. } if owns_volume(principal, state, job, name));
    require_all(principal, &job.key, uses.filter(|found| !is_own(found)))
}

/// Compares submitted jobs with those that they replace, and with the running jobs of their project.
pub fn backup_change<'a>(state: &'a State, project: &JobKey, submitted: Vec<&'a Job>) -> BackupChange<'a> {
    let mut stored: Vec<&Job> = submitted.iter().filter_map(|job| state.job(&job.key)).map(Arc::as_ref).collect();
    for other in state.jobs_of_project(project) {
        if !other.stop && submitted.iter().all(|job| job.key != other.key) {
            stored.push(other);
        }
    }
    BackupChange { stored, submitted, stops_others: false }
}

pub fn require_for_backups(principal: &Principal, change: &BackupChange<'_>) -> Result<(), ApiError> {
    match change.submitted.first() {
        // The jobs are in one namespace, which has the variables.
        Some(job) if has_policies(principal) => require_all(principal, &job.key, change.uses().into_iter()),
        _ => Ok(()),
    }
}

/// The built-in rights that may submit jobs include all privileges that a policy can grant.
fn has_policies(principal: &Principal) -> bool {
    matches!(principal, Principal::Client(_) | Principal::Workload(_))
}

fn require_all(principal: &Principal, key: &JobKey, uses: impl Iterator<Item = Use>) -> Result<(), ApiError> {
    let missing: Vec<Missing> = uses.filter_map(|found| check(principal, key, found)).take(MAX_LISTED).collect();
    let Some(first) = missing.first() else { return Ok(()) };
    let line = |Missing { place, capability, resource, way_out }: &Missing| {
        format!("\n  job.{place} needs {} for {resource}{way_out}", capability.name())
    };
    let lines: String = missing.iter().map(line).collect();
    let message = format!("{PERMISSION_DENIED}: the job uses more than its submitter may; see `pannier docs security`:{lines}");
    Err(ApiError { message, names_capability: true, ..ApiError::denied_for(first.capability, &first.resource) })
}

/// The same for a stored version. If there is none, the server reports that.
pub fn require_for_version(principal: &Principal, state: &State, key: &JobKey, version: u64) -> Result<(), ApiError> {
    state.job_versions(key).iter().find(|job| job.version == version).map_or(Ok(()), |job| require(principal, state, job))
}

fn check(principal: &Principal, key: &JobKey, Use { privilege, place }: Use) -> Option<Missing> {
    let job = Resource::Job(key);
    let (capability, resource, way_out) = match &privilege {
        Privilege::RawExec => (Capability::UseRawExec, job, ""),
        Privilege::Privileged => (Capability::UsePrivileged, job, ""),
        Privilege::HostPaths => (Capability::UseHostPaths, job, ""),
        Privilege::HostNetwork => (Capability::UseHostNetwork, job, ", or `network { mode = \"bridge\" }` in its group"),
        Privilege::LanBridge => (Capability::UseHostNetwork, job, ""),
        Privilege::RouteToStaticPort => {
            (Capability::UseHostNetwork, job, ", or a port without `static` for its route; in a Compose file, remove it from `ports`")
        }
        Privilege::HostVolume { name, read_only: true } => (Capability::MountReadOnly, Resource::HostVolume(name), ""),
        Privilege::HostVolume { name, read_only: false } => (Capability::MountReadWrite, Resource::HostVolume(name), VOLUME_FLAG),
        Privilege::CreateVolume => (Capability::HostVolumeCreate, job, ""),
        Privilege::Variable(path) => (Capability::VariablesReadByJob, Resource::Variable { namespace: &key.namespace, path }, ""),
        Privilege::EndBackups { variable } => (
            Capability::VariablesReadByJob,
            Resource::Variable { namespace: &key.namespace, path: variable },
            ", because its removal ends the backups of the volume",
        ),
    };
    // A policy grants it with `read`.
    let named = if capability == Capability::VariablesReadByJob { Capability::VariablesRead } else { capability };
    (!authorize(principal, capability, resource)).then(|| Missing { place, capability: named, resource: describe(resource), way_out })
}

/// Ids and names of groups can contain slashes, so two jobs can own one path: the job `a/b`, and the group `b` of the job `a`. Such a path
/// counts as another job's unless the principal may submit that job, too.
fn variables_of_other_jobs(principal: &Principal, state: &State, job: &Job) -> Vec<Use> {
    let is_of_other_job = |path: &String| {
        let ids = path.match_indices('/').map(|(end, _)| &path[..end]).chain([path.as_str()]);
        let mut others = ids.filter(|id| *id != owner(job)).filter_map(|id| state.job(&JobKey::new(job.key.namespace.clone(), id)));
        others.any(|other| !authorize(principal, Capability::RegisterJob, Resource::Job(&other.key)) && own_paths(other).contains(path))
    };
    let shared = own_paths(job).into_iter().filter(is_of_other_job);
    shared.map(|path| Use { privilege: Privilege::Variable(format!("nomad/jobs/{path}")), place: "id".to_owned() }).collect()
}

/// A job names its own project, and gets that project's variables of sites. They count unless the principal may submit the project.
fn site_variables_of_owner(principal: &Principal, state: &State, job: &Job) -> Vec<Use> {
    let owner = job.owner();
    if owner == job.key || authorize(principal, Capability::RegisterJob, Resource::Job(&owner)) {
        return Vec::new();
    }
    let keys = state.variables(site::VARIABLES).map(|row| &row.key).filter(|key| key.namespace == owner.namespace);
    let owned = keys.filter(|key| site::split_path(&key.path).is_some_and(|(_, id)| *id == *owner.id));
    owned.map(|key| Use { privilege: Privilege::Variable(key.path.to_string()), place: "meta".to_owned() }).collect()
}

/// The runs of a periodic or parameterized job read the variables of their parent.
fn owner(job: &Job) -> &str {
    job.parent_id.as_ref().unwrap_or(&job.key.id)
}

/// The paths below `nomad/jobs/` that the job's tasks read.
fn own_paths(job: &Job) -> BTreeSet<String> {
    let id = owner(job);
    let mut paths = BTreeSet::from([id.to_owned()]);
    for group in &job.groups {
        paths.insert(format!("{id}/{}", group.name));
        paths.extend(group.tasks.iter().map(|task| format!("{id}/{}/{}", group.name, task.name)));
    }
    paths
}
