//! Combines series: on a node those of tasks and groups, on a server those of nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{GroupBy, Key, Metric, Query};

/// Limit of the values in a response. As JSON they take about 2 MB.
const MAX_VALUES: usize = 200_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Response {
    pub series: Vec<Series>,
    /// Whether series were left out because of the size.
    pub is_truncated: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Series {
    pub key: Key,
    /// Only set by a server, for [`GroupBy::Node`].
    pub node: Box<str>,
    /// Each metric has one value for each point of the window.
    pub metrics: Metrics,
}

type Metrics = Vec<(Metric, Vec<Option<f32>>)>;

/// Collects the response to one query.
pub struct Merger<'a> {
    query: &'a Query,
    series: BTreeMap<(Key, Box<str>), Metrics>,
    values: usize,
    is_truncated: bool,
}

impl Series {
    /// Empty if the metric was not measured.
    pub fn values(&self, metric: Metric) -> &[Option<f32>] {
        self.metrics.iter().find(|(other, _)| *other == metric).map_or(&[], |(_, values)| values)
    }
}

impl<'a> Merger<'a> {
    pub fn new(query: &'a Query) -> Self {
        Self { query, series: BTreeMap::new(), values: 0, is_truncated: false }
    }

    /// Adds the response of a node.
    pub fn add_node(&mut self, node: &str, response: Response) {
        self.is_truncated |= response.is_truncated;
        let node = if self.query.by == GroupBy::Node { node } else { "" };
        for series in response.series {
            self.add(&series.key, node, series.metrics);
        }
    }

    pub(crate) fn add(&mut self, key: &Key, node: &str, mut metrics: Metrics) {
        let points = self.query.window.points as usize;
        metrics.retain(|(metric, values)| self.query.needs(*metric) && values.iter().any(Option::is_some));
        if metrics.is_empty() {
            return;
        }
        let key: (Key, Box<str>) = (key.grouped(self.query.by), node.into());
        if self.values >= MAX_VALUES && !self.series.contains_key(&key) {
            self.is_truncated = true;
            return;
        }
        let merged = self.series.entry(key).or_default();
        for (metric, values) in metrics {
            let position = merged.iter().position(|(other, _)| *other == metric).unwrap_or(merged.len());
            if position == merged.len() {
                merged.push((metric, vec![None; points]));
                self.values += points;
            }
            for (sum, value) in merged[position].1.iter_mut().zip(values) {
                *sum = value.map(|value| metric.combine(*sum, value)).or(*sum);
            }
        }
    }

    /// The response of a node.
    pub(crate) fn into_part(self) -> Response {
        let series = self.series.into_iter().map(|((key, node), metrics)| Series { key, node, metrics }).collect();
        Response { series, is_truncated: self.is_truncated }
    }

    /// The response of all nodes together.
    pub fn finish(self) -> Response {
        let query = self.query;
        let mut response = self.into_part();
        for series in &mut response.series {
            let requests = series.values(Metric::Requests).to_vec();
            for (_, values) in series.metrics.iter_mut().filter(|(metric, _)| metric.is_weighted()) {
                for (point, value) in values.iter_mut().enumerate() {
                    let weight = requests.get(point).copied().flatten().filter(|weight| *weight > 0.0);
                    *value = value.zip(weight).map(|(value, weight)| value / weight);
                }
            }
            series.metrics.retain(|(metric, _)| query.metrics.contains(metric));
        }
        response
    }
}

/// What a server has collected from the nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Collected {
    pub response: Response,
    /// The ids of the nodes whose parts are missing.
    pub missing: Vec<(u128, Absence)>,
    /// The number of nodes that may have a part, but were not asked.
    pub not_asked: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    Down,
    NoResponse,
    OlderRelease,
}
