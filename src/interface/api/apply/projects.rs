//! Plans the jobs of a Compose project with the planner of releases, and gives each job its part of the result.

use std::collections::BTreeSet;

use super::jobs::{RETRY_WARNING, key_of};
use super::takeovers::stop;
use super::{Refusal, Trial, Unit};
use crate::ApiError;
use crate::jobs::json::from_value;
use crate::projects::Planned;
use pannier_auth::{Capability, Resource, authorize};
use pannier_gitops::plan::{Action, ApplyObject, Kind, PlannedProject, Step, VariableStep};
use pannier_gitops::release::set_counts;
use pannier_model::project_release::ServiceChange;
use pannier_model::{Job, JobKey};
use pannier_releases::{Note, Plan};
use pannier_wire::types::project::{ConvertedJob, ConvertedProject, ReleaseRequest};
use pannier_wire::types::status::RefusalCode;

/// The objects of one kind, with the jobs of each Compose file in one unit.
pub(super) fn units(objects: &[ApplyObject], kind: Kind) -> Vec<Unit> {
    let mut units: Vec<Unit> = Vec::new();
    for (at, object) in objects.iter().enumerate().filter(|(_, object)| object.kind == kind) {
        let project = project_of(object);
        match units.last_mut() {
            Some(unit) if project.is_some() && unit.project == project && objects[unit.objects[0]].file == object.file => {
                unit.objects.push(at);
            }
            _ => units.push(Unit { objects: vec![at], project }),
        }
    }
    units
}

/// A job file may also have the `meta` of a project, but it does not describe all its services.
fn project_of(object: &ApplyObject) -> Option<JobKey> {
    key_of(object).filter(|_| [".yaml", ".yml"].iter().any(|extension| object.file.ends_with(extension)))?;
    pannier_jobspec::json::job_from_value(object.job.clone()).ok()?.job.project_key()
}

impl Trial<'_> {
    pub(super) fn project(&mut self, key: &JobKey, objects: &[ApplyObject], steps: &mut [Step]) -> Result<(), Refusal> {
        self.call.require(Capability::PlanJob, Resource::Job(key))?;
        let file = steps[0].file.clone();
        let identity = format!("project {}/{}", key.namespace, key.id);
        let first = self.files.entry(identity).or_insert_with(|| file.clone());
        if *first != file {
            return Err(Refusal::of(format!("project {:?} is also defined in {first}; set another `name` in one of the files", &*key.id)));
        }
        let kept_services = self.kept_services(key, objects, steps);
        let mut converted = ConvertedProject {
            inactive: kept_services.clone(),
            remove_orphans: true,
            keep_stopped: true,
            // A source decides that itself, because its polls must not repeat a failed release.
            keep_failed: self.syncing_source().is_some(),
            ..ConvertedProject::default()
        };
        for step in steps.iter_mut() {
            self.add_job(&mut converted, &objects[step.object], step)?;
        }
        let (Planned { plan, shown, .. }, switches) = self.plan_release(key, converted)?;
        let project = PlannedProject { kept_services, ..self.summary(key, &plan) };
        self.write_release(key, &plan, &project, steps)?;
        for step in steps.iter_mut() {
            step.project = Some(project.clone());
            step.variables = objects[step.object].variables.keys().map(|path| self.variable_step(key, &plan, path)).collect();
        }
        let last_changed = steps.iter().rposition(|step| step.action != Action::None);
        let step = &mut steps[last_changed.unwrap_or(0)];
        let notes = plan.notes.iter().map(|note| if *note == Note::Retry { RETRY_WARNING.to_owned() } else { note.to_string() });
        step.warnings.extend(shown.warnings.into_iter().chain(notes).chain(switches.clone()));
        step.empty_volumes = switches;
        Ok(())
    }

    fn variable_step(&self, key: &JobKey, plan: &Plan, path: &str) -> VariableStep {
        let stored = self.state.variable(&key.namespace, path).map(|row| row.modify_index);
        let action = match stored {
            None => Action::Create,
            Some(_) if plan.writes.variables.iter().any(|write| *write.path == *path) => Action::Update,
            Some(_) => Action::None,
        };
        VariableStep { path: path.to_owned(), action, check_index: stored.unwrap_or(0) }
    }

    fn add_job(&self, converted: &mut ConvertedProject, object: &ApplyObject, step: &mut Step) -> Result<(), Refusal> {
        let key = JobKey::new(step.namespace.as_str(), step.name.as_str());
        let mut job = object.job.clone();
        converted.variables.extend(object.variables.clone());
        if let Some(current) = self.state.job(&key) {
            self.call.require(Capability::PlanJob, Resource::Job(&key))?;
            let mut parsed = from_value(job.clone()).map_err(|problems| ApiError::bad_request(problems.join("\n")))?;
            self.continue_job(&mut parsed.job, current, step)?;
            set_counts(&mut job, &step.kept_counts);
        }
        converted.jobs.push(ConvertedJob { job, ..ConvertedJob::default() });
        Ok(())
    }

    /// The plan that holds if the caller confirms all switches of volumes, and the description of each.
    fn plan_release(&self, key: &JobKey, converted: ConvertedProject) -> Result<(Planned, Vec<String>), Refusal> {
        let request = ReleaseRequest { converted: Some(converted), dry_run: self.dry_run, ..ReleaseRequest::default() };
        let mut planned = crate::projects::plan(self.call, &self.state, key, request.clone())?;
        let switches = planned.shown.refusals.iter().filter(|refusal| refusal.code == RefusalCode::Volume);
        let switches: Vec<String> = switches.map(|refusal| refusal.message.clone()).collect();
        if !switches.is_empty() {
            planned = crate::projects::plan(self.call, &self.state, key, ReleaseRequest { switch_volumes: true, ..request })?;
        }
        if planned.shown.refusals.is_empty() {
            return Ok((planned, switches));
        }
        Err(Refusal(planned.shown.refusals.into_iter().flat_map(|refusal| Refusal::of(refusal.message).0).collect()))
    }

    /// The services of the project's other jobs that the release must not remove.
    fn kept_services(&self, key: &JobKey, objects: &[ApplyObject], steps: &[Step]) -> Vec<String> {
        let stays = |job: &Job| {
            let is_out_of_reach = |source: &str| {
                self.state.source_of(&job.key).is_some_and(|owner| *owner.name != *source)
                    || !authorize(&self.call.principal, Capability::RegisterJob, Resource::Job(&job.key))
            };
            objects.iter().filter_map(key_of).any(|other| other == job.key) || self.syncing_source().is_some_and(is_out_of_reach)
        };
        let own: BTreeSet<&str> = steps.iter().map(|step| step.name.as_str()).collect();
        let kept = self.state.jobs_of_project(key).into_iter().filter(|job| !job.stop && !own.contains(&*job.key.id) && stays(job));
        kept.flat_map(|job| job.groups.iter()).map(|group| group.name.to_string()).collect()
    }

    fn summary(&self, key: &JobKey, plan: &Plan) -> PlannedProject {
        let jobs = self.state.jobs_of_project(key);
        let removed = plan.changes.iter().filter(|(_, change)| **change == ServiceChange::Removed);
        let stopped = jobs.iter().filter(|job| !job.stop && plan.jobs.iter().all(|new| new.key != job.key));
        let released_at = self.state.latest_release(key).map(|release| release.create_index);
        PlannedProject {
            name: key.id.to_string(),
            removed_services: removed.map(|(service, _)| service.to_string()).collect(),
            stopped_jobs: stopped.map(|job| job.key.id.to_string()).collect(),
            kept_services: Vec::new(),
            index: jobs.iter().map(|job| job.job_modify_index).chain(released_at).max().unwrap_or(0),
        }
    }

    /// Gives the trial the jobs that run after the release.
    fn write_release(&mut self, key: &JobKey, plan: &Plan, project: &PlannedProject, steps: &mut [Step]) -> Result<(), Refusal> {
        let before = self.state.clone();
        for id in &project.stopped_jobs {
            self.write(stop(JobKey::new(key.namespace.clone(), id.as_str())))?;
        }
        for write in &plan.writes.jobs {
            let Some(job) = plan.jobs.iter().find(|job| job.key.id == write.id) else { continue };
            let Some(step) = steps.iter_mut().find(|step| *step.name == *write.id) else { continue };
            // A later job of the release gives this route up.
            let is_written = |owner: &JobKey| owner.namespace == key.namespace && plan.writes.jobs.iter().any(|other| other.id == owner.id);
            if let Some(clash) = self.state.ingress_clash(job).filter(|clash| is_written(&clash.owner)) {
                self.write(stop(clash.owner))?;
            }
            self.register(job.clone(), before.job(&job.key).map(|current| &**current), step)?;
        }
        Ok(())
    }
}
