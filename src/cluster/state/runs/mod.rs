//! The status of each run, the records that wait for the archive, and the counts of batches and parents. `apply` keeps them up to date for
//! the jobs that have [`Job::run`].

mod batches;
mod deletion;
mod failed_starts;
mod ids;
mod jobless;
pub(crate) mod outcome;
mod results;
pub mod search;
mod tokens;

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::failed_starts::EqualFailedStarts;
use self::results::{AwaitedResults, awaited_result_of};
use crate::State;
use pannier_model::actor::Actor;
use pannier_model::kept_result::{CopyOutcome, ResultSource};
use pannier_model::queue::Series;
use pannier_model::run::{ParentRuns, RunRecord, RunStatus};
use pannier_model::{Job, JobKey, Task, Text};
use pannier_util::clock::Timestamp;

pub use batches::{Addition, BatchOptions, NewRun, NewRuns, Position};
pub use deletion::DeletedRuns;
pub use jobless::BatchWait;
pub use results::NewCopies;
pub use tokens::KnownRun;

pub(crate) use batches::StoredBatch;
pub(crate) use ids::StartedRun;
pub(crate) use jobless::{JoblessEnd, JoblessRun, JoblessRuns, RunOrigin};
pub(crate) use outcome::{CANCELLATION_MESSAGE, RunOutcome};
pub(crate) use tokens::TokenDigest;

/// The namespace and the id of a batch.
pub(crate) type BatchKey = (Text, Text);

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Runs {
    pub tracked: OrdMap<JobKey, TrackedRun>,
    pub parents: OrdMap<JobKey, Arc<ParentRuns>>,
    pub batches: OrdMap<BatchKey, StoredBatch>,
    pub jobless: JoblessRuns,
    pub failed_starts: EqualFailedStarts,
    /// The id of the batch that has each token. Derived.
    pub batches_by_token: OrdMap<TokenDigest, Text>,
    /// Derived.
    pub awaited: AwaitedResults,
    /// The offset of the next copy of a result.
    pub copied_bytes: u64,
    /// By sequence number.
    unarchived: OrdMap<u64, Arc<RunRecord>>,
    /// The sequence numbers by key and `start_index`. Derived.
    unarchived_by_key: OrdMap<(JobKey, u64), u64>,
    last_sequence: u64,
}

/// The current run of a job. A stop is a new version of the job, with its own time and submitter, so those of the run are kept here.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TrackedRun {
    pub start_index: u64,
    pub submitted_at: Timestamp,
    pub submitter: Option<Arc<Actor>>,
    pub status: RunStatus,
    /// Stored at the end, so that neither a stop nor the collection of allocations changes it.
    pub outcome: Option<Arc<RunOutcome>>,
}

/// A row of a snapshot. The order of variants is their tag on disk: append only.
#[derive(Serialize, Deserialize)]
pub(crate) enum RunRow {
    Tracked(JobKey, TrackedRun),
    Parent(JobKey, Arc<ParentRuns>),
    Batch(StoredBatch),
    Unarchived(u64, Arc<RunRecord>),
    LastSequence(u64),
    Template(BatchKey, u32, Arc<Job>),
    RunId(BatchKey, u32, StartedRun),
    Jobless(JobKey, Arc<JoblessRun>, Option<Arc<JoblessEnd>>),
    CopiedBytes(u64),
}

impl Runs {
    pub fn unarchived_count(&self) -> usize {
        self.unarchived.len()
    }

    pub fn add_unarchived(&mut self, record: RunRecord) {
        self.last_sequence += 1;
        self.insert_unarchived(self.last_sequence, Arc::new(record));
    }

    fn insert_unarchived(&mut self, sequence: u64, record: Arc<RunRecord>) {
        self.awaited.insert(awaited_result_of(&record));
        self.unarchived_by_key.insert((record.key.clone(), record.start_index), sequence);
        self.unarchived.insert(sequence, record);
    }

    /// Removes the records up to `through`, but for those in `kept`, which is in order.
    pub fn remove_unarchived(&mut self, through: u64, kept: &[u64]) {
        let sequences: Vec<u64> = self.unarchived.keys().copied().take_while(|sequence| *sequence <= through).collect();
        for sequence in sequences.into_iter().filter(|sequence| kept.binary_search(sequence).is_err()) {
            self.remove_record(sequence);
        }
    }

    pub fn remove_record(&mut self, sequence: u64) {
        let Some(record) = self.unarchived.remove(&sequence) else { return };
        self.unarchived_by_key.remove(&(record.key.clone(), record.start_index));
        self.awaited.remove(awaited_result_of(&record).as_ref());
    }

    pub fn set_unarchived_result(&mut self, source: &ResultSource, outcome: CopyOutcome) {
        let sequence = self.unarchived_by_key.get(&(source.run.clone(), source.start_index)).copied();
        if let Some(record) = sequence.and_then(|sequence| self.unarchived.get_mut(&sequence)) {
            let record = Arc::make_mut(record);
            (record.result, record.not_copied) = outcome.into_fields();
        }
    }

    pub fn rows(&self) -> impl Iterator<Item = RunRow> {
        let tracked = self.tracked.iter().map(|(key, run)| RunRow::Tracked(key.clone(), run.clone()));
        tracked
            .chain(self.parents.iter().map(|(key, runs)| RunRow::Parent(key.clone(), Arc::clone(runs))))
            .chain(self.batches.iter().flat_map(|(key, stored)| rows_of_batch(key, stored)))
            .chain(self.jobless.waiting.iter().map(|(key, run)| RunRow::Jobless(key.clone(), Arc::clone(run), None)))
            .chain(self.jobless.ended.iter().map(|(key, (run, end))| RunRow::Jobless(key.clone(), Arc::clone(run), Some(Arc::clone(end)))))
            .chain(self.unarchived.iter().map(|(sequence, record)| RunRow::Unarchived(*sequence, Arc::clone(record))))
            .chain((self.last_sequence > 0).then_some(RunRow::LastSequence(self.last_sequence)))
            .chain((self.copied_bytes > 0).then_some(RunRow::CopiedBytes(self.copied_bytes)))
    }
}

impl State {
    pub(crate) fn remove_batch(&mut self, key: &BatchKey) {
        let Some(stored) = self.runs.batches.remove(key) else { return };
        for digest in stored.tokens.digests() {
            self.runs.batches_by_token.remove(digest);
        }
        self.runs.failed_starts.forget(key);
        self.workflows.turns.set_last_start(&Series::Batch(key.0.clone(), key.1.clone()), None);
    }

    /// `None` if the job is no run.
    pub fn run_status(&self, job: &Job) -> Option<RunStatus> {
        if let Some(run) = self.runs.tracked.get(&job.key) {
            return Some(run.status);
        }
        job.is_run().then(|| self.unfinished_status(job).unwrap_or_else(|| self.final_outcome(job, job.create_index, job.stop).status))
    }

    /// Whether no unfinished run has this key. [`crate::Store::watch_job`] signals each change of this.
    pub fn has_run_ended(&self, key: &JobKey) -> bool {
        match self.job(key) {
            Some(job) => self.run_status(job).is_none_or(RunStatus::has_ended),
            None => !self.runs.jobless.waiting.contains_key(key),
        }
    }

    /// The `start_index` in the job's record.
    pub fn run_start_index(&self, job: &Job) -> u64 {
        self.runs.tracked.get(&job.key).map_or(job.create_index, |run| run.start_index)
    }

    /// `None` if the job is no run. `job` is its newest version.
    pub fn run_record(&self, job: &Job) -> Option<RunRecord> {
        if !job.is_run() {
            return None;
        }
        let tracked = self.runs.tracked.get(&job.key);
        let start_index = self.run_start_index(job);
        let outcome = match tracked.and_then(|run| run.outcome.as_deref()) {
            Some(stored) => stored.clone(),
            None => match self.unfinished_status(job) {
                Some(status) => self.outcome_so_far(job, start_index, status),
                None => self.final_outcome(job, start_index, job.stop),
            },
        };
        Some(record_of(job, tracked, outcome))
    }

    pub fn parent_runs(&self, parent: &JobKey) -> Option<&ParentRuns> {
        self.runs.parents.get(parent).map(|runs| &**runs)
    }

    /// The records of runs whose job was removed or has begun another run, with their sequence numbers. The oldest comes first.
    pub fn unarchived_runs(&self) -> impl DoubleEndedIterator<Item = (u64, &Arc<RunRecord>)> {
        self.runs.unarchived.iter().map(|(sequence, record)| (*sequence, record))
    }

    /// The newest one with this key.
    pub fn unarchived_run(&self, key: &JobKey) -> Option<&Arc<RunRecord>> {
        let mut of_key = self.runs.unarchived_by_key.range((key.clone(), 0)..=(key.clone(), u64::MAX));
        of_key.next_back().and_then(|(_, sequence)| self.runs.unarchived.get(sequence))
    }

    /// By key, then by `start_index`.
    pub fn unarchived_runs_from(&self, first: &JobKey) -> impl Iterator<Item = &Arc<RunRecord>> + use<'_> {
        self.runs.unarchived_by_key.range((first.clone(), 0)..).filter_map(|(_, sequence)| self.runs.unarchived.get(sequence))
    }

    /// Adds a row of a snapshot. The jobs were read before.
    pub(crate) fn load_run_row(&mut self, row: RunRow) {
        match row {
            RunRow::Tracked(mut key, mut run) => {
                // A run shares these values with its job, as it does on a running server.
                if let Some(job) = self.jobs.get(&key).filter(|job| job.submitter == run.submitter) {
                    key.clone_from(&job.key);
                    run.submitter.clone_from(&job.submitter);
                }
                self.runs.awaited.insert(self.jobs.get(&key).and_then(|job| run.awaited_result(job)));
                self.runs.tracked.insert(key, run);
            }
            RunRow::Parent(key, runs) => {
                self.runs.parents.insert(key, runs);
            }
            RunRow::Batch(stored) => {
                for digest in stored.tokens.digests() {
                    self.runs.batches_by_token.insert(*digest, stored.batch.id.clone());
                }
                self.runs.batches.insert((stored.batch.parent.namespace.clone(), stored.batch.id.clone()), stored);
            }
            RunRow::Unarchived(sequence, record) => self.runs.insert_unarchived(sequence, record),
            RunRow::LastSequence(sequence) => self.runs.last_sequence = sequence,
            RunRow::CopiedBytes(bytes) => self.runs.copied_bytes = bytes,
            RunRow::Template(batch, number, template) => {
                if let Some(stored) = self.runs.batches.get_mut(&batch) {
                    stored.templates.insert(number, template);
                }
            }
            RunRow::RunId(batch, position, run) => {
                if let Some(stored) = self.runs.batches.get_mut(&batch) {
                    stored.ids.0.insert(position, run);
                }
            }
            RunRow::Jobless(key, run, end) => self.runs.load_jobless(key, run, end),
        }
    }
}

/// Templates and ids have rows of their own, because they could exceed the size limit of the batch's row.
fn rows_of_batch<'a>(key: &'a BatchKey, stored: &'a StoredBatch) -> impl Iterator<Item = RunRow> {
    let templates = stored.templates.iter().map(move |(number, job)| RunRow::Template(key.clone(), *number, Arc::clone(job)));
    let ids = stored.ids.0.iter().map(move |(position, run)| RunRow::RunId(key.clone(), *position, run.clone()));
    std::iter::once(RunRow::Batch(stored.clone())).chain(templates).chain(ids)
}

fn record_of(job: &Job, tracked: Option<&TrackedRun>, outcome: RunOutcome) -> RunRecord {
    let main_task = only_main_task(job).filter(|_| job.parent_id.is_none());
    let repeated_task = if job.batch_item().is_some() && job.is_image_run() { main_task } else { None };
    RunRecord {
        key: job.key.clone(),
        parent_id: job.parent_id.clone(),
        create_index: job.create_index,
        start_index: tracked.map_or(job.create_index, |run| run.start_index),
        spec: job.run.as_deref().cloned().unwrap_or_default(),
        priority: job.priority,
        meta: job.meta.clone(),
        payload: job.payload.clone(),
        image: main_task.and_then(|task| setting(task, "image")).map(Text::from),
        command: main_task.map(command_of).unwrap_or_default(),
        submitter: tracked.map_or(&job.submitter, |run| &run.submitter).clone(),
        status: outcome.status,
        cause: outcome.cause,
        message: outcome.message,
        submitted_at: tracked.map_or(job.submit_time, |run| run.submitted_at),
        started_at: outcome.started_at,
        finished_at: outcome.finished_at,
        attempts: outcome.attempts,
        wanted_instances: outcome.wanted_instances,
        complete_instances: outcome.complete_instances,
        usage: outcome.usage,
        tasks: outcome.tasks,
        env: repeated_task.map(|task| task.env.clone()).unwrap_or_default(),
        result: outcome.result,
        not_copied: outcome.not_copied,
    }
}

fn only_main_task(job: &Job) -> Option<&Task> {
    let mut tasks = job.groups.iter().flat_map(|group| &group.tasks).filter(|task| task.is_main());
    let first = tasks.next()?;
    tasks.next().is_none().then_some(first)
}

fn setting<'a>(task: &'a Task, key: &str) -> Option<&'a str> {
    task.config.get(key)?.as_str()
}

fn command_of(task: &Task) -> Vec<Text> {
    let words = task.config.texts("entrypoint").chain(setting(task, "command")).chain(task.config.texts("args"));
    words.map(Text::from).collect()
}
