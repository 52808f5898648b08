//! Puts the output of a run together from the lines in its node's archive, or in the copies on other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::StatusCode;

use super::{collect, merged, nodes, short};
use crate::ApiError;
use crate::call::Call;
use pannier_logs::{Key, Line, MAX_LINES, Query, Stream};
use pannier_model::NodeId;
use pannier_model::run::{RunRecord, RunTask};

/// The search begins this long before the run was submitted, because the node's clock may be behind.
const CLOCK_MARGIN: Duration = Duration::from_secs(3600);

/// The beginning of a stream.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Output {
    pub bytes: Vec<u8>,
    /// The task has written more than this, or may have.
    pub is_cut: bool,
}

impl Output {
    /// Appends as much as `max_bytes` allows.
    pub fn push(&mut self, bytes: &[u8], max_bytes: usize) {
        let room = max_bytes.saturating_sub(self.bytes.len());
        self.bytes.extend_from_slice(&bytes[..bytes.len().min(room)]);
        self.is_cut |= bytes.len() > room;
    }

    fn of_lines(mut lines: Vec<Line>, max_bytes: usize) -> Self {
        // The order of times differs from this one if the clock was set back.
        lines.sort_by_key(|line| (line.key.file, line.key.offset));
        lines.dedup_by_key(|line| (line.key.file, line.key.offset));
        let mut output = Self::default();
        let mut file = 0;
        let mut offset = 0;
        for Line { key, bytes, .. } in lines {
            let continues_file = key.file == file && key.offset == offset;
            let begins_next_file = offset > 0 && key.file == file + 1 && key.offset == 0;
            output.is_cut |= !continues_file && !begins_next_file;
            output.push(&bytes, max_bytes);
            file = key.file;
            offset = key.offset + bytes.len() as u64;
        }
        output
    }
}

enum Found {
    Output(Output),
    /// The logs lack bytes that they had at the end of the run.
    Damaged,
    Nothing,
    NoAnswer,
}

/// # Errors
/// 410 if the node no longer has the logs. Unless there is a copy: 500 if they are damaged, and 503 if the node does not answer.
pub(crate) async fn read(call: &Call, record: &RunRecord, task: &RunTask, stream: Stream, max_bytes: usize) -> Result<Output, ApiError> {
    let mut query = Query {
        namespace: record.key.namespace.to_string(),
        job: record.key.id.to_string(),
        allocation: task.allocation.to_string(),
        task: task.task.to_string(),
        stream: Some(stream),
        after: Some(Key::of_time(record.submitted_at - CLOCK_MARGIN)),
        limit: MAX_LINES,
        wants_runs: true,
        ..Query::default()
    };
    let (mut others, _) = nodes::select(&call.api.server.store().load());
    let mut is_damaged = false;
    if others.remove(&task.node) {
        match search(call, &BTreeSet::from([task.node]), query.clone(), max_bytes).await {
            Found::Output(output) => return Ok(output),
            Found::Nothing => return Err(ApiError::new(StatusCode::GONE, "the node no longer has the logs of this run")),
            Found::Damaged => is_damaged = true,
            Found::NoAnswer => {}
        }
    }
    // No node that is asked has the originals, so all copies count.
    query.live_nodes = Some(Vec::new());
    match search(call, &others, query, max_bytes).await {
        // A copy that is cut short of the limit does not make up for the damage.
        Found::Output(output) if !is_damaged || !output.is_cut || output.bytes.len() == max_bytes => return Ok(output),
        _ if is_damaged => {
            let message =
                format!("the {} of this run is damaged or incomplete on node {}; repeat the run", stream.name(), short(task.node));
            return Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message));
        }
        _ => {}
    }
    let message = format!("node {} does not answer, and no other node has a copy of the logs of this run", short(task.node));
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message))
}

async fn search(call: &Call, asked: &BTreeSet<NodeId>, mut query: Query, max_bytes: usize) -> Found {
    let mut lines = Vec::new();
    let mut size = 0;
    let mut has_end = false;
    let mut may_lack_lines = false;
    let mut was_dropped = false;
    let mut recorded_size = 0;
    let mut are_sizes_lost = false;
    let stream_name = format!("{}.{}", query.task, query.stream.map_or("", Stream::name));
    while size <= max_bytes {
        let (pages, missing) = Box::pin(collect(call, asked, |_| query.clone())).await;
        if pages.is_empty() {
            return Found::NoAnswer;
        }
        let page = merged(&query, pages.into_iter().map(|(_, page)| page));
        was_dropped |= page.runs.iter().any(|run| page.dropped_until >= Some(run.instance.created));
        may_lack_lines |= was_dropped || page.damaged > 0 || !missing.is_empty();
        for run in &page.runs {
            has_end |= run.outcome.ended.is_some();
            are_sizes_lost |= run.outcome.are_sizes_lost;
            recorded_size = recorded_size.max(run.outcome.stream_sizes.get(&stream_name).copied().unwrap_or(0));
        }
        size += page.lines.iter().map(|line| line.bytes.len()).sum::<usize>();
        lines.extend(page.lines);
        let Some(next) = page.next else { break };
        query.after = Some(next);
    }
    if lines.is_empty() && !has_end {
        return Found::Nothing;
    }
    let mut output = Output::of_lines(lines, max_bytes);
    let is_short = (output.bytes.len() as u64) < recorded_size.min(max_bytes as u64);
    if are_sizes_lost || (is_short && !was_dropped) {
        return Found::Damaged;
    }
    output.is_cut |= may_lack_lines || !has_end;
    Found::Output(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(lines: &[(u64, u64, &str)], max_bytes: usize) -> (String, bool) {
        let line = |&(file, offset, text): &(u64, u64, &str)| Line {
            key: Key { file, offset, ..Key::default() },
            bytes: text.into(),
            before: Vec::new(),
            after: Vec::new(),
        };
        let output = Output::of_lines(lines.iter().map(line).collect(), max_bytes);
        (String::from_utf8(output.bytes).unwrap(), output.is_cut)
    }

    #[test]
    fn output_is_exact_or_marked_as_cut() {
        let lines = [(1, 0, "c"), (0, 0, "a\n"), (0, 2, "b\n")];
        assert_eq!(joined(&lines, 5), ("a\nb\nc".to_owned(), false));
        assert_eq!(joined(&lines, 4), ("a\nb\n".to_owned(), true));
        assert_eq!(joined(&lines[..1], 5), ("c".to_owned(), true));
        assert_eq!(joined(&lines[2..], 5), ("b\n".to_owned(), true));
    }
}
