//! Counts the lines that sinks lose when a log file is emptied or removed. All calls block.
//!
//! A file that is gone cannot be read. So the node counts the lines that wait for a sink in advance, and stores the numbers.
//!
//! The number is too low for lines that were both written and removed while the agent was down.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::live::{self, LOGS, LogFile, MAX_TIMES, Positions};
use super::{LogState, archiver, forwarder};
use crate::alloc_runner::AllocView;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::files::AllocFiles;
use pannier_logs::{Content, Extent, Header, Instance};
use pannier_model::AllocId;
use pannier_runtime::log_times;
use pannier_util::atomic_file::Durability;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// A file with more spans has old ones merged.
const MAX_SPANS: usize = 64;
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Losses {
    allocations: BTreeMap<AllocId, Counts>,
    /// The node itself removes their files.
    finished: BTreeSet<AllocId>,
}

#[derive(Default)]
struct Counts {
    files: Vec<CountedFile>,
    saved: Vec<CountedFile>,
    saved_at: Option<Instant>,
    /// The stream and the number of each file whose loss was counted.
    reported: BTreeSet<(String, u64)>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct CountedFile {
    stream: String,
    number: u64,
    size: u64,
    /// What a sink may still need.
    spans: Vec<Span>,
}

/// Lines that end at an offset, and the time of the last one.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    end: u64,
    last: Timestamp,
    lines: u64,
}

/// Tells which lines of an allocation exist only in its files, and may not have been sent.
struct Pending {
    instance: Instance,
    archived: Positions,
    oldest: Timestamp,
}

fn file_of(id: AllocId) -> String {
    format!("counts/{id}")
}

impl Losses {
    /// Reports what has gone since the last call, and counts the new lines. `held` are deleted files that will still be archived.
    pub fn update(&mut self, shared: &Shared, view: &AllocView, held: &[PathBuf]) {
        let id = view.assignment.allocation.id;
        let Some(pending) = Pending::of(shared, view) else { return };
        let Ok(listed) = live::list(shared, view) else { return };
        let root = root_of(shared, id);
        if self.finished.contains(&id) || !root.exists() {
            return;
        }
        let counts = self.allocations.entry(id).or_insert_with(|| Counts::load(&shared.logs, id));
        for mut file in std::mem::take(&mut counts.files) {
            let size = listed.iter().find(|log| file.is(log)).map(|log| log.size);
            if size >= Some(file.size) {
                counts.files.push(file);
                continue;
            }
            counts.saved_at = None;
            if held.contains(&file.path()) {
                continue;
            }
            // The archiver estimates the unseen lines of files that the rotation has deleted.
            let is_rotated = listed.iter().any(|log| log.displaces(&file.stream, file.number));
            if !is_rotated && counts.reported.insert((file.stream.clone(), file.number)) {
                file.add_unseen_lines(&root, &pending);
            }
            file.spans.retain(|span| Some(span.end) > size);
            pending.report(&shared.logs, &file);
        }
        for log in listed.iter().filter(|log| log.is_archived) {
            counts.file_mut(log).add_new_lines(log, &pending).or_log();
        }
        counts.save(&shared.logs, id);
    }

    /// Reports all lines that were not archived, before the allocation is removed.
    pub fn finish(&mut self, shared: &Shared, view: &AllocView) {
        let id = view.assignment.allocation.id;
        self.update(shared, view, &[]);
        let counts = self.allocations.remove(&id).unwrap_or_default();
        // Most allocations have none.
        let _ = std::fs::remove_file(shared.logs.directory.join(file_of(id)));
        let Some(pending) = Pending::of(shared, view) else { return };
        for file in &counts.files {
            pending.report(&shared.logs, file);
        }
        self.finished.retain(|other| root_of(shared, *other).exists());
        self.finished.insert(id);
    }

    /// How many of the `count` files before `log` have been reported.
    pub fn reported_before(&self, id: AllocId, log: &LogFile, count: u64) -> u64 {
        let Some(counts) = self.allocations.get(&id) else { return 0 };
        let first = (log.stream_name(), log.number.saturating_sub(count));
        counts.reported.range(first..(log.stream_name(), log.number)).count() as u64
    }
}

fn root_of(shared: &Shared, id: AllocId) -> PathBuf {
    AllocDir::new(&shared.config.alloc_root(), id).root().to_owned()
}

impl Counts {
    fn load(state: &LogState, id: AllocId) -> Self {
        let saved: Vec<CountedFile> = state.load(&file_of(id)).unwrap_or_default();
        Self { files: saved.clone(), saved, ..Self::default() }
    }

    fn save(&mut self, state: &LogState, id: AllocId) {
        if self.files == self.saved || self.saved_at.is_some_and(|time| time.elapsed() < SAVE_INTERVAL) {
            return;
        }
        state.save(&file_of(id), &self.files, Durability::Unsynced).or_log();
        self.saved.clone_from(&self.files);
        self.saved_at = Some(Instant::now());
    }

    fn file_mut(&mut self, log: &LogFile) -> &mut CountedFile {
        let index = self.files.iter().position(|file| file.is(log)).unwrap_or(self.files.len());
        if index == self.files.len() {
            self.files.push(CountedFile { stream: log.stream_name(), number: log.number, size: 0, spans: Vec::new() });
        }
        &mut self.files[index]
    }
}

impl CountedFile {
    fn is(&self, log: &LogFile) -> bool {
        self.number == log.number && self.stream == log.stream_name()
    }

    fn path(&self) -> PathBuf {
        Path::new(LOGS).join(format!("{}.{}", self.stream, self.number))
    }

    fn add(&mut self, span: Span) {
        if self.spans.len() >= MAX_SPANS {
            self.merge_old_spans();
        }
        self.spans.push(span);
    }

    /// A sink that lacks a part of a span loses all of it. So the new spans stay apart, because working sinks have got that far.
    fn merge_old_spans(&mut self) {
        let lines_of_pair = |first: &usize| self.spans[*first].lines + self.spans[first + 1].lines;
        let first = (0..MAX_SPANS / 2).min_by_key(lines_of_pair).expect("the range is not empty");
        let removed = self.spans.remove(first);
        self.spans[first].lines += removed.lines;
    }

    fn add_new_lines(&mut self, log: &LogFile, pending: &Pending) -> io::Result<()> {
        self.spans = self.spans.iter().copied().filter(|span| pending.has(self, span)).collect();
        let start = log.start(&pending.archived).unwrap_or(log.size).max(self.size);
        if start < log.size {
            let open = log.open()?;
            let notes = open.notes();
            let recent = notes.iter().find(|note| note.at >= pending.oldest).map_or(log.size, |note| note.offset);
            for range in open.ranges(start.max(recent)..log.size) {
                let (header, _) = open.record(&pending.instance, &range, &notes)?;
                self.add(Span { end: range.end, last: header.last(), lines: header.extent().map_or(0, |extent| extent.lines) });
                self.size = range.end;
            }
        }
        self.size = log.size;
        Ok(())
    }

    /// The hidden file with the times usually outlives its log. It shows each second with output, which counts as one line.
    fn add_unseen_lines(&mut self, root: &Path, pending: &Pending) {
        let Ok(times) = AllocFiles::new(root.to_owned()).open_at(&log_times::path_of(&self.path()), 0) else { return };
        let mut bytes = Vec::new();
        times.take(MAX_TIMES).read_to_end(&mut bytes).or_log();
        for note in log_times::parse(&bytes) {
            let span = Span { end: note.offset.saturating_add(1), last: note.at, lines: 1 };
            if note.offset >= self.size && pending.has(self, &span) {
                self.add(span);
            }
        }
    }
}

impl Pending {
    /// `None` without a sink.
    fn of(shared: &Shared, view: &AllocView) -> Option<Self> {
        let oldest = forwarder::oldest_position(&shared.logs)?;
        Some(Self {
            instance: live::instance(shared, view),
            archived: archiver::positions(&shared.logs, view.assignment.allocation.id),
            oldest,
        })
    }

    fn has(&self, file: &CountedFile, span: &Span) -> bool {
        span.last >= self.oldest && self.archived.get(&file.stream).is_none_or(|position| *position < (file.number, span.end))
    }

    fn report(&self, state: &LogState, file: &CountedFile) {
        for span in file.spans.iter().filter(|span| self.has(file, span)) {
            let content = Content::Output(Extent { last: span.last, ..Extent::default() });
            // A span without a line break is a part of a line.
            forwarder::count_removal(state, &Header { instance: self.instance.clone(), content }, span.lines.max(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_backlog_keeps_the_count_of_the_newest_lines_exact() {
        let mut file = CountedFile { stream: "web.stdout".to_owned(), number: 0, size: 0, spans: Vec::new() };
        for end in 1..=1000 {
            file.add(Span { end, last: Timestamp::default(), lines: 1 });
        }
        let lines_after = |offset: u64| file.spans.iter().filter(|span| span.end > offset).map(|span| span.lines).sum::<u64>();
        assert_eq!(file.spans.len(), MAX_SPANS);
        assert_eq!(lines_after(0), 1000);
        assert_eq!(lines_after(997), 3);
    }
}
