//! The part of a job's output around a time: lines of all instances, in the order of time.

use std::sync::Mutex;
use std::time::Duration;

use axum::http::Method;
use futures_util::stream::{self, StreamExt as _};

use crate::components::encoded_segment;
use crate::output;
use crate::page_context::{PageContext, RequestError};
use pannier_api::log_lines::{LogLine, LogLines};
use pannier_model::{AllocId, NodeId};
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;
use pannier_wire::types::files::{LogSearchResponse, StreamFrame};

/// Number of bytes of a stream that are read before and after a time.
const SIDE: u32 = 32_000;
const MAX_LINES: usize = 500;
/// How long a node may take to send the lines of a stream, and to search one.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Streams that are read at the same time.
const CONCURRENCY: usize = 10;

/// An output stream of a task.
#[derive(Clone)]
pub struct Source {
    pub allocation: AllocId,
    pub node: NodeId,
    /// The instance's display name, such as `web[0]`.
    pub name: String,
    pub task: String,
    /// `stdout` or `stderr`.
    pub kind: &'static str,
}

#[derive(Default)]
pub struct Query {
    /// `None`: the newest lines.
    pub at: Option<Timestamp>,
    /// The key of a line that was written at `at`.
    pub line: String,
    /// The text that a line must contain. Case is ignored.
    pub text: String,
}

pub struct Line {
    /// Index in the list of sources.
    pub source: usize,
    pub at: Timestamp,
    /// Identifies the line. It does not change as long as the log exists.
    pub key: String,
    pub text: String,
}

/// A place in the output that a link leads to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Position {
    pub at: Timestamp,
    /// The key of a line. Empty: the first line from that time on.
    pub line: String,
}

#[derive(Default)]
pub struct Window {
    pub lines: Vec<Line>,
    /// Index of the requested line, or else of the first one from the requested time on.
    pub selected: Option<usize>,
    /// Where the output continues before and after these lines, if it does.
    pub earlier: Option<Position>,
    pub later: Option<Position>,
    /// Streams that cannot be read.
    pub unreadable: usize,
}

/// The lines that were read from one stream.
#[derive(Default)]
struct StreamPart {
    lines: Vec<Line>,
    /// Times of the first and last line that were read. `None` where the stream begins or ends.
    cut_before: Option<Timestamp>,
    cut_after: Option<Timestamp>,
}

impl Source {
    /// The key of the line at this offset of a log file. Names of log files end with their number.
    fn key(&self, file: &str, offset: u64) -> String {
        let number = file.rsplit('.').next().unwrap_or_default();
        format!("{}.{}.{}.{number}.{offset}", self.allocation.short(), self.task, self.kind)
    }
}

impl Query {
    fn time_parameter(&self) -> String {
        self.at.map(|at| format!("&at={}", encoded_segment(&at.rfc3339()))).unwrap_or_default()
    }
}

pub async fn read(context: &PageContext, sources: &[Source], query: &Query) -> Window {
    let silent = Mutex::default();
    let asked: Vec<_> = sources.iter().enumerate().map(|(number, source)| read_in_time(context, number, source, query, &silent)).collect();
    let parts: Vec<Result<StreamPart, RequestError>> = stream::iter(asked).buffered(CONCURRENCY).collect().await;
    let unreadable = parts.iter().filter(|part| part.is_err()).count();
    Window { unreadable, ..join(parts.into_iter().flatten().collect(), query) }
}

/// `silent` are the nodes that have not answered in time. Their other streams are not tried, so that each delays the page only once.
async fn read_in_time(
    context: &PageContext,
    number: usize,
    source: &Source,
    query: &Query,
    silent: &Mutex<Vec<NodeId>>,
) -> Result<StreamPart, RequestError> {
    let silent = || lock(silent);
    if silent().contains(&source.node) {
        return Err(RequestError::timeout());
    }
    let limit = if query.text.is_empty() { READ_TIMEOUT } else { SEARCH_TIMEOUT };
    tokio::time::timeout(limit, read_stream(context, number, source, query)).await.unwrap_or_else(|_| {
        silent().push(source.node);
        Err(RequestError::timeout())
    })
}

/// The node searches the whole stream.
async fn search_stream(context: &PageContext, number: usize, source: &Source, query: &Query) -> Result<StreamPart, RequestError> {
    let (task, text, at) = (encoded_segment(&source.task), encoded_segment(&query.text), query.time_parameter());
    let path = format!("/v1/client/fs/search/{}?task={task}&type={}&text={text}{at}", source.allocation, source.kind);
    let found: LogSearchResponse = context.get(&path).await?;
    let cut_before = found.lines.first().filter(|_| found.more_before).map(|line| Timestamp(line.time));
    let cut_after = found.lines.last().filter(|_| found.more_after).map(|line| Timestamp(line.time));
    let lines = found.lines.into_iter();
    let lines =
        lines.map(|line| Line { source: number, at: Timestamp(line.time), key: source.key(&line.file, line.offset), text: line.text });
    Ok(StreamPart { lines: lines.collect(), cut_before, cut_after })
}

async fn read_stream(context: &PageContext, number: usize, source: &Source, query: &Query) -> Result<StreamPart, RequestError> {
    if !query.text.is_empty() {
        return search_stream(context, number, source, query).await;
    }
    let path = format!("{}&times=true{}", output::path_of(source.allocation, &source.task, source.kind, SIDE), query.time_parameter());
    let mut body = context.open(Method::GET, &path, &()).await?.into_body().into_data_stream();
    let (mut buffer, mut reader) = (Vec::<u8>::new(), LogLines::default());
    let (mut length, mut is_cut) = (0, None);
    // Each line has the name of its log file.
    let mut lines: Vec<(LogLine, String)> = Vec::new();
    let mut file = String::new();
    // The newest lines end with the stream, which may grow in the meantime.
    let max_length = u64::from(SIDE) * if query.at.is_some() { 2 } else { 4 };
    let mut has_ended = false;
    while length < max_length && !has_ended {
        match body.next().await {
            Some(bytes) => buffer.extend_from_slice(&bytes.map_err(|error| RequestError::bad(error.to_string()))?),
            None => has_ended = true,
        }
        let mut frames = serde_json::Deserializer::from_slice(&buffer).into_iter::<StreamFrame>();
        while let Some(Ok(frame)) = frames.next() {
            if frame.is_heartbeat() {
                continue;
            }
            length += frame.data.len() as u64;
            is_cut.get_or_insert(frame.offset > frame.data.len() as u64);
            file.clone_from(&frame.file);
            lines.extend(reader.push(&frame).into_iter().map(|line| (line, file.clone())));
        }
        let parsed = frames.byte_offset();
        buffer.drain(..parsed);
    }
    if has_ended {
        lines.extend(reader.rest().map(|line| (line, file)));
    }
    let is_cut = is_cut.unwrap_or(false);
    // If the start was cut off, the first line is incomplete.
    lines.drain(..usize::from(is_cut).min(lines.len()));
    let (first, last) = (lines.first().map(|(line, _)| line.at), lines.last().map(|(line, _)| line.at));
    let lines =
        lines.into_iter().map(|(line, file)| Line { source: number, at: line.at, key: source.key(&file, line.offset), text: line.text });
    Ok(StreamPart { lines: lines.collect(), cut_before: first.filter(|_| is_cut), cut_after: last.filter(|_| !has_ended) })
}

/// Merges the streams. Only a part of a busy stream is read. Lines of other streams outside of that time range are left out: otherwise the
/// busy stream would seem to have been silent.
fn join(parts: Vec<StreamPart>, query: &Query) -> Window {
    let from = parts.iter().filter_map(|part| part.cut_before).max();
    let to = parts.iter().filter_map(|part| part.cut_after).min();
    let is_complete = |at: Timestamp| from.is_none_or(|from| at >= from) && to.is_none_or(|to| at <= to);
    // Lines of old logs have no times.
    let is_known = |at: Timestamp| query.at.is_none() || at.0 > 0;
    let lines = parts.into_iter().flat_map(|part| part.lines);
    let mut lines: Vec<Line> = lines.filter(|line| is_complete(line.at) && is_known(line.at)).collect();
    // The sort is stable, so the lines of one stream stay in their order.
    lines.sort_by_key(|line| line.at);

    let selected = query.at.and_then(|at| {
        let exact = lines.iter().position(|line| line.key == query.line);
        exact.or_else(|| lines.iter().position(|line| line.at >= at)).or(lines.len().checked_sub(1))
    });
    let end = lines.len().min(selected.map_or(usize::MAX, |selected| selected.max(MAX_LINES / 2) + MAX_LINES / 2));
    let start = end.saturating_sub(MAX_LINES);
    let position_of = |line: &Line| Position { at: line.at, line: line.key.clone() };
    let second = std::time::Duration::from_secs(1);
    let earlier = if start > 0 { Some(position_of(&lines[start])) } else { from.map(|from| Position { at: from, ..Position::default() }) };
    let later = if end < lines.len() {
        Some(position_of(&lines[end - 1]))
    } else {
        // If one second has more output than is read at once, the rest of that second is skipped.
        to.map(|to| Position { at: query.at.map_or(to, |at| to.max(at + second)), ..Position::default() })
    };
    lines.truncate(end);
    lines.drain(..start);
    Window { lines, selected: selected.map(|selected| selected - start), earlier, later, unreadable: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(source: usize, times: impl IntoIterator<Item = i64>) -> StreamPart {
        let line = |(number, at): (usize, i64)| Line { source, at: Timestamp(at), key: format!("{source}.{number}"), text: String::new() };
        StreamPart { lines: times.into_iter().enumerate().map(line).collect(), ..StreamPart::default() }
    }

    fn keys(window: &Window) -> Vec<&str> {
        window.lines.iter().map(|line| line.key.as_str()).collect()
    }

    #[test]
    fn lines_are_merged_where_all_streams_were_read() {
        let busy = || StreamPart { cut_before: Some(Timestamp(5)), cut_after: Some(Timestamp(7)), ..part(0, [5, 6, 7]) };
        let at = |at, line: &str| Query { at: Some(Timestamp(at)), line: line.to_owned(), ..Query::default() };
        let window = join(vec![busy(), part(1, [2, 6, 9])], &at(6, ""));
        assert_eq!((keys(&window), window.selected), (vec!["0.0", "0.1", "1.1", "0.2"], Some(1)));
        assert_eq!(window.earlier, Some(Position { at: Timestamp(5), line: String::new() }));
        assert_eq!(window.later.map(|later| later.at), Some(Timestamp(1_000_000_006)), "it moves on, also within a busy second");
        assert_eq!(join(vec![busy(), part(1, [2, 6, 9])], &at(6, "1.1")).selected, Some(2));

        let window = join(vec![part(0, [1, 3]), part(1, [0, 2])], &Query::default());
        assert_eq!((keys(&window), window.selected), (vec!["1.0", "0.0", "1.1", "0.1"], None));
        assert!(window.earlier.is_none() && window.later.is_none());
        let window = join(vec![part(0, [1, 3]), part(1, [0, 2])], &at(9, ""));
        assert_eq!((keys(&window), window.selected), (vec!["0.0", "1.1", "0.1"], Some(2)), "what has no time is left out");
        assert_eq!(join(Vec::new(), &at(9, "")).selected, None);
    }

    #[test]
    fn of_many_lines_those_around_the_wanted_one_are_shown() {
        let many = || vec![part(0, 1..=2000)];
        let window = |at: Option<i64>| join(many(), &Query { at: at.map(Timestamp), ..Query::default() });
        for (at, first, last) in [(None, 1501, 2000), (Some(1000), 750, 1249), (Some(3), 1, 500), (Some(1999), 1501, 2000)] {
            let window = window(at);
            let shown = (window.lines[0].at.0, window.lines[window.lines.len() - 1].at.0);
            assert_eq!(shown, (first, last), "{at:?}");
            assert_eq!(window.earlier.map(|position| position.at.0), (first > 1).then_some(first));
            assert_eq!(window.later.map(|position| position.at.0), (last < 2000).then_some(last));
            assert_eq!(window.selected.map(|selected| window.lines[selected].at.0), at);
        }
    }
}
