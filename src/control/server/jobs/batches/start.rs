//! Starts a list of runs as one batch, or refuses all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Ids, existing_batch, invalid, usable_parent};
use crate::jobs::children::check_rules;
use crate::{Server, ServerError, check_registration};
use pannier_model::batch::{MAX_RUNS_PER_REQUEST, MAX_TEMPLATES};
use pannier_model::run::{IMAGE_RUNS, RunParameters};
use pannier_model::{Job, JobKey, Text};
use pannier_state::requests::batches::{BatchRun, BatchStarted, RefusedRun, RunSource, StartBatch};
use pannier_state::runs::{BatchOptions, NewRun, NewRuns};
use pannier_state::{Command, Rejection, State};
use pannier_util::clock::Timestamp;

/// A request with the same tokens may get in first. The next attempt then joins its batch.
const MAX_CONFLICTS: usize = 2;

/// Why a request has started nothing.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Request(#[from] ServerError),
    #[error(transparent)]
    Run(#[from] RefusedRun),
}

impl Server {
    /// The inner error names the run because of which nothing has started.
    pub async fn start_batch(&self, request: StartBatch) -> Result<Result<BatchStarted, RefusedRun>, ServerError> {
        let mut conflicts = 0;
        loop {
            match Box::pin(self.try_to_start_batch(&request)).await {
                Ok(started) => return Ok(Ok(started)),
                Err(Failure::Run(refused)) => return Ok(Err(refused)),
                Err(Failure::Request(ServerError::Rejected(Rejection::ObjectConflict { .. }))) if conflicts < MAX_CONFLICTS => {
                    conflicts += 1;
                }
                Err(Failure::Request(error)) => return Err(error),
            }
        }
    }

    async fn try_to_start_batch(&self, request: &StartBatch) -> Result<BatchStarted, Failure> {
        let ids = Ids::of_request();
        if let Some(index) = self.written_before() {
            let expected = request.batch.clone().unwrap_or_else(|| ids.batch());
            return Ok(response(&self.store().load(), &request.namespace, &expected, index)?);
        }
        let state = self.store().load();
        check_request(&state, request)?;
        let (parent, images, existing) = match &request.source {
            RunSource::Job(id) => {
                let parent = checked_parent(&state, request, id)?;
                let existing = batch_of_tokens(&state, &parent.key, request)?;
                (parent, Vec::new(), existing)
            }
            RunSource::Images(templates) => {
                let mut images = self.prepared_templates(&state, request, templates).await?;
                let existing = batch_of_tokens(&state, &JobKey::new(request.namespace.clone(), IMAGE_RUNS), request)?;
                let earlier = existing.as_ref().map(|id| state.batch_templates(&request.namespace, id)).unwrap_or_default();
                self.pin_images(&mut images, &earlier).await;
                let first = images.first().cloned().ok_or_else(|| invalid("the request has no image".to_owned()))?;
                (first, images, existing)
            }
        };
        if let Some((ordinal, problem)) = self.first_token_conflict(repeated_runs(&state, request, &parent, &images)).await? {
            return Err(refused(ordinal, problem).into());
        }
        let mut new = NewRuns {
            parent,
            creates_batch: existing.is_none(),
            batch: existing.unwrap_or_else(|| ids.batch()),
            runs: Vec::new(),
            submitter: request.submitter.clone(),
            at: Timestamp::now(),
            refused: Vec::new(),
            options: Some(BatchOptions { limits: request.limits, has_dispatches: false, images }),
        };
        for (ordinal, BatchRun { parameters, idempotency_token }) in (0..).zip(&request.runs) {
            if idempotency_token.as_ref().is_none_or(|token| state.run_with_token(&new.parent.key, token).is_none()) {
                let run = ids.name(&new, ordinal, parameters.clone());
                new.runs.push(NewRun { idempotency_token: idempotency_token.clone(), ..run });
            }
        }
        let expected = new.batch.clone();
        let index = self.propose(Command::StartRuns { runs: Box::new(new) }).await?.index;
        Ok(response(&self.store().load(), &request.namespace, &expected, index)?)
    }

    /// Completes and checks each template like a job that is registered. A refusal names the first run with that template.
    async fn prepared_templates(&self, state: &State, request: &StartBatch, templates: &[Job]) -> Result<Vec<Arc<Job>>, Failure> {
        if templates.len() > MAX_TEMPLATES {
            let problem = format!("a batch can have at most {MAX_TEMPLATES} different job templates; start several batches");
            return Err(invalid(problem).into());
        }
        let mut prepared = Vec::new();
        let mut refusals = BTreeMap::new();
        for (number, template) in templates.iter().enumerate() {
            let key = JobKey::new(request.namespace.clone(), IMAGE_RUNS);
            let mut job = Job { name: key.id.clone(), key, submitter: None, ..template.clone() };
            self.pin_followed_images(&mut job).await;
            job.require_node_meta();
            let outcome = self.complete_version(&mut job).await;
            if let Err(error) = outcome.and_then(|()| check_template(state, &job)) {
                refusals.insert(number, error);
            }
            prepared.push(Arc::new(job));
        }
        for (ordinal, run) in request.runs.iter().enumerate() {
            let number = run.parameters.template as usize;
            if let Some(error) = refusals.remove(&number) {
                return Err(RefusedRun { ordinal, error }.into());
            }
            if number >= templates.len() {
                return Err(refused(ordinal, format!("there is no template {number}")).into());
            }
            if !run.parameters.payload.is_empty() {
                return Err(refused(ordinal, "the run of an image takes no payload; use stdin or an input file".to_owned()).into());
            }
        }
        match refusals.pop_first() {
            Some((_, error)) => Err(error.into()),
            None => Ok(prepared),
        }
    }
}

fn check_request(state: &State, request: &StartBatch) -> Result<(), ServerError> {
    check_registration(state)?;
    if !state.has_namespace(&request.namespace) {
        return Err(Rejection::NamespaceNotFound.into());
    }
    if request.runs.len() > MAX_RUNS_PER_REQUEST {
        return Err(invalid(format!("a request can have at most {MAX_RUNS_PER_REQUEST} runs; send the others with the ID of the batch")));
    }
    match &request.batch {
        Some(id) => existing_batch(state, &request.namespace, id).map(drop),
        None if request.runs.is_empty() => Err(invalid("a new batch needs at least one run".to_owned())),
        None => Ok(()),
    }
}

/// What the namespace and `apply` demand of a registered job. A retry checks it again, because the rules may have changed.
pub(super) fn check_template(state: &State, template: &Job) -> Result<(), ServerError> {
    let tasks = template.groups.iter().flat_map(|group| &group.tasks).count();
    if !template.is_run() || tasks != 1 {
        return Err(invalid("the run of an image must be a batch job with one task".to_owned()));
    }
    let problems = state.namespace_problems(template);
    if !problems.is_empty() {
        return Err(ServerError::Invalid(problems));
    }
    if let Some(problem) = state.dependency_problem(template) {
        return Err(invalid(problem));
    }
    Ok(state.check_routes(template)?)
}

/// The parameterized job, if it accepts all runs.
fn checked_parent(state: &State, request: &StartBatch, id: &Text) -> Result<Arc<Job>, Failure> {
    let parent = usable_parent(state, &JobKey::new(request.namespace.clone(), id.clone()))?;
    for (ordinal, run) in request.runs.iter().enumerate() {
        let RunParameters { payload, meta, template, env, command, .. } = &run.parameters;
        if *template != 0 || !env.is_empty() || !command.is_empty() {
            return Err(refused(ordinal, "the parameterized job sets the command and the environment; use its metadata".to_owned()).into());
        }
        check_rules(parent, payload, meta).map_err(|problem| refused(ordinal, problem))?;
    }
    Ok(Arc::clone(parent))
}

/// The existing batch that gets the runs. It must have those of all known tokens, or it could succeed although one of them has failed.
fn batch_of_tokens(state: &State, parent: &JobKey, request: &StartBatch) -> Result<Option<Text>, RefusedRun> {
    let mut batch = request.batch.clone();
    let mut seen = BTreeSet::new();
    for (ordinal, run) in request.runs.iter().enumerate() {
        let Some(token) = &run.idempotency_token else { continue };
        if !seen.insert(token) {
            return Err(refused(ordinal, format!("an earlier run has the idempotency token {token:?}; give each run its own")));
        }
        let Some(known) = state.run_with_token(parent, token) else { continue };
        if batch.is_none() {
            batch.clone_from(&known.batch);
        }
        if known.batch.is_none() || known.batch != batch {
            let problem = format!("its idempotency token belongs to the run {:?}, which is not in this batch; use another token", known.id);
            return Err(refused(ordinal, problem));
        }
    }
    Ok(batch)
}

/// The runs with known tokens, each as the job that it asks for. `images` is empty for a parameterized job.
fn repeated_runs(state: &State, request: &StartBatch, parent: &Job, images: &[Arc<Job>]) -> Vec<(usize, Job)> {
    let mut repeated = Vec::new();
    for (ordinal, run) in request.runs.iter().enumerate() {
        let Some(known) = run.idempotency_token.as_ref().and_then(|token| state.run_with_token(&parent.key, token)) else { continue };
        let parameters = RunParameters { id: known.id, ..run.parameters.clone() };
        let job = match images.get(parameters.template as usize) {
            Some(template) => template.image_run(parameters, None, None),
            None => parent.dispatch(parameters, None, None),
        };
        repeated.push((ordinal, job));
    }
    repeated
}

fn refused(ordinal: usize, problem: String) -> RefusedRun {
    RefusedRun { ordinal, error: invalid(problem) }
}

/// The entry at `index` can be that of an earlier attempt, which may have chosen another batch than `expected`.
fn response(state: &State, namespace: &str, expected: &Text, index: u64) -> Result<BatchStarted, ServerError> {
    let removed = || ServerError::NotFound("the batch was started, and has been removed since".into());
    let batch = state.batch_extended_at(namespace, expected, index).ok_or_else(removed)?;
    let started = state.batch_addition(namespace, &batch, index).ok_or_else(removed)?.started.count();
    Ok(BatchStarted { batch, started, index })
}
