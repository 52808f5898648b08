//! Registering, stopping and versioning jobs.

use std::sync::Arc;

use super::{Change, Transaction};
use crate::command::{IndexFound, Rejection};
use crate::tables::Submission;
use pannier_model::actor::Actor;
use pannier_model::allocation::DesiredTransition;
use pannier_model::follow_image::ImageTag;
use pannier_model::scaling::{self, ScalingEvent, ScalingEvents};
use pannier_model::{Allocation, Job, JobKey, JobStatus, Text};
use pannier_util::clock::Timestamp;

/// Versions that are kept per job, in addition to those that allocations still run (Nomad's `job_tracked_versions`).
const TRACKED_VERSIONS: usize = 6;

impl Transaction<'_> {
    pub(super) fn register_job(
        &mut self,
        job: &Arc<Job>,
        submission: Option<&Arc<Submission>>,
        enforce_index: Option<u64>,
        at: Timestamp,
    ) -> Result<(), Rejection> {
        let current = self.state.jobs.get(&job.key).cloned();
        if let Some(expected) = enforce_index {
            check_index(expected, current.as_deref())?;
        }
        // An identical registration only asks to be evaluated again.
        if let Some(current) = &current
            && current.same_specification(job)
            && !self.state.reverts_more_than_specification(job, current)
        {
            self.touched_jobs.insert(job.key.clone());
            return Ok(());
        }
        self.state.check_routes(job)?;
        self.add_version(job, current.as_deref(), submission, at);
        Ok(())
    }

    pub(super) fn redeploy_job(
        &mut self,
        key: &JobKey,
        enforce_index: u64,
        submitter: Option<Arc<Actor>>,
        at: Timestamp,
    ) -> Result<(), Rejection> {
        let current = self.state.jobs.get(key).cloned().ok_or(Rejection::JobNotFound)?;
        check_index(enforce_index, Some(&current))?;
        // Failed instances may have used up their attempts. The new deployment would then wait for them in vain.
        let is_left = |row: &&Arc<Allocation>| row.has_failed() && row.history.next.is_none() && !row.is_server_terminal();
        let transition = DesiredTransition { force_reschedule: true, ..DesiredTransition::default() };
        let transitions: Vec<_> = self.state.allocations_of_job(key).filter(is_left).map(|row| (row.id, transition)).collect();
        self.set_desired_transitions(&transitions, at)?;
        let submission = self.state.submission(&current.reference()).cloned();
        self.add_version(&Job { submitter, ..Job::clone(&current) }, Some(&current), submission.as_ref(), at);
        Ok(())
    }

    /// Makes `job` the version after `current`.
    pub(super) fn add_version(&mut self, job: &Job, current: Option<&Job>, submission: Option<&Arc<Submission>>, at: Timestamp) {
        self.add_version_submitted_at(self.index, job, current, submission, at);
    }

    /// Like [`Self::add_version`], for a version that the entry at `index` has submitted.
    pub(super) fn add_version_submitted_at(
        &mut self,
        index: u64,
        job: &Job,
        current: Option<&Job>,
        submission: Option<&Arc<Submission>>,
        at: Timestamp,
    ) {
        let mut row = Job {
            version: current.map_or(0, |current| current.version + 1),
            create_index: current.map_or(index, |current| current.create_index),
            modify_index: self.index,
            job_modify_index: index,
            submit_time: at,
            stable: false,
            status: current.map_or(JobStatus::Pending, |current| current.status),
            ..Job::clone(job)
        };
        row.continue_counts(current);
        row.continue_image_tags(current);
        row.continue_run(current);
        if let Some(current) = current {
            self.close_release(current, &row);
        }
        self.open_release(&mut row, at);
        self.state.share_with_family(&mut row);
        self.renew_run(current, &row);
        if let Some(submission) = submission {
            self.state.submissions.insert((row.key.clone(), index), Arc::clone(submission));
        }
        self.touched_jobs.insert(row.key.clone());
        let key = row.key.clone();
        self.put_job_row(Arc::new(row), true);
        self.forget_old_specifications(&key);
    }

    pub(super) fn deregister_job(
        &mut self,
        key: &JobKey,
        purge: bool,
        no_shutdown_delay: bool,
        submitter: Option<Arc<Actor>>,
        at: Timestamp,
    ) -> Result<(), Rejection> {
        let current = self.state.jobs.get(key).cloned().ok_or(Rejection::JobNotFound)?;
        if no_shutdown_delay {
            self.skip_shutdown_delays(key, at);
        }
        if purge {
            self.cancel_waiting_runs(key, submitter.as_ref(), at)?;
            self.remove_job(&current, at);
        } else if !current.stop {
            let row = Job {
                stop: true,
                version: current.version + 1,
                modify_index: self.index,
                job_modify_index: self.index,
                submit_time: at,
                submitter,
                ..self.state.with_current_release(&current)
            };
            self.close_release(&current, &row);
            if let Some(submission) = self.state.submissions.get(&(key.clone(), current.job_modify_index)).cloned() {
                self.state.submissions.insert((key.clone(), self.index), submission);
            }
            self.put_job_row(Arc::new(row), true);
            self.forget_old_specifications(key);
        }
        self.touched_jobs.insert(key.clone());
        Ok(())
    }

    pub(super) fn set_count(&mut self, key: &JobKey, group: &Text, enforce_index: u64, event: &ScalingEvent) -> Result<(), Rejection> {
        let current = self.state.jobs.get(key).ok_or(Rejection::JobNotFound)?;
        check_index(enforce_index, Some(current))?;
        let mut row = Job { modify_index: self.index, ..Job::clone(current) };
        if let Some((target, count)) = row.groups.iter_mut().find(|other| other.name == *group).zip(event.count) {
            target.count = count;
        }
        self.put_job_row(Arc::new(row), false);
        self.keep_scaling_event(key, group, event)
    }

    pub(super) fn set_image_tag(&mut self, key: &JobKey, tag: &ImageTag) -> Result<(), Rejection> {
        let current = self.state.jobs.get(key).ok_or(Rejection::JobNotFound)?;
        let mut row = Job { modify_index: self.index, ..Job::clone(current) };
        let known = row.image_tags.iter_mut().find(|known| known.name == tag.name).ok_or(Rejection::VersionNotFound)?;
        known.clone_from(tag);
        self.put_job_row(Arc::new(row), false);
        Ok(())
    }

    /// Writes the job's row again, so that watchers of the job learn of the event.
    pub(super) fn keep_scaling_event(&mut self, key: &JobKey, group: &Text, event: &ScalingEvent) -> Result<(), Rejection> {
        let current = self.state.jobs.get(key).cloned().ok_or(Rejection::JobNotFound)?;
        let mut events = self.state.scaling_events.get(key).map(|events| ScalingEvents::clone(events)).unwrap_or_default();
        events.retain(|name, _| current.groups.iter().any(|group| group.name == *name));
        scaling::add(&mut events, group.clone(), ScalingEvent { create_index: self.index, ..event.clone() });
        self.state.scaling_events.insert(key.clone(), Arc::new(events));
        if current.modify_index != self.index {
            self.put_job_row(Arc::new(Job { modify_index: self.index, ..Job::clone(&current) }), false);
        }
        Ok(())
    }

    /// Removes a job's row. Its allocations stay until they have ended and are garbage-collected.
    pub(super) fn remove_job(&mut self, job: &Job, at: Timestamp) {
        self.close_run(job, at);
        let key = &job.key;
        if let Some(before) = self.state.jobs.remove(key) {
            self.forget_family(&before);
            self.state.routes.index(Some(&before), None);
            self.state.claims.index(Some(&before), None);
            self.renew_steps(Some(&before), None);
            self.state.index_job(Some(&before), None);
            self.state.scaling_events.remove(key);
            self.changes.push(Change::Job { key: key.clone(), before: Some(before), after: None, registered: true });
            self.forget_old_specifications(key);
        }
    }

    pub(super) fn set_job_stability(&mut self, key: &JobKey, version: u64, stable: bool) -> Result<(), Rejection> {
        let current = self.state.jobs.get(key).cloned().ok_or(Rejection::JobNotFound)?;
        let row = self.state.job_versions(key).into_iter().find(|job| job.version == version).ok_or(Rejection::VersionNotFound)?;
        let row = if row.version == current.version { self.state.with_current_release(&row) } else { Job::clone(&row) };
        let row = Arc::new(Job { stable, modify_index: self.index, ..row });
        if row.version == current.version {
            self.put_job_row(row, false);
        } else {
            self.state.specifications.insert((key.clone(), row.job_modify_index), row);
            // Watchers of the job's versions watch the newest row.
            self.put_job_row(Arc::new(Job { modify_index: self.index, ..Job::clone(&current) }), false);
        }
        Ok(())
    }

    /// Drops specifications that are neither tracked versions of the job nor run by any allocation. The newest stop is kept as long as
    /// there are allocations from before it: batch work that ended before the stop does not count for the restarted job.
    pub(super) fn forget_old_specifications(&mut self, key: &JobKey) {
        let first_tracked = match self.state.jobs.get(key) {
            Some(_) => self.state.job_versions(key).get(TRACKED_VERSIONS - 1).map_or(0, |job| job.job_modify_index),
            None => u64::MAX,
        };
        let newest_create = self.state.jobs.get(key).map_or(u64::MAX, |job| job.create_index);
        let in_use: std::collections::BTreeSet<u64> =
            self.state.allocations_of_job(key).map(|allocation| allocation.job.modify_index).collect();
        let newest_stop = self.state.job_versions(key).iter().find(|job| job.stop).map(|job| job.job_modify_index);
        let newest_stop = newest_stop.filter(|stop| in_use.first().is_some_and(|oldest| oldest < stop));
        // The target of `job revert` stays, however many versions have failed or changed counts since.
        let with_release = self.state.jobs.get(key).filter(|job| job.release.is_some());
        let target = with_release.and_then(|job| job.previous_stable(&self.state.job_versions(key)).map(|job| job.job_modify_index));
        let stale: Vec<u64> = self
            .state
            .specifications
            .range((key.clone(), 0)..=(key.clone(), u64::MAX))
            .filter(|((_, index), job)| {
                let is_tagged = job.create_index == newest_create && self.state.version_tags.contains_key(&(key.clone(), *index));
                let is_old = *index < first_tracked || job.create_index != newest_create;
                let is_released = || job.create_index == newest_create && self.state.is_kept_by_release(job);
                is_old && !is_tagged && !is_released() && !in_use.contains(index) && newest_stop != Some(*index) && target != Some(*index)
            })
            .map(|((_, index), _)| *index)
            .collect();
        for index in stale {
            self.state.specifications.remove(&(key.clone(), index));
            self.state.submissions.remove(&(key.clone(), index));
            self.state.version_tags.remove(&(key.clone(), index));
        }
    }
}

pub(super) fn check_index(expected: u64, current: Option<&Job>) -> Result<(), Rejection> {
    let found = match current {
        None if expected == 0 => return Ok(()),
        None => IndexFound::Missing,
        Some(_) if expected == 0 => IndexFound::Exists,
        Some(job) if job.job_modify_index == expected => return Ok(()),
        Some(job) => IndexFound::Other(job.job_modify_index),
    };
    Err(Rejection::JobIndexConflict { expected, found })
}
