//! Runs, their input files and their batches (pannier's own). All times are RFC 3339.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::actor::Actor;
use super::status::{RunCause, RunStatus};
use super::{is_default, null_as_default};

/// Body of `POST /v1/runs`, and a run in `POST /v1/batches`. It has a `Command`, an `Image` or a `Job`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RunRequest {
    /// A container image. Without it, `Command` runs as a process of the `exec` driver.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub image: String,
    /// The program and its arguments, as after the image in `docker run`. Empty: the image's own command.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub command: Vec<String>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub env: BTreeMap<String, String>,
    /// In MHz. For whole cores, see `Cores`.
    #[serde(rename = "CPU", skip_serializing_if = "is_default")]
    pub cpu: Option<u32>,
    /// Whole cores that only this run uses, instead of `CPU`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub cores: u32,
    #[serde(rename = "MemoryMB", skip_serializing_if = "is_default")]
    pub memory_mb: Option<u32>,
    #[serde(rename = "GPUs", deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub gpus: u32,
    /// Empty: the default pool of the namespace.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub node_pool: String,
    /// By the name of the environment variable that gets the value.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub secrets: BTreeMap<String, RunSecret>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub volumes: Vec<RunVolume>,
    /// How long the command may run, such as `"10m"`. It then gets SIGTERM, and 5 seconds to end. Empty: no limit.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub timeout: String,
    /// How often a failed run is repeated, each time after 5 seconds.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub retries: u32,
    /// If it is not empty, an exit with another code is final.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub retry_exit_codes: Vec<u32>,
    /// A parameterized job. It takes the place of all fields above; its `restart` and `reschedule` blocks decide about retries.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub job: String,
    /// Only with `Job`.
    #[cfg_attr(feature = "schema", schemars(with = "String", extend("contentEncoding" = "base64", "format" = "byte")))]
    #[serde(with = "crate::types::base64_bytes", skip_serializing_if = "is_default")]
    pub payload: Vec<u8>,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub meta: BTreeMap<String, String>,
    /// Passes `Command`, `Env` and `Meta` as they are, without replacing any `${NAME}`. A batch always does that.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub literal: bool,
    /// The standard input of the main tasks, of at most 64 KiB. Not with `tty` or a virtual machine.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub stdin: String,
    /// For each file name, the `ID` from `PUT /v1/inputs`. Each allocation has its own copy, which counts for its `ephemeral_disk`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub inputs: BTreeMap<String, String>,
    /// For each directory name, the `ID` of a tar archive from `PUT /v1/inputs`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub input_directories: BTreeMap<String, String>,
    /// From 1 to 100. 0 means the default.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub priority: i64,
    /// No run starts if an earlier one had this token. Outside of a batch, it needs `Job`.
    /// Tokens belong to the job or, for images, to the namespace. Outside of a batch, one is known only until its run is collected.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub idempotency_token: String,
    /// If it is set, it must be the namespace of the query.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub namespace: String,
}

/// An item of a variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RunSecret {
    /// Of the variable, as in `pannier var put`.
    pub path: String,
    /// The name of the item.
    pub key: String,
}

/// A host volume in the container of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RunVolume {
    /// The name of the volume.
    pub source: String,
    /// The path in the container.
    pub destination: String,
    #[serde(deserialize_with = "null_as_default")]
    pub read_only: bool,
}

/// Body of `POST /v1/batches`. All its runs have the same `Job`, or none has one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BatchRequest {
    /// Each run is laid over these: maps are merged by key, and other fields replace.
    #[serde(deserialize_with = "null_as_default")]
    pub defaults: RunRequest,
    /// At most 10,000.
    #[serde(deserialize_with = "null_as_default")]
    pub runs: Vec<RunRequest>,
    /// At most this many runs are started at a time. 0 sets no limit.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub max_running: u32,
    /// The batch halts after this many failed runs. 0 sets no limit.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub max_failures: u32,
    /// Adds the runs to this batch. Empty: they join the batch of the known tokens, or else are a new batch.
    #[serde(rename = "BatchID", deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub batch_id: String,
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
    /// The exact bytes of `Stdout`. Missing if they are UTF-8.
    #[cfg_attr(feature = "schema", schemars(with = "String", extend("contentEncoding" = "base64", "format" = "byte")))]
    #[serde(with = "crate::types::base64_bytes", skip_serializing_if = "is_default")]
    pub stdout_base64: Vec<u8>,
    /// The same for `Stderr`.
    #[cfg_attr(feature = "schema", schemars(with = "String", extend("contentEncoding" = "base64", "format" = "byte")))]
    #[serde(with = "crate::types::base64_bytes", skip_serializing_if = "is_default")]
    pub stderr_base64: Vec<u8>,
    /// `Stdout` is only a part of the log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stdout_truncated: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stderr_truncated: bool,
    /// Why `Stdout` or `Stderr` is missing although the run has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// Missing until the servers have asked the node for the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<RunResult>,
    /// A part of the result is only on a node that is down, is gone, or no longer has it.
    pub result_lost: bool,
    /// Of all tasks together. `null` if it was not measured.
    #[serde(rename = "CPUSeconds")]
    pub cpu_seconds: Option<f64>,
    /// The highest peak of a task, with cached files, rounded up. `null` if it was not measured.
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
    /// The run waits, and no node could hold it even if it were idle.
    pub unplaceable: bool,
    pub namespace: String,
    /// The parameterized or periodic job. Empty: there is none.
    pub job: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<RunBatchItem>,
    /// Empty if the run has a `Job`, or several main tasks.
    pub image: String,
    pub command: Vec<String>,
    /// Only for a run of an image in a batch.
    pub env: BTreeMap<String, String>,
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
    /// The most starts that one instance has had, with its restarts.
    pub attempts: u32,
    /// It tells apart the runs of a job that was submitted more than once.
    pub start_index: u64,
    /// At most 100. The first is a failed task if there is one, and otherwise a main task.
    pub tasks: Vec<RunTask>,
}

/// The output and the result files of the last start of a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RunResult {
    /// In bytes.
    pub size: u64,
    #[serde(rename = "SHA256")]
    pub sha256: String,
    /// Of the result files, in bytes.
    pub files_size: u64,
    /// The servers have a copy of all parts.
    #[serde(rename = "OnServers")]
    pub is_on_servers: bool,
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

/// Runs of one parameterized job, or of images, that were started together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Batch {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    /// `run-*` for a batch of images.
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
    /// 0: no limit.
    pub max_running: u32,
    /// 0: no limit.
    pub max_failures: u32,
    /// The batch has reached `MaxFailures` or its runs cannot start, and it was not retried since. Its waiting runs are cancelled.
    pub halted: bool,
    /// The `Message` of the run that has failed last. Missing while no run counts as failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// Its images, each with its digest unless it was imported or its registry did not answer. Missing for a batch with `Job`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// The runs whose results are lost. A retry repeats them.
    pub lost_results: u32,
    /// One of its waiting runs is unplaceable.
    pub unplaceable: bool,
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
