//! Makes one page from the chunks of a node. It reads them in the order of time, and stops when no further one can add to the page.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::num::NonZero;
use std::ops::Range;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use crate::query::{MAX_BYTES, MAX_RUNS};
use crate::{Chunk, Content, ContextLine, Extent, Key, Line, MAX_CONTEXT, MAX_LINES, Matcher, Page, Part, Query, Run, Stream};
use pannier_util::clock::Timestamp;

/// A page ends after the first time if it has a line, and after the second one in any case.
const EARLY_END: Duration = Duration::from_millis(100);
const LATEST_END: Duration = Duration::from_secs(2);

/// A search remembers the nearest chunks only. The next page has the others.
const MAX_PARTS: usize = 8192;
/// With this many chunks, it opens no further segment. So the time for a page does not grow with the archive.
const ENOUGH_PARTS: usize = 1024;
const MAX_THREADS: usize = 4;
/// How many chunks each thread reads before the results are merged.
const BATCH: usize = 4;
const MAX_BUCKETS: usize = 500;

/// Context comes from chunks that are at most this far outside the range of a page.
const CONTEXT_MARGIN: Duration = Duration::from_secs(60);

/// Allocation, task, stream, file and offset.
type Place = (String, String, Stream, u64, u64);

pub struct Search<'a> {
    query: &'a Query,
    matcher: Matcher,
    cancellation: CancellationToken,
    /// Each with the key at or after which its lines begin, in the direction of the query.
    parts: Vec<(Key, Part)>,
    /// The positions in `parts`.
    by_stream: OnceLock<BTreeMap<Place, usize>>,
    page: Page,
}

impl<'a> Search<'a> {
    pub fn new(query: &'a Query, matcher: Matcher) -> Self {
        Self {
            query,
            matcher,
            cancellation: CancellationToken::default(),
            parts: Vec::new(),
            by_stream: OnceLock::new(),
            page: Page::default(),
        }
    }

    /// Lets the search end early. Its page is then incomplete, and must not be used.
    #[must_use]
    pub fn until(self, cancellation: CancellationToken) -> Self {
        Self { cancellation, ..self }
    }

    pub fn query(&self) -> &'a Query {
        self.query
    }

    fn margin(&self) -> Duration {
        if self.query.context > 0 { CONTEXT_MARGIN } else { Duration::ZERO }
    }

    /// Files without a line from this time on need not be read.
    pub fn oldest(&self) -> Timestamp {
        self.query.after.as_ref().map_or(Timestamp(i64::MIN), |after| after.at - self.margin())
    }

    /// Whether a file whose lines begin at this time must be read.
    pub(crate) fn reaches(&self, first: Timestamp) -> bool {
        self.query.before.as_ref().is_none_or(|before| first <= before.at + self.margin())
    }

    /// Leaves the lines from `edge` on to the next page, if this one has enough chunks. Returns whether it does.
    pub(crate) fn ends_before(&mut self, edge: Timestamp) -> bool {
        let (query, distance) = (self.query, self.margin() + Duration::from_nanos(1));
        // A key without an allocation would say that the node has no further lines yet.
        let key = Key { allocation: "~".to_owned(), ..Key::of_time(if query.is_backward { edge + distance } else { edge - distance }) };
        let ends = self.parts.len() >= ENOUGH_PARTS && query.buckets == 0 && !query.wants_runs && self.is_progress(&key);
        if ends {
            self.page.end_at(query, key);
        }
        ends
    }

    pub fn note_damage(&mut self, places: usize) {
        self.page.damaged += places;
    }

    pub(crate) fn note_dropped(&mut self, until: Option<Timestamp>) {
        self.page.dropped_until = until.filter(|until| *until >= self.oldest());
    }

    pub fn add(&mut self, part: Part) {
        let (query, instance) = (self.query, &part.header.instance);
        match &part.header.content {
            _ if !query.selects(instance) => {}
            Content::Outcome(outcome) => {
                if query.wants_runs && self.reaches(instance.created) && outcome.ended.is_none_or(|ended| ended >= self.oldest()) {
                    self.page.runs.push(Run { instance: instance.clone(), outcome: outcome.clone() });
                }
                if self.page.runs.len() > 2 * MAX_RUNS {
                    self.page.settle(query);
                }
            }
            Content::Output(extent) => {
                let is_selected =
                    (query.task.is_empty() || query.task == extent.task) && query.stream.is_none_or(|own| own == extent.stream);
                if is_selected && query.limit + query.buckets > 0 && extent.last >= self.oldest() && self.reaches(extent.first) {
                    let (at, offset) = if query.is_backward { (extent.last, extent.end) } else { (extent.first, extent.start) };
                    self.parts.push((extent.key(instance, at, offset), part));
                }
                if self.parts.len().is_multiple_of(2 * MAX_PARTS) {
                    self.order_parts();
                }
            }
        }
    }

    /// Sorts the parts, and leaves the far ones to the next page.
    fn order_parts(&mut self) {
        let query = self.query;
        self.parts.sort_by(|(one, _), (other, _)| if query.is_backward { other.cmp(one) } else { one.cmp(other) });
        let kept = self.parts.partition_point(|(key, _)| !self.is_progress(key)) + MAX_PARTS;
        if let Some((key, _)) = self.parts.get(kept) {
            self.page.end_at(query, just_before(query, key));
            self.parts.truncate(kept);
        }
    }

    /// Whether a page that ends just before this key has come further than the previous one.
    fn is_progress(&self, key: &Key) -> bool {
        let start = if self.query.is_backward { &self.query.before } else { &self.query.after };
        start.as_ref().is_none_or(|start| self.query.precedes(start, &just_before(self.query, key)))
    }

    /// The page, and whether a file has gone since it was offered. Its lines may be in the archive now.
    pub fn finish(mut self) -> (Page, bool) {
        let (query, began) = (self.query, Instant::now());
        self.order_parts();
        let mut page = std::mem::take(&mut self.page);
        page.counts = vec![0; query.buckets.min(MAX_BUCKETS)];
        let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(MAX_THREADS);
        let (mut position, mut has_gone) = (0, false);
        while let Some((key, _)) =
            self.parts.get(position).filter(|(key, _)| page.next.as_ref().is_none_or(|next| !query.precedes(next, key)))
        {
            if self.cancellation.is_cancelled() {
                return (page, false);
            }
            let is_late = began.elapsed()
                > if page.lines.first().is_some_and(|line| query.precedes(&line.key, key)) { EARLY_END } else { LATEST_END };
            if is_late && self.is_progress(key) {
                page.end_at(query, just_before(query, key));
                break;
            }
            // A page that is full after few chunks should not wait for a batch.
            let count = if position < BATCH || page.next.is_some() { 1 } else { threads * BATCH };
            let batch = position..self.parts.len().min(position + count);
            position = batch.end;
            for result in self.scan_all(batch, threads) {
                match result {
                    Ok(found) => page.merge(query, found),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => has_gone = true,
                    Err(_) => page.damaged += 1,
                }
            }
            page.settle(query);
        }
        page.settle(query);
        let mut wanted: BTreeSet<&str> = page.lines.iter().map(|line| &*line.key.allocation).collect();
        let instances = self.parts.iter().map(|(_, part)| &part.header.instance);
        page.instances = instances.filter(|instance| wanted.remove(&*instance.allocation)).cloned().collect();
        (page, has_gone)
    }

    fn scan_all(&self, batch: Range<usize>, threads: usize) -> Vec<io::Result<Page>> {
        let share = |first: usize| batch.clone().skip(first).step_by(threads).map(|position| self.scan(position)).collect::<Vec<_>>();
        std::thread::scope(|scope| {
            let start = |first| std::thread::Builder::new().spawn_scoped(scope, move || share(first)).map_err(|_| first);
            let others: Vec<_> = (1..threads.min(batch.len())).map(start).collect();
            let mut results = share(0);
            for other in others {
                results.extend(other.map_or_else(share, |thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))));
            }
            results
        })
    }

    fn scan(&self, position: usize) -> io::Result<Page> {
        let (query, part, mut page) = (self.query, &self.parts[position].1, Page::default());
        let Some(extent) = part.header.extent() else { return Ok(page) };
        let chunk = (part.load)()?;
        let mut key = extent.key(&part.header.instance, Timestamp(0), 0);
        let mut found: Vec<_> =
            self.matcher.find(&chunk, &self.cancellation).into_iter().map(|line| (chunk.time_of(&line), line.start, line.end)).collect();
        found.retain(|(at, start, _)| {
            (key.at, key.offset) = (*at, chunk.start + *start as u64);
            query.after.as_ref().is_none_or(|after| key > *after) && query.before.as_ref().is_none_or(|before| key < *before)
        });
        if let (Some(after), Some(before), buckets @ 1..) = (&query.after, &query.before, query.buckets.min(MAX_BUCKETS)) {
            page.counts = vec![0; buckets];
            let span = before.at.since(after.at).as_nanos() + 1;
            found.iter().for_each(|(at, ..)| page.counts[(at.since(after.at).as_nanos() * buckets as u128 / span) as usize] += 1);
            return Ok(page);
        }
        found.sort_unstable();
        if query.is_backward {
            found.reverse();
        }
        let mut size = 0;
        for (at, start, end) in found {
            if self.cancellation.is_cancelled() {
                break;
            }
            let mut line = Line {
                key: Key { at, offset: chunk.start + start as u64, ..key.clone() },
                bytes: chunk.data[start..end].to_vec(),
                before: self.context(position, &chunk, start, false),
                after: self.context(position, &chunk, end, true),
            };
            line.before.reverse();
            size += line.bytes.len() + line.before.iter().chain(&line.after).map(|other| other.bytes.len()).sum::<usize>();
            page.lines.push(line);
            if page.lines.len() >= query.limit.min(MAX_LINES) || size >= MAX_BYTES {
                page.next = page.lines.last().map(|line| line.key.clone());
                break;
            }
        }
        Ok(page)
    }

    /// The lines after or before `edge` of a chunk, the nearest first. They continue in the neighbouring chunks.
    fn context(&self, mut position: usize, chunk: &Chunk, mut edge: usize, is_after: bool) -> Vec<ContextLine> {
        let (wanted, mut lines, mut size) = (self.query.context.min(MAX_CONTEXT), Vec::new(), 0);
        let mut neighbour: Option<Chunk> = None;
        while let Some(extent) = self.parts[position].1.header.extent().filter(|_| wanted > 0) {
            let chunk = neighbour.as_ref().unwrap_or(chunk);
            let ranges: Box<dyn Iterator<Item = Range<usize>>> =
                if is_after { Box::new(chunk.lines_from(edge)) } else { Box::new(chunk.lines_before(edge)) };
            for range in ranges {
                let bytes = &chunk.data[range.clone()];
                if lines.len() == wanted || size > MAX_BYTES / 2 || self.matcher.matches(bytes) {
                    return lines;
                }
                size += bytes.len();
                let offset = chunk.start + range.start as u64;
                lines.push(ContextLine { at: chunk.time_of(&range), file: extent.file, offset, bytes: bytes.to_vec() });
            }
            let border = if is_after { chunk.start + chunk.data.len() as u64 } else { chunk.start };
            let Some((next, other)) = self.neighbour(position, extent, is_after) else { break };
            let Ok(loaded) = (self.parts[next].1.load)() else { break };
            // Chunks may overlap.
            edge = match other.file == extent.file {
                true => (border.saturating_sub(loaded.start) as usize).min(loaded.data.len()),
                false => usize::from(!is_after) * loaded.data.len(),
            };
            (position, neighbour) = (next, Some(loaded));
        }
        lines
    }

    fn neighbour(&self, position: usize, extent: &Extent, is_after: bool) -> Option<(usize, &Extent)> {
        let place = |part: &Part, extent: &Extent| {
            (part.header.instance.allocation.clone(), extent.task.clone(), extent.stream, extent.file, extent.start)
        };
        let all = self.by_stream.get_or_init(|| {
            self.parts.iter().enumerate().filter_map(|(position, (_, part))| Some((place(part, part.header.extent()?), position))).collect()
        });
        let own = place(&self.parts[position].1, extent);
        let (other, &next) = if is_after { all.range(own.clone()..).nth(1) } else { all.range(..own.clone()).next_back() }?;
        let is_same_stream = (&other.0, &other.1, other.2) == (&own.0, &own.1, own.2);
        Some((next, self.parts[next].1.header.extent().filter(|_| is_same_stream)?))
    }
}

/// A key that precedes `key` on a page, and no line between the two.
fn just_before(query: &Query, key: &Key) -> Key {
    match key.offset.checked_sub(1) {
        _ if query.is_backward => Key { offset: key.offset + 1, ..key.clone() },
        Some(offset) => Key { offset, ..key.clone() },
        None if key.file > 0 => Key { file: key.file - 1, offset: u64::MAX, ..key.clone() },
        None if key.stream == Stream::Stderr => Key { stream: Stream::Stdout, file: u64::MAX, ..key.clone() },
        // Lines of the allocation's other tasks at the very same time come with the next page.
        None => Key { task: String::new(), ..key.clone() },
    }
}
