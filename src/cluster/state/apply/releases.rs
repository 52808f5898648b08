//! Records the release of each version, and restores its variables with a revert.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Transaction;
use crate::State;
use pannier_model::release::{OwnVariable, Release, Revert};
use pannier_model::variable::{SealedItems, Variable, VariableKey};
use pannier_model::{Job, JobRef, TaskGroup, Text};
use pannier_util::clock::Timestamp;

impl State {
    /// The newest version of a job, with the digests that it runs now and the steps that it has finished.
    pub fn with_current_release(&self, job: &Job) -> Job {
        let Some(mut release) = job.release.as_deref().filter(|_| !job.stop).cloned() else { return job.clone() };
        if release.revert.is_none() {
            let is_own = |reference: &JobRef| reference.modify_index == job.job_modify_index;
            for row in self.allocations_of_job(&job.key).filter(|row| is_own(&row.job) && !row.is_terminal()) {
                for (task, digest) in &row.endpoints.digests {
                    release.digests.insert((row.group.clone(), task.clone()), digest.clone());
                }
            }
        }
        for group in job.groups.iter().filter(|group| group.run_once) {
            if let Some(step) = self.step(&job.key, &group.name).filter(|step| step.ended.without(&step.failed).count() >= group.count) {
                release.finished_steps.insert(group.name.clone(), step.outputs.clone());
            }
        }
        Job { release: Some(Arc::new(release)), ..job.clone() }
    }

    /// Whether the revert `job` does anything although its specification is that of `current`.
    pub fn reverts_more_than_specification(&self, job: &Job, current: &Job) -> bool {
        job.revert().filter(|_| job.version > current.version).is_some_and(|revert| {
            let current = self.with_current_release(current);
            job.groups.iter().any(|group| (revert.repeats_steps && group.run_once) || job.has_other_digests(&current, group))
        })
    }

    /// The items that the revert `job` writes to the variable of a group. `None` if the variable stays as it is.
    pub fn items_to_restore<'a>(&self, job: &'a Job, group: &str) -> Option<&'a SealedItems> {
        let (own, revert) = (job.own_variable(group)?, job.revert()?);
        let Some(row) = self.variable_of_group(job, group) else { return Some(&own.items) };
        let has_stored = |version: &Arc<Job>| {
            let index = version.own_variable(group).map(|own| own.index).or_else(|| version.group(group)?.variable_mark());
            index == Some(row.modify_index)
        };
        let is_of_release = revert.rewritten.contains(&row.modify_index) || self.job_versions(&job.key).iter().any(has_stored);
        (is_of_release && row.lock.is_none() && !has_items(row, own)).then_some(&own.items)
    }

    pub fn variable_of_group(&self, job: &Job, group: &str) -> Option<&Arc<Variable>> {
        self.variable(&job.key.namespace, &job.variable_path(group))
    }

    /// The variables of all stored releases, each with its version and its group.
    pub fn variables_of_releases(&self) -> impl Iterator<Item = (&Arc<Job>, &Text, &OwnVariable)> {
        let releases = self.specifications.values().filter_map(|job| Some((job, job.release.as_ref()?)));
        releases.flat_map(|(job, release)| release.variables.iter().map(move |(group, own)| (job, group, own)))
    }

    /// Whether an instance that the revert would leave running has started with the items of `variable`.
    fn has_read_newer_items(&self, job: &Job, group: &TaskGroup, variable: &Variable) -> bool {
        self.allocations_of_job(&job.key).filter(|row| row.group == group.name && !row.is_terminal()).any(|row| {
            let mark = self.specification(&row.job).and_then(|job| job.group(&group.name)?.variable_mark());
            mark == group.variable_mark() && row.task_states.values().any(|task| task.started_at >= Some(variable.modify_time))
        })
    }
}

fn has_items(row: &Variable, own: &OwnVariable) -> bool {
    row.modify_index == own.index || row.items == own.items
}

impl Transaction<'_> {
    /// Records what the newest version has run with, just before another one replaces it.
    pub(super) fn close_release(&mut self, current: &Job) {
        if current.release.is_some() {
            let closed = Arc::new(self.state.with_current_release(current));
            self.state.specifications.insert((current.key.clone(), current.job_modify_index), closed);
        }
    }

    /// Fills in the release of the new version `job`.
    pub(super) fn open_release(&mut self, job: &mut Job, at: Timestamp) {
        let Some(given) = job.release.clone() else { return };
        let versions = self.state.job_versions(&job.key);
        let mut release = match job.revert().cloned() {
            Some(revert) => self.restore_variables(job, Release::clone(&given), revert, at),
            None => {
                let continued = versions.first().filter(|current| current.differs_only_in_counts(job));
                let continued = continued.and_then(|current| current.release.as_deref().cloned());
                Release { variables: self.own_variables(job, &versions), ..continued.unwrap_or_default() }
            }
        };
        job.release = Some(Arc::new(release.clone()));
        release.previous_images.clear();
        if let Some(previous) = job.previous_stable(&versions) {
            for group in previous.groups.iter() {
                for task in &group.tasks {
                    let image = previous.exact_image(&group.name, task);
                    release.previous_images.extend(image.map(|image| ((group.name.clone(), task.name.clone()), image.into())));
                }
            }
        }
        job.release = Some(Arc::new(release));
    }

    /// The items that the marks of the job stand for.
    fn own_variables(&self, job: &Job, versions: &[Arc<Job>]) -> BTreeMap<Text, OwnVariable> {
        let of_group = |group: &TaskGroup| {
            let mark = group.variable_mark()?;
            let stored = self.state.variable_of_group(job, &group.name).filter(|row| row.modify_index == mark);
            stored.map(|row| OwnVariable { items: row.items.clone(), index: mark }).or_else(|| {
                let earlier = versions.iter().find(|other| other.group(&group.name).and_then(TaskGroup::variable_mark) == Some(mark))?;
                earlier.own_variable(&group.name).cloned()
            })
        };
        job.groups.iter().filter_map(|group| Some((group.name.clone(), of_group(group)?))).collect()
    }

    fn restore_variables(&mut self, job: &mut Job, mut release: Release, mut revert: Revert, at: Timestamp) -> Release {
        let target = job.clone();
        for group in job.groups.iter_mut().filter(|group| group.variable_mark().is_some()) {
            let stored = self.state.variable_of_group(&target, &group.name).cloned();
            match (release.variables.get_mut(&group.name), stored) {
                (Some(own), stored) if self.state.items_to_restore(&target, &group.name).is_some() => {
                    if stored.as_ref().is_some_and(|row| self.state.has_read_newer_items(&target, group, row)) {
                        group.set_variable_mark(self.index);
                    }
                    let key = VariableKey { namespace: target.key.namespace.clone(), path: target.variable_path(&group.name).into() };
                    self.put_variable(&key, stored, Some(&own.items), None, at);
                    own.index = self.index;
                    revert.restored.push(group.name.clone());
                }
                (Some(own), Some(row)) if has_items(&row, own) => own.index = row.modify_index,
                (None, Some(row)) if group.variable_mark() == Some(row.modify_index) => {
                    release.variables.insert(group.name.clone(), OwnVariable { items: row.items.clone(), index: row.modify_index });
                }
                _ => revert.kept.push(group.name.clone()),
            }
        }
        Release { revert: Some(revert), ..release }
    }

    /// Does nothing if the version is gone.
    pub(super) fn reencrypt_release(&mut self, version: &JobRef, group: &Text, items: &SealedItems) {
        let Some(mut job) = self.state.specification(version).map(|job| Job::clone(job)) else { return };
        let Some(own) = job.release.as_mut().and_then(|release| Arc::make_mut(release).variables.get_mut(group)) else { return };
        own.items = items.clone();
        if self.state.job(&version.key).is_some_and(|newest| newest.job_modify_index == version.modify_index) {
            self.put_job_row(Arc::new(Job { modify_index: self.index, ..job }), false);
        } else {
            self.state.specifications.insert((version.key.clone(), version.modify_index), Arc::new(job));
        }
    }
}
