//! Lets a job take over the hosts and ports of the ingress from jobs that its source prunes, or that give them up in return.

use std::collections::BTreeSet;

use super::{Refusal, Trial};
use pannier_gitops::plan::{ApplyObject, Kind, Step};
use pannier_model::source::Source;
use pannier_model::{AllocClientStatus, AllocationUpdate, Job, JobKey};
use pannier_state::command::Request;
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
        let Some(job) = self.with_routes(object) else { return Ok(()) };
        // An earlier job of the plan may have taken another route of the same job.
        let stored_owner = self.prunable_owner(&self.call.api.server.store().load(), &job);
        let stopped = stored_owner.filter(|key| self.state.job(key).is_some_and(|owner| owner.stop));
        step.replaces.extend(stopped.map(|key| key.id.to_string()));
        while let Some(key) = self.prunable_owner(&self.state, &job) {
            step.replaces.push(key.id.to_string());
            step.warnings.push(format!(
                "this job takes over the route of the job {:?}; if both cannot run at once, the route is down until this one is ready",
                &*key.id
            ));
            self.write(stop(key))?;
        }
        Ok(())
    }

    fn with_routes(&self, object: &ApplyObject) -> Option<Job> {
        let mut job = crate::jobs::json::from_value(object.job.clone()).ok()?.job;
        if let Some(entry_points) = self.call.api.server.tag_entry_points() {
            let _ = pannier_jobspec::route_tags::translate(&mut job, entry_points);
        }
        Some(job)
    }

    /// The state in which the jobs that the source prunes have ended. `None` if there are none.
    pub(super) fn after_pruning(&self) -> Option<State> {
        if self.prunable.is_empty() {
            return None;
        }
        let (mut state, at) = (self.state.clone(), Timestamp::now());
        let rows = self.prunable.iter().flat_map(|key| self.state.allocations_of_job(key)).filter(|row| !row.is_client_terminal());
        let updates = rows.map(|row| AllocationUpdate {
            id: row.id,
            client_status: AllocClientStatus::Complete,
            client_description: "".into(),
            task_states: Default::default(),
            health: None,
            at,
            endpoints: Default::default(),
            outputs: Default::default(),
        });
        let ended = Command::UpdateAllocations { updates: updates.collect(), evaluations: Vec::new(), at };
        for command in self.prunable.iter().cloned().map(stop).chain([ended]) {
            let index = state.index() + 1;
            let _ = state.apply(index, &Request { id: 0, command });
        }
        Some(state)
    }

    /// New steps for the refused jobs, if their only fault is that they want routes of each other.
    pub(super) fn swap_routes(&mut self, objects: &[ApplyObject], refused: &[Step]) -> Option<Vec<Step>> {
        let clashes = |job: Job| self.state.ingress_clash(&job).or_else(|| self.state.ingress_takeover(&job)).is_some();
        let is_possible = refused.len() > 1 && (self.dry_run || self.syncing_source().is_some());
        if !is_possible || !refused.iter().all(|step| self.with_routes(&objects[step.object]).is_some_and(clashes)) {
            return None;
        }
        let before = self.state.clone();
        let steps = self.swapping_steps(objects, refused, &before);
        if steps.is_none() {
            self.state = before;
        }
        steps
    }

    fn swapping_steps(&mut self, objects: &[ApplyObject], refused: &[Step], before: &State) -> Option<Vec<Step>> {
        self.release_routes(refused, None)?;
        if !refused.iter().all(|step| self.step(step.object, &objects[step.object]).errors.is_empty()) {
            return None;
        }
        // The result is valid. Each job is planned again, so that it is compared with its running version.
        let (end, mut steps) = (self.state.clone(), Vec::new());
        for at in refused.iter().map(|step| step.object) {
            self.state = before.clone();
            self.release_routes(refused, Some(at))?;
            let mut step = self.step(at, &objects[at]);
            step.swaps_routes = true;
            if self.syncing_source().is_none() {
                step.warnings
                    .push("this job swaps routes with another one; a source can do that, but `pannier apply` needs two runs".to_owned());
            }
            steps.push(step);
        }
        self.state = end;
        Some(steps)
    }

    /// Stops the jobs of these steps in the trial, except that of one object.
    fn release_routes(&mut self, steps: &[Step], except: Option<usize>) -> Option<()> {
        for step in steps.iter().filter(|step| Some(step.object) != except) {
            let key = JobKey::new(step.namespace.as_str(), step.name.as_str());
            if self.state.job(&key).is_some_and(|job| job.is_routed()) {
                self.write(stop(key)).ok()?;
            }
        }
        Some(())
    }

    /// The job that has a route of `job`, if it will be pruned.
    fn prunable_owner(&self, state: &State, job: &Job) -> Option<JobKey> {
        let clash = state.ingress_clash(job).or_else(|| state.ingress_takeover(job))?;
        let runs = state.job(&clash.owner).is_some_and(|owner| !owner.stop);
        (runs && !clash.is_of_other_namespace && self.prunable.contains(&clash.owner)).then_some(clash.owner)
    }
}

fn stop(key: JobKey) -> Command {
    Command::DeregisterJob { key, purge: false, evaluation: None, no_shutdown_delay: false, at: Timestamp::now(), submitter: None }
}
