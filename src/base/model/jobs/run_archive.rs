//! The rows for the files that servers keep outside of the replicated state, and queries for the records of runs.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::run::{RunRecord, RunSpec, RunStatus};
use crate::{JobKey, Text};
use pannier_util::clock::Timestamp;
use pannier_util::file_id::HashedFile;

/// An uploaded input file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredInput {
    pub namespace: Text,
    pub file: HashedFile,
    /// When it was last uploaded, or when the last run that named it was archived.
    pub used_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}

/// A file with records of runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSegment {
    /// A later segment has a higher number.
    pub number: u64,
    pub file: HashedFile,
    pub last_finished_at: Timestamp,
    pub ranges: Vec<RunRange>,
    pub create_index: u64,
    pub modify_index: u64,
}

/// Describes records with similar ids in a segment, so that most queries need not open it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRange {
    pub namespace: Text,
    pub parent_id: Option<Text>,
    pub first: RunCursor,
    pub last: RunCursor,
    pub batches: BTreeSet<Text>,
    pub statuses: BTreeSet<RunStatus>,
    pub records: u32,
    /// The lowest and the highest `start_index`. `None` if it was written below format level 18.
    #[serde(default)]
    pub start_indexes: Option<(u64, u64)>,
}

/// The position of a run in the lists of its namespace. It stays the same when the record is archived.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunCursor {
    pub id: Text,
    pub start_index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOrder {
    /// Ascending by id, then by `start_index`.
    ById,
    /// Descending by `start_index`, then by id. The ids of one request ascend.
    NewestFirst,
}

/// Of two positions in the same [`RunOrder`], the one with the smaller key comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunSortKey {
    ById(RunCursor),
    NewestFirst(Reverse<(u64, Text)>),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token is not from a list of runs")]
pub struct InvalidCursor;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunQuery {
    pub namespace: Text,
    /// The id of the run or of its parent.
    pub job: Option<Text>,
    pub batch: Option<Text>,
    pub status: Option<RunStatus>,
    /// The first position of the page.
    pub cursor: Option<RunCursor>,
    pub limit: usize,
    /// The beginning of the id.
    pub prefix: Text,
    pub order: RunOrder,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunPage {
    /// In the order of the query.
    pub records: Vec<RunRecord>,
    /// `None` on the last page. Other pages may also have fewer records than the limit.
    pub next: Option<RunCursor>,
    /// The number of records that may belong to this page, but whose segments no reachable server has.
    pub unreadable: u64,
}

impl RunCursor {
    pub fn of(record: &RunRecord) -> Self {
        Self { id: record.key.id.clone(), start_index: record.start_index }
    }
}

impl fmt::Display for RunCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.start_index, self.id)
    }
}

impl FromStr for RunCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let (index, id) = text.split_once('.').ok_or(InvalidCursor)?;
        Ok(Self { id: id.into(), start_index: index.parse().map_err(|_| InvalidCursor)? })
    }
}

impl RunOrder {
    pub fn key(self, position: RunCursor) -> RunSortKey {
        match self {
            Self::ById => RunSortKey::ById(position),
            Self::NewestFirst => RunSortKey::NewestFirst(Reverse((position.start_index, position.id))),
        }
    }
}

impl From<RunSortKey> for RunCursor {
    fn from(key: RunSortKey) -> Self {
        match key {
            RunSortKey::ById(position) => position,
            RunSortKey::NewestFirst(Reverse((start_index, id))) => Self { id, start_index },
        }
    }
}

impl RunRange {
    /// No record comes before the first key, or after the second.
    pub fn bounds(&self, order: RunOrder, segment: &RunSegment) -> (RunSortKey, RunSortKey) {
        if order == RunOrder::ById {
            return (order.key(self.first.clone()), order.key(self.last.clone()));
        }
        // A run begins before it is archived.
        let (lowest, highest) = self.start_indexes.unwrap_or((0, segment.create_index));
        let newest = RunCursor { id: self.last.id.clone(), start_index: highest };
        let oldest = RunCursor { id: self.first.id.clone(), start_index: lowest };
        (order.key(newest), order.key(oldest))
    }

    pub fn may_contain(&self, key: &JobKey) -> bool {
        self.namespace == key.namespace && self.spans(&key.id)
    }

    fn spans(&self, id: &Text) -> bool {
        self.first.id <= *id && *id <= self.last.id
    }

    fn may_have_prefix(&self, prefix: &Text) -> bool {
        self.spans(prefix) || self.first.id.starts_with(&**prefix)
    }
}

impl RunQuery {
    /// The first page of all runs of a namespace.
    pub fn new(namespace: impl Into<Text>) -> Self {
        Self {
            namespace: namespace.into(),
            job: None,
            batch: None,
            status: None,
            cursor: None,
            limit: 1000,
            prefix: Text::default(),
            order: RunOrder::ById,
        }
    }

    /// The part of [`Self::matches`] that needs no record.
    pub fn matches_origin(&self, key: &JobKey, parent_id: Option<&Text>, spec: Option<&RunSpec>) -> bool {
        let batch = spec.and_then(|spec| spec.batch.as_ref()).map(|item| &item.batch);
        key.namespace == self.namespace
            && key.id.starts_with(&*self.prefix)
            && self.job.as_ref().is_none_or(|job| *job == key.id || Some(job) == parent_id)
            && self.batch.as_ref().is_none_or(|wanted| Some(wanted) == batch)
    }

    pub fn matches(&self, record: &RunRecord) -> bool {
        self.matches_origin(&record.key, record.parent_id.as_ref(), Some(&record.spec))
            && self.status.is_none_or(|status| status == record.status)
            && self.has_reached(&self.order.key(RunCursor::of(record)))
    }

    pub fn may_match_in(&self, range: &RunRange, segment: &RunSegment) -> bool {
        self.may_match_on_any_page(range) && self.has_reached(&range.bounds(self.order, segment).1)
    }

    fn may_match_on_any_page(&self, range: &RunRange) -> bool {
        range.namespace == self.namespace
            && range.may_have_prefix(&self.prefix)
            && self.job.as_ref().is_none_or(|job| range.spans(job) || Some(job) == range.parent_id.as_ref())
            && self.batch.as_ref().is_none_or(|batch| range.batches.contains(batch))
            && self.status.is_none_or(|status| range.statuses.contains(&status))
    }

    /// Whether the position does not belong to an earlier page.
    fn has_reached(&self, position: &RunSortKey) -> bool {
        self.cursor.as_ref().is_none_or(|cursor| self.order.key(cursor.clone()) <= *position)
    }
}
