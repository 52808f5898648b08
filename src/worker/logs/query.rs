//! What a server asks a node, and what it gets. Both are JSON.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Header, Instance, Outcome, Stream};
use pannier_util::clock::Timestamp;

/// Limits of a page.
pub const MAX_LINES: usize = 10_000;
pub const MAX_CONTEXT: usize = 1000;
pub(crate) const MAX_BYTES: usize = 2 << 20;
/// The most runs that one page lists.
pub(crate) const MAX_RUNS: usize = 1000;

/// Identifies and orders a line. A key with only a time is before all lines of that time.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub at: Timestamp,
    pub allocation: String,
    pub task: String,
    pub stream: Stream,
    pub file: u64,
    pub offset: u64,
}

/// An empty text or list selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    pub namespace: String,
    /// With its runs. It needs a namespace.
    pub job: String,
    /// The beginning of its id.
    pub allocation: String,
    pub groups: Vec<String>,
    pub task: String,
    pub stream: Option<Stream>,
    /// Its name, or the beginning of its id.
    pub node: String,
    pub version: Option<u64>,
    /// Only allocations that were created after this time. Nodes before 0.17 ignore it.
    pub created_after: Option<Timestamp>,
    /// Only lines between these keys, which are excluded.
    pub after: Option<Key>,
    pub before: Option<Key>,
    /// A regular expression.
    pub pattern: String,
    pub ignores_case: bool,
    /// Paths in lines of JSON, with their values.
    pub fields: Vec<(String, String)>,
    pub context: usize,
    /// The page begins with the newest line.
    pub is_backward: bool,
    /// 0: no lines.
    pub limit: usize,
    /// Only lines before which no other line can appear later.
    pub follows: bool,
    /// Instead of lines, the number of matches in this many equal spans between `after` and `before`.
    pub buckets: usize,
    pub wants_runs: bool,
    /// Only runs before this key; see [`Page::next_runs`]. Nodes before 0.17 ignore it.
    pub runs_before: Option<Key>,
    /// The beginnings of the ids of the nodes that are asked, too. Their copies count only for lines. `None`: no copies.
    pub live_nodes: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Page {
    /// In the direction of the query.
    pub lines: Vec<Line>,
    /// Those of the lines.
    pub instances: Vec<Instance>,
    /// The page is complete up to this key, and more may follow. `None`: it is complete.
    pub next: Option<Key>,
    pub counts: Vec<u64>,
    pub runs: Vec<Run>,
    /// How many parts of the archive could not be read.
    pub damaged: usize,
    /// Lines of the range up to this time were deleted for lack of disk space.
    pub dropped_until: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub key: Key,
    /// With its line break.
    #[serde(with = "as_base64")]
    pub bytes: Vec<u8>,
    /// The lines around it in its stream, oldest first, up to the neighbouring matches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<ContextLine>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<ContextLine>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContextLine {
    pub at: Timestamp,
    pub file: u64,
    pub offset: u64,
    #[serde(with = "as_base64")]
    pub bytes: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub instance: Instance,
    pub outcome: Outcome,
}

impl Key {
    pub fn of_time(at: Timestamp) -> Self {
        Self { at, ..Self::default() }
    }
}

/// The task comes last, because its name may have any character.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, allocation, task, stream, file, offset } = self;
        write!(f, "{}.{allocation}.{}.{file}.{offset}.{task}", at.0, stream.name())
    }
}

impl FromStr for Key {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let [at, allocation, stream, file, offset, task] = text.splitn(6, '.').collect::<Vec<_>>()[..] else { return Err(()) };
        Ok(Self {
            at: Timestamp(at.parse().map_err(drop)?),
            allocation: allocation.to_owned(),
            task: task.to_owned(),
            stream: Stream::from_name(stream).ok_or(())?,
            file: file.parse().map_err(drop)?,
            offset: offset.parse().map_err(drop)?,
        })
    }
}

/// Whether the instance belongs to the job, or to a run that the job has launched, also by way of another run.
pub(crate) fn is_of_job(instance: &Instance, job: &str) -> bool {
    let is_launched = |rest: &str| rest.is_empty() || rest.starts_with("/dispatch-");
    instance.job == job || (!instance.parent.is_empty() && instance.parent.strip_prefix(job).is_some_and(is_launched))
}

impl Query {
    /// Whether its pages are pages of runs, and not of lines.
    pub fn lists_only_runs(&self) -> bool {
        self.wants_runs && self.limit == 0 && self.buckets == 0 && !self.follows
    }

    pub fn selects(&self, instance: &Instance) -> bool {
        (self.namespace.is_empty() || self.namespace == instance.namespace)
            && (self.job.is_empty() || is_of_job(instance, &self.job))
            && instance.allocation.starts_with(&self.allocation)
            && (self.groups.is_empty() || self.groups.contains(&instance.group))
            && (instance.node.starts_with(&self.node) || instance.node_name == self.node)
            && self.version.is_none_or(|version| version == instance.version)
            && self.created_after.is_none_or(|time| instance.created > time)
    }

    /// A node that is back after a power cut may have lost lines that its copies have. Only lines can be told from their duplicates.
    pub(crate) fn wants_copy(&self, header: &Header) -> bool {
        let is_lines = header.extent().is_some() && self.buckets == 0;
        self.live_nodes.as_ref().is_some_and(|live| is_lines || !live.iter().any(|id| header.instance.node.starts_with(id)))
    }

    /// Whether `one` comes before `other` on a page.
    pub fn precedes(&self, one: &Key, other: &Key) -> bool {
        if self.is_backward { one > other } else { one < other }
    }
}

impl Line {
    fn size(&self) -> usize {
        const OVERHEAD: usize = 100;
        self.bytes.len() + OVERHEAD + self.before.iter().chain(&self.after).map(|line| line.bytes.len() + OVERHEAD).sum::<usize>()
    }
}

impl Page {
    /// The key at which the next page of runs begins, if this one is full. The page must be settled.
    pub fn next_runs(&self) -> Option<Key> {
        let last = &self.runs.get(MAX_RUNS - 1)?.instance;
        Some(Key { allocation: last.allocation.clone(), ..Key::of_time(last.created) })
    }

    /// Ends the page at `key`, unless it ends earlier.
    pub fn end_at(&mut self, query: &Query, key: Key) {
        if self.next.as_ref().is_none_or(|next| query.precedes(&key, next)) {
            self.next = Some(key);
        }
    }

    /// Orders the lines, and drops duplicates and what is beyond the page's end or its limits.
    pub fn settle(&mut self, query: &Query) {
        self.lines.sort_by(|one, other| if query.is_backward { other.key.cmp(&one.key) } else { one.key.cmp(&other.key) });
        self.lines.dedup_by(|one, other| one.key == other.key);
        let mut size = 0;
        let is_filling = |(count, line): (usize, &Line)| {
            size += line.size();
            count + 1 >= query.limit || size >= MAX_BYTES
        };
        if let Some(last) = self.lines.iter().enumerate().position(is_filling) {
            self.end_at(query, self.lines[last].key.clone());
        }
        if let Some(next) = &self.next {
            self.lines.truncate(self.lines.partition_point(|line| !query.precedes(next, &line.key)));
        }
        if let Some(before) = &query.runs_before {
            self.runs.retain(|run| (run.instance.created, &run.instance.allocation) < (before.at, &before.allocation));
        }
        // An allocation that has ended comes before an earlier record of it.
        self.runs.sort_by(|one, other| {
            let order = |run: &Run| (run.instance.created, run.instance.allocation.clone(), run.outcome.ended);
            order(other).cmp(&order(one))
        });
        self.runs.dedup_by(|one, other| one.instance.allocation == other.instance.allocation);
        self.runs.truncate(MAX_RUNS);
    }

    /// Adds the page of another node. [`Self::settle`] must follow.
    pub fn merge(&mut self, query: &Query, other: Self) {
        self.lines.extend(other.lines);
        self.instances.extend(other.instances);
        self.runs.extend(other.runs);
        self.damaged += other.damaged;
        self.dropped_until = self.dropped_until.max(other.dropped_until);
        self.counts.resize(self.counts.len().max(other.counts.len()), 0);
        self.counts.iter_mut().zip(other.counts).for_each(|(sum, count)| *sum += count);
        other.next.into_iter().for_each(|next| self.end_at(query, next));
    }
}

mod as_base64 {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        STANDARD.decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}
