//! Records the release of each version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Transaction;
use super::release_variables::has_mark;
use crate::State;
use crate::objects::AgreedLevel;
use pannier_model::in_place::runs_alike;
use pannier_model::release::Release;
use pannier_model::workflow::Variables;
use pannier_model::{Job, JobRef, Task, TaskGroup, Text};
use pannier_util::clock::Timestamp;

/// Servers before this level skip a superseded step whose settings have changed, and all servers must reach the same state.
const REPEATS_CHANGED_STEPS_SINCE: u32 = 18;

impl State {
    /// The newest version of a job, with the digests that it runs now and the steps that it has finished.
    pub fn with_current_release(&self, job: &Job) -> Job {
        let Some(mut release) = job.release.as_deref().filter(|_| !job.stop).cloned() else { return job.clone() };
        if release.revert.is_none() {
            let is_own = |reference: &JobRef| reference.modify_index == job.job_modify_index;
            let is_step = |name: &str| job.group(name).is_some_and(|group| group.run_once);
            for row in self
                .allocations_of_job(&job.key)
                .filter(|row| is_own(&row.job) && (!row.is_terminal() || (is_step(&row.group) && row.ran_successfully())))
            {
                for (task, digest) in &row.endpoints.digests {
                    release.digests.insert((row.group.clone(), task.clone()), digest.clone());
                }
            }
        }
        for group in job.groups.iter().filter(|group| group.run_once) {
            if let Some(outputs) = self.outputs_of_finished(job, group) {
                release.finished_steps.insert(group.name.clone(), outputs);
            }
        }
        Job { release: Some(Arc::new(release)), ..job.clone() }
    }

    /// See [`Release::shared_digests`]. If instances differ, the newest one counts.
    fn shared_digests(&self, job: &Job) -> BTreeMap<Text, Text> {
        let mut rows: Vec<_> =
            self.allocations_of_job(&job.key).filter(|row| !row.is_terminal() && !row.endpoints.digests.is_empty()).collect();
        rows.sort_by_key(|row| (row.create_index, row.id));
        let (mut digests, mut pulled, mut compared) = (BTreeMap::<Text, Text>::new(), BTreeSet::new(), BTreeMap::new());
        for row in rows.into_iter().filter(|row| row.job.modify_index >= job.create_index) {
            let Some(group) = job.group(&row.group).filter(|group| !group.run_once && group.count > 0) else { continue };
            let stays = || {
                self.specification(&row.job).is_some_and(|old| old.group(&group.name).is_some_and(|own| runs_alike(old, own, job, group)))
            };
            if *compared.entry((row.job.modify_index, &group.name)).or_insert_with(stays) {
                for (task, digest) in &row.endpoints.digests {
                    digests.extend(group.task(task).and_then(Task::tagged_image).map(|image| (image.into(), digest.clone())));
                }
            } else {
                pulled.extend(group.tasks.iter().filter(|task| task.forces_pull()).filter_map(Task::image));
            }
        }
        digests.retain(|image, _| !pulled.contains(&**image));
        digests
    }

    /// Passes on the superseded steps that would run the same program on the same volumes. In a Compose project, a step must also have the
    /// same settings, because the plan of its release repeats it otherwise.
    fn keep_superseded_steps(&self, current: &Job, job: &Job, release: &mut Release) {
        let volumes = |job: &Job| -> BTreeSet<Text> {
            job.groups.iter().flat_map(|group| group.volumes.values()).map(|volume| volume.source.clone()).collect()
        };
        let has_release = job.project_key().is_some_and(|project| self.latest_release(&project).is_some());
        let agreed_level = self.object::<AgreedLevel>(&()).map(|agreed| agreed.level);
        let uses_level_17 = has_release || agreed_level.is_some();
        let repeats_changed_steps = has_release && agreed_level >= Some(REPEATS_CHANGED_STEPS_SINCE);
        for group in job.groups.iter().filter(|group| group.run_once && current.is_superseded(&group.name)) {
            let has_same_image = |task: &Task| match task.image().and_then(|image| release.shared_digests.get(image)) {
                Some(shared) => current.recorded_digest(&group.name, task).is_none_or(|digest| digest == shared),
                // Servers before level 17 look only at the task, and all servers must reach the same state.
                None if !uses_level_17 => !task.refreshes_tag(),
                None => !job.refreshes_tag(task),
            };
            let has_same_settings = |old: &TaskGroup| !repeats_changed_steps || runs_alike(current, old, job, group);
            let is_same = current.group(&group.name).is_some_and(|old| old.has_same_programs(group) && has_same_settings(old))
                && group.tasks.iter().all(has_same_image)
                && volumes(current).is_subset(&volumes(job));
            let Some(outputs) = self.outputs_of_finished(job, group).filter(|_| is_same) else { continue };
            release.finished_steps.insert(group.name.clone(), outputs);
            release.superseded_steps.insert(group.name.clone());
            for task in &group.tasks {
                let digest = current.recorded_digest(&group.name, task);
                release.digests.extend(digest.map(|digest| ((group.name.clone(), task.name.clone()), digest.clone())));
            }
        }
    }

    fn outputs_of_finished(&self, job: &Job, group: &TaskGroup) -> Option<Variables> {
        if job.is_step_per_node(&group.name) {
            // One node is enough here. The scheduler decides for each node whether the step runs there.
            let current = self.job(&job.key)?;
            let is_recorded = current.release.as_ref().is_some_and(|release| release.finished_steps.contains_key(&group.name));
            let mut runs = self.allocations_of_job(&job.key).filter(|run| run.group == group.name && run.job == current.reference());
            return (is_recorded || runs.any(|run| run.is_finished_work())).then(Variables::default);
        }
        let step = self.step(&job.key, &group.name)?;
        (step.ended.without(&step.failed).count() >= group.count).then(|| step.outputs.clone())
    }

    /// Whether the revert `job` does anything although its specification is that of `current`.
    pub fn reverts_more_than_specification(&self, job: &Job, current: &Job) -> bool {
        job.revert().filter(|_| job.version > current.version).is_some_and(|revert| {
            let current = self.with_current_release(current);
            job.groups.iter().any(|group| (revert.repeats_steps && group.run_once) || job.has_other_digests(&current, group))
        })
    }
}

/// Whether the step has succeeded in the version `other`, with another program than it has in `job`.
fn has_run_other_program(other: &Job, job: &Job, step: &str) -> bool {
    let differs = |(own, ran): (&TaskGroup, &TaskGroup)| !own.has_same_programs(ran) || job.has_other_digests(other, own);
    job.group(step).zip(other.group(step)).is_some_and(differs)
        && other.release_or_assumed().finished_steps.contains_key(step)
        && !other.is_superseded(step)
}

impl Transaction<'_> {
    /// Records what the newest version has run with, just before `next` replaces it.
    pub(super) fn close_release(&mut self, current: &Job, next: &Job) {
        if current.release.is_none() {
            return;
        }
        let mut closed = self.state.with_current_release(current);
        for (group, own) in closed.release.iter_mut().flat_map(|release| &mut Arc::make_mut(release).variables) {
            // Items that were written for the next version are not those of this one.
            if let Some(row) = self.state.variable_of_group(current, group).filter(|row| !has_mark(next, group, row.modify_index)) {
                own.set_last_items(&row.items);
            }
        }
        self.state.specifications.insert((current.key.clone(), current.job_modify_index), Arc::new(closed));
    }

    /// Fills in the release of the new version `job`.
    pub(super) fn open_release(&mut self, job: &mut Job, at: Timestamp) {
        let Some(given) = job.release.clone() else { return };
        let versions = self.state.job_versions(&job.key);
        let mut release = match job.revert().cloned() {
            Some(revert) => {
                let mut release = Release::clone(&given);
                let later = || versions.iter().filter(|other| other.version > revert.target);
                let superseded = revert.skipped.iter().filter(|name| later().any(|other| has_run_other_program(other, job, name)));
                release.superseded_steps.extend(superseded.cloned());
                self.restore_variables(job, release, revert, at)
            }
            None => {
                let continued = versions.first().filter(|current| current.differs_only_in_counts(job));
                let is_started = continued.is_some_and(|current| current.stop && !job.stop);
                let mut continued = continued.and_then(|current| current.release.as_deref().cloned()).unwrap_or_default();
                if is_started {
                    // All instances are new, so they may start from the tags again.
                    (continued.revert, continued.digests) = Default::default();
                }
                if let Some(current) = versions.first() {
                    continued.shared_digests = if current.stop { BTreeMap::new() } else { self.state.shared_digests(job) };
                    self.state.keep_superseded_steps(current, job, &mut continued);
                }
                Release { variables: self.own_variables(job, &versions), kept_steps: given.kept_steps.clone(), ..continued }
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
}
