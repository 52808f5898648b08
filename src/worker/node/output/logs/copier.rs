//! Sends new lines and exit codes to the archive of a second node. While that is away, the tasks' files and this node's archive
//! are the queue.
//!
//! The second node is preferably in the same datacenter, and also gets the exit codes. After an outage, a node catches up for the
//! allocations that it still has.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::live::{self, LogFile, Positions};
use super::{LogState, Logs, archiver};
use pannier_logs::{Chunk, Content, Header, Instance};
use pannier_model::log_settings::is_archived;
use pannier_model::{AllocClientStatus, AllocId, NodeId};
use pannier_util::atomic_file::Durability;
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

/// A request is full at this size.
const MAX_BATCH: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(10);

/// After a start, an allocation counts as copied if it has ended this long before that, or before the backlog began.
const COPIED_AFTER: Duration = Duration::from_secs(600);

const BACKLOG: &str = "copy-backlog";

/// It is on the disk from a failure until all is sent. Otherwise the positions of the archiver are near enough.
#[derive(Serialize, Deserialize)]
struct Backlog {
    since: Timestamp,
    positions: Vec<(AllocId, Positions)>,
}

#[derive(Default)]
pub(super) struct State {
    /// The allocations that may have something new.
    pub waiting: BTreeSet<AllocId>,
    pub positions: BTreeMap<AllocId, Positions>,
    pub failure: Option<String>,
    is_restored: bool,
    has_backlog: bool,
}

#[derive(Default)]
struct Batch {
    records: Vec<u8>,
    /// Where the allocations in it continue.
    positions: BTreeMap<AllocId, Positions>,
}

/// Finds out what is left to send, once after the agent's start or after copies were switched on.
fn restore(logs: &Logs) {
    let state = logs.state();
    if std::mem::replace(&mut lock(&state.copier).is_restored, true) {
        return;
    }
    let backlog = state.load::<Backlog>(BACKLOG);
    let since = backlog.as_ref().map_or_else(Timestamp::now, |backlog| backlog.since);
    let mut saved = backlog.map(|backlog| BTreeMap::from_iter(backlog.positions));
    let views: Vec<_> = logs.runners.ids().into_iter().filter_map(|id| logs.runners.view(id)).collect();
    let mut copier = lock(&state.copier);
    copier.has_backlog = saved.is_some();
    for view in views.iter().filter(|view| live::outcome(view).ended.is_none_or(|ended| since.since(ended) < COPIED_AFTER)) {
        let id = view.assignment.allocation.id;
        copier.waiting.insert(id);
        copier
            .positions
            .insert(id, saved.as_mut().map_or_else(|| archiver::positions(state, id), |saved| saved.remove(&id).unwrap_or_default()));
    }
}

fn note_failure(state: &LogState, failure: String) {
    let mut copier = lock(&state.copier);
    copier.failure = Some(failure);
    if !std::mem::replace(&mut copier.has_backlog, true) {
        let backlog = Backlog { since: Timestamp::now(), positions: copier.positions.clone().into_iter().collect() };
        state.save(BACKLOG, &backlog, Durability::Unsynced).or_log();
    }
}

fn end_backlog(state: &LogState) {
    lock(&state.copier).has_backlog = false;
    // There usually is none.
    let _ = std::fs::remove_file(state.directory.join(BACKLOG));
}

/// For the time in which no other node is up.
pub(super) fn pause(logs: &Logs) {
    restore(logs);
    note_failure(logs.state(), "no second node is ready".to_owned());
}

/// For copies that were switched off.
pub(super) fn end(state: &LogState) {
    end_backlog(state);
    *lock(&state.copier) = State::default();
}

/// Never returns. The positions outlast it, so a cancelled batch is sent again.
pub(super) async fn run(logs: Logs, node: NodeId) {
    let (state, mut written) = (logs.state(), logs.state().written.subscribe());
    restore(&logs);
    let known: Vec<AllocId> = lock(&state.copier).positions.keys().copied().collect();
    lock(&state.copier).waiting.extend(known);
    let mut backoff = Backoff::new(FIRST_RETRY, LONGEST_RETRY);
    loop {
        written.mark_unchanged();
        let reading = logs.clone();
        let Batch { records, positions } = blocking::run(move || read(&reading)).await.unwrap_or_default();
        let failure = if records.is_empty() { None } else { send(&logs, node, records).await.err() };
        let is_waiting = {
            let mut copier = lock(&state.copier);
            match &failure {
                Some(_) => copier.waiting.extend(positions.into_keys()),
                None => copier.positions.extend(positions.into_iter().filter(|(id, _)| logs.runners.contains(*id))),
            }
            copier.failure.clone_from(&failure);
            !copier.waiting.is_empty()
        };
        if let Some(failure) = failure {
            note_failure(state, failure);
            tokio::time::sleep(backoff.next_delay()).await;
        } else if !is_waiting {
            if lock(&state.copier).has_backlog {
                end_backlog(state);
            }
            backoff.reset();
            // The sender lives as long as `logs`.
            let _ = written.changed().await;
        }
    }
}

async fn send(logs: &Logs, node: NodeId, records: Vec<u8>) -> Result<(), String> {
    let others = logs.shared.other_nodes.get().ok_or("the agent is still starting")?;
    tokio::time::timeout(TIMEOUT, others.send_logs(node, records)).await.map_err(|_| "the other node does not answer")?
}

fn read(logs: &Logs) -> Batch {
    let mut batch = Batch::default();
    let waiting = std::mem::take(&mut lock(&logs.state().copier).waiting);
    for id in waiting.into_iter().filter(|id| logs.runners.contains(*id)) {
        let mut positions = lock(&logs.state().copier).positions.get(&id).cloned().unwrap_or_default();
        // A file that cannot be read has been rotated away. The next pass finds it in the archive.
        if read_allocation(logs, id, &mut positions, &mut batch.records).is_ok_and(|is_complete| !is_complete) {
            lock(&logs.state().copier).waiting.insert(id);
        }
        lock(&logs.state().copier).positions.entry(id).or_default();
        batch.positions.insert(id, positions);
    }
    batch
}

/// Returns whether all that is new has found room.
fn read_allocation(logs: &Logs, id: AllocId, positions: &mut Positions, records: &mut Vec<u8>) -> io::Result<bool> {
    let Some(view) = logs.runners.view(id) else { return Ok(true) };
    let (instance, is_new) = (live::instance(&logs.shared, &view), positions.is_empty());
    let mut streams = BTreeSet::new();
    for listed in live::list(&logs.shared, &view)?.into_iter().filter(|log| log.is_archived) {
        let is_oldest = streams.insert(listed.stream_name());
        if is_oldest && positions.get(&listed.stream_name()).map_or(0, |(number, _)| *number) < listed.number {
            archiver::catch_up(&logs.shared, &view);
            if !read_rotated(logs, &instance, &listed, positions, records)? {
                return Ok(false);
            }
        }
        let Some(start) = listed.start(positions) else { continue };
        let log = listed.open()?;
        let notes = log.notes();
        for range in log.ranges(start..log.end_of_lines()) {
            if records.len() >= MAX_BATCH {
                return Ok(false);
            }
            let (header, chunk) = log.record(&instance, &range, &notes)?;
            records.extend(pannier_logs::encode(&header, &chunk)?);
            positions.insert(listed.stream_name(), (listed.number, range.end));
        }
    }
    let (job, group) = (&view.assignment.job, view.assignment.job.group(&view.assignment.allocation.group));
    // If this node dies, the other one can still list the allocation.
    if (view.over || is_new) && group.is_some_and(|group| group.tasks.iter().any(|task| is_archived(job, group, task))) {
        let mut outcome = live::outcome_with_sizes(&logs.shared, &view);
        if !view.over {
            AllocClientStatus::Unknown.name().clone_into(&mut outcome.status);
        }
        records.extend(pannier_logs::encode(&Header { instance, content: Content::Outcome(outcome) }, &Chunk::default())?);
    }
    Ok(true)
}

/// Reads from the archive what the rotation has deleted before the `oldest` file of a stream. Returns whether all has found room.
fn read_rotated(logs: &Logs, instance: &Instance, oldest: &LogFile, positions: &mut Positions, records: &mut Vec<u8>) -> io::Result<bool> {
    let position = positions.entry(oldest.stream_name()).or_default();
    for part in logs.state().archive.chunks_after(instance, &oldest.task, oldest.stream, *position) {
        let Some(file) = part.header.extent().map(|extent| extent.file).filter(|file| *file < oldest.number) else { break };
        if records.len() >= MAX_BATCH {
            return Ok(false);
        }
        // A search reports a damaged chunk.
        let Ok(mut chunk) = (part.load)() else { continue };
        chunk.skip_to(if file == position.0 { position.1 } else { 0 });
        let extent = chunk.extent(&oldest.task, oldest.stream, file);
        *position = (file, extent.end);
        records.extend(pannier_logs::encode(&Header { instance: instance.clone(), content: Content::Output(extent) }, &chunk)?);
    }
    *position = (oldest.number, 0);
    Ok(true)
}
