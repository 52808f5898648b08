//! Makes the job that a revert registers, with the items that its variables get.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::Server;
use pannier_model::project::{value_item, values_path};
use pannier_model::release::{OwnVariable, Release, Revert, RevertedItems};
use pannier_model::variable::{Items, SealedItems};
use pannier_model::{Job, Task, TaskGroup};
use pannier_releases::Reversion;
use pannier_state::State;

struct RevertedVariable {
    own: OwnVariable,
    names: RevertedItems,
    /// `None`: the group keeps the mark of the restored version.
    mark: Option<u64>,
}

impl Server {
    /// With `keeps_values`, a group may get the variable mark 0, which only a change of a project resolves.
    pub(crate) fn reverted_job(&self, state: &State, current: &Job, reversion: &Reversion) -> Job {
        let current = state.with_current_release(current);
        let mut job = reversion.job.clone();
        let mut release = job.release_or_assumed();
        let mut revert = Revert { repeats_steps: reversion.repeats_steps, ..Revert::default() };
        for group in job.groups.iter_mut() {
            let variable = if reversion.spared.contains(&group.name) {
                spare(state, &current, group, &mut release)
            } else {
                self.revert_items(state, &current, reversion, &group.name)
            };
            let Some(RevertedVariable { own, names, mark }) = variable else { continue };
            release.variables.insert(group.name.clone(), own);
            revert.items.insert(group.name.clone(), names);
            if let Some(mark) = mark {
                group.set_variable_mark(mark);
            }
        }
        job.release = Some(Arc::new(release));
        job.restored(&current, revert)
    }

    /// The items that the target last ran with, except those whose present value is an operator's. `None` if the variable is missing,
    /// locked or unreadable.
    fn revert_items(&self, state: &State, current: &Job, reversion: &Reversion, group: &str) -> Option<RevertedVariable> {
        let target = &reversion.job;
        let row = state.variable_of_group(target, group).filter(|row| row.lock.is_none())?;
        let open = |items: &SealedItems| self.unseal_items(state, &row.key, items).ok();
        let seal = |items: &Items| self.seal_items(state, &row.key, items).ok();
        let mut own = target.own_variable(group)?.clone();
        let (present, mut stored, mut former) = (open(&row.items)?, open(&own.items)?, open(own.last_items())?);
        // For each version since the target, what Compose has stored and what the variable held in the end.
        let mut since: Vec<(Items, Items)> = Vec::new();
        for version in state.job_versions(&target.key).iter().filter(|job| job.version >= target.version) {
            let Some(later) = version.own_variable(group) else { continue };
            let last = if since.is_empty() { present.clone() } else { open(later.last_items())? };
            since.push((open(&later.items)?, last));
        }
        let running = current.own_variable(group).filter(|_| !current.stop).and_then(|newest| open(&newest.items));
        let mut new_values = Items::new();
        if reversion.keeps_values {
            new_values = changed_values(&stored, running.as_ref().unwrap_or(&Items::new()), &self.project_values(state, target)?);
        }
        let mut mark = None;
        if !new_values.is_empty() {
            // They count as stored by Compose, so that the files of the restored version are no change afterwards.
            stored.extend(new_values.clone());
            former.extend(new_values.clone());
            own.items = seal(&stored)?;
            mark = Some(0);
        }
        let (mut items, mut names) = (Items::new(), RevertedItems { index: row.modify_index, ..RevertedItems::default() });
        for name in present.keys().chain(former.keys()).collect::<BTreeSet<_>>() {
            let value = present.get(name);
            let is_kept = since.iter().any(|(stored, last)| stored.get(name) != value && last.get(name) == value);
            let chosen = if is_kept { value } else { former.get(name) };
            if chosen != value {
                names.restored.push(name.as_str().into());
            } else if is_kept || new_values.contains_key(name) {
                names.kept.push(name.as_str().into());
            }
            items.extend(chosen.map(|value| (name.clone(), value.clone())));
        }
        if reversion.keeps_values && items == present && running.as_ref() == Some(&stored) {
            // The containers have these items already.
            mark = current.group(group).and_then(TaskGroup::variable_mark);
        }
        own.edited = if items == stored { None } else { Some(seal(&items)?) };
        Some(RevertedVariable { own, names, mark })
    }

    /// The values of `compose env`, by the names of their items in the variable of a service. `None` if they are unreadable.
    fn project_values(&self, state: &State, job: &Job) -> Option<Items> {
        let stored = job.project().and_then(|project| state.variable(&job.key.namespace, &values_path(project)));
        let Some(row) = stored else { return Some(Items::new()) };
        Some(self.open_items(state, row).ok()?.into_iter().map(|(name, value)| (value_item(&name), value)).collect())
    }
}

/// Replaces what `release` says about a group with what the group runs now.
fn spare(state: &State, current: &Job, spared: &TaskGroup, release: &mut Release) -> Option<RevertedVariable> {
    let group = &spared.name;
    let is_same = |own: &TaskGroup| {
        own.variable_mark() == spared.variable_mark() && own.tasks.iter().map(Task::image).eq(spared.tasks.iter().map(Task::image))
    };
    let versions = state.job_versions(&current.key);
    // The containers may be those of an interrupted release.
    let origin = std::iter::once(current).chain(versions.iter().map(|job| &**job)).find(|job| job.group(group).is_some_and(is_same))?;
    release.variables.remove(group);
    release.digests.retain(|(name, _), _| name != group);
    let running = origin.release.as_ref()?.digests.iter().filter(|((name, _), _)| name == group);
    release.digests.extend(running.map(|(task, digest)| (task.clone(), digest.clone())));
    let row = state.variable_of_group(current, group)?;
    let mut own = origin.own_variable(group)?.clone();
    if origin.version != current.version {
        // The state restores these items, as in the revert of a deployment.
        release.variables.insert(group.clone(), own);
        return None;
    }
    // A rotation of the keys gives the same items other bytes.
    if row.modify_index != own.index {
        own.set_last_items(&row.items);
    }
    Some(RevertedVariable { own, names: RevertedItems { index: row.modify_index, ..RevertedItems::default() }, mark: None })
}

/// The items of `stored` for which `compose env` has another value by now. That of the `running` service goes before the project's,
/// which may still wait for a release of the files.
fn changed_values(stored: &Items, running: &Items, of_project: &Items) -> Items {
    let prefix = value_item("");
    let mut changed = Items::new();
    for (name, old) in stored {
        let value = if name.starts_with(&prefix) {
            running.get(name).or_else(|| of_project.get(name))
        } else {
            // The value has moved from a file into the cluster.
            let item = value_item(name);
            let moved = match running.get(name) {
                Some(own) => of_project.get(&item).filter(|kept| *kept == own),
                None => running.get(&item),
            };
            moved.filter(|_| !stored.contains_key(&item))
        };
        changed.extend(value.filter(|value| *value != old).map(|value| (name.clone(), value.clone())));
    }
    changed
}
