//! Only root and management tokens may give a task `operator_paths` and `operator_privileges`, or change one that has them.
//!
//! Other tokens can release the other services of the project, but cannot add replicas to a privileged one or write its variables. The
//! mounts of a marked task cannot use variables of the cluster. A node whose configuration has `allow_privileged`, `allow_caps`,
//! `allow_seccomp_profiles` or `volumes { enabled = false }` treats root like any other submitter.

use crate::{ApiError, PERMISSION_DENIED};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_jobspec::privileges::{self, Privilege, Use};
use pannier_model::{ConfigValue, Job, JobKey, Task, TaskGroup, Text, site};
use pannier_state::State;

/// Whoever may replace the binary of the agents is root on their machines.
const CAPABILITY: Capability = Capability::AgentUpgrade;

pub fn is_operator(principal: &Principal) -> bool {
    authorize(principal, CAPABILITY, Resource::Cluster)
}

pub fn require(principal: &Principal, job: &Job, current: Option<&Job>) -> Result<(), ApiError> {
    if is_operator(principal) {
        require_fixed_images(job)?;
        return require_fixed_mounts(job);
    }
    let Some(group) = job.changed_operator_group(current) else { return Ok(()) };
    if group.has_operator_privileges() {
        return Err(privileges_denial(group, "add or change it"));
    }
    let message = format!(
        "{PERMISSION_DENIED}: job.group[{}] mounts paths of its node with `operator_paths`, so only root or a management token may add or \
         change it; to let others deploy a Compose project, add `x-pannier: {{binds: volumes}}`, and run `pannier compose stop` and \
         `pannier compose up` once as root on its node; for paths outside of the project, see `pannier docs containers`",
        group.name
    );
    Err(ApiError { message, names_capability: true, ..ApiError::denied(CAPABILITY, Resource::Cluster) })
}

/// The variables of a privileged group are its environment, its secret files and parts of its command.
pub fn require_for_variable(principal: &Principal, state: &State, namespace: &Text, path: &str) -> Result<(), ApiError> {
    if is_operator(principal) {
        return Ok(());
    }
    for job in possible_readers(state, namespace, path) {
        // A release that fails returns to an earlier version.
        let may_go_back = state.latest_release(&job.owner()).is_some_and(|release| release.phase.is_open());
        let versions = state.job_versions(&job.key);
        let earlier = versions.iter().filter(|_| may_go_back).flat_map(|version| &version.groups);
        let mut groups = job.groups.iter().chain(earlier);
        if let Some(group) = groups.find(|group| group.has_operator_privileges() && reads(job, group, path)) {
            return Err(privileges_denial(group, &format!("write its variable {path}")));
        }
    }
    Ok(())
}

/// The jobs to which a variable can belong. Their ids may contain slashes.
fn possible_readers<'a>(state: &'a State, namespace: &Text, path: &str) -> Vec<&'a Job> {
    let mut jobs: Vec<&Job> = Vec::new();
    if let Some(rest) = path.strip_prefix("nomad/jobs/") {
        for id in rest.match_indices('/').map(|(end, _)| &rest[..end]).chain([rest]) {
            jobs.extend(state.job(&JobKey::new(namespace.clone(), id)).map(|job| &**job));
        }
    } else if let Some((_, id)) = site::split_path(path) {
        let owner = JobKey::new(namespace.clone(), id);
        for job in state.jobs_of_project(&owner).into_iter().chain(state.job(&owner)) {
            jobs.push(job);
        }
    }
    jobs
}

fn reads(job: &Job, group: &TaskGroup, path: &str) -> bool {
    let own = format!("nomad/jobs/{}/{}", job.key.id, group.name);
    let is_own = path.strip_prefix(&own).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let name = if site::split_path(path).is_some() { site::OWN_VARIABLE } else { path };
    let quoted = format!("\"{name}\"");
    is_own || group.tasks.iter().flat_map(|task| &task.templates).any(|template| template.data.contains(&quoted))
}

pub fn require_for_count(principal: &Principal, group: &TaskGroup, count: u32) -> Result<(), ApiError> {
    if group.adds_privileged_instances(count) && !is_operator(principal) {
        return Err(privileges_denial(group, "add instances"));
    }
    Ok(())
}

fn privileges_denial(group: &TaskGroup, act: &str) -> ApiError {
    let message = format!(
        "{PERMISSION_DENIED}: job.group[{}] has privileges on its node by `operator_privileges`, so only root or a management token may \
         {act}; run the command as root on the node, or see `pannier docs containers`",
        group.name
    );
    ApiError { message, names_capability: true, ..ApiError::denied(CAPABILITY, Resource::Cluster) }
}

/// Others can push images, and must not choose in that way what a privileged container runs.
fn require_fixed_images(job: &Job) -> Result<(), ApiError> {
    let mut tasks = job.groups.iter().flat_map(|group| &group.tasks);
    let Some(task) = tasks.find(|task| task.has_operator_privileges() && task.follow_image.is_some()) else { return Ok(()) };
    Err(ApiError::bad_request(format!(
        "task {:?} has `operator_privileges`, so only root may change its image: remove `follow_image`, or let the node allow the \
         privileges; see `pannier docs containers`",
        &*task.name
    )))
}

/// Others can write variables and dispatch jobs, and must not choose the paths in that way.
fn require_fixed_mounts(job: &Job) -> Result<(), ApiError> {
    let mut tasks = job.groups.iter().flat_map(|group| &group.tasks);
    let Some(task) = tasks.find(|task| task.has_operator_paths() && has_computed_mounts(task)) else { return Ok(()) };
    Err(ApiError::bad_request(format!(
        "task {:?} has `operator_paths`, so its mounts and the keys of its `config` cannot contain `${{...}}`: write the values",
        &*task.name
    )))
}

fn has_computed_mounts(task: &Task) -> bool {
    let ConfigValue::Map(entries) = &task.config else { return false };
    let mut mounts = ["mount", "mounts", "volumes"].into_iter().filter_map(|key| task.config.get(key));
    entries.keys().any(|key| key.contains("${")) || mounts.any(is_computed)
}

fn is_computed(value: &ConfigValue) -> bool {
    match value {
        ConfigValue::String(text) => text.contains("${"),
        ConfigValue::List(items) => items.iter().any(is_computed),
        // `o` has the password of a share, and selects no path of the node.
        ConfigValue::Map(entries) => entries.iter().any(|(key, item)| key.contains("${") || (key != "o" && is_computed(item))),
        ConfigValue::Null | ConfigValue::Bool(_) | ConfigValue::Int(_) | ConfigValue::Float(_) => false,
    }
}

/// A command in a marked task needs the right to submit that task, or a policy with `alloc-node-exec`. The built-in rights have that
/// capability only because they may submit all other tasks.
pub fn require_for_command(principal: &Principal, key: &JobKey) -> Result<(), ApiError> {
    let has_policies = matches!(principal, Principal::Client(_) | Principal::Workload(_));
    if is_operator(principal) || (has_policies && authorize(principal, Capability::AllocNodeExec, Resource::Job(key))) {
        return Ok(());
    }
    let message = format!(
        "{PERMISSION_DENIED}: the task has paths or privileges of its node by `operator_paths`, so a command in it needs root, a \
         management token, or a policy with alloc-node-exec"
    );
    Err(ApiError { message, names_capability: true, ..ApiError::denied(Capability::AllocNodeExec, Resource::Job(key)) })
}

/// The privileges that the submitter of a job needs after [`require`]. What root has granted is not among them.
pub fn remaining_uses(job: &Job, current: Option<&Job>) -> Vec<Use> {
    let mut uses = privileges::of_job(job, current);
    remove_granted(&mut uses, job, &Privilege::HostPaths, TaskGroup::has_operator_paths);
    remove_granted(&mut uses, job, &Privilege::Privileged, TaskGroup::has_operator_privileges);
    uses
}

fn remove_granted(uses: &mut Vec<Use>, job: &Job, privilege: &Privilege, is_marked: fn(&TaskGroup) -> bool) {
    if job.groups.iter().any(is_marked) {
        let mut unmarked = job.clone();
        unmarked.groups.retain(|group| !is_marked(group));
        let of_unmarked = privileges::of_job(&unmarked, None);
        uses.retain(|found| found.privilege != *privilege || of_unmarked.contains(found));
    }
}

#[cfg(test)]
mod tests {
    use pannier_auth::Loopback;

    use super::*;

    fn job(marked_image: &str, other_source: &str) -> Job {
        let group = |name: &str, config: String| {
            format!("group \"{name}\" {{\ntask \"t\" {{\ndriver = \"docker\"\nconfig {{\n{config}\n}}\n}}\n}}\n")
        };
        let marked = group("db", format!("image = \"{marked_image}\"\noperator_paths = true\nvolumes = [\"/srv/db:/db\"]"));
        let other = group("web", format!("image = \"web\"\nvolumes = [\"{other_source}:/a\"]"));
        pannier_jobspec::parse_hcl(&format!("job \"shop\" {{\n{marked}{other}}}"), "job", &Default::default()).unwrap().job
    }

    #[test]
    fn only_root_adds_or_changes_a_marked_group() {
        let user = Principal::Loopback(Loopback::StandaloneUser);
        let current = job("db:1", "local/a");
        assert!(require(&Principal::Root, &current, None).is_ok());
        assert!(require(&user, &current, None).is_err());
        assert!(require(&user, &job("db:2", "local/a"), Some(&current)).is_err());
        assert!(require(&user, &Job { node_pool: "other".into(), ..current.clone() }, Some(&current)).is_err());
        assert!(require(&user, &job("db:1", "local/b"), Some(&current)).is_ok());
    }

    #[test]
    fn only_unmarked_tasks_compute_mounts_and_keys() {
        let volumes = ConfigValue::List(vec![ConfigValue::String("${NOMAD_META_path}:/a".to_owned())]);
        for (key, group, is_accepted) in [("volumes", 0, false), ("${KEY}", 0, false), ("volumes", 1, true), ("${KEY}", 1, true)] {
            let mut changed = job("db:1", "local/a");
            let ConfigValue::Map(config) = &mut changed.groups[group].tasks[0].config else { panic!("a map") };
            config.insert(key.to_owned(), volumes.clone());
            for principal in [Principal::Root, Principal::Loopback(Loopback::User)] {
                assert_eq!(require(&principal, &changed, Some(&job("db:1", "local/a"))).is_ok(), is_accepted, "{key} {group}");
            }
        }
    }

    #[test]
    fn others_keep_a_privileged_group_but_add_no_instance() {
        let with_keys = |keys: &[&str], other_source: &str| {
            let mut job = job("db:1", other_source);
            let ConfigValue::Map(config) = &mut job.groups[0].tasks[0].config else { panic!("a map") };
            config.extend(keys.iter().map(|key| ((*key).to_owned(), ConfigValue::Bool(true))));
            job
        };
        let (user, keys) = (Principal::Loopback(Loopback::StandaloneUser), ["privileged", "operator_privileges"]);
        let current = with_keys(&keys, "local/a");
        assert!(require(&user, &current, Some(&job("db:1", "local/a"))).is_err());
        assert!(require(&user, &with_keys(&keys, "local/b"), Some(&current)).is_ok());
        assert!(remaining_uses(&current, Some(&current)).is_empty());
        assert_eq!(remaining_uses(&with_keys(&["privileged"], "local/a"), None).len(), 1);
        let mut scaled = current.clone();
        scaled.groups[0].count += 1;
        assert!(require(&user, &scaled, Some(&current)).is_err());
        for (path, is_read) in [("nomad/jobs/shop/db", true), ("nomad/jobs/shop/db/t", true), ("nomad/jobs/shop/db2", false)] {
            assert_eq!(reads(&current, &current.groups[0], path), is_read, "{path}");
        }
    }

    #[test]
    fn the_mark_covers_only_its_own_group() {
        assert!(remaining_uses(&job("db:1", "local/a"), None).is_empty());
        assert_eq!(remaining_uses(&job("db:1", "/etc"), None).len(), 1);
    }
}
