//! Turns the writes of a plan or a step into one command.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::{info, warn};

use super::{image_names, is_race, records};
use crate::jobs::has_handlers;
use crate::{Registered, Server, ServerError, check_registration, request_id};
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::project::values_path;
use pannier_model::project_release::{ProjectRelease, ReleaseCause, ServiceChange};
use pannier_model::release::Release;
use pannier_model::variable::{VariableChange, VariableKey, check_items, check_path};
use pannier_model::{Allocation, EvalTrigger, Job, JobKey, Text};
use pannier_releases::{JobAction, JobWrite, VariableWrite, Writes, item_with_value};
use pannier_state::command::IndexFound;
use pannier_state::jobs::projects::{JobChange, NextVersion, ProjectChange};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, Rejection, State, Submission};
use pannier_util::clock::Timestamp;

impl Server {
    /// Writes all or nothing, and returns one entry for each written job.
    ///
    /// # Errors
    /// A conflict of a job's index, a variable or an object means that another change came first. The caller may then plan again.
    /// After [`ServerError::Busy`], it has to pause first.
    pub async fn write_project(&self, key: &JobKey, mut writes: Writes) -> Result<Vec<(Text, Registered)>, ServerError> {
        if writes.is_empty() {
            return Ok(Vec::new());
        }
        if !is_automatic(&writes) && writes.jobs.iter().any(|write| !matches!(write.action, JobAction::Stop)) {
            check_registration(&self.store().load())?;
        }
        let checked = self.store().load();
        let has_turn = self.require_turn(&checked, key, &writes)?;
        for write in &mut writes.jobs {
            if let JobAction::Register(submitted) = &mut write.action {
                Box::pin(self.pin_new_tags(&mut submitted.job)).await;
                submitted.job.require_node_meta();
            }
        }
        if let Some(new) = writes.releases.last().filter(|release| release.create_index == 0) {
            let state = self.store().load();
            Box::pin(self.route_probes.note_closed_ports(&state, new)).await;
            if repeats_superseded_step(&state, key, new) {
                Box::pin(self.record_level_before_step()).await?;
            }
        }
        let variables = Box::pin(self.variable_changes(key, &writes)).await?;
        let mut change = self.project_change(key, &writes, variables)?;
        if has_turn {
            change.steps_checked_at = Some(checked.index());
        }
        let jobs: Vec<_> = change.jobs.iter().map(|job| (job.id.clone(), job.evaluation.as_ref().map(|row| row.id))).collect();
        let id = request_id::next_proposal().unwrap_or_default();
        let outcome = Box::pin(self.propose_with_id(id, Command::ChangeProject { change })).await;
        if outcome.as_ref().is_err_and(is_race) {
            request_id::reuse_proposal(id);
        }
        let index = outcome?.index;
        self.release_queues.leave(key, writes.ticket);
        for release in &writes.releases {
            let failure = release.failure.as_ref().map(ToString::to_string);
            info!(project = %key, release = release.number, phase = ?release.phase, failure, "a release has a new phase");
        }
        Ok(jobs.into_iter().map(|(id, eval_id)| (id, Registered { eval_id, index, job_modify_index: index })).collect())
    }

    fn project_change(
        &self,
        key: &JobKey,
        writes: &Writes,
        variables: Vec<(Text, VariableChange)>,
    ) -> Result<Box<ProjectChange>, ServerError> {
        let state = self.store().load();
        let at = Timestamp::now();
        let deletions =
            writes.forgotten.iter().map(|old| Write::<ProjectRelease>::delete((key.clone(), old.number)).if_index(Some(old.modify_index)));
        let puts = writes.releases.iter().map(|release| Write::put(release.clone()).if_index(Some(release.modify_index)));
        let jobs: Vec<JobChange> =
            writes.jobs.iter().map(|write| self.job_change(&state, key, write, &writes.kept_steps, at)).collect::<Result<_, _>>()?;
        let names = image_names::take_back(&state, &reverted_jobs(writes, &jobs));
        Ok(Box::new(ProjectChange {
            project: key.clone(),
            releases: deletions.chain(puts).map(AnyWrite::from).chain(records::update(&state, key, &jobs)).chain(names).collect(),
            variables,
            jobs,
            submitter: submitter(&state, key, writes),
            at,
            steps_checked_at: None,
        }))
    }

    fn job_change(
        &self,
        state: &State,
        project: &JobKey,
        write: &JobWrite,
        kept_steps: &BTreeSet<Text>,
        now: Timestamp,
    ) -> Result<JobChange, ServerError> {
        let stored = state.job(&JobKey::new(project.namespace.clone(), write.id.clone()));
        let current = || stored.ok_or(Rejection::JobIndexConflict { expected: write.check_index, found: IndexFound::Missing });
        let specification = |job: Job, source: Option<Arc<Submission>>| {
            NextVersion::Specification(Arc::new(Job { informs_handlers: has_handlers(&job), ..job }), source)
        };
        let version = match &write.action {
            JobAction::Register(submitted) => {
                let source = submitted.source.clone().or_else(|| unchanged_source(state, &submitted.job));
                let kept_steps = kept_steps.iter().filter(|name| submitted.job.group(name).is_some()).cloned().collect();
                let release = Some(Arc::new(Release { kept_steps, ..Release::default() }));
                specification(Job { release, ..submitted.job.clone() }, source)
            }
            JobAction::Revert(reversion) => {
                let mut job = self.reverted_job(state, current()?, reversion);
                replace_readers_of_other_items(state, &mut job);
                self.check_revert(state, &job, reversion.job.version)?;
                specification(job, state.submission(&reversion.job.reference()).filter(|_| reversion.spared.is_empty()).cloned())
            }
            JobAction::Retry => NextVersion::Repeated,
            JobAction::Stop => NextVersion::Stopped,
        };
        let evaluation = match &version {
            NextVersion::Specification(job, _) => self.evaluation_for(job, EvalTrigger::JobRegister, None, now),
            NextVersion::Repeated => self.evaluation_for(current()?, EvalTrigger::JobRegister, None, now),
            NextVersion::Stopped => self.evaluation_for(current()?, EvalTrigger::JobDeregister, None, now),
        };
        Ok(JobChange { id: write.id.clone(), check_index: write.check_index, failed_since: write.failed_since, version, evaluation })
    }

    async fn variable_changes(&self, project: &JobKey, writes: &Writes) -> Result<Vec<(Text, VariableChange)>, ServerError> {
        let state = self.store().load();
        let restored = self.restored_values(&state, project, writes).unwrap_or_else(|error| {
            warn!(%project, %error, "the services are rolled back, but `compose env` keeps the values of the failed release");
            None
        });
        let mut changes = Vec::new();
        for VariableWrite { path, items, check_index } in writes.variables.iter().chain(&restored) {
            check_path(path)
                .and_then(|()| check_items(items))
                .map_err(|problem| ServerError::Invalid(vec![format!("{path}: {problem}")]))?;
            let key = VariableKey { namespace: project.namespace.clone(), path: path.clone() };
            let items = self.sealed(&key, items).await?;
            changes.push((key.path, VariableChange::Write { items, check_index: Some(*check_index), lock: None }));
        }
        for path in &writes.deleted_variables {
            match state.variable(&project.namespace, path) {
                Some(row) if row.lock.is_some() => warn!(%project, %path, "a variable of a failed release stays, because it is locked"),
                Some(row) => changes.push((path.clone(), VariableChange::Delete { check_index: Some(row.modify_index), lock: None })),
                None => {}
            }
        }
        Ok(changes)
    }

    /// The values of `compose env` as the reverted services had them. A value that was set again since the release stays.
    fn restored_values(&self, state: &State, project: &JobKey, writes: &Writes) -> Result<Option<VariableWrite>, ServerError> {
        let stored = state.variable(&project.namespace, &values_path(&project.id));
        let Some(row) = stored.filter(|_| !writes.restored_values.is_empty()) else { return Ok(None) };
        if row.lock.is_some() {
            return Err(Rejection::VariableLocked.into());
        }
        let values = self.open_items(state, row)?;
        let mut items = values.clone();
        for write in &writes.jobs {
            let JobAction::Revert(reversion) = &write.action else { continue };
            let job = &reversion.job;
            for group in job.groups.iter().filter(|group| !reversion.spared.contains(&group.name)) {
                let Some((own, variable)) = job.own_variable(&group.name).zip(state.variable_of_group(job, &group.name)) else { continue };
                let former = self.unseal_items(state, &variable.key, &own.items)?;
                let present = self.open_items(state, variable)?;
                for name in writes.restored_values.iter().map(|name| &**name) {
                    let Some(item) = item_with_value(&present, &values, name) else { continue };
                    if let Some(value) = former.get(&item).filter(|_| present.get(&item) == values.get(name)) {
                        items.insert(name.to_owned(), value.clone());
                    }
                }
            }
        }
        Ok((items != values).then(|| VariableWrite { path: row.key.path.clone(), items, check_index: row.modify_index }))
    }
}

/// Replaces the containers that a revert would keep, but that may have started while their variable had the items of another version.
fn replace_readers_of_other_items(state: &State, job: &mut Job) {
    if job.is_project_at_sites() {
        // Each site gets the items of its own version.
        return;
    }
    let versions = state.job_versions(&job.key);
    for group in job.groups.iter_mut().filter(|group| group.variable_mark().is_some() && !group.run_once) {
        let mark_in = |version: &Arc<Job>| version.group(&group.name)?.variable_mark();
        let live = state.allocations_of_job(&job.key).filter(|row| row.group == group.name && !row.is_terminal());
        let kept = live.filter(|row| state.specification(&row.job).and_then(mark_in) == group.variable_mark());
        let others = || versions.iter().filter(|version| mark_in(version).is_some_and(|mark| Some(mark) != group.variable_mark()));
        let may_have_read = |row: &Arc<Allocation>| {
            let is_starting = row.task_states.values().all(|task| task.running_since().is_none());
            others().any(|other| other.job_modify_index > row.job.modify_index && (is_starting || other.submit_time <= row.last_start()))
        };
        if kept.into_iter().any(may_have_read) {
            group.set_variable_mark(0);
        }
    }
}

/// `changes` has one entry for each job of `writes`.
fn reverted_jobs<'a>(writes: &Writes, changes: &'a [JobChange]) -> Vec<&'a Job> {
    let mut jobs = Vec::new();
    for (write, change) in writes.jobs.iter().zip(changes) {
        if let (JobAction::Revert(_), NextVersion::Specification(job, _)) = (&write.action, &change.version) {
            jobs.push(&**job);
        }
    }
    jobs
}

fn repeats_superseded_step(state: &State, project: &JobKey, release: &ProjectRelease) -> bool {
    let jobs = state.jobs_of_project(project);
    // After `down`, all services count as added.
    let mut repeated = release.changes.iter().filter(|(_, change)| matches!(change, ServiceChange::Repeated | ServiceChange::Added));
    repeated.any(|(service, _)| jobs.iter().any(|job| job.is_superseded(service)))
}

fn is_automatic(writes: &Writes) -> bool {
    writes.submitter.as_ref().is_some_and(|actor| actor.kind == ActorKind::AutoRevert)
}

/// Marks a requested rollback, so that the project's source does not undo it.
fn submitter(state: &State, project: &JobKey, writes: &Writes) -> Option<Arc<Actor>> {
    let goes_back =
        !is_automatic(writes) && writes.releases.last().is_some_and(|release| matches!(release.cause, ReleaseCause::Rollback(_)));
    let has_source = |key: &JobKey| state.source_of(key).is_some();
    let is_revert = goes_back && (has_source(project) || state.jobs_of_project(project).iter().any(|job| has_source(&job.key)));
    writes.submitter.as_deref().map(|actor| Arc::new(Actor { is_revert, ..actor.clone() }))
}

/// The stored text of the job, if it also describes this version.
fn unchanged_source(state: &State, job: &Job) -> Option<Arc<Submission>> {
    let as_written = |job: &Job| {
        let mut job = job.clone();
        for group in job.groups.iter_mut() {
            group.set_variable_mark(0);
            group.tasks.iter_mut().for_each(|task| task.set_image_digest(""));
        }
        job
    };
    let current = state.job(&job.key)?;
    state.submission(&current.reference()).filter(|_| as_written(current).differs_only_in_counts(&as_written(job))).cloned()
}
