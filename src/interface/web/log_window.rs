//! The part of a job's logs around a time, from `/v1/logs`.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::components::encoded_segment;
use crate::page_context::PageContext;
use pannier_util::clock::Timestamp;
use pannier_wire::types::logs::{JobLogLine, LogPage};

const MAX_LINES: usize = 500;
const BUCKETS: usize = 48;

/// How long the nodes may take to send the lines, and to search for them.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Query<'a> {
    /// The parameters that select the lines, without their range.
    pub selection: String,
    pub is_search: bool,
    pub since: Timestamp,
    /// `None`: the newest lines.
    pub at: Option<Timestamp>,
    /// The id of a line that was written at `at`.
    pub line: &'a str,
}

#[derive(Default)]
pub struct Window {
    pub lines: Vec<JobLogLine>,
    /// Index of the requested line, or else of the first one from the requested time on.
    pub selected: Option<usize>,
    pub has_earlier: bool,
    pub has_later: bool,
    /// For a search: its matches in equal spans from `since` until now.
    pub counts: Vec<u64>,
    /// Why lines may be missing, as sentences.
    pub gaps: BTreeSet<String>,
}

pub async fn read(context: &PageContext, query: &Query<'_>) -> Window {
    let deadline = Instant::now() + if query.is_search { SEARCH_TIMEOUT } else { READ_TIMEOUT };
    let mut reader = Reader { context, query, deadline, window: Window::default() };
    let time = |name: &str, at: Timestamp| format!("&{name}={}", encoded_segment(&at.rfc3339()));
    let since = time("since", query.at.map_or(query.since, |at| at.min(query.since)));
    let line = Some(query.line).filter(|line| !line.is_empty());
    let (range, count) = match query.at {
        Some(at) if line.is_none() => (format!("{since}{}", time("until", at)), MAX_LINES / 2),
        Some(_) => (since.clone(), MAX_LINES / 2),
        None => (since.clone(), MAX_LINES),
    };
    let token = line.filter(|_| query.at.is_some()).unwrap_or_default();
    let (mut lines, has_earlier) = reader.lines(&format!("{range}&reverse=true"), token, count).await;
    lines.reverse();
    if let Some(at) = query.at {
        let after = lines.last().filter(|_| line.is_some()).map_or("", |line| &line.line.id);
        let (later, has_later) = reader.lines(&time("since", at), after, MAX_LINES - lines.len()).await;
        let selected = if later.is_empty() { lines.len().checked_sub(1) } else { Some(lines.len()) };
        (reader.window.selected, reader.window.has_later) = (selected, has_later);
        lines.extend(later);
    }
    if query.is_search
        && let Some(page) = reader.page(&format!("{}&buckets={BUCKETS}", time("since", query.since))).await
    {
        if !page.next_token.is_empty() {
            reader.window.gaps.insert("The chart counts only the first matches; a shorter range has all.".to_owned());
        }
        reader.window.counts = page.counts;
    }
    Window { lines, has_earlier, ..reader.window }
}

struct Reader<'a> {
    context: &'a PageContext,
    query: &'a Query<'a>,
    deadline: Instant,
    window: Window,
}

impl Reader<'_> {
    async fn page(&mut self, parameters: &str) -> Option<LogPage> {
        let (path, left) =
            (format!("/v1/logs?{}{parameters}", self.query.selection), self.deadline.saturating_duration_since(Instant::now()));
        let page: Result<LogPage, _> = self.context.get_within(left, &path).await;
        let gaps = &mut self.window.gaps;
        match &page {
            Ok(page) => {
                gaps.extend(page.missing_nodes.iter().map(|node| format!("Node {} {}.", node.name, node.reason)));
                gaps.extend((!page.dropped_until.is_empty()).then(|| "Older lines were deleted for lack of disk space.".to_owned()));
                gaps.extend((page.damaged_parts > 0).then(|| "A part of an archive is damaged.".to_owned()));
            }
            Err(error) => drop(gaps.insert(format!("The logs cannot be read: {}.", error.message))),
        }
        page.ok()
    }

    /// Up to `count` lines after `token`, and whether more may follow.
    async fn lines(&mut self, range: &str, token: &str, count: usize) -> (Vec<JobLogLine>, bool) {
        let (mut lines, mut token) = (Vec::new(), token.to_owned());
        // One more line shows that there is another page.
        while let Some(page) =
            self.page(&format!("{range}&per_page={}&next_token={}", count + 1 - lines.len(), encoded_segment(&token))).await
        {
            lines.extend(page.lines);
            token = page.next_token;
            if token.is_empty() || lines.len() > count {
                break;
            }
        }
        let has_more = lines.len() > count;
        lines.truncate(count);
        (lines, has_more)
    }
}
