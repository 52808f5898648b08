//! A `job` rule with the exact name of a project also covers what the project owns: its other jobs, its volumes and its images.
//!
//! A name alone proves nothing, because `shop-run-x` and `shop_eu_data` may belong to others than `shop`. The state decides.

use std::ops::Bound;
use std::sync::Arc;

use crate::images::claims::is_given;
use pannier_auth::policy::Rights;
use pannier_auth::{Capability, Principal, Resource};
use pannier_compose::Project;
use pannier_model::group::VolumeRequest;
use pannier_model::pushed_image::{REGISTRY, pinned_id, short_name};
use pannier_model::{Job, JobKey, Task, Volume, project};
use pannier_state::State;

/// Extends the rights of a token to the stored jobs of its projects, and to their variables.
pub fn with_project_jobs(state: &State, mut principal: Principal) -> Principal {
    if let Principal::Client(client) = &mut principal {
        let projects: Vec<JobKey> = client.rights.named_jobs().collect();
        for project in projects {
            for job in state.jobs_of_project(&project).into_iter().filter(|job| job.key != project) {
                Arc::make_mut(client).rights.add_project_job(job.key.clone(), project.id.clone());
            }
            if may_run_commands(&client.rights, &project) {
                for job in commands_of(state, &project) {
                    Arc::make_mut(client).rights.add_command_job(job.key.clone(), project.id.clone());
                }
            }
        }
    }
    principal
}

fn may_run_commands(rights: &Rights, project: &JobKey) -> bool {
    [Capability::RegisterJob, Capability::AllocExec].into_iter().all(|capability| rights.allows(capability, Resource::Job(project)))
}

/// The project for which a job runs one command, as that of `compose run` does.
fn project_of_command(job: &Job) -> Option<JobKey> {
    let project = job.one_off_of().filter(|_| job.project().is_none() && job.parent_id.is_none())?;
    Some(JobKey::new(job.key.namespace.clone(), project))
}

fn commands_of<'a>(state: &'a State, project: &JobKey) -> Vec<&'a Arc<Job>> {
    let first = JobKey::new(project.namespace.clone(), Job::one_off_prefix(&project.id));
    let later = state.jobs_by_key((Bound::Included(first.clone()), Bound::Unbounded));
    let named = later.take_while(|job| job.key.namespace == first.namespace && job.key.id.starts_with(&*first.id));
    named.filter(|job| project_of_command(job).as_ref() == Some(project)).collect()
}

/// Like [`with_project_jobs`], for the submitted job of a command whose id is free.
pub(crate) fn with_new_command(state: &State, mut principal: Principal, job: &Job) -> Principal {
    if let (Principal::Client(client), Some(project)) = (&mut principal, project_of_command(job))
        && may_run_commands(&client.rights, &project)
        && may_take_id(state, &client.rights, &project, job)
    {
        Arc::make_mut(client).rights.add_command_job(job.key.clone(), project.id);
    }
    principal
}

/// The same for a job of a release.
pub(super) fn add_new_job(state: &State, principal: &mut Principal, job: &Job) {
    let (Principal::Client(client), Some(project)) = (principal, job.project_key()) else { return };
    if may_take_id(state, &client.rights, &project, job) {
        Arc::make_mut(client).rights.add_project_job(job.key.clone(), project.id);
    }
}

/// Whether the id of a job is free for its project. Variables under that id could be the secrets of a job that is yet to come.
fn may_take_id(state: &State, rights: &Rights, project: &JobKey, job: &Job) -> bool {
    if job.key == *project || state.job(&job.key).is_some() || !rights.named_jobs().any(|named| named == *project) {
        return false;
    }
    let JobKey { namespace, id } = &job.key;
    let below = job.variable_path("");
    let has_variables = state.variable(namespace, below.trim_end_matches('/')).is_some()
        || state.variables(&below).any(|row| row.key.namespace == *namespace);
    let is_named_for = |owner: &str| id.starts_with(&Job::one_off_prefix(owner)) || project::job_ids(owner).iter().any(|own| **own == **id);
    is_plain(id) && !has_variables && is_free(state, project, is_named_for, |other| other.parent_id.as_ref() == Some(id))
}

/// Whether a job may mount a volume without a `host_volume` rule: its project has created the volume or mounts it already, or the
/// name is free.
pub(crate) fn owns_volume(principal: &Principal, state: &State, job: &Job, name: &str) -> bool {
    let (Principal::Client(client), Some(project)) = (principal, job.project_key().or_else(|| project_of_command(job))) else {
        return false;
    };
    let source = without_index(name);
    let is_named_for = |owner: &str| source.starts_with(&format!("{owner}_"));
    // A rule that denies the volume, or allows only reading, stands.
    let rule = client.rights.explain(Capability::MountReadOnly, Resource::HostVolume(name));
    if rule.denies
        || rule.is_allowed
        || !is_plain(source)
        || !projects_with(&client.rights, Capability::HostVolumeCreate).any(|own| own == project)
        || state.nodes().any(|node| node.host_volumes.keys().any(|configured| without_index(configured) == source))
    {
        return false;
    }
    let volumes = state.volumes_with_prefix(&project.namespace, source).filter(|volume| without_index(&volume.name) == source);
    let volumes: Vec<&Volume> = volumes.map(Arc::as_ref).collect();
    if volumes.is_empty() {
        // A volume that a command creates would have no owner after its end.
        return job.project().is_some() && is_free(state, &project, is_named_for, |other| requests_for(other, source).next().is_some());
    }
    let is_own = |id: &str| *state.job(&JobKey::new(project.namespace.clone(), id)).map_or(id, |job| owner(job)) == *project.id;
    let is_mounted = mounts_as_deployed(state, &project, job, source);
    // An import creates its volume with a job that ends.
    let exists = |id: &str| state.job(&JobKey::new(project.namespace.clone(), id)).is_some();
    volumes.iter().all(|volume| match &volume.creator {
        Some(creator) if is_own(&creator.job) => is_mounted || is_named_for(&project.id),
        Some(creator) => is_mounted && !exists(&creator.job),
        // A registered volume is a directory of the node.
        None => is_mounted && volume.registered_path.is_none(),
    })
}

/// Whether `job` asks for no more of a volume than the deployed jobs of its project have. A stopped job counts only for itself, because it
/// may be that of a removed service.
fn mounts_as_deployed(state: &State, project: &JobKey, job: &Job, source: &str) -> bool {
    let jobs = state.jobs_of_project(project).into_iter().filter(|other| !other.stop || other.key == job.key);
    let deployed: Vec<&VolumeRequest> = jobs.flat_map(|other| requests_for(other, source)).collect();
    requests_for(job, source).all(|request| deployed.iter().any(|known| covers(known, request)))
}

/// A reader may change nothing in its block, because the block also decides about the backups and the standby of the volume.
fn covers(deployed: &VolumeRequest, request: &VolumeRequest) -> bool {
    if deployed.read_only { deployed == request } else { deployed.source == request.source && deployed.per_alloc == request.per_alloc }
}

fn requests_for<'a>(job: &'a Job, source: &'a str) -> impl Iterator<Item = &'a VolumeRequest> {
    job.groups.iter().flat_map(|group| group.volumes.values()).filter(move |request| without_index(&request.source) == source)
}

/// Whether an image is named after a project for which the principal may push, and only jobs that were given it run it.
pub(crate) fn owns_image(principal: &Principal, state: &State, namespace: &str, name: &str) -> bool {
    let Principal::Client(client) = principal else { return false };
    let name = repository(name);
    let is_named_for = |owner: &str| is_image_named_for(&name, owner);
    let mut projects = projects_with(&client.rights, Capability::ImagePush).filter(|project| *project.namespace == *namespace);
    is_plain(&name) && projects.any(|project| is_free(state, &project, is_named_for, |other| blocks_push(state, other, &name, &project)))
}

/// Whether a push of `name` would replace an image that `other` does not have from `project`. Mounted files are selected by their digest,
/// so no push changes them.
fn blocks_push(state: &State, other: &Job, name: &str, project: &JobKey) -> bool {
    let images = other.groups.iter().flat_map(|group| &group.tasks).filter_map(Task::image);
    let mut named = images.filter(|image| repository(image) == name);
    named.any(|image| pinned_id(image).is_none() || !is_given(state, project, name, other))
}

/// Why the principal may not push an image although it is named after one of its projects.
pub(crate) fn image_conflict(principal: &Principal, state: &State, namespace: &str, name: &str) -> Option<String> {
    let Principal::Client(client) = principal else { return None };
    if owns_image(principal, state, namespace, name) {
        return None;
    }
    let name = repository(name);
    let is_named_for = |owner: &str| is_plain(&name) && is_image_named_for(&name, owner);
    let mut projects = projects_with(&client.rights, Capability::ImagePush);
    let project = projects.find(|project| *project.namespace == *namespace && is_named_for(&project.id))?;
    if !is_free(state, &project, is_named_for, |_| false) {
        return Some(format!("the image {name} is named after another job: choose another name"));
    }
    Some(format!(
        "another job runs an image named {name}: choose another name, or, if it is this project's image, first deploy the `share` rule \
         \"image {name} with JOB\""
    ))
}

/// `name` has no tag.
pub(crate) fn is_image_named_for(name: &str, owner: &str) -> bool {
    name == owner || name.starts_with(&format!("{owner}-")) || name.starts_with(&Project::content_prefix(owner))
}

fn projects_with(rights: &Rights, capability: Capability) -> impl Iterator<Item = JobKey> {
    rights.named_jobs().filter(move |key| rights.allows(capability, Resource::Job(key)))
}

/// Whether a name fits the project better than any other job, and no other job uses it.
fn is_free(state: &State, project: &JobKey, is_named_for: impl Fn(&str) -> bool, uses_it: impl Fn(&Job) -> bool) -> bool {
    let mut others = state.jobs().filter(|job| job.key.namespace == project.namespace && *owner(job) != *project.id);
    is_named_for(&project.id) && !others.any(|job| (owner(job).len() >= project.id.len() && is_named_for(owner(job))) || uses_it(job))
}

/// The project of a job, or else its id.
fn owner(job: &Job) -> &str {
    job.project().or_else(|| job.one_off_of()).unwrap_or(&job.key.id)
}

/// Slashes and interpolation could lead to the objects of others.
fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// `data` for the volume `data[0]` of a replica.
fn without_index(name: &str) -> &str {
    name.split_once('[').map_or(name, |(source, _)| source)
}

/// The name of an image without its tag and digest, whether or not a job has pinned it.
pub(crate) fn repository(image: &str) -> String {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    let tagged = short_name(name.strip_prefix(REGISTRY).and_then(|rest| rest.strip_prefix('/')).unwrap_or(name));
    tagged.rsplit_once(':').map_or(tagged.as_str(), |(name, _)| name).to_owned()
}
