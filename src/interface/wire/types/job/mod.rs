//! Jobs as lists, summaries and the responses to registering, planning, validating and stopping one.
//! The full job is a `serde_json::Value` here: its shape belongs to `jobspec::json`, and clients read it through `job_fields`.

mod launch;
mod summary;
mod versions;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::launch::*;
pub use self::summary::*;
pub use self::versions::*;
use super::allocation::{AllocationListStub, AllocationMetric};
use super::null_as_default;
use super::status::{JobStatus, JobType};
use pannier_model::JobKey;
use pannier_model::newest_runs::EndedRun;
use pannier_model::run::IMAGE_RUNS;

/// One row of `GET /v1/jobs`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobListStub {
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(rename = "ParentID", deserialize_with = "null_as_default")]
    pub parent_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub namespace: String,
    #[serde(deserialize_with = "null_as_default")]
    pub datacenters: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub node_pool: String,
    /// `service`, `batch`, `system` or `sysbatch`.
    pub r#type: JobType,
    pub priority: i64,
    pub periodic: bool,
    pub parameterized_job: bool,
    pub stop: bool,
    pub status: JobStatus,
    #[serde(deserialize_with = "null_as_default")]
    pub status_description: String,
    pub job_summary: Option<JobSummary>,
    pub create_index: u64,
    pub modify_index: u64,
    pub job_modify_index: u64,
    /// The index at which the batch of this run was created (pannier's own). Absent after a retry has taken the run's place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_index: Option<u64>,
    /// Whether it is the run of an image, alone or in a batch, which has no parent (pannier's own).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub image_run: bool,
    /// Unix time in nanoseconds.
    pub submit_time: i64,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
}

impl JobListStub {
    /// `None` unless this is a run that has ended.
    pub fn ended_run(&self) -> Option<EndedRun<JobKey>> {
        let parent_id = if self.image_run { IMAGE_RUNS } else { self.parent_id.as_str() };
        if parent_id.is_empty() || self.status != JobStatus::Dead {
            return None;
        }
        let parent = JobKey::new(self.namespace.as_str(), parent_id);
        Some(EndedRun { parent, create_index: self.create_index, batch_index: self.batch_index })
    }
}

/// The text a job was parsed from, kept beside the job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobSubmission {
    #[serde(deserialize_with = "null_as_default")]
    pub source: String,
    /// `hcl2` or `json`.
    #[serde(deserialize_with = "null_as_default")]
    pub format: String,
    /// Variables given as `-var name=value`.
    #[serde(deserialize_with = "null_as_default")]
    pub variable_flags: BTreeMap<String, String>,
    /// The contents of variable files, joined.
    #[serde(deserialize_with = "null_as_default")]
    pub variables: String,
}

/// Body of `PUT /v1/jobs`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Job"])))]
pub struct JobRegisterRequest {
    #[cfg_attr(feature = "schema", schemars(with = "pannier_jobspec::json::types::ApiJob"))]
    pub job: serde_json::Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submission: Option<JobSubmission>,
    pub enforce_index: bool,
    pub job_modify_index: u64,
    pub policy_override: bool,
    pub preserve_counts: bool,
    pub preserve_resources: bool,
    /// 0 means the job's own priority.
    pub eval_priority: i64,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub region: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

/// Answer to registering, scaling, evaluating or reverting a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobRegisterResponse {
    /// Empty for periodic and parameterized jobs, which are not evaluated themselves.
    #[serde(rename = "EvalID", deserialize_with = "null_as_default")]
    pub eval_id: String,
    pub eval_create_index: u64,
    pub job_modify_index: u64,
    /// Several lines of text, or empty.
    #[serde(deserialize_with = "null_as_default")]
    pub warnings: String,
    pub index: u64,
}

impl JobRegisterResponse {
    /// Whether the job was already registered like this, so that it was only evaluated again.
    pub fn is_unchanged(&self) -> bool {
        self.job_modify_index < self.eval_create_index
    }
}

/// Answer to `DELETE /v1/job/:id`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobDeregisterResponse {
    #[serde(rename = "EvalID", deserialize_with = "null_as_default")]
    pub eval_id: String,
    pub eval_create_index: u64,
    pub job_modify_index: u64,
    pub index: u64,
}

/// Body of `PUT /v1/job/:id/evaluate`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobEvaluateRequest {
    #[serde(rename = "JobID", deserialize_with = "null_as_default")]
    pub job_id: String,
    pub eval_options: EvalOptions,
}

/// What a forced evaluation shall do.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct EvalOptions {
    pub force_reschedule: bool,
}

/// Body of `PUT /v1/job/:id/plan`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Job"])))]
pub struct JobPlanRequest {
    #[cfg_attr(feature = "schema", schemars(with = "pannier_jobspec::json::types::ApiJob"))]
    pub job: serde_json::Value,
    pub diff: bool,
    pub policy_override: bool,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub region: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

/// What registering the job would do.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobPlanResponse {
    /// Index to pass to `job run -check-index`; 0 for a new job.
    pub job_modify_index: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub created_evals: Vec<super::evaluation::Evaluation>,
    pub diff: Option<serde_json::Value>,
    pub annotations: Option<PlanAnnotations>,
    /// Null when there are none: clients test for that.
    #[serde(rename = "FailedTGAllocs")]
    pub failed_tg_allocs: Option<BTreeMap<String, AllocationMetric>>,
    /// RFC 3339.
    pub next_periodic_launch: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub warnings: String,
    pub index: u64,
}

/// The scheduler's intentions, per group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PlanAnnotations {
    #[serde(rename = "DesiredTGUpdates", deserialize_with = "null_as_default")]
    pub desired_tg_updates: BTreeMap<String, DesiredUpdates>,
    /// Absent when there are none.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub preempted_allocs: Vec<AllocationListStub>,
}

/// How many allocations of one group would be changed in which way.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct DesiredUpdates {
    pub ignore: u64,
    pub place: u64,
    pub migrate: u64,
    pub stop: u64,
    pub in_place_update: u64,
    pub destructive_update: u64,
    pub canary: u64,
    pub preemptions: u64,
    pub disconnect: u64,
    pub reconnect: u64,
    pub reschedule_now: u64,
    pub reschedule_later: u64,
}

/// Body of `PUT /v1/validate/job`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Job"])))]
pub struct JobValidateRequest {
    #[cfg_attr(feature = "schema", schemars(with = "pannier_jobspec::json::types::ApiJob"))]
    pub job: serde_json::Value,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub region: String,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

/// Answer to `PUT /v1/validate/job`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobValidateResponse {
    pub driver_config_validated: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub validation_errors: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub error: String,
    #[serde(deserialize_with = "null_as_default")]
    pub warnings: String,
    /// Errors and warnings as data: severity, code, message, path's place where there is one, help.
    #[serde(skip_serializing_if = "serde_json::Value::is_null")]
    pub diagnostics: serde_json::Value,
}

/// Body of `PUT /v1/jobs/parse`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["JobHCL"])))]
pub struct JobParseRequest {
    #[serde(rename = "JobHCL", deserialize_with = "null_as_default")]
    pub job_hcl: String,
    /// The contents of a variable file.
    #[serde(deserialize_with = "null_as_default")]
    pub variables: String,
    pub canonicalize: bool,
}

/// A command that can be run inside of a task by its name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobAction {
    pub name: String,
    pub task_name: String,
    pub task_group_name: String,
}
