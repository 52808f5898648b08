//! Describes the releases of a job.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::call::Call;
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::actor::ActorKind;
use pannier_model::in_place::runs_alike;
use pannier_model::variable::{Items, Variable};
use pannier_model::workflow::VARIABLE_INDEX_KEY;
use pannier_model::{DeploymentStatus, Job, TaskGroup, Text};
use pannier_state::State;
use pannier_state::jobs::projects::VersionName;
use pannier_wire::types::diff::{FieldDiff, JobDiff, ObjectDiff, jobspec_name};
use pannier_wire::types::job::JobRelease;
use pannier_wire::types::status::DiffType;

/// Names the replaced groups that get no newer `latest`, because a group that stays runs the same tag.
pub fn shared_tag_warnings(state: &State, job: &Job) -> Vec<String> {
    let Some(current) = state.job(&job.key).filter(|current| !current.stop && current.release.is_some()) else { return Vec::new() };
    let services = job.groups.iter().filter(|group| !group.run_once && group.count > 0);
    let (staying, replaced): (Vec<_>, Vec<_>) = services
        .filter_map(|group| Some((group, current.group(&group.name)?)))
        .partition(|(group, old)| runs_alike(current, old, job, group));
    let holders: BTreeMap<&str, &Text> =
        staying.iter().flat_map(|(group, _)| group.tasks.iter().filter_map(|task| Some((task.tagged_image()?, &group.name)))).collect();
    let mut warnings = Vec::new();
    for (group, _) in replaced {
        // As in Compose, a container that keeps its files is not expected to follow its tag.
        for task in group.tasks.iter().filter(|task| task.refreshes_tag() && !task.forces_pull() && !task.config.is_true("keep_rootfs")) {
            let Some((image, holder)) = task.image().and_then(|image| holders.get_key_value(image)) else { continue };
            warnings.push(format!(
                "job.group[{}]: gets the image that group {:?} runs, even if {image} has moved; to deploy the newest one, change both \
                 groups, for example with a value in the job's `meta`",
                group.name, &***holder
            ));
        }
    }
    warnings
}

/// `versions` begins with the newest.
pub fn describe(call: &Call, state: &State, versions: &[Arc<Job>]) -> Vec<JobRelease> {
    let describe_one = |(position, job): (usize, &Arc<Job>)| {
        let job = &if position == 0 { state.with_current_release(job) } else { Job::clone(job) };
        let tasks = job.groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (&group.name, task)));
        let (project_release, undone_release) = match state.version_name(&job.key, job.version) {
            VersionName::Version(_) => (None, None),
            VersionName::Release(number) => (Some(number), None),
            VersionName::RollbackOf(number) => (None, Some(number)),
        };
        JobRelease {
            version: job.version,
            job_modify_index: job.job_modify_index,
            recorded: job.release.is_some(),
            reverts_to: job.revert().map(|revert| revert.target),
            images: tasks.filter_map(|(group, task)| Some((format!("{group}.{}", task.name), job.exact_image(group, task)?))).collect(),
            changes: versions.get(position + 1).map(|before| changes(call, state, before, job)).unwrap_or_default(),
            notes: notes(call, state, job, versions.get(position + 1).map(Arc::as_ref)),
            project_release,
            undone_release,
        }
    };
    versions.iter().enumerate().map(describe_one).collect()
}

/// Where `job revert` goes without a number.
pub fn revert_version(state: &State, versions: &[Arc<Job>]) -> Option<u64> {
    let (current, earlier) = versions.split_first()?;
    let deployment = state.latest_deployment(&current.key).filter(|row| row.job == current.reference());
    let last_stable = earlier.iter().find(|job| job.stable && !job.stop);
    if current.stop || deployment.is_some_and(|row| row.status == DeploymentStatus::Failed) {
        return last_stable.map(|job| job.version);
    }
    // Someone who has seen an update fail may not know that it was undone, and does not want to go back twice.
    let is_revert = current.revert().is_some() || current.submitter.as_ref().is_some_and(|actor| actor.kind == ActorKind::AutoRevert);
    if is_revert && !earlier.first()?.stable && last_stable.is_some_and(|stable| stable.differs_only_in_counts(current)) {
        return Some(current.version);
    }
    current.previous_stable(earlier).map(|job| job.version)
}

fn notes(call: &Call, state: &State, job: &Job, before: Option<&Job>) -> Vec<String> {
    let Some(release) = &job.release else { return Vec::new() };
    let Some(revert) = job.revert() else {
        let note = |group| format!("The group {group:?} does not run again, because a later version of it had run before a rollback.");
        return release.superseded_steps.iter().map(note).collect();
    };
    let target = state.version_name(&job.key, revert.target);
    let mut notes = Vec::new();
    for group in job.groups.iter().map(|group| &group.name).filter(|group| !revert.kept.contains(group)) {
        let (path, items) = (job.variable_path(group), revert.items.get(group).cloned().unwrap_or_default());
        let resource = Resource::Variable { namespace: &job.key.namespace, path: &path };
        let may_read = authorize(&call.principal, Capability::VariablesRead, resource);
        // Whoever reads the job sees the names that its tasks refer to.
        let tasks = before.into_iter().chain([job]).filter_map(|job| job.group(group)).flat_map(|group| &group.tasks);
        let public: BTreeSet<&str> = tasks.flat_map(|task| task.variable_items(&job.key.namespace)).map(|(_, name)| name).collect();
        let list = |names: &[Text]| {
            let names: Vec<&str> = names.iter().map(|name| &**name).filter(|name| may_read || public.contains(name)).collect();
            if names.is_empty() { String::new() } else { format!(": {}", names.join(", ")) }
        };
        if revert.restored.contains(group) {
            notes.push(format!("The variable {path} has the values of {target} again{}.", list(&items.restored)));
        }
        if !items.kept.is_empty() {
            notes.push(format!("The variable {path} keeps what an operator has set{}.", list(&items.kept)));
        }
    }
    for group in &revert.kept {
        let outcome = match job.own_variable(group) {
            Some(_) => "keeps its values, because an operator has set it",
            None => "is not restored, because its former values were deleted or not recorded",
        };
        notes.push(format!("The variable {} {outcome}.", job.variable_path(group)));
    }
    for group in &revert.skipped {
        notes.push(format!("The group {group:?} does not run again; `job revert -rerun` would repeat it."));
    }
    if !release.digests.is_empty() {
        notes.push(format!("Images keep the digests of {target} until the job is changed or stopped."));
    }
    notes
}

/// One line for the job's own settings, and one for each group.
fn changes(call: &Call, state: &State, before: &Job, job: &Job) -> Vec<String> {
    let diff: JobDiff = serde_json::from_value(super::json::diff(Some(before), job, &BTreeMap::new())).unwrap_or_default();
    let mut lines = vec![("job", changed_names(diff.fields.as_deref(), diff.objects.as_deref()))];
    for group in job.groups.iter() {
        let Some(old) = before.group(&group.name) else {
            lines.push((&*group.name, vec!["added".to_owned()]));
            continue;
        };
        let mut parts = Vec::from_iter((old.count != group.count).then(|| format!("count {} -> {}", old.count, group.count)));
        parts.extend(changed_images((before, old), (job, group)));
        if old.variable_mark() != group.variable_mark() && job.revert().is_none_or(|revert| !revert.kept.contains(&group.name)) {
            parts.extend(changed_items(own_items(call, state, before, group).zip(own_items(call, state, job, group))));
        }
        for diff in diff.task_groups.iter().flatten().filter(|diff| *diff.name == *group.name) {
            parts.extend(changed_names(diff.fields.as_deref(), diff.objects.as_deref()));
            for task in diff.tasks.iter().flatten() {
                match task.r#type {
                    DiffType::Added => parts.push(format!("task {} added", task.name)),
                    DiffType::Deleted => parts.push(format!("task {} removed", task.name)),
                    _ => parts.extend(changed_names(task.fields.as_deref(), task.objects.as_deref())),
                }
            }
        }
        parts.dedup();
        lines.push((&*group.name, parts));
    }
    lines.extend(before.groups.iter().filter(|old| job.group(&old.name).is_none()).map(|old| (&*old.name, vec!["removed".to_owned()])));
    lines.into_iter().filter(|(_, parts)| !parts.is_empty()).map(|(name, parts)| format!("{name}: {}", parts.join(", "))).collect()
}

fn changed_images((before, old): (&Job, &TaskGroup), (job, group): (&Job, &TaskGroup)) -> Vec<String> {
    let mut parts = Vec::new();
    for (task, old) in group.tasks.iter().filter_map(|task| Some((task, old.task(&task.name)?))) {
        let (from, to) = (old.config.text("image"), task.config.text("image"));
        let digests = before.recorded_digest(&group.name, old).zip(job.recorded_digest(&group.name, task));
        if from != to {
            parts.push(format!("image {from} -> {to}"));
        } else if let Some((from, to)) = digests.filter(|(from, to)| from != to) {
            parts.push(format!("image {:.19} -> {:.19}", &**from, &**to));
        }
    }
    parts
}

/// Leaves out counts, images and the marks of variables, which are described with more detail.
fn changed_names(fields: Option<&[FieldDiff]>, objects: Option<&[ObjectDiff]>) -> Vec<String> {
    let is_named = |field: &&FieldDiff| {
        field.r#type != DiffType::None && !matches!(&*field.name, "Count" | "image") && !field.name.contains(VARIABLE_INDEX_KEY)
    };
    let has_changes = |object: &&ObjectDiff| !changed_names(object.fields.as_deref(), object.objects.as_deref()).is_empty();
    let objects = objects.into_iter().flatten().filter(has_changes).map(|object| &object.name);
    fields.into_iter().flatten().filter(is_named).map(|field| &field.name).chain(objects).map(|name| jobspec_name(name)).collect()
}

/// `None` also if the caller may not read the variable.
fn own_items(call: &Call, state: &State, job: &Job, group: &TaskGroup) -> Option<Items> {
    let row = state.variable_of_group(job, &group.name)?;
    let resource = Resource::Variable { namespace: &row.key.namespace, path: &row.key.path };
    let items = job.own_variable(&group.name).filter(|_| authorize(&call.principal, Capability::VariablesRead, resource))?.items.clone();
    call.api.server.variable_items(state, &Variable { items, ..Variable::clone(row) }).ok()
}

fn changed_items(items: Option<(Items, Items)>) -> Vec<String> {
    let Some((old, new)) = items else { return vec!["variables".to_owned()] };
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).collect();
    names.into_iter().map(|name| format!("variable {name}")).collect()
}
