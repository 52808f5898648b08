//! Runs of parameterized and periodic jobs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{is_default, null_as_default};

/// Body of `PUT /v1/job/:id/dispatch`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobDispatchRequest {
    #[serde(rename = "JobID", deserialize_with = "null_as_default")]
    pub job_id: String,
    #[cfg_attr(feature = "schema", schemars(with = "String", extend("contentEncoding" = "base64", "format" = "byte")))]
    #[serde(with = "crate::types::base64_bytes")]
    pub payload: Vec<u8>,
    #[serde(deserialize_with = "null_as_default")]
    pub meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    pub id_prefix_template: String,
    pub priority: i64,
    /// A second dispatch with the token of an earlier one answers with that one's child.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub idempotency_token: String,
    /// For each file name, the `ID` from `PUT /v1/inputs` (pannier's own).
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub inputs: BTreeMap<String, String>,
    /// Passes the values of `Meta` as they are, without replacing any `${NAME}` (pannier's own).
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "std::ops::Not::not")]
    pub literal: bool,
    /// The standard input, of at most 64 KiB (pannier's own).
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub stdin: String,
    /// For each directory name, the `ID` of a tar archive from `PUT /v1/inputs` (pannier's own).
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub input_directories: BTreeMap<String, String>,
}

/// Body of `PUT /v1/job/:id/dispatch/batch` (pannier's own).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobDispatchBatchRequest {
    pub dispatches: Vec<JobDispatchRequest>,
    /// Adds the runs to this batch of the same job. Empty: they join the batch of the known tokens, or else are a new batch.
    #[serde(rename = "BatchID", deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub batch_id: String,
    /// At most this many runs of the batch have unfinished jobs. The others get their jobs later, so no run has an `EvalID`. 0 keeps the
    /// limit of the batch, which has none at first.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub max_running: u32,
    /// After this many failed runs, those that have not started are cancelled. 0 keeps the limit of the batch, which has none at first.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "is_default")]
    pub max_failures: u32,
}

/// Answer to many dispatches, in their order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobDispatchBatchResponse {
    /// The batch that has all the runs. Empty if every dispatch was refused, if the runs are not all in one batch, or if a server is of a
    /// version without batches.
    #[serde(rename = "BatchID")]
    pub batch_id: String,
    pub dispatched: Vec<DispatchOutcome>,
    pub index: u64,
}

/// What became of one of many dispatches.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct DispatchOutcome {
    #[serde(rename = "DispatchedJobID")]
    pub dispatched_job_id: String,
    #[serde(rename = "EvalID")]
    pub eval_id: String,
    /// Why there is no job; empty: there is.
    pub error: String,
    /// The batch of this run, if it has one and the `BatchID` of the response is empty.
    #[serde(rename = "BatchID", skip_serializing_if = "String::is_empty")]
    pub batch_id: String,
}

/// Answer to launching a periodic job out of turn.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PeriodicForceResponse {
    #[serde(rename = "EvalID", deserialize_with = "null_as_default")]
    pub eval_id: String,
    pub eval_create_index: u64,
    pub index: u64,
}

/// Answer to dispatching a parameterized job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobDispatchResponse {
    #[serde(rename = "DispatchedJobID", deserialize_with = "null_as_default")]
    pub dispatched_job_id: String,
    #[serde(rename = "EvalID", deserialize_with = "null_as_default")]
    pub eval_id: String,
    pub eval_create_index: u64,
    pub job_create_index: u64,
    pub index: u64,
}
