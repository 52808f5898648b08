//! Moves records from the state into segments, and deletes the rows of expired files.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::{retention, segment};
use crate::controller::{Controller, OnError, RoundError, changed};
use crate::stored_files::FileError;
use crate::{Server, ServerError};
use pannier_model::run::RunRecord;
use pannier_model::run_archive::RunSegment;
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::runs::DeletedRuns;
use pannier_state::{Command, State, Table};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

/// A segment that is not full is written at most this often, because each one has a row in memory.
const PARTIAL_SEGMENT_INTERVAL: Duration = Duration::from_secs(3600);

/// Limits the size of one log entry.
const MAX_WRITES: usize = 10_000;

/// Limits the memory of the records that wait for the copy of their result. Further results stay only on their nodes.
const MAX_KEPT_RECORDS: usize = 10_000;

/// How long a deletion waits for a segment from another server.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct RunArchiver {
    records: watch::Receiver<u64>,
    inputs: watch::Receiver<u64>,
    archived_at: Option<Instant>,
}

impl Controller for RunArchiver {
    const NAME: &'static str = "run_archive";
    const ON_ERROR: OnError = OnError::RetryAfter(Duration::from_secs(10));

    fn new(server: &Server) -> Self {
        let store = server.store();
        Self { records: store.watch_table(Table::UnarchivedRuns), inputs: store.watch_table(Table::StoredInputs), archived_at: None }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        let state = server.store().load();
        let config = &server.config().garbage;
        let now = server.deletion_time();
        let mut expired = retention::expired_segments(&state, config, now);
        expired.extend(retention::expired_inputs(&state, config, now));
        write(server, &expired).await.map_err(|error| RoundError::new("cannot delete expired records and input files", error))?;
        if self.is_segment_due(server) {
            Box::pin(archive(server)).await.map_err(|error| RoundError::new("cannot archive the records of runs", error))?;
            self.archived_at = Some(Instant::now());
        }
        Ok(())
    }

    async fn wait(&mut self, server: &Server) {
        let next_round = Instant::now() + server.config().garbage.interval;
        while !self.is_segment_due(server) {
            let needs_timer = has_content(&server.store().load());
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(next_round), if needs_timer => return,
                () = changed(&mut self.records) => {}
                () = changed(&mut self.inputs) => {}
            }
        }
    }
}

impl RunArchiver {
    fn is_segment_due(&self, server: &Server) -> bool {
        let may_be_partial = self.archived_at.is_none_or(|time| time.elapsed() >= PARTIAL_SEGMENT_INTERVAL);
        let needed = if may_be_partial { 1 } else { segment::MAX_RECORDS };
        let state = server.store().load();
        state.unarchived_runs().nth(needed - 1).is_some() && next_segment(server, &state).records.len() >= needed
    }
}

#[derive(Default)]
struct NextSegment {
    sequences: Vec<u64>,
    records: Vec<Arc<RunRecord>>,
    /// The sequence numbers of the records that were passed over.
    kept: Vec<u64>,
}

/// The oldest unarchived records. One that awaits the copy of its result stays in the state, because a segment never changes for that.
fn next_segment(server: &Server, state: &State) -> NextSegment {
    let copies_results = server.copies_results();
    let mut next = NextSegment::default();
    for (sequence, record) in state.unarchived_runs() {
        let may_wait = copies_results && next.kept.len() < MAX_KEPT_RECORDS;
        if may_wait && record.result_source().is_some_and(|source| state.is_result_awaited(&source)) {
            next.kept.push(sequence);
            continue;
        }
        next.sequences.push(sequence);
        next.records.push(Arc::clone(record));
        if next.records.len() == segment::MAX_RECORDS {
            break;
        }
    }
    next
}

fn has_content(state: &State) -> bool {
    state.unarchived_runs().next().is_some() || state.stored_files().next().is_some()
}

/// Moves the oldest unarchived records into one segment.
pub(crate) async fn archive(server: &Server) -> Result<(), ServerError> {
    let _turn = server.results.turn.lock().await;
    let state = server.store().load();
    let NextSegment { sequences, records: oldest, mut kept } = next_segment(server, &state);
    if oldest.is_empty() {
        return Ok(());
    }
    let encoded = blocking::run(move || segment::encode(oldest)).await.map_err(FileError::Disk)?;
    let (records, content) = encoded.map_err(FileError::Disk)?;
    let file = server.store_file(content.into()).await?;
    write(server, &retention::renewed_inputs(&state, &records, Timestamp::now())).await?;

    let number = state.objects::<RunSegment>().next_back().map_or(1, |newest| newest.number + 1);
    let described = segment::describe(number, file, &records);
    // An earlier attempt with an unknown outcome may have taken the number.
    let row = Write::put(described).if_index(Some(0));
    let through = sequences[records.len() - 1];
    kept.retain(|sequence| *sequence < through);
    server.propose(Command::ArchiveRuns { writes: vec![row.into()], through, kept }).await?;
    Ok(())
}

/// Stores a segment without the records of `runs`. Returns those records, and the write that puts the new file in place.
pub(crate) async fn segment_without(
    server: &Server,
    row: &RunSegment,
    runs: &DeletedRuns,
) -> Result<(Vec<Arc<RunRecord>>, Option<AnyWrite>), ServerError> {
    let content = server.read_file(row.file, Instant::now() + FETCH_TIMEOUT).await?;
    let decoded = blocking::run(move || segment::decode(&content)).await.flatten().map_err(FileError::Disk)?;
    let (removed, remaining): (Vec<_>, Vec<_>) = decoded.into_iter().partition(|record| runs.includes_record(record));
    if removed.is_empty() {
        return Ok((removed, None));
    }
    let change = if remaining.is_empty() {
        Write::<RunSegment>::delete(row.number)
    } else {
        // Fewer records always fit.
        let (records, content) = blocking::run(move || segment::encode(remaining)).await.flatten().map_err(FileError::Disk)?;
        let file = server.store_file(content.into()).await?;
        Write::put(segment::describe(row.number, file, &records))
    };
    Ok((removed, Some(change.if_index(Some(row.modify_index)).into())))
}

async fn write(server: &Server, writes: &[AnyWrite]) -> Result<(), ServerError> {
    for chunk in writes.chunks(MAX_WRITES) {
        server.propose(Command::WriteObjects { writes: chunk.to_vec() }).await?;
    }
    Ok(())
}
