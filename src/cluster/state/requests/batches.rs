//! Requests about batches of runs.

use std::sync::Arc;

use crate::requests::{DispatchInput, Dispatched, ServerError};
use pannier_model::actor::Actor;
use pannier_model::batch::BatchLimits;
use pannier_model::run::RunParameters;
use pannier_model::{Job, JobKey, Text};

/// Starts all of these runs in one batch, or none of them.
#[derive(Clone, Debug)]
pub struct StartBatch {
    pub namespace: Text,
    pub source: RunSource,
    /// The batch that gets the runs. `None`: that of the known tokens, or else a new one.
    pub batch: Option<Text>,
    pub runs: Vec<BatchRun>,
    /// A limit that is missing keeps its value in an existing batch.
    pub limits: BatchLimits,
    pub submitter: Option<Arc<Actor>>,
}

/// What the jobs of a batch are made from.
#[derive(Clone, Debug)]
pub enum RunSource {
    /// The id of a parameterized job.
    Job(Text),
    /// Templates for [`Job::image_run`]. They are parsed and valid, and their keys do not matter.
    Images(Vec<Job>),
}

#[derive(Clone, Debug, Default)]
pub struct BatchRun {
    /// The server sets the id.
    pub parameters: RunParameters,
    /// If the batch has a run with this token, no other one starts.
    pub idempotency_token: Option<Text>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchStarted {
    pub batch: Text,
    /// The number of new runs. The others had known tokens.
    pub started: u32,
    pub index: u64,
}

/// The first run because of which a [`StartBatch`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Runs[{ordinal}]: {error}")]
pub struct RefusedRun {
    /// Its number in the request.
    pub ordinal: usize,
    pub error: ServerError,
}

/// Starts many children of a parameterized job.
#[derive(Clone, Debug)]
pub struct DispatchBatch {
    pub key: JobKey,
    /// The batch that gets the runs. `None`: that of the known tokens, or else a new one.
    pub batch: Option<Text>,
    pub dispatches: Vec<DispatchInput>,
    /// The idempotency token of each further dispatch that the caller has already refused.
    pub refused: Vec<Option<Text>>,
    /// A limit that is missing keeps its value in an existing batch.
    pub limits: BatchLimits,
    /// Replaces the submitters of the dispatches.
    pub submitter: Option<Arc<Actor>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchDispatched {
    /// The batch that has all the runs. `None` if there is no such batch.
    pub batch: Option<Text>,
    /// One for each dispatch, in their order.
    pub outcomes: Vec<Result<Dispatched, ServerError>>,
    /// The batch of each outcome. Empty if the children are periodic jobs, or if a server does not know batches.
    pub batches: Vec<Option<Text>>,
    pub index: u64,
}

/// Stops all runs of a batch that have not ended.
#[derive(Clone, Debug)]
pub struct CancelBatch {
    pub namespace: Text,
    pub id: Text,
    pub submitter: Option<Arc<Actor>>,
}

/// Starts new runs in the place of the failed ones, of those that a halt has cancelled, and of those whose result is lost. They come
/// from the current version of their parent, or from their templates.
#[derive(Clone, Debug)]
pub struct RetryBatch {
    pub namespace: Text,
    pub id: Text,
    pub includes_cancelled: bool,
    pub submitter: Option<Arc<Actor>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchRetried {
    pub retried: u32,
    /// Runs that were not retried, because one request cannot start so many, or because they cannot be started again. Another request
    /// retries them, or fails with the reason.
    pub remaining: u32,
    pub index: u64,
}

/// Deletes the job, the records and the results of an ended run that no batch counts.
#[derive(Clone, Debug)]
pub struct DeleteRun {
    pub key: JobKey,
}

/// Deletes an ended batch with its tokens, and the jobs, records and results of its runs.
#[derive(Clone, Debug)]
pub struct DeleteBatch {
    pub namespace: Text,
    pub id: Text,
}

/// Deletes the servers' copies of the results of a job and its runs, because they have the output that its logs had.
#[derive(Clone, Debug)]
pub struct DeleteResultCopies {
    pub job: JobKey,
}
