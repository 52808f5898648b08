//! "confirmed" for batches: each item has one run for each attempt, limits and cancellations hold, each run keeps a true record, and
//! no result is lost silently.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;

use super::{Breach, Violation};
use crate::scenario::{Act, job_key};
use crate::world::{World, machine_of};
use pannier_model::run::{BatchItem, RunCounts, RunRecord, RunStatus};
use pannier_model::run_result::ResultError;
use pannier_model::{NodeStatus, Text, namespace};
use pannier_state::State;

/// What the owner knows about a batch whose dispatch was confirmed.
#[derive(Debug, Default)]
pub struct ConfirmedBatch {
    pub id: Text,
    /// By position.
    pub items: Vec<Item>,
    pub max_running: Option<NonZeroU32>,
    /// The index of the last confirmed cancellation.
    pub cancelled_at: Option<u64>,
    pub retry_requests: usize,
    /// The sum of the runs that the responses to retries have reported.
    pub retried_runs: usize,
}

#[derive(Debug)]
pub struct Item {
    pub order: String,
    /// Only the response to a dispatch names it.
    pub first_run: Option<Text>,
}

/// What the leader has told about the runs of an application, after its batches have ended.
#[derive(Clone)]
pub struct Reading {
    pub records: Vec<RunRecord>,
    /// The succeeded runs whose output could not be read, by id.
    pub unreadable: BTreeMap<Text, ResultError>,
    /// The state after the reading, which may itself have found a loss.
    pub state: Arc<State>,
}

/// A batch has no more unfinished jobs than its owner has allowed.
pub fn check_limits(world: &World, state: &State, app: usize) -> Result<(), Violation> {
    for batch in &world.apps[app].requests.batches {
        let Some(limit) = batch.max_running else { continue };
        let parent = job_key(app);
        let runs = state.children(&parent).filter(|job| job.batch_item().is_some_and(|item| item.batch == batch.id));
        let unfinished = runs.filter(|job| !state.has_run_ended(&job.key)).count();
        if unfinished > limit.get() as usize {
            let text = format!("at index {} {} has {unfinished} unfinished jobs, and its limit is {limit}", state.index(), batch.id);
            return Err(Violation::of_app(Breach::TooManyAdmitted, app, text));
        }
    }
    Ok(())
}

/// A run from before a cancellation gets no allocation after it.
pub fn check_cancellations(world: &World, state: &State, app: usize) -> Result<(), Violation> {
    for batch in &world.apps[app].requests.batches {
        let Some(index) = batch.cancelled_at else { continue };
        let parent = job_key(app);
        let runs = state.children(&parent).filter(|job| job.batch_item().is_some_and(|item| item.batch == batch.id));
        for job in runs.filter(|job| job.create_index < index) {
            if state.allocations_of_job(&job.key).any(|allocation| allocation.create_index > index) {
                let text = format!("{} was placed after {} was cancelled at index {index}", job.key.id, batch.id);
                return Err(Violation::of_app(Breach::PlacedAfterCancellation, app, text));
            }
        }
    }
    Ok(())
}

/// Reports the first batch that has not ended.
pub fn unfinished(world: &World, app: usize) -> Option<Violation> {
    for batch in &world.apps[app].requests.batches {
        let stored = world.state.batch(namespace::DEFAULT, &batch.id);
        if stored.is_none_or(|stored| !stored.has_ended()) {
            let text = format!("{} has not ended: {:?}", batch.id, stored.map(|stored| stored.counts));
            return Some(Violation::of_app(Breach::UnfinishedRun, app, text));
        }
    }
    None
}

/// `records` are all those of the application, read after its batches have ended.
pub fn check_records(world: &World, app: usize, records: &[RunRecord]) -> Result<(), Violation> {
    if let Some(task) = world.instances(app).find(|task| records.iter().all(|record| *record.key.id != *task.job)) {
        return Err(Violation::of_task(Breach::LostRecord, task, "has no record"));
    }
    for record in records {
        let has_succeeded = world.instances(app).any(|task| *task.job == *record.key.id && task.has_succeeded());
        if record.status == RunStatus::Succeeded && !has_succeeded {
            return Err(Violation::of_app(Breach::UntrueRecord, app, format_args!("no task of {} has succeeded", record.key.id)));
        }
    }
    world.apps[app].requests.batches.iter().try_for_each(|batch| check_batch(world, app, batch, records))
}

/// The output of each succeeded position can be read, or its batch counts it as lost.
pub fn check_results(world: &World, app: usize, reading: &Reading) -> Result<(), Violation> {
    let Reading { records, unreadable, state } = reading;
    for batch in &world.apps[app].requests.batches {
        // A batch that began before the servers used copies promises only logs.
        let stored = state.batch(namespace::DEFAULT, &batch.id).filter(|_| state.knows_batch_run_ids(namespace::DEFAULT, &batch.id));
        let Some(stored) = stored else { continue };
        let newest = batch.items.iter().filter_map(|item| attempts_of(item, records).pop());
        let decided = newest.filter(|record| !is_undecided(world, state, record));
        let missing: Vec<_> = decided.filter_map(|record| unreadable.get_key_value(&record.key.id)).collect();
        let counted = state.lost_results(stored);
        if missing.len() > counted as usize {
            let text = format!("{} counts {counted} lost results, but these cannot be read: {missing:?}", batch.id);
            return Err(Violation::of_app(Breach::UncountedResult, app, text));
        }
    }
    Ok(())
}

/// Whether the cluster cannot know yet that the result is lost: its node is not down, and is dead or has yet to be asked for the copy.
fn is_undecided(world: &World, state: &State, record: &RunRecord) -> bool {
    let Some(source) = record.result_source() else { return false };
    let may_respond = state.node(source.node).is_some_and(|node| node.status != NodeStatus::Down);
    let is_dead = world.death().is_some_and(|death| death.machine == machine_of(source.node));
    may_respond && (is_dead || state.is_result_awaited(&source))
}

/// A retry also repeats a success whose result is lost. That needs something to have happened to a machine.
fn may_be_retried(world: &World, record: &RunRecord) -> bool {
    match record.status {
        RunStatus::Failed | RunStatus::Cancelled => true,
        RunStatus::Succeeded => world.episodes.iter().any(|episode| matches!(episode.act, Act::Fault(_) | Act::Node(_) | Act::Upgrade(_))),
        RunStatus::Queued | RunStatus::Running => false,
    }
}

fn check_batch(world: &World, app: usize, batch: &ConfirmedBatch, records: &[RunRecord]) -> Result<(), Violation> {
    let violation = |breach: Breach, text: String| Violation::of_app(breach, app, format_args!("{}: {text}", batch.id));
    let mut counts = RunCounts::default();
    let mut retry_indexes = Vec::new();
    for (position, item) in (0..).zip(&batch.items) {
        let attempts = attempts_of(item, records);
        if !attempts.iter().any(|record| item.first_run.as_ref().is_none_or(|id| *id == record.key.id)) {
            return Err(violation(Breach::LostRecord, format!("the first run of {} has no record", item.order)));
        }
        for (attempt, record) in (1..).zip(&attempts) {
            if record.spec.batch != Some(BatchItem { batch: batch.id.clone(), position, attempt }) {
                return Err(violation(Breach::RunsTwice, format!("run {attempt} of {} is {:?}", item.order, record.spec.batch)));
            }
        }
        let (newest, earlier) = attempts.split_last().expect("the first run has a record");
        if let Some(record) = earlier.iter().find(|record| !may_be_retried(world, record)) {
            return Err(violation(Breach::RunsTwice, format!("{} was retried, but is {:?}", record.key.id, record.status)));
        }
        counts.change(None, newest.status);
        retry_indexes.extend(attempts.iter().skip(1).map(|record| record.create_index));
    }
    if retry_indexes.len() < batch.retried_runs {
        return Err(violation(Breach::LostRecord, format!("{} of {} retried runs have records", retry_indexes.len(), batch.retried_runs)));
    }
    let retries = BTreeSet::from_iter(retry_indexes).len();
    if retries > batch.retry_requests {
        return Err(violation(Breach::RunsTwice, format!("{} requests have caused {retries} retries", batch.retry_requests)));
    }
    let stated = world.state.batch(namespace::DEFAULT, &batch.id).map(|stored| stored.counts);
    if stated != Some(counts) || counts.unfinished() > 0 {
        return Err(violation(Breach::UntrueRecord, format!("it has ended with {stated:?}, and its records give {counts:?}")));
    }
    Ok(())
}

/// The runs with the item's order in any batch, oldest first.
fn attempts_of<'a>(item: &Item, records: &'a [RunRecord]) -> Vec<&'a RunRecord> {
    let mut attempts: Vec<_> =
        records.iter().filter(|record| record.meta.get("order").is_some_and(|order| **order == *item.order)).collect();
    attempts.sort_by_key(|record| record.create_index);
    attempts
}
