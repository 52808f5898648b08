//! What a server asks a node for.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{INTERVAL, Metric, TIERS};

/// Without a step, a window has at most this many points.
const USUAL_POINTS: u32 = 120;
/// The longest tier has this many slots.
const MAX_POINTS: u32 = TIERS[0].slots as u32;

/// Names a series. The machine's has no names, that of a group has no task, and that of an allocation has no task either.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub namespace: Box<str>,
    pub job: Box<str>,
    pub group: Box<str>,
    pub task: Box<str>,
    pub allocation: Box<str>,
}

/// The series that a query reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    Machine,
    /// With their tasks. Runs of a periodic or parameterized job count as that job.
    Groups,
    /// They have processor and memory, for an hour.
    Allocations,
}

/// The result has one series for each of these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupBy {
    #[default]
    Total,
    Node,
    Job,
    Group,
    Task,
    Allocation,
}

/// Steps of equal length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Unix time in seconds; a multiple of `step`.
    pub start: i64,
    /// In seconds.
    pub step: u32,
    pub points: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub source: Source,
    /// An empty name matches all.
    pub filter: Key,
    pub by: GroupBy,
    pub metrics: Vec<Metric>,
    pub window: Window,
}

impl Key {
    pub(crate) fn source(&self) -> Source {
        match (self.job.is_empty(), self.allocation.is_empty()) {
            (true, _) => Source::Machine,
            (false, true) => Source::Groups,
            (false, false) => Source::Allocations,
        }
    }

    pub(crate) fn names(&self) -> [&str; 5] {
        [&self.namespace, &self.job, &self.group, &self.task, &self.allocation]
    }

    /// The key of the series that this one is a part of.
    pub(crate) fn grouped(&self, by: GroupBy) -> Self {
        match by {
            GroupBy::Total | GroupBy::Node => Self::default(),
            GroupBy::Job => Self { namespace: self.namespace.clone(), job: self.job.clone(), ..Self::default() },
            GroupBy::Group => Self { task: Box::default(), allocation: Box::default(), ..self.clone() },
            GroupBy::Task | GroupBy::Allocation => self.clone(),
        }
    }
}

impl GroupBy {
    pub const ALL: [Self; 6] = [Self::Total, Self::Node, Self::Job, Self::Group, Self::Task, Self::Allocation];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Total => "total",
            Self::Node => "node",
            Self::Job => "job",
            Self::Group => "group",
            Self::Task => "task",
            Self::Allocation => "allocation",
        }
    }
}

impl Window {
    /// The longest range.
    pub const MAX_RANGE: Duration = Duration::from_secs(TIERS[2].seconds as u64 * TIERS[2].slots as u64);

    /// The steps that cover `range`, the last of which contains `now`. `step` is rounded up to what is kept for that range; zero selects
    /// a step that suits a chart.
    pub fn ending_at(now: i64, range: Duration, step: Duration) -> Self {
        let seconds = |time: Duration| time.min(Self::MAX_RANGE).as_secs() as u32;
        let range = seconds(range).max(1);
        let finest = TIERS.into_iter().find(|tier| tier.span() >= range).unwrap_or(TIERS[2]);
        let wanted = if step.is_zero() { range.div_ceil(USUAL_POINTS) } else { seconds(step).max(1) };
        let step = wanted.next_multiple_of(finest.seconds);
        let points = range.div_ceil(step);
        Self { start: (now.div_euclid(step.into()) + 1 - i64::from(points)) * i64::from(step), step, points }
    }

    pub(crate) fn is_valid(self) -> bool {
        self.step > 0 && self.step.is_multiple_of(INTERVAL) && self.points <= MAX_POINTS
    }

    /// The coarsest tier of which each slot lies within one step.
    pub(crate) fn tier(self) -> usize {
        TIERS.iter().rposition(|tier| self.step.is_multiple_of(tier.seconds)).unwrap_or(0)
    }

    /// The step that contains a time.
    pub(crate) fn point_at(self, time: i64) -> Option<usize> {
        let point = u64::try_from(time.checked_sub(self.start)?).ok()? / u64::from(self.step);
        (point < u64::from(self.points)).then_some(point as usize)
    }
}

impl Query {
    pub(crate) fn selects(&self, key: &Key) -> bool {
        key.source() == self.source
            && !(self.by == GroupBy::Task && key.task.is_empty())
            && self.filter.names().into_iter().zip(key.names()).all(|(wanted, name)| wanted.is_empty() || wanted == name)
    }

    /// Whether a node sends this metric. Weighted ones cannot be combined without the requests.
    pub(crate) fn needs(&self, metric: Metric) -> bool {
        self.metrics.contains(&metric) || (metric == Metric::Requests && self.metrics.iter().any(|other| other.is_weighted()))
    }
}
