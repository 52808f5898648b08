//! `GET /v1/batch/:id/results`: a line of JSON for each position of a batch.
//!
//! The next lines are made when the client has taken the last ones. After the first byte, a failure can only break the body.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::stream::try_unfold;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::positions::{Group, Selector, Step};
use super::{output, wait};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::batch::Batch;
use pannier_model::run::RunRecord;
use pannier_model::run_archive::RunQuery;
use pannier_model::{JobKey, Text};
use pannier_state::runs::Position;
use pannier_state::{State, Table};
use pannier_wire::types::run::{Run, RunBatchItem};

/// The most output that is read at once.
const MAX_OUTPUT_BYTES: u64 = 32 << 20;

/// A piece of the body ends with the line that reaches this size.
const PIECE_BYTES: usize = 64 << 10;

/// The least time between two waits. Runs that end within it are read together.
const PAUSE: Duration = Duration::from_millis(20);

const NO_RECORD: &str = "the record of the run has expired, was deleted, or is on no reachable server";

struct Reader {
    call: Call,
    /// As it was at the start of the request.
    batch: Arc<Batch>,
    selector: Selector,
    changes: watch::Receiver<u64>,
    /// `None`: it waits as long as the batch takes.
    deadline: Option<Instant>,
    woken_at: Instant,
    /// By position, the newest attempt and its id. Only for a batch that does not know the ids of its runs.
    listed: Vec<(u32, Option<Text>)>,
    /// The lines that still lack their output, each with its record if it has one.
    selected: VecDeque<(Run, Option<RunRecord>)>,
    complete: VecDeque<Run>,
}

pub async fn stream(call: Call) -> HandlerResult {
    let namespace = call.one_namespace()?;
    let first = u32::try_from(call.query.number("from")?.unwrap_or(0)).unwrap_or(u32::MAX);
    let follows = call.query.flag("follow", false)?;
    let wait = wait::requested(&call)?;
    super::catch_up(&call).await?;
    let changes = call.api.server.store().watch_table(Table::Batches);
    let found = call.api.server.store().load().batch(&namespace, call.parameter()).cloned();
    let batch = found.ok_or_else(|| ApiError::not_found("batch not found"))?;
    if !authorize(&call.principal, Capability::ReadJob, Resource::Job(&batch.parent)) {
        return Err(ApiError::denied_for(Capability::ReadJob, &format!("the job of batch {}", batch.id)));
    }
    let now = Instant::now();
    let has_deadline = !follows || call.query.get("wait").is_some();
    let reader = Box::new(Reader {
        selector: Selector::new(namespace, batch.id.clone(), first, follows),
        call,
        batch,
        changes,
        deadline: has_deadline.then_some(now + wait),
        woken_at: now,
        listed: Vec::new(),
        selected: VecDeque::new(),
        complete: VecDeque::new(),
    });
    let pieces = try_unfold(reader, |mut reader| async move {
        let api = reader.call.api.clone();
        let piece = wait::unless_stopping(&api, Box::pin(reader.next_piece())).await?;
        Ok::<_, ApiError>(piece.map(|piece| (piece, reader)))
    });
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(pieces)).into_response())
}

impl Reader {
    async fn next_piece(&mut self) -> Result<Option<Bytes>, ApiError> {
        while self.complete.is_empty() {
            if self.selected.is_empty() {
                let Some((state, positions)) = self.next_positions().await? else { return Ok(None) };
                let ids = self.ids_of(&state, &positions).await?;
                self.select(&positions, ids).await?;
            }
            self.add_outputs().await;
        }
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES
            && let Some(run) = self.complete.pop_front()
        {
            serde_json::to_writer(&mut piece, &run).map_err(|error| ApiError::internal(format!("cannot encode a run: {error}")))?;
            piece.push(b'\n');
        }
        Ok(Some(piece.into()))
    }

    /// With the state that they are from.
    async fn next_positions(&mut self) -> Result<Option<(Arc<State>, Group)>, ApiError> {
        loop {
            self.changes.mark_unchanged();
            let may_wait = self.deadline.is_none_or(|deadline| Instant::now() < deadline);
            let state = self.state()?;
            match self.selector.step(&state, may_wait) {
                Step::Send(positions) => return Ok(Some((state, positions))),
                Step::End => return Ok(None),
                Step::Wait => drop(state),
            }
            self.wait_for_change().await?;
        }
    }

    async fn wait_for_change(&mut self) -> Result<(), ApiError> {
        sleep_until(self.woken_at + PAUSE).await;
        let changed = match self.deadline {
            Some(deadline) => timeout_at(deadline, self.changes.changed()).await.unwrap_or(Ok(())),
            None => self.changes.changed().await,
        };
        self.woken_at = Instant::now();
        changed.map_err(|_| ApiError::internal("the server has stopped"))
    }

    /// Fails if the batch is gone, because the lines are then incomplete.
    fn state(&self) -> Result<Arc<State>, ApiError> {
        let state = self.call.api.server.store().load();
        if state.batch(&self.batch.parent.namespace, &self.batch.id).is_none() {
            return Err(ApiError::not_found("the batch was deleted"));
        }
        Ok(state)
    }

    /// Finds the records, and makes the lines.
    async fn select(&mut self, positions: &[(u32, Position)], ids: Vec<Option<Text>>) -> Result<(), ApiError> {
        let keys: Vec<JobKey> = ids.iter().flatten().map(|id| JobKey::new(self.batch.parent.namespace.clone(), id.clone())).collect();
        let mut records = self.call.api.server.find_runs(&keys).await.into_iter();
        let state = self.call.visible(self.state()?);
        for (&(number, position), id) in positions.iter().zip(ids) {
            let found = if id.is_some() { records.next() } else { None };
            // Another job may have taken the id since.
            let is_own = |record: &RunRecord| record.spec.batch.as_ref().is_some_and(|item| item.batch == self.batch.id);
            let line = match found {
                Some(Ok(Some(record))) if is_own(&record) => (state.run(&record), Some(record)),
                Some(Err(error)) => (line_without_record(&self.batch, number, position, id.as_deref(), error.to_string()), None),
                _ => (line_without_record(&self.batch, number, position, id.as_deref(), NO_RECORD.to_owned()), None),
            };
            self.selected.push_back(line);
        }
        Ok(())
    }

    /// `None` where neither the batch nor a record has the id.
    async fn ids_of(&mut self, state: &State, positions: &[(u32, Position)]) -> Result<Vec<Option<Text>>, ApiError> {
        let batch = Arc::clone(&self.batch);
        let namespace = &batch.parent.namespace;
        if state.knows_batch_run_ids(namespace, &batch.id) {
            return Ok(positions.iter().map(|(number, _)| state.batch_run_id(namespace, &batch.id, *number)).collect());
        }
        let is_listed = |(number, position): &(u32, Position)| {
            self.listed.get(*number as usize).is_some_and(|(attempt, _)| *attempt >= position.attempt)
        };
        if !positions.iter().all(is_listed) {
            self.listed = state.batch_positions(namespace, &batch.id, 0).map(|(_, position)| (position.attempt, None)).collect();
            self.list_ids().await?;
        }
        Ok(positions.iter().map(|(number, _)| self.listed.get(*number as usize).and_then(|(_, id)| id.clone())).collect())
    }

    async fn list_ids(&mut self) -> Result<(), ApiError> {
        let mut query = RunQuery { batch: Some(self.batch.id.clone()), ..RunQuery::new(self.batch.parent.namespace.clone()) };
        loop {
            let page = self.call.api.server.list_runs(query.clone()).await?;
            for record in page.records {
                if let Some(item) = &record.spec.batch
                    && let Some((attempt, id)) = self.listed.get_mut(item.position as usize)
                    && *attempt == item.attempt
                {
                    *id = Some(record.key.id.clone());
                }
            }
            query.cursor = page.next;
            if query.cursor.is_none() {
                return Ok(());
            }
        }
    }

    /// Completes the first lines, as many as [`MAX_OUTPUT_BYTES`] allows. A line without a record is complete, but keeps its turn.
    async fn add_outputs(&mut self) {
        let mut runs = Vec::new();
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut without_record = None;
        while bytes < MAX_OUTPUT_BYTES
            && let Some((run, record)) = self.selected.pop_front()
        {
            let Some(record) = record else {
                without_record = Some(run);
                break;
            };
            bytes += output::max_bytes(&record);
            runs.push(run);
            records.push(record);
        }
        output::add(&self.call, &records, &mut runs).await;
        self.complete.extend(runs.into_iter().chain(without_record));
    }
}

/// Has what the batch itself knows of the run.
fn line_without_record(batch: &Batch, number: u32, position: Position, id: Option<&str>, problem: String) -> Run {
    Run {
        id: id.unwrap_or_default().to_owned(),
        status: position.status.into(),
        cause: position.failure.map(Into::into),
        namespace: batch.parent.namespace.to_string(),
        job: if batch.is_of_images { String::new() } else { batch.parent.id.to_string() },
        batch: Some(RunBatchItem { id: batch.id.to_string(), position: number, attempt: position.attempt, retried: false }),
        output_error: Some(problem),
        ..Run::default()
    }
}
