//! `GET /v1/history`: measurements of the last eight days.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use pannier_history::{GroupBy, Metric};
use pannier_util::{go_duration, percent};

/// The parameters of the route. An empty text means that the parameter is not set.
///
/// With `job` or `allocation`, or grouped by job, group, task or allocation, the result is about workloads, and has only those that the
/// caller may read. Otherwise it is about the machines, and needs `node:read`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistoryRequest {
    /// `*`: all namespaces.
    pub namespace: String,
    pub job: String,
    pub group: String,
    /// A whole id. Single allocations have processor and memory, for the last hour.
    pub allocation: String,
    /// A whole id. Only this node is asked.
    pub node_id: String,
    pub by: GroupBy,
    /// Empty: all.
    pub metrics: Vec<Metric>,
    /// Up to now. Zero: an hour.
    pub range: Duration,
    /// It is rounded up to what nodes keep: 10 s for an hour, 5 min for a day, 1 h for eight days. Zero: at most 120 points.
    pub step: Duration,
}

impl HistoryRequest {
    /// The parameters that are set, without the namespace.
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let text = |time: Duration| if time.is_zero() { String::new() } else { go_duration::format(time) };
        let metrics: Vec<&str> = self.metrics.iter().map(|metric| metric.name()).collect();
        let mut parameters = vec![
            ("job", self.job.clone()),
            ("group", self.group.clone()),
            ("allocation", self.allocation.clone()),
            ("node_id", self.node_id.clone()),
            ("by", self.by.name().to_owned()),
            ("metrics", metrics.join(",")),
            ("range", text(self.range)),
            ("step", text(self.step)),
        ];
        parameters.retain(|(_, value)| !value.is_empty());
        parameters
    }

    /// The encoded path and query. A page calls `context.get::<History>(&request.path())`.
    pub fn path(&self) -> String {
        let namespace = if self.namespace.is_empty() { "default" } else { &self.namespace };
        let mut path = format!("/v1/history?namespace={}", percent::encode(namespace));
        for (name, value) in self.parameters() {
            let _ = write!(path, "&{name}={}", percent::encode(&value));
        }
        path
    }
}

/// Measurements at regular times.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct History {
    /// The start of the first step, as Unix time in seconds. The last step contains the present.
    pub start: i64,
    /// In seconds.
    pub step: u32,
    /// The number of values of each metric.
    pub points: u32,
    /// One for each value of `by`. Empty if nothing was measured.
    pub series: Vec<HistorySeries>,
    /// Nodes whose measurements are missing from the series.
    pub missing_nodes: Vec<MissingNode>,
    /// The number of nodes that were left out, because one request asks a limited number.
    pub nodes_not_asked: u32,
    /// Whether series were left out because of the size of the response.
    pub truncated: bool,
}

/// The measurements of one subject. Only the names that `by` selects are set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HistorySeries {
    pub namespace: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub group: String,
    pub task: String,
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The values by the name of the metric, oldest first; null where nothing was measured. Metrics without any value are left out.
    pub metrics: BTreeMap<String, Vec<Option<f32>>>,
}

/// A node that did not send its measurements.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MissingNode {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// Continues a sentence that begins with the name, such as "is down".
    pub reason: String,
}

impl History {
    /// The values of the first series, which is the only one without `by`.
    pub fn values(&self, metric: Metric) -> &[Option<f32>] {
        self.series.first().map_or(&[], |series| series.values(metric))
    }

    /// A sentence that says what the series lack. `None` if they are complete.
    pub fn gaps(&self) -> Option<String> {
        const NAMED: usize = 3;
        let mut parts: Vec<String> = self.missing_nodes.iter().take(NAMED).map(|node| format!("{} {}", node.name, node.reason)).collect();
        if self.missing_nodes.len() > NAMED {
            parts.push(format!("{} more did not answer", self.missing_nodes.len() - NAMED));
        }
        if self.nodes_not_asked > 0 {
            parts.push(format!("{} of the nodes were not asked", self.nodes_not_asked));
        }
        if self.truncated {
            parts.push("there are too many series".to_owned());
        }
        (!parts.is_empty()).then(|| format!("Some measurements are missing: {}.", parts.join(", ")))
    }
}

impl HistorySeries {
    /// Empty if the metric was not measured.
    pub fn values(&self, metric: Metric) -> &[Option<f32>] {
        self.metrics.get(metric.name()).map_or(&[], Vec::as_slice)
    }

    /// The value of the last step.
    pub fn latest(&self, metric: Metric) -> Option<f32> {
        *self.values(metric).last()?
    }
}
