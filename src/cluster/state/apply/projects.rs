//! Writes the releases, variables and jobs of a Compose project together.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Transaction;
use super::jobs::check_index;
use crate::jobs::projects::{JobChange, NextVersion, ProjectChange};
use crate::{Rejection, State};
use pannier_model::variable::{VariableChange, VariableKey};
use pannier_model::{Job, JobKey, JobType, Text};

impl Transaction<'_> {
    pub(super) fn change_project(&mut self, change: &ProjectChange) -> Result<(), Rejection> {
        let before = self.state.clone();
        let result = self.write_project(change, &before);
        if result.is_err() {
            *self.state = before;
            self.changes.clear();
        }
        result
    }

    fn write_project(&mut self, change: &ProjectChange, before: &State) -> Result<(), Rejection> {
        let project = &change.project;
        if let Some(index) = change.steps_checked_at {
            check_no_later_step(before, project, index)?;
        }
        for job in &change.jobs {
            self.close_version(&JobKey::new(project.namespace.clone(), job.id.clone()), job)?;
        }
        // The releases come first, because they keep versions of the jobs.
        self.write_objects(&change.releases)?;
        for (path, variable) in &change.variables {
            self.change_variable(&variable_key(project, path.clone()), variable, change.at)?;
        }
        for job in &change.jobs {
            self.add_next_version(change, job)?;
        }
        // Only the result has to be valid: one job may take over the route of another, or depend on its new group.
        for job in self.state.jobs_of_project(project).into_iter().filter(|job| !job.stop && job.job_modify_index == self.index) {
            self.check_dependencies(job)?;
            if let Some(clash) = self.state.ingress_clash(job) {
                return Err(Rejection::ObjectCheckFailed(clash.message(false).into()));
            }
        }
        if !change.jobs.is_empty() {
            self.delete_unused_variables(change, before)?;
        }
        Ok(())
    }

    /// Records the variables that the newest version has run with, and whether it has failed.
    fn close_version(&mut self, key: &JobKey, change: &JobChange) -> Result<(), Rejection> {
        let current = self.state.job(key).cloned();
        check_index(change.check_index, current.as_deref())?;
        let Some(current) = current else { return Ok(()) };
        if current.release.is_none() {
            self.replace_version(Job { release: Some(Arc::new(current.release_or_assumed())), ..Job::clone(&current) });
        }
        for path in marked_paths(&current) {
            self.record_in_releases(&variable_key(key, path));
        }
        let Some(first) = change.failed_since else { return Ok(()) };
        for failed in self.state.job_versions(key).iter().filter(|job| job.stable && job.version >= first) {
            self.set_job_stability(key, failed.version, false)?;
        }
        Ok(())
    }

    fn add_next_version(&mut self, project: &ProjectChange, change: &JobChange) -> Result<(), Rejection> {
        let key = JobKey::new(project.project.namespace.clone(), change.id.clone());
        let submitter = project.submitter.clone();
        match &change.version {
            NextVersion::Specification(job, submission) => {
                let mut job = Job { submitter, ..Job::clone(job) };
                for group in job.groups.iter_mut().filter(|group| group.variable_mark() == Some(0)) {
                    group.set_variable_mark(self.index);
                }
                let job = self.state.with_scaled_counts(&job).unwrap_or(job);
                let current = self.state.job(&key).cloned();
                self.add_version(&job, current.as_deref(), submission.as_ref(), project.at);
            }
            NextVersion::Repeated => self.redeploy_job(&key, change.check_index, submitter, project.at)?,
            NextVersion::Stopped => self.deregister_job(&key, false, false, submitter, project.at)?,
        }
        self.put_evaluations(change.evaluation.as_deref());
        Ok(())
    }

    /// Deletes the variables of removed services when no version can bring these services back.
    fn delete_unused_variables(&mut self, change: &ProjectChange, before: &State) -> Result<(), Rejection> {
        let mut unused = &needed_paths(before, &change.project) - &needed_paths(self.state, &change.project);
        // A variable at the path of a present service may be an operator's.
        for job in self.state.jobs_of_project(&change.project).into_iter().filter(|job| !job.stop) {
            unused.retain(|path| job.groups.iter().all(|group| job.variable_path(&group.name) != **path));
        }
        for path in unused {
            let key = variable_key(&change.project, path);
            if self.state.variables.get(&key).is_some_and(|variable| variable.lock.is_none()) {
                self.change_variable(&key, &VariableChange::Delete { check_index: None, lock: None }, change.at)?;
            }
        }
        Ok(())
    }
}

/// System jobs are left out, because a large fleet places steps all the time.
fn check_no_later_step(state: &State, project: &JobKey, index: u64) -> Result<(), Rejection> {
    for job in state.jobs_of_project(project).into_iter().filter(|job| job.job_type != JobType::System) {
        let is_step = |name: &str| job.group(name).is_some_and(|group| group.run_once);
        if let Some(run) = state.allocations_of_job(&job.key).find(|row| row.create_index > index && is_step(&row.group)) {
            return Err(Rejection::ObjectConflict { noun: "step".into(), expected: index, found: run.create_index });
        }
    }
    Ok(())
}

fn needed_paths(state: &State, project: &JobKey) -> BTreeSet<Text> {
    let mut paths = BTreeSet::new();
    for job in state.jobs_of_project(project) {
        if job.is_project_at_sites() {
            // A site may run a version that has left the history, or go back to it.
            for version in state.allocations_of_job(&job.key).filter_map(|row| state.specification(&row.job)) {
                paths.extend(marked_paths(version));
            }
        }
        for version in state.job_versions(&job.key).iter().filter(|version| !job.stop || state.is_kept_by_release(version)) {
            paths.extend(marked_paths(version));
        }
    }
    paths
}

fn marked_paths(job: &Job) -> impl Iterator<Item = Text> {
    job.groups.iter().filter(|group| group.variable_mark().is_some()).map(|group| job.variable_path(&group.name).into())
}

fn variable_key(owner: &JobKey, path: Text) -> VariableKey {
    VariableKey { namespace: owner.namespace.clone(), path }
}
