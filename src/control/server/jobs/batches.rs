//! Starts, cancels and retries batches of runs. Each request is one log entry.

mod halt;
mod images;
mod retry;
mod start;
mod tokens;

use std::sync::Arc;

use futures_util::future::join_all;

pub(crate) use self::halt::BatchHalter;
use super::children::{check, dispatch_id, refuse_stopped};
use crate::{DispatchInput, Dispatched, Server, ServerError, check_registration, request_id};
use pannier_model::batch::{Batch, BatchLimits, MAX_POSITIONS};
use pannier_model::run::{IMAGE_RUN_PREFIX, RunParameters};
use pannier_model::{Job, JobKey, Text};
use pannier_state::requests::batches::{BatchDispatched, CancelBatch, DispatchBatch};
use pannier_state::runs::{BatchOptions, KnownRun, NewRun, NewRuns};
use pannier_state::{Command, Rejection, State};
use pannier_util::clock::Timestamp;

/// So many single dispatches share a write to the log.
const DISPATCH_CONCURRENCY: usize = 200;

/// The 48 bits in the id of an image's run begin with the millisecond. So the ids also ascend from one request to the next.
const BITS_AFTER_MILLISECOND: u32 = 38;

/// The ids that a request gives to its batch and its runs. They are the same in every attempt.
#[derive(Clone, Copy)]
struct Ids(u128);

impl Ids {
    fn of_request() -> Self {
        Self(request_id::new_object())
    }

    fn batch(self) -> Text {
        format!("batch-{:016x}", self.0 >> 64).into()
    }

    /// The ids ascend, because the queue orders the runs of one log entry by id.
    fn dispatched(self, parent: &JobKey, prefix: &str, ordinal: u32, at: Timestamp) -> Text {
        let first = self.0 as u32 / 2;
        dispatch_id(parent, prefix, at, first + ordinal)
    }

    fn image_run(self, ordinal: u32, at: Timestamp) -> Text {
        let millisecond = (at.0.rem_euclid(1_000_000_000) / 1_000_000) as u64;
        let first = (millisecond << BITS_AFTER_MILLISECOND) | (self.0 as u64 % (1 << (BITS_AFTER_MILLISECOND - 1)));
        format!("{IMAGE_RUN_PREFIX}{}-{:012x}", at.seconds(), first + u64::from(ordinal)).into()
    }

    /// Gives its id to a run of `new` that has no prefix.
    fn name(self, new: &NewRuns, ordinal: u32, parameters: RunParameters) -> NewRun {
        let id = if new.is_of_images() { self.image_run(ordinal, new.at) } else { self.dispatched(&new.parent.key, "", ordinal, new.at) };
        new_run(&new.parent.key, ordinal, RunParameters { id, ..parameters })
    }
}

fn new_run(parent: &JobKey, ordinal: u32, parameters: RunParameters) -> NewRun {
    let eval_id = request_id::evaluation_of(&JobKey::new(parent.namespace.clone(), parameters.id.clone()));
    NewRun { ordinal, parameters, eval_id, idempotency_token: None, repeats: None }
}

impl Server {
    /// Some dispatches can be refused while the others start.
    pub async fn dispatch_batch(&self, request: DispatchBatch) -> Result<BatchDispatched, ServerError> {
        let ids = Ids::of_request();
        let batch = request.batch.clone().unwrap_or_else(|| ids.batch());
        let state = self.store().load();
        let namespace = &request.key.namespace;
        let earlier = request_id::first_proposal().and_then(|id| state.applied_at(id));
        if let Some(index) = earlier
            && let Some(extended) = state.batch_extended_at(namespace, &batch, index)
        {
            return Ok(self.dispatch_response(&state, &request, ids, &extended, index));
        }
        let has_templates = state.job(&request.key).is_some_and(|parent| parent.periodic.is_some());
        if let Some(index) = earlier
            && !has_templates
        {
            Box::pin(self.refuse_removed_batch(&request.key, index)).await?;
        }
        let has_limits = request.limits != BatchLimits::default();
        if has_limits && has_templates {
            return Err(periodic_parent(&request.key));
        }
        if request.batch.is_some() {
            existing_batch(&state, namespace, &batch)?;
        } else if has_templates || has_single_dispatches(&state, &request) {
            return Box::pin(self.dispatch_singly(request)).await;
        }
        let at = Timestamp::now();
        let Some(parent) = state.job(&request.key) else { return Ok(self.dispatch_response(&state, &request, ids, &batch, 0)) };
        let is_usable = usable_parent(&state, &request.key).is_ok();
        let mut repeated = Vec::new();
        for (ordinal, input) in request.dispatches.iter().enumerate() {
            if let Some(known) = known_run(&state, &request.key, input) {
                repeated.push((ordinal, parent.dispatch(input.parameters(known.id), None, None)));
            }
        }
        if let Some((ordinal, problem)) = Box::pin(self.first_token_conflict(repeated)).await? {
            return Err(invalid(format!("Dispatches[{ordinal}]: {problem}")));
        }
        let mut runs = Vec::new();
        let mut refused = request.refused.clone();
        for (ordinal, input) in (0..).zip(&request.dispatches) {
            if known_run(&state, &request.key, input).is_some() {
                continue;
            }
            if is_usable && check(parent, input).is_ok() {
                let parameters = input.parameters(ids.dispatched(&request.key, &input.id_prefix, ordinal, at));
                runs.push(NewRun { idempotency_token: input.idempotency_token.clone(), ..new_run(&request.key, ordinal, parameters) });
            } else {
                refused.push(input.idempotency_token.clone());
            }
        }
        let existing = request.batch.clone().or_else(|| batch_to_join(&state, &request, runs.len()));
        // Refusals and limits alone make no batch.
        let changes_batch = existing.is_some() && (has_limits || !refused.is_empty());
        if runs.is_empty() && !changes_batch {
            return Ok(self.dispatch_response(&state, &request, ids, &batch, 0));
        }
        let creates_batch = existing.is_none();
        let target = existing.unwrap_or(batch);
        let new = NewRuns {
            parent: Arc::clone(parent),
            batch: target.clone(),
            creates_batch,
            runs,
            submitter: request.submitter.clone(),
            at,
            refused,
            options: Some(BatchOptions { limits: request.limits, has_dispatches: true, images: Vec::new() }),
        };
        let index = self.propose(Command::StartRuns { runs: Box::new(new) }).await?.index;
        // The entry can be that of an earlier attempt, which may have chosen another batch.
        let extended = self.store().load().batch_extended_at(namespace, &target, index).unwrap_or(target);
        Ok(self.dispatch_response(&state, &request, ids, &extended, index))
    }

    /// An earlier attempt has written the entry at `index`, which no batch knows. Runs are left to start only if it was a single dispatch.
    async fn refuse_removed_batch(&self, parent: &JobKey, index: u64) -> Result<(), ServerError> {
        let child = self.child_started_at(parent, index).await?;
        if self.find_run(&child).await?.is_some_and(|record| record.spec.batch.is_some()) {
            return Err(ServerError::NotFound("the batch was started, and has been removed since".into()));
        }
        Ok(())
    }

    /// `checked` is the state against which the dispatches were checked. `index` is 0 if nothing was written to the batch `extended`.
    fn dispatch_response(&self, checked: &State, request: &DispatchBatch, ids: Ids, extended: &Text, index: u64) -> BatchDispatched {
        let state = self.store().load();
        let addition = state.batch_addition(&request.key.namespace, extended, index);
        let outcome_of = |ordinal: u32, input: &DispatchInput| -> Result<(Dispatched, Option<Text>), ServerError> {
            if let Some(addition) = addition.filter(|addition| addition.started.contains(ordinal)) {
                let key = JobKey::new(request.key.namespace.clone(), ids.dispatched(&request.key, &input.id_prefix, ordinal, addition.at));
                let eval_id = (!addition.is_lazy).then(|| request_id::evaluation_of(&key));
                return Ok((Dispatched { job_id: key.id, job_create_index: index, eval_id, index }, Some(extended.clone())));
            }
            check(usable_parent(checked, &request.key)?, input).map_err(invalid)?;
            let known = known_run(&state, &request.key, input).or_else(|| known_run(checked, &request.key, input));
            let KnownRun { id, create_index, batch } = known.ok_or(ServerError::Rejected(Rejection::ParentGone))?;
            Ok((Dispatched { job_id: id, job_create_index: create_index, eval_id: None, index: create_index }, batch))
        };
        let results: Vec<_> = (0..).zip(&request.dispatches).map(|(ordinal, input)| outcome_of(ordinal, input)).collect();
        // A batch that lacks one of the runs could succeed although that run has failed.
        let mut of_runs = results.iter().flatten().map(|(_, batch)| batch);
        let first = of_runs.next().unwrap_or(&request.batch);
        let batch = if of_runs.all(|other| other == first) { first.clone() } else { None };
        let batches = results.iter().map(|result| result.as_ref().ok().and_then(|(_, batch)| batch.clone())).collect();
        let outcomes: Vec<_> = results.into_iter().map(|result| result.map(|(run, _)| run)).collect();
        BatchDispatched { batch, batches, index: last_index(&outcomes), outcomes }
    }

    /// Starts each child with its own log entry, and without a batch.
    async fn dispatch_singly(&self, request: DispatchBatch) -> Result<BatchDispatched, ServerError> {
        let mut outcomes = Vec::new();
        for part in request.dispatches.chunks(DISPATCH_CONCURRENCY) {
            let mut together = Vec::new();
            for (position, input) in (outcomes.len() as u64..).zip(part) {
                let input = DispatchInput { submitter: request.submitter.clone(), ..input.clone() };
                together.push(request_id::item(position, self.dispatch_job(request.key.clone(), input)));
            }
            for outcome in join_all(together).await {
                match outcome {
                    // The run may exist, so it must not be reported as failed. The next leader continues the request.
                    Err(error @ (ServerError::NoLeader | ServerError::Timeout)) => return Err(error),
                    outcome => outcomes.push(outcome),
                }
            }
        }
        Ok(BatchDispatched { batch: None, batches: Vec::new(), index: last_index(&outcomes), outcomes })
    }

    /// Returns the index from which no run of the batch is placed.
    pub async fn cancel_batch(&self, request: CancelBatch) -> Result<u64, ServerError> {
        let CancelBatch { namespace, id, submitter } = request;
        Ok(self.propose(Command::CancelBatch { key: (namespace, id), submitter, at: Timestamp::now() }).await?.index)
    }
}

fn invalid(problem: String) -> ServerError {
    ServerError::Invalid(vec![problem])
}

fn existing_batch<'a>(state: &'a State, namespace: &str, id: &str) -> Result<&'a Arc<Batch>, ServerError> {
    state.batch(namespace, id).ok_or(ServerError::NotFound("batch not found".into()))
}

fn usable_parent<'a>(state: &'a State, key: &JobKey) -> Result<&'a Arc<Job>, ServerError> {
    check_registration(state)?;
    let parent = state.job(key).ok_or(ServerError::NotFound("job not found".into()))?;
    refuse_stopped(parent)?;
    if parent.periodic.is_some() {
        return Err(periodic_parent(key));
    }
    Ok(parent)
}

fn periodic_parent(key: &JobKey) -> ServerError {
    invalid(format!("job {:?} is periodic, so its children cannot be in a batch", key.id))
}

fn known_run(state: &State, parent: &JobKey, input: &DispatchInput) -> Option<KnownRun> {
    state.run_with_token(parent, input.idempotency_token.as_deref()?)
}

/// The first batch that has a token of the request, and can take `added` more runs.
fn batch_to_join(state: &State, request: &DispatchBatch, added: usize) -> Option<Text> {
    let has_room = |batch: &Arc<Batch>| !batch.is_cancelled && !batch.is_halted && batch.counts.total() as usize + added <= MAX_POSITIONS;
    let mut known = request.dispatches.iter().filter_map(|input| known_run(state, &request.key, input)?.batch);
    known.find(|id| state.batch(&request.key.namespace, id).is_some_and(has_room))
}

/// Whether an earlier attempt of the request has begun without a batch, during an upgrade.
fn has_single_dispatches(state: &State, request: &DispatchBatch) -> bool {
    let positions = 0..request.dispatches.len() as u64;
    positions.filter_map(request_id::proposal_of_item).any(|id| state.applied_at(id).is_some())
}

fn last_index(outcomes: &[Result<Dispatched, ServerError>]) -> u64 {
    outcomes.iter().flatten().map(|run| run.index).max().unwrap_or(0)
}
