//! Finds what a directory leaves behind: the jobs of its source that have no file, volumes with data, and sticky disks.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use super::Trial;
use crate::ApiError;
use crate::volumes::renames::{Change, may_see};
use crate::volumes::sticky_disks;
use pannier_auth::{Capability, Resource, authorize};
use pannier_gitops::plan::{Action, Kind, RemovedJob, Step};
use pannier_model::actor::ActorKind;
use pannier_model::source::{Source, SourceJobState};
use pannier_model::{Job, JobKey};
use pannier_state::State;

impl Trial<'_> {
    /// The name of the source that has sent the request.
    pub(super) fn syncing_source(&self) -> Option<&str> {
        self.call.actor.as_ref().filter(|actor| actor.kind == ActorKind::Source).map(|actor| &*actor.name)
    }

    /// The caller, the source with `name`, or those with this path.
    pub(super) fn possible_sources(&self, name: Option<&str>, path: &str) -> Result<Vec<&Source>, ApiError> {
        if let Some(caller) = self.syncing_source() {
            return Ok(self.state.named::<Source>(caller).map(|source| &**source).into_iter().collect());
        }
        let may_read = |source: &&Source| authorize(&self.call.principal, Capability::SourceRead, Resource::Namespace(&source.namespace));
        let sources = self.state.objects::<Source>().map(|source| &**source).filter(may_read);
        let mut sources: Vec<&Source> = sources.filter(|source| self.call.query.namespace().includes(&source.namespace)).collect();
        if let Some(name) = name {
            let unknown =
                || ApiError::bad_request(format!("the namespace has no source {name:?} that you may read: see `pannier source list`"));
            return sources.into_iter().find(|source| *source.name == *name).map(|source| vec![source]).ok_or_else(unknown);
        }
        sources.retain(|source| names_in(&source.settings.path).eq(names_in(path)));
        Ok(sources)
    }

    /// The source that syncs the directory: the caller, the one with `name`, or one with this path that has one of its jobs.
    pub(super) fn source(&self, name: Option<&str>, path: &str, steps: &[Step]) -> Result<Option<&Source>, ApiError> {
        let sources = self.possible_sources(name, path)?;
        if name.is_some() || self.syncing_source().is_some() {
            return Ok(sources.first().copied());
        }
        let jobs: Vec<&Job> = steps.iter().filter_map(|step| self.job_of(step)).collect();
        let has_job = |source: &Source| self.jobs_of_source(source).any(|own| jobs.iter().any(|job| own.key == job.key));
        Ok(sources.into_iter().find(|source| has_job(source)))
    }

    /// Adds the warnings about volumes to the steps, and returns the jobs that the source has lost.
    pub(super) fn removals(&self, before: &State, source: Option<&Source>, steps: &mut [Step]) -> Vec<RemovedJob> {
        let jobs: Vec<&Job> = steps.iter().filter_map(|step| self.job_of(step)).collect();
        let keys: BTreeSet<&JobKey> = jobs.iter().map(|job| &job.key).collect();
        let mut change = Change::new(self.call, before, &self.state, &jobs);
        let mut removed = Vec::new();
        let mut pruned_jobs: Vec<&Job> = Vec::new();
        if let Some(source) = source {
            for job in self.jobs_of_source(source).filter(|job| !keys.contains(&job.key)) {
                // A job whose route was taken over is stopped in the trial.
                let job = before.job(&job.key).map_or(job, |running| &**running);
                let record = &source.status.jobs[&job.key.id];
                let mut projects =
                    steps.iter().filter(|step| *step.namespace == *job.key.namespace).filter_map(|step| step.project.as_ref());
                let pruned = source.settings.prunes || projects.any(|project| project.stopped_jobs.iter().any(|id| **id == *job.key.id));
                if record.is_running_as(job) && (pruned || record.state != SourceJobState::Orphaned) {
                    let (name, file) = (job.key.id.to_string(), record.file.to_string());
                    removed.push(RemovedJob { source: source.name.to_string(), name, file, pruned, volumes: change.remove(job) });
                    if pruned {
                        pruned_jobs.push(job);
                    }
                }
            }
        }
        for step in steps.iter_mut().filter(|step| step.action != Action::None) {
            let Some(job) = self.job_of(step) else { continue };
            let replacements = change.replacements(job);
            step.warnings.extend(change.warnings(job, &replacements));
            step.empty_volumes.extend(replacements.into_iter().map(|found| found.message));
            let disks = sticky_disks::left_behind(before, job, &pruned_jobs);
            step.warnings.extend_from_slice(&disks);
            step.empty_volumes.extend(disks);
            // The checks of a job and the planner of a project have found some of them, too.
            for messages in [&mut step.warnings, &mut step.empty_volumes] {
                let mut seen = BTreeSet::new();
                messages.retain(|message| seen.insert(message.clone()));
            }
        }
        removed
    }

    fn job_of(&self, step: &Step) -> Option<&Job> {
        let key = JobKey::new(step.namespace.as_str(), step.name.as_str());
        self.state.job(&key).filter(|_| step.kind == Kind::Job && may_see(self.call, &key)).map(|job| &**job)
    }

    pub(super) fn jobs_of_source<'a>(&'a self, source: &'a Source) -> impl Iterator<Item = &'a Job> {
        let keys = source.status.jobs.keys().map(|id| JobKey::new(source.namespace.clone(), id.clone()));
        keys.filter(|key| may_see(self.call, key) && self.state.source_of(key).is_none_or(|owner| owner.name == source.name))
            .filter_map(|key| self.state.job(&key).map(|job| &**job))
    }
}

fn names_in(path: &str) -> impl Iterator<Item = Component<'_>> {
    Path::new(path).components().filter(|part| matches!(part, Component::Normal(_)))
}
