//! Runs, their input files and their batches (pannier's own). All times are RFC 3339.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::actor::Actor;
use super::null_as_default;
use super::status::{RunCause, RunStatus};

/// Body of `POST /v1/runs`. It has either `Image` or `Job`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RunRequest {
    /// A container image.
    #[serde(deserialize_with = "null_as_default")]
    pub image: String,
    /// The program and its arguments, as after the image in `docker run`. Empty: the image's own command.
    #[serde(deserialize_with = "null_as_default")]
    pub command: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub env: BTreeMap<String, String>,
    /// In MHz.
    #[serde(rename = "CPU")]
    pub cpu: Option<u32>,
    #[serde(rename = "MemoryMB")]
    pub memory_mb: Option<u32>,
    /// How long the command may run, such as `"10m"`. Empty: no limit.
    #[serde(deserialize_with = "null_as_default")]
    pub timeout: String,
    /// How often a failed run is repeated.
    #[serde(deserialize_with = "null_as_default")]
    pub retries: u32,
    /// If it is not empty, an exit with another code is final.
    #[serde(deserialize_with = "null_as_default")]
    pub retry_exit_codes: Vec<u32>,
    /// A parameterized job. It takes the place of all fields above.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// Only with `Job`.
    #[cfg_attr(feature = "schema", schemars(with = "String", extend("contentEncoding" = "base64", "format" = "byte")))]
    #[serde(with = "crate::types::base64_bytes")]
    pub payload: Vec<u8>,
    #[serde(deserialize_with = "null_as_default")]
    pub meta: BTreeMap<String, String>,
    /// Passes `Command`, `Env` and `Meta` as they are, without replacing any `${NAME}`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "std::ops::Not::not")]
    pub literal: bool,
    /// For each file name, the `ID` from `PUT /v1/inputs`.
    #[serde(deserialize_with = "null_as_default")]
    pub inputs: BTreeMap<String, String>,
    /// From 1 to 100. 0 means the default.
    #[serde(deserialize_with = "null_as_default")]
    pub priority: i64,
    /// If it is set, it must be the namespace of the query.
    #[serde(deserialize_with = "null_as_default")]
    pub namespace: String,
}

/// The record of a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Run {
    /// Also the ID of the run's job.
    #[serde(rename = "ID")]
    pub id: String,
    /// `queued`, `running`, `succeeded`, `failed` or `cancelled`.
    pub status: RunStatus,
    /// Of the first of `Tasks`. `null` until the run has ended, and if the task never ran.
    pub exit_code: Option<i32>,
    /// Of the first of `Tasks`, after the end. Lists leave it out. Bytes that are not UTF-8 are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr: Option<String>,
    /// `Stdout` is only a part of the log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stdout_truncated: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stderr_truncated: bool,
    /// Why `Stdout` and `Stderr` are missing although the run has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// Of all tasks together. `null` if it was not measured.
    #[serde(rename = "CPUSeconds")]
    pub cpu_seconds: Option<f64>,
    /// The highest peak of a task, rounded up. `null` if it was not measured.
    #[serde(rename = "PeakMemoryMB")]
    pub peak_memory_mb: Option<u64>,
    /// Why it did not succeed: `exit-code`, `signal`, `timed-out`, `out-of-memory`, `start-failed`, `node-lost`, `dependency-failed`,
    /// `cancelled` or `other`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<RunCause>,
    /// The cause in words, or why the run waits.
    pub message: String,
    /// While the run waits. 1 is next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_position: Option<u64>,
    pub namespace: String,
    /// The parameterized or periodic job. Empty: there is none.
    pub job: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<RunBatchItem>,
    /// Empty if the run has a `Job`, or several main tasks.
    pub image: String,
    pub command: Vec<String>,
    pub meta: BTreeMap<String, String>,
    #[cfg_attr(feature = "schema", schemars(with = "String", extend("contentEncoding" = "base64", "format" = "byte")))]
    #[serde(with = "crate::types::base64_bytes")]
    pub payload: Vec<u8>,
    /// The `ID` of each input file, by its name.
    pub inputs: BTreeMap<String, String>,
    pub priority: i64,
    pub submitter: Option<Actor>,
    pub submitted_at: String,
    pub started_at: Option<String>,
    pub finished_at: Option<String>,
    /// The most allocations that one instance has had.
    pub attempts: u32,
    /// It tells apart the runs of a job that was submitted more than once.
    pub start_index: u64,
    /// At most 100. The first is a failed task if there is one, and otherwise a main task.
    pub tasks: Vec<RunTask>,
}

/// The place of a run in its batch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RunBatchItem {
    /// Of the batch.
    #[serde(rename = "ID")]
    pub id: String,
    /// Begins at 0. A retry is a new run with the same position.
    pub position: u32,
    /// Begins at 1.
    pub attempt: u32,
    /// A later attempt has taken its place, so the batch no longer counts it.
    pub retried: bool,
}

/// A task in the newest allocation of an instance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RunTask {
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    /// The node with the logs and the result files.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub group: String,
    pub index: u32,
    pub task: String,
    pub exit_code: Option<i32>,
    pub started_at: Option<String>,
    pub finished_at: Option<String>,
    #[serde(rename = "CPUSeconds")]
    pub cpu_seconds: Option<f64>,
    #[serde(rename = "PeakMemoryMB")]
    pub peak_memory_mb: Option<u64>,
}

/// Numbers of runs by status.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RunCounts {
    pub queued: u32,
    pub running: u32,
    pub succeeded: u32,
    pub failed: u32,
    pub cancelled: u32,
}

/// Runs of one parameterized job that were dispatched together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Batch {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    pub job: String,
    /// `queued` or `running` until all runs have ended. Then `succeeded` if all have and `Refused` is 0, or else `failed` or `cancelled`.
    pub status: RunStatus,
    pub total: u32,
    /// Dispatches that were refused, and that the batch has not accepted under the same token since. They are not part of `Total`.
    pub refused: u32,
    /// Only the newest attempt of each position counts.
    pub counts: RunCounts,
    /// The numbers of failed runs, by their `Cause`.
    pub failures: BTreeMap<String, u32>,
    /// The batch was cancelled, and not retried since. Its tasks may still be stopping.
    pub cancelled: bool,
    pub submitter: Option<Actor>,
    pub submitted_at: String,
    pub finished_at: Option<String>,
}

/// Body of `PUT /v1/batch/:id/retry`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BatchRetryRequest {
    /// Also repeat the cancelled runs.
    pub cancelled: bool,
}

/// Answer to `PUT /v1/batch/:id/retry`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BatchRetryResponse {
    /// The number of new runs.
    pub retried: u32,
    /// Runs that this request could not repeat. Another request repeats them, or fails with the reason.
    pub remaining: u32,
    pub batch: Batch,
}

/// Answer to `PUT /v1/inputs`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct StoredInput {
    /// The SHA-256 of the file.
    #[serde(rename = "ID")]
    pub id: String,
    /// In bytes.
    pub size: u64,
}

impl RunStatus {
    pub fn has_ended(&self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }
}
