//! Keeps copies of the variables of Compose in releases, and restores them with a revert.
//!
//! Restoring them needs only the capability `revert-job`. Items that an operator has set or removed stay, and those that `compose up` has
//! overwritten return. An automatic rollback leaves a variable alone if an operator changed it during the failed update. Former values stay
//! encrypted for as long as their version exists, or until `job stop -purge` or `var purge`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Transaction;
use crate::State;
use pannier_model::release::{OwnVariable, Release, Revert};
use pannier_model::variable::{SealedItems, Variable, VariableKey};
use pannier_model::{Job, JobKey, JobRef, NodeId, TaskGroup, Text};
use pannier_util::clock::Timestamp;

impl State {
    /// The items that the revert `job` writes to the variable of a group. `None` if the variable stays as it is.
    pub fn items_to_restore<'a>(&self, job: &'a Job, group: &str) -> Option<&'a SealedItems> {
        let (own, revert) = (job.own_variable(group)?, job.revert()?);
        let Some(row) = self.variable_of_group(job, group) else { return Some(own.last_items()) };
        if let Some(items) = revert.items.get(group) {
            return (items.index == row.modify_index && !items.restored.is_empty()).then_some(own.last_items());
        }
        let has_stored = |version: &Arc<Job>| {
            let index = version.own_variable(group).map(|own| own.index).or_else(|| version.group(group)?.variable_mark());
            index == Some(row.modify_index)
        };
        let is_of_release = self.job_versions(&job.key).iter().any(has_stored);
        (is_of_release && row.lock.is_none() && !has_items(row, own)).then_some(own.last_items())
    }

    pub fn variable_of_group(&self, job: &Job, group: &str) -> Option<&Arc<Variable>> {
        self.variable(&job.key.namespace, &job.variable_path(group))
    }

    /// A service's variable as it was released with the version on this node. `None` unless that is an older one of a project at sites,
    /// or the node has gone back to it.
    pub fn variable_of_older_release(&self, node: NodeId, row: &Variable) -> Option<Variable> {
        let (key, group) = owner_of(&row.key)?;
        let has_gone_back = |job: &Job| self.reverted_nodes(job).contains_key(&node);
        let newest = self.job(&key).filter(|job| job.is_project_at_sites() || has_gone_back(job))?;
        let own = self.allocations_on_node(node).filter(|instance| instance.job.key == key && *instance.group == *group);
        let instance = own.max_by_key(|instance| (!instance.is_server_terminal(), instance.create_index))?;
        let version = self.specification(&instance.job)?;
        let mark = version.group(group)?.variable_mark()?;
        if has_mark(newest, group, mark) {
            return None;
        }
        let items = version.own_variable(group)?.last_items().clone();
        Some(Variable { items, modify_index: mark, modify_time: version.submit_time, ..row.clone() })
    }

    /// The variables of all stored releases, each with its version and its group.
    pub fn variables_of_releases(&self) -> impl Iterator<Item = (&Arc<Job>, &Text, &SealedItems)> {
        let releases = self.specifications.values().filter_map(|job| Some((job, job.release.as_ref()?)));
        let variables = releases.flat_map(|(job, release)| release.variables.iter().map(move |(group, own)| (job, group, own)));
        variables.flat_map(|(job, group, own)| own.edited.iter().chain([&own.items]).map(move |items| (job, group, items)))
    }

    /// Whether an instance that the revert would leave running has started with the items of `variable`.
    fn has_read_newer_items(&self, job: &Job, group: &TaskGroup, variable: &Variable) -> bool {
        if job.is_project_at_sites() {
            // Each site gets the items of its own version.
            return false;
        }
        self.allocations_of_job(&job.key).filter(|row| row.group == group.name && !row.is_terminal()).any(|row| {
            let mark = self.specification(&row.job).and_then(|job| job.group(&group.name)?.variable_mark());
            mark == group.variable_mark() && row.task_states.values().any(|task| task.started_at >= Some(variable.modify_time))
        })
    }

    /// The versions whose release lacks the present items of `variable`, each with these items added.
    ///
    /// A variable is written before its job is registered. So what precedes the last write is what the running version had.
    pub fn versions_to_record(&self, variable: &VariableKey) -> Vec<Job> {
        let Some(((key, group), row)) = owner_of(variable).zip(self.variables.get(variable)) else { return Vec::new() };
        let Some(newest) = self.job(&key).filter(|job| job.needs_release() || (job.periodic.is_some() && job.release.is_some())) else {
            return Vec::new();
        };
        let Some(mark) = newest.group(group).and_then(TaskGroup::variable_mark) else {
            return Vec::new();
        };
        let lacks_items = |job: &&Arc<Job>| match job.own_variable(group) {
            Some(own) => job.version == newest.version && *own.last_items() != row.items,
            None => has_mark(job, group, mark),
        };
        let with_items = |job: &Arc<Job>| {
            let mut release = job.release_or_assumed();
            release.variables.entry(group.into()).or_insert_with(|| copy_of(row, mark)).set_last_items(&row.items);
            Job { release: Some(Arc::new(release)), ..Job::clone(job) }
        };
        self.job_versions(&key).iter().filter(lacks_items).map(with_items).collect()
    }
}

/// The job and the group that a variable's path names.
fn owner_of(variable: &VariableKey) -> Option<(JobKey, &str)> {
    let (id, group) = variable.path.strip_prefix("nomad/jobs/")?.rsplit_once('/')?;
    Some((JobKey { namespace: variable.namespace.clone(), id: id.into() }, group))
}

pub(super) fn has_mark(job: &Job, group: &str, mark: u64) -> bool {
    job.group(group).and_then(TaskGroup::variable_mark) == Some(mark)
}

fn copy_of(row: &Variable, index: u64) -> OwnVariable {
    OwnVariable { items: row.items.clone(), index, edited: None }
}

/// A variable with an operator's items is not the one that the mark stands for: instances may not have read them yet.
fn set_index(own: &mut OwnVariable, index: u64) {
    if own.edited.is_none() {
        own.index = index;
    }
}

fn has_items(row: &Variable, own: &OwnVariable) -> bool {
    row.modify_index == own.index || row.items == *own.last_items()
}

impl Transaction<'_> {
    pub(super) fn record_in_releases(&mut self, variable: &VariableKey) {
        for job in self.state.versions_to_record(variable) {
            self.replace_version(job);
        }
    }

    /// The items that the marks of the job stand for.
    pub(super) fn own_variables(&self, job: &Job, versions: &[Arc<Job>]) -> BTreeMap<Text, OwnVariable> {
        let of_group = |group: &TaskGroup| {
            let mark = group.variable_mark()?;
            let earlier = versions.iter().find(|other| has_mark(other, &group.name, mark));
            earlier.and_then(|earlier| earlier.own_variable(&group.name).cloned()).or_else(|| {
                let row = self.state.variable_of_group(job, &group.name).filter(|row| row.modify_index == mark)?;
                Some(copy_of(row, mark))
            })
        };
        job.groups.iter().filter_map(|group| Some((group.name.clone(), of_group(group)?))).collect()
    }

    pub(super) fn restore_variables(&mut self, job: &mut Job, mut release: Release, mut revert: Revert, at: Timestamp) -> Release {
        let target = job.clone();
        for group in job.groups.iter_mut().filter(|group| group.variable_mark().is_some()) {
            let stored = self.state.variable_of_group(&target, &group.name).cloned();
            let checked = revert.items.get(&group.name).map(|items| items.index);
            match (release.variables.get_mut(&group.name), stored) {
                (Some(own), stored) if self.state.items_to_restore(&target, &group.name).is_some() => {
                    if stored.as_ref().is_some_and(|row| self.state.has_read_newer_items(&target, group, row)) {
                        group.set_variable_mark(self.index);
                    }
                    let key = VariableKey { namespace: target.key.namespace.clone(), path: target.variable_path(&group.name).into() };
                    self.put_variable(&key, stored, Some(own.last_items()), None, at);
                    set_index(own, self.index);
                    revert.restored.push(group.name.clone());
                }
                (Some(own), Some(row)) if has_items(&row, own) || checked == Some(row.modify_index) => set_index(own, row.modify_index),
                (None, Some(row)) if group.variable_mark() == Some(row.modify_index) => {
                    release.variables.insert(group.name.clone(), copy_of(&row, row.modify_index));
                }
                _ => revert.kept.push(group.name.clone()),
            }
        }
        Release { revert: Some(revert), ..release }
    }

    /// Removes the copies of a deleted variable, so that no revert brings a leaked secret back.
    pub(super) fn remove_from_releases(&mut self, variable: &VariableKey) {
        let Some((key, group)) = owner_of(variable) else { return };
        let versions = self.state.specifications.range((key.clone(), 0)..=(key, u64::MAX)).map(|(_, job)| job);
        let with_copy: Vec<Job> = versions.filter(|job| job.own_variable(group).is_some()).map(|job| Job::clone(job)).collect();
        for mut job in with_copy {
            if let Some(release) = &mut job.release {
                Arc::make_mut(release).variables.remove(group);
            }
            self.replace_version(job);
        }
    }

    /// Does nothing if the version is gone.
    pub(super) fn reencrypt_release(&mut self, version: &JobRef, group: &Text, former: &SealedItems, items: &SealedItems) {
        let Some(mut job) = self.state.specification(version).map(|job| Job::clone(job)) else { return };
        let Some(own) = job.release.as_mut().and_then(|release| Arc::make_mut(release).variables.get_mut(group)) else { return };
        for stored in own.edited.iter_mut().chain([&mut own.items]).filter(|stored| **stored == *former) {
            stored.clone_from(items);
        }
        self.replace_version(job);
    }

    pub(super) fn replace_version(&mut self, job: Job) {
        let version = job.reference();
        if self.state.job(&version.key).is_some_and(|newest| newest.job_modify_index == version.modify_index) {
            self.put_job_row(Arc::new(Job { modify_index: self.index, ..job }), false);
        } else {
            self.state.specifications.insert((version.key, version.modify_index), Arc::new(job));
        }
    }
}
