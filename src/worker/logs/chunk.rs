//! A piece of one log file, and what is known about the instance that wrote it.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::Key;
use pannier_util::clock::Timestamp;

/// The usual size of a chunk in bytes. It may have up to [`MAX_LINE`] more, to end with a whole line.
pub const CHUNK_SIZE: u64 = 1 << 20;

/// A longer line counts as several lines.
pub const MAX_LINE: usize = 64 << 10;

/// An allocation, as the archive remembers it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Instance {
    pub namespace: String,
    pub job: String,
    /// The job that has launched this one, if any.
    pub parent: String,
    pub version: u64,
    pub group: String,
    pub index: u32,
    pub allocation: String,
    pub node: String,
    pub node_name: String,
    pub created: Timestamp,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stream {
    #[default]
    Stdout,
    Stderr,
}

/// Describes a record of the archive, or a chunk of a task's own file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub instance: Instance,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Content {
    Output(Extent),
    Outcome(Outcome),
}

/// Where a chunk belongs. The offsets and times are bounds, which need not be tight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub task: String,
    pub stream: Stream,
    /// The number at the end of the log file's name.
    pub file: u64,
    pub start: u64,
    pub end: u64,
    pub first: Timestamp,
    pub last: Timestamp,
    /// Only known in the archive.
    pub lines: u64,
}

/// The state of an allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub status: String,
    pub ended: Option<Timestamp>,
    /// `None`: the task has not ended, or nobody has seen how.
    pub tasks: BTreeMap<String, Option<TaskEnd>>,
    /// The bytes that the files of each stream, such as `web.stdout`, had at the end of a run. Streams without a record are missing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stream_sizes: BTreeMap<String, u64>,
    /// The record of these sizes is damaged, so the streams cannot be checked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub are_sizes_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskEnd {
    pub exit_code: i32,
    pub signal: i32,
}

/// The data from `offset` in its file on was written at `at`, or less than a second later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Note {
    pub offset: u64,
    pub at: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// The offset of `data` in its file.
    pub start: u64,
    /// Ordered by offset. The first one also applies to the data before it.
    pub notes: Vec<Note>,
    pub data: Vec<u8>,
}

/// A header, with the way to its chunk.
pub struct Part {
    pub header: Header,
    pub load: Box<dyn Fn() -> io::Result<Chunk> + Send + Sync>,
}

impl Stream {
    pub const ALL: [Self; 2] = [Self::Stdout, Self::Stderr];

    pub fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|stream| stream.name() == name)
    }
}

impl Header {
    pub fn extent(&self) -> Option<&Extent> {
        match &self.content {
            Content::Output(extent) => Some(extent),
            Content::Outcome(_) => None,
        }
    }

    /// The oldest time in it.
    pub fn first(&self) -> Timestamp {
        self.extent().map_or(self.instance.created, |extent| extent.first)
    }

    /// The newest time in it.
    pub fn last(&self) -> Timestamp {
        match &self.content {
            Content::Output(extent) => extent.last,
            Content::Outcome(outcome) => outcome.ended.unwrap_or(self.instance.created),
        }
    }
}

impl Extent {
    pub(crate) fn key(&self, instance: &Instance, at: Timestamp, offset: u64) -> Key {
        Key { at, allocation: instance.allocation.clone(), task: self.task.clone(), stream: self.stream, file: self.file, offset }
    }
}

impl Chunk {
    /// The line that has the byte at `position`, with its line break. `from` is the beginning of that line or of an earlier one.
    pub(crate) fn line_at(&self, from: usize, position: usize) -> Range<usize> {
        let begin = memchr::memrchr(b'\n', &self.data[from..position]).map_or(from, |found| from + found + 1);
        let start = begin + (position - begin) / MAX_LINE * MAX_LINE;
        let limit = self.data.len().min(start + MAX_LINE);
        start..memchr::memchr(b'\n', &self.data[position..limit]).map_or(limit, |found| position + found + 1)
    }

    pub(crate) fn lines_from(&self, mut position: usize) -> impl Iterator<Item = Range<usize>> {
        std::iter::from_fn(move || {
            let line = (position < self.data.len()).then(|| self.line_at(position, position))?;
            position = line.end;
            Some(line)
        })
    }

    /// The lines that end at `position` or before, the last one first.
    pub(crate) fn lines_before(&self, mut position: usize) -> impl Iterator<Item = Range<usize>> {
        std::iter::from_fn(move || {
            let line = self.line_at(0, position.checked_sub(1)?);
            position = line.start;
            Some(line)
        })
    }

    /// A line has the time of its last byte. So a reader that has passed a time misses no line that is completed later.
    pub(crate) fn time_of(&self, line: &Range<usize>) -> Timestamp {
        let last = self.start + line.end as u64 - 1;
        let position = self.notes.partition_point(|note| note.offset <= last).saturating_sub(1);
        self.notes.get(position).map(|note| note.at).unwrap_or_default()
    }

    /// Leaves out the data before this offset of its file.
    pub fn skip_to(&mut self, offset: u64) {
        let skipped = (offset.saturating_sub(self.start) as usize).min(self.data.len());
        self.data.drain(..skipped);
        self.start += skipped as u64;
        self.notes.drain(..self.notes.partition_point(|note| note.offset <= offset).saturating_sub(1));
    }

    /// The exact extent of this chunk of a file.
    pub fn extent(&self, task: &str, stream: Stream, file: u64) -> Extent {
        let times = || self.notes.iter().map(|note| note.at);
        Extent {
            task: task.to_owned(),
            stream,
            file,
            start: self.start,
            end: self.start + self.data.len() as u64,
            first: times().min().unwrap_or_default(),
            last: times().max().unwrap_or_default(),
            lines: memchr::memchr_iter(b'\n', &self.data).count() as u64,
        }
    }
}
