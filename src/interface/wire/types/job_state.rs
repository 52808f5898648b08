//! `/v1/jobs/statuses`: jobs with the state of their allocations.

use serde::{Deserialize, Serialize};

use super::allocation::AllocationDeploymentStatus;
use super::status::{ClientStatus, DeploymentStatus, JobStatus, JobType};

/// Which jobs are asked for; none means all.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobStatusesRequest {
    pub jobs: Option<Vec<NamedJob>>,
    #[serde(alias = "include_children")]
    pub include_children: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NamedJob {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
}

/// One job with its allocations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobState {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    pub name: String,
    pub r#type: JobType,
    pub priority: u8,
    pub node_pool: String,
    pub datacenters: Vec<String>,
    pub version: u64,
    pub stop: bool,
    pub status: JobStatus,
    #[serde(rename = "ParentID")]
    pub parent_id: String,
    pub submit_time: i64,
    pub modify_index: u64,
    pub group_count_sum: u64,
    /// `None`: it is not one that has children.
    pub child_statuses: Option<Vec<JobStatus>>,
    #[serde(rename = "LatestDeployment")]
    pub latest_deployment: Option<LatestDeployment>,
    pub allocs: Vec<AllocationState>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocationState {
    #[serde(rename = "ID")]
    pub id: String,
    pub group: String,
    pub client_status: ClientStatus,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub job_version: u64,
    pub followup_eval_id: String,
    pub has_paused_task: bool,
    /// Never null: the UI looks into it.
    pub deployment_status: AllocationDeploymentStatus,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LatestDeployment {
    #[serde(rename = "ID")]
    pub id: String,
    pub is_active: bool,
    pub job_version: u64,
    pub status: DeploymentStatus,
    pub status_description: String,
    pub all_auto_promote: bool,
    pub requires_promotion: bool,
}
