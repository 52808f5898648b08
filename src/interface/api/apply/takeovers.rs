//! Lets a job take over the hosts and ports of the ingress from jobs that its source prunes, as after a rename.

use std::collections::BTreeSet;

use super::{Refusal, Trial};
use pannier_gitops::plan::{ApplyObject, Kind, Step};
use pannier_model::source::Source;
use pannier_model::{Job, JobKey};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

impl Trial<'_> {
    /// The jobs that these sources would prune if they had these objects.
    pub(super) fn prunable_jobs(&self, before: &State, sources: &[&Source], objects: &[ApplyObject]) -> BTreeSet<JobKey> {
        let jobs = objects.iter().filter(|object| object.kind == Kind::Job);
        let kept: BTreeSet<JobKey> =
            jobs.filter_map(|object| Some(JobKey::new(object.job["Namespace"].as_str()?, object.job["ID"].as_str()?))).collect();
        let mut prunable = BTreeSet::new();
        for source in sources.iter().filter(|source| source.settings.prunes) {
            for job in self.jobs_of_source(source).filter(|job| !kept.contains(&job.key)) {
                if before.job(&job.key).is_some_and(|job| source.status.jobs[&job.key.id].is_running_as(job)) {
                    prunable.insert(job.key.clone());
                }
            }
        }
        prunable
    }

    /// Plans a job after the stop of the jobs that it replaces.
    pub(super) fn job_with_takeovers(&mut self, object: &ApplyObject, step: &mut Step) -> Result<(), Refusal> {
        if self.prunable.is_empty() {
            return self.job(object, step);
        }
        let earlier = self.state.clone();
        let result = self.stop_replaced(object, step).and_then(|()| self.job(object, step));
        // A later round may accept the job, and has to find the same jobs in its way.
        if result.is_err() && !step.replaces.is_empty() {
            self.state = earlier;
        }
        result
    }

    fn stop_replaced(&mut self, object: &ApplyObject, step: &mut Step) -> Result<(), Refusal> {
        // The plan of the job reports its errors.
        let Ok(crate::jobs::json::Parsed { mut job, .. }) = crate::jobs::json::from_value(object.job.clone()) else { return Ok(()) };
        if let Some(entry_points) = self.call.api.server.tag_entry_points() {
            let _ = pannier_jobspec::route_tags::translate(&mut job, entry_points);
        }
        while let Some(key) = self.prunable_owner(&job) {
            step.replaces.push(key.id.to_string());
            step.warnings.push(format!(
                "the job {:?} is pruned first, because this one takes over its route, and requests fail until this one is healthy; to \
                 avoid that, give the route a `weight` in a commit before this one",
                &*key.id
            ));
            let at = Timestamp::now();
            self.write(Command::DeregisterJob { key, purge: false, evaluation: None, no_shutdown_delay: false, at, submitter: None })?;
        }
        Ok(())
    }

    /// The job that has a route of `job`, if it will be pruned.
    fn prunable_owner(&self, job: &Job) -> Option<JobKey> {
        let clash = self.state.ingress_clash(job).or_else(|| self.state.ingress_takeover(job))?;
        let runs = self.state.job(&clash.owner).is_some_and(|owner| !owner.stop);
        (runs && !clash.is_of_other_namespace && self.prunable.contains(&clash.owner)).then_some(clash.owner)
    }
}
