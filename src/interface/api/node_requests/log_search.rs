//! Searches all stored output of a task on its node. Only the matching lines cross the network.

use std::collections::VecDeque;

use futures_util::StreamExt as _;

use super::files::{log_stream, log_time};
use super::{named, node_of_allocation};
use crate::call::{Call, HandlerResult};
use crate::handles::{LogRequest, Origin};
use crate::{ApiError, framing};
use pannier_util::clock::Timestamp;
use pannier_wire::log_lines::{LogLine, LogLines};
use pannier_wire::types::files::{LogMatch, LogSearchResponse};

/// Limits of the result on either side of the requested time. The first line always fits.
const MAX_LINES: usize = 500;
const MAX_BYTES: usize = 64 << 10;

/// `task`, `type=stdout|stderr`, `text`, `at`.
pub async fn search(call: Call) -> HandlerResult {
    let (task, kind) = log_stream(&call)?;
    let text = named(call.query.get("text")).ok_or_else(|| ApiError::bad_request("must provide the text to search for"))?;
    let mut search = Search::new(&text, log_time(&call)?);
    let (alloc, node) = node_of_allocation(&call).await?;
    let request = LogRequest { alloc, task, kind, follow: false, origin: Origin::Start, offset: 0, at: None, times: true };
    let mut frames = node.logs(request).await?;
    let (mut lines, mut file) = (LogLines::default(), String::new());
    while !search.after.has_more
        && let Some(frame) = frames.next().await
    {
        for frame in framing::split(frame?) {
            lines.push(&frame).into_iter().for_each(|line| search.add(line, &frame.file));
            file = frame.file;
        }
        // A long log must not delay other requests.
        tokio::task::yield_now().await;
    }
    if let Some(line) = lines.rest() {
        search.add(line, &file);
    }
    call.plain(&search.finish())
}

/// Keeps the matching lines that are closest to a time.
struct Search {
    /// In lower case.
    text: String,
    /// `None`: the end of the log.
    at: Option<Timestamp>,
    before: Matches,
    after: Matches,
}

#[derive(Default)]
struct Matches {
    lines: VecDeque<LogMatch>,
    bytes: usize,
    has_more: bool,
}

impl Search {
    fn new(text: &str, at: Option<Timestamp>) -> Self {
        Self { text: text.to_lowercase(), at, before: Matches::default(), after: Matches::default() }
    }

    fn add(&mut self, line: LogLine, file: &str) {
        if self.after.has_more || !line.text.to_lowercase().contains(&self.text) {
            return;
        }
        let is_before = self.at.is_none_or(|at| line.at < at);
        let side = if is_before { &mut self.before } else { &mut self.after };
        side.bytes += line.text.len();
        side.lines.push_back(LogMatch { file: file.to_owned(), offset: line.offset, time: line.at.0, text: line.text });
        while side.lines.len() > MAX_LINES || (side.bytes > MAX_BYTES && side.lines.len() > 1) {
            let farthest = if is_before { side.lines.pop_front() } else { side.lines.pop_back() };
            side.bytes -= farthest.map_or(0, |line| line.text.len());
            side.has_more = true;
        }
    }

    fn finish(self) -> LogSearchResponse {
        let lines = self.before.lines.into_iter().chain(self.after.lines).collect();
        LogSearchResponse { lines, more_before: self.before.has_more, more_after: self.after.has_more }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of the first and last result, and whether there are more on either side.
    fn found(text: &str, at: Option<i64>, padding: usize) -> (i64, i64, bool, bool) {
        let mut search = Search::new(text, at.map(Timestamp));
        for time in 1..=2000 {
            search.add(LogLine { at: Timestamp(time), offset: 0, text: format!("Ärger {time:04}{}", " ".repeat(padding)) }, "f");
        }
        let result = search.finish();
        (result.lines[0].time, result.lines[result.lines.len() - 1].time, result.more_before, result.more_after)
    }

    #[test]
    fn the_matches_closest_to_the_time_are_kept() {
        assert_eq!(found("äRGER 0003", None, 0), (3, 3, false, false));
        assert_eq!(found("ärger", None, 0), (1501, 2000, true, false));
        assert_eq!(found("ärger", Some(1000), 0), (500, 1499, true, true));
        assert_eq!(found("ärger", Some(2), 0), (1, 501, false, true));
        assert_eq!(found("ärger", Some(10), MAX_BYTES), (9, 10, true, true));
    }
}
