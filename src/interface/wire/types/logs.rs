//! `/v1/logs`: the logs of a job's instances during the last eight days, and the cluster's settings for them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::history::MissingNode;
use pannier_util::clock::Timestamp;

/// Parses a time in RFC 3339, in UTC without a zone, or in Unix seconds, or a duration before `now` such as `2d`.
pub fn parse_time(text: &str, now: Timestamp) -> Option<Timestamp> {
    let in_utc = || {
        let text = text.replacen(' ', "T", 1);
        ["Z", ":00Z", "T00:00:00Z"].into_iter().find_map(|end| Timestamp::from_rfc3339(&format!("{text}{end}")))
    };
    let unix = || text.parse::<f64>().ok().filter(|seconds| (1e8..9e9).contains(seconds)).map(|seconds| Timestamp((seconds * 1e9) as i64));
    let ago = || crate::days::parse(text).map(|duration| now - duration.min(now.since(Timestamp(0))));
    ago().or_else(|| Timestamp::from_rfc3339(text)).or_else(in_utc).or_else(unix)
}

/// One page of lines.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LogPage {
    /// The oldest first, or with `reverse`, the newest.
    pub lines: Vec<JobLogLine>,
    /// Pass it as `next_token` for the next page. Empty on the last one. A page may have no lines and still be followed by others.
    pub next_token: String,
    /// With `follow`: whether all lines up to now were sent, so that the next request should wait a moment.
    pub caught_up: bool,
    /// With `buckets`: the number of matching lines in each span.
    pub counts: Vec<u64>,
    /// With `runs`: the newest thousand instances.
    pub runs: Vec<LogRun>,
    /// Nodes whose lines are missing, except for those that were copied to another node.
    pub missing_nodes: Vec<MissingNode>,
    /// How many parts of the nodes' archives cannot be read.
    pub damaged_parts: u64,
    /// RFC 3339. Lines of the range up to this time were deleted for lack of disk space. Empty if none were.
    pub dropped_until: String,
}

/// The instance that has written a line.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LogOrigin {
    pub namespace: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub job_version: u64,
    pub group: String,
    pub index: u32,
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
}

/// A line with its origin.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobLogLine {
    #[serde(flatten)]
    pub line: LogText,
    #[serde(flatten)]
    pub origin: LogOrigin,
    pub task: String,
    /// `stdout` or `stderr`.
    pub stream: String,
    /// With `context`: the lines around it in its stream, oldest first, up to the neighbouring matches.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<LogText>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<LogText>,
}

/// What a task has written.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LogText {
    /// Identifies the line. As `next_token`, it selects the lines that follow.
    #[serde(rename = "ID")]
    pub id: String,
    /// RFC 3339. The line was written at this time or up to a second later.
    pub time: String,
    /// Without the line break and without control sequences for terminals.
    pub text: String,
    /// With `raw`, in the place of `Text`: the exact bytes, in Base64.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    #[serde(with = "super::base64_bytes", skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<u8>,
}

/// An instance and how it has ended.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LogRun {
    #[serde(flatten)]
    pub origin: LogOrigin,
    pub client_status: String,
    /// In Unix nanoseconds, like the next one.
    pub create_time: i64,
    /// 0 if it has not ended.
    pub end_time: i64,
    /// By task. A signal counts as 128 plus its number. Null if the task has not ended, or nobody has seen how.
    pub exit_codes: BTreeMap<String, Option<i32>>,
}

/// The result of `DELETE /v1/logs`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LogDeletion {
    /// These nodes may still have logs of the job.
    pub missing_nodes: Vec<MissingNode>,
}

/// Where logs go besides the archive of their node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LogSettings {
    /// Whether each node sends its new lines to a second one.
    pub copies: bool,
    pub copy_error: String,
    pub sinks: Vec<LogSink>,
}

/// The body of `PUT /v1/logs/copies`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LogCopiesRequest {
    pub enabled: bool,
}

/// A receiver of logs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LogSink {
    pub name: String,
    /// Without secrets.
    pub address: String,
    /// Empty: all.
    pub namespace: String,
    /// Why a node cannot deliver at the moment.
    pub error: String,
    /// About how many lines the receiver will never get.
    pub dropped: u64,
}

/// The body of `PUT /v1/logs/sink/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["URL"])))]
pub struct LogSinkRequest {
    /// `https://` or `http://` with the path for OTLP, `syslog+tls://HOST[:PORT]` or `syslog://HOST[:PORT]`.
    #[serde(rename = "URL")]
    pub url: String,
    /// For OTLP.
    pub headers: BTreeMap<String, String>,
    /// Certificates in PEM that are trusted in the place of those of the system.
    #[serde(rename = "CA")]
    pub ca: String,
    /// Only the logs of this namespace.
    pub namespace: String,
    /// A sink with this name may exist. Lines that wait for it go to the new receiver.
    pub replace: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_absolute_or_before_now() {
        let now = Timestamp::from_rfc3339("2026-03-03T08:30:00Z").unwrap();
        for text in ["2d", "48h", "2026-03-01T09:30:00+01:00", "2026-03-01T08:30:00", "2026-03-01 08:30", "1772353800"] {
            assert_eq!(parse_time(text, now).map(Timestamp::rfc3339).as_deref(), Some("2026-03-01T08:30:00Z"), "{text}");
        }
        assert_eq!(["yesterday", "5", ""].map(|text| parse_time(text, now)), [None; 3]);
    }
}
