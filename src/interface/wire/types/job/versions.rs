//! The versions of a job, and their names.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::null_as_default;

/// Answer to `GET /v1/job/:id/versions`, newest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobVersionsResponse {
    #[cfg_attr(feature = "schema", schemars(with = "Vec<pannier_jobspec::json::types::ApiJob>"))]
    #[serde(deserialize_with = "null_as_default")]
    pub versions: Vec<serde_json::Value>,
    #[serde(deserialize_with = "null_as_default")]
    pub diffs: Vec<serde_json::Value>,
    /// One for each version. Nomad has no such field.
    #[serde(deserialize_with = "null_as_default")]
    pub releases: Vec<JobRelease>,
    /// Where `job revert` goes without a number. It is the current version if that has undone a failed one. Nomad has no such field.
    pub revert_version: Option<u64>,
}

/// What a version has run with, and what it has changed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobRelease {
    pub version: u64,
    pub job_modify_index: u64,
    /// Whether the cluster keeps the digests and the own variables of the version for a revert.
    pub recorded: bool,
    /// The version that it has restored.
    pub reverts_to: Option<u64>,
    /// By `GROUP.TASK`, with their digests as far as these are known.
    pub images: BTreeMap<String, String>,
    /// The differences from the stored version before it, for people. They have no values but images and counts.
    pub changes: Vec<String>,
    /// What a revert has restored and what it has left, for people.
    pub notes: Vec<String>,
    /// The first stored release of its Compose project that has the version.
    pub project_release: Option<u64>,
    /// The failed release of its Compose project that the version has undone.
    pub undone_release: Option<u64>,
}

/// The name of a version.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobVersionTag {
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub description: String,
    /// Unix time in nanoseconds.
    pub tagged_time: i64,
}

/// Body of `PUT /v1/job/:id/versions/:name/tag`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobTagRequest {
    pub version: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub description: String,
}

/// Answer to giving a version a name, or taking it away.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobTagResponse {
    pub name: String,
    pub description: String,
    pub tagged_time: i64,
    pub index: u64,
}

/// Body of `PUT /v1/job/:id/revert`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobRevertRequest {
    #[serde(rename = "JobID", deserialize_with = "null_as_default")]
    pub job_id: String,
    pub job_version: u64,
    pub enforce_prior_version: Option<u64>,
    /// Whether `run_once` groups, such as migrations, run again.
    pub rerun: bool,
}

/// Body of `PUT /v1/job/:id/stable`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobStabilityRequest {
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub job_version: u64,
    pub stable: bool,
}

/// Answer to `PUT /v1/job/:id/stable`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobStabilityResponse {
    pub index: u64,
    pub job_modify_index: u64,
}
