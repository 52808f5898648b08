//! Sends new lines and exit codes to the archive of a second node. While that is away, the tasks' files are the queue.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use super::live::{self, Positions};
use super::{Logs, archiver};
use pannier_logs::{Chunk, Content, Header};
use pannier_model::log_settings::is_archived;
use pannier_model::{AllocClientStatus, AllocId, NodeId};
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// A request is full at this size.
const MAX_BATCH: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(10);

/// After a start, an allocation that has ended this long ago counts as copied.
const COPIED_AFTER: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct State {
    /// The allocations that may have something new.
    pub waiting: BTreeSet<AllocId>,
    pub positions: BTreeMap<AllocId, Positions>,
    pub failure: Option<String>,
}

#[derive(Default)]
struct Batch {
    records: Vec<u8>,
    /// Where the allocations in it continue.
    positions: BTreeMap<AllocId, Positions>,
}

/// Never returns. The positions outlast it, so a cancelled batch is sent again.
pub(super) async fn run(logs: Logs, node: NodeId) {
    let (state, mut written) = (logs.state(), logs.state().written.subscribe());
    for view in logs.runners.ids().into_iter().filter_map(|id| logs.runners.view(id)) {
        if live::outcome(&view).ended.is_none_or(|ended| Timestamp::now().since(ended) < COPIED_AFTER) {
            let (id, mut copier) = (view.assignment.allocation.id, lock(&state.copier));
            copier.waiting.insert(id);
            copier.positions.entry(id).or_insert_with(|| archiver::positions(state, id));
        }
    }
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
        if failure.is_some() {
            tokio::time::sleep(backoff.next_delay()).await;
        } else if !is_waiting {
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
    for id in waiting {
        let mut positions = lock(&logs.state().copier).positions.get(&id).cloned().unwrap_or_default();
        // A file that cannot be read has been rotated away.
        if read_allocation(logs, id, &mut positions, &mut batch.records).is_ok_and(|is_complete| !is_complete) {
            lock(&logs.state().copier).waiting.insert(id);
        }
        batch.positions.insert(id, positions);
    }
    batch
}

/// Returns whether all that is new has found room.
fn read_allocation(logs: &Logs, id: AllocId, positions: &mut Positions, records: &mut Vec<u8>) -> io::Result<bool> {
    let Some(view) = logs.runners.view(id) else { return Ok(true) };
    let (instance, is_new) = (live::instance(&logs.shared, &view), positions.is_empty());
    for listed in live::list(&logs.shared, &view)?.into_iter().filter(|log| log.is_archived) {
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
        let mut outcome = live::outcome(&view);
        if !view.over {
            AllocClientStatus::Unknown.name().clone_into(&mut outcome.status);
        }
        records.extend(pannier_logs::encode(&Header { instance, content: Content::Outcome(outcome) }, &Chunk::default())?);
    }
    Ok(true)
}
