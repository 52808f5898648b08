//! `/v1/projects` and `/v1/project/:name`: Compose projects and their releases. Nomad has none.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::actor::Actor;
use super::job::JobSubmission;
use super::status::{FailureCode, NewProject, NoteCode, Recreation, RefusalCode, ReleaseCause, ReleaseStatus, ServiceAction};

/// What a project gets if the top-level `x-pannier` of its files has no `defaults`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectDefaults {
    /// `docker` or `legacy`.
    pub defaults: String,
    /// Always false.
    pub awaits_upgrade: bool,
}

/// Exactly one of `Compose`, `Converted`, `Values`, `Scale`, `Start`, `Remove` and `Rollback` is set. `Values` may also come with `Compose`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleaseRequest {
    /// The text of a Compose file that needs no other files. Services that it lacks are removed.
    pub compose: Option<String>,
    /// Values for the interpolation of `Compose`, as a shell would give them.
    pub environment: BTreeMap<String, String>,
    /// The profiles of `Compose` that are active.
    pub profiles: Vec<String>,
    pub converted: Option<ConvertedProject>,
    /// Values that the cluster keeps for the project, and gives to the services that use them.
    pub values: Option<BTreeMap<String, String>>,
    /// The numbers of containers, by service.
    pub scale: Option<BTreeMap<String, u32>>,
    /// Services to start as they are deployed.
    pub start: Option<Vec<String>>,
    /// Services to remove.
    pub remove: Option<Vec<String>>,
    pub rollback: Option<RollbackRequest>,
    /// Returns the plan with its refusals and differences, and changes nothing.
    pub dry_run: bool,
    /// A failure leaves the project as it is.
    pub no_rollback: bool,
    /// What a failure does to a project that did not run before. The default is `keeps-trying`.
    pub new_project: NewProject,
    /// A service may get another volume in the place of one with data, also an empty one.
    pub switch_volumes: bool,
    /// The commit of the files, for the history.
    pub commit: String,
}

/// Files that a client has read and converted, and what to take from them.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ConvertedProject {
    pub files: Vec<ProjectFile>,
    pub settings: BTreeMap<String, ServiceSettings>,
    pub jobs: Vec<ConvertedJob>,
    /// The secrets of the services: the items of variables, by their paths.
    pub variables: BTreeMap<String, BTreeMap<String, String>>,
    /// New values for the cluster to keep, with which the files were converted.
    pub values: BTreeMap<String, String>,
    /// The services whose profiles are not chosen. They stay as they are.
    pub inactive: Vec<String>,
    /// Only these services, and those that they depend on. Empty: all.
    pub services: Vec<String>,
    pub no_dependencies: bool,
    /// The default is `if-changed`.
    pub recreate: Recreation,
    /// The services whose tag names another image than they run.
    pub outdated: Vec<String>,
    pub remove_orphans: bool,
    /// New services get no containers yet, and the others stay as they are.
    pub only_create: bool,
    /// Any change of a deployed service is refused.
    pub only_add: bool,
    /// Unchanged services stay stopped, and schedules stay paused.
    pub keep_stopped: bool,
    /// Unchanged services do not try again after a failure.
    pub keep_failed: bool,
    /// Identifies the clone that sends the files of binds.
    pub sender: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ConvertedJob {
    pub job: Value,
    pub submission: Option<JobSubmission>,
    /// Only if the job has this `JobModifyIndex`; 0: only if there is no such job.
    pub check_index: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectFile {
    /// Relative to the project's directory.
    pub name: String,
    /// Without secret values. Empty in lists, and if the files were too large to keep.
    pub text: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceSettings {
    /// The service restarts when one of these is replaced.
    pub restarts_with: Vec<String>,
    /// Several containers would run on different nodes.
    pub spreads_replicas: bool,
    /// Its failure leaves the project as it is.
    pub pauses_on_failure: bool,
    /// The volumes of which each replica needs its own.
    pub anonymous_volumes: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RollbackRequest {
    /// Null: the last release with earlier files that has worked.
    pub release: Option<u64>,
    /// Migrations run again.
    pub rerun: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleaseResponse {
    pub plan: ReleasePlan,
    /// Whether the request has made a release. An unchanged project gets none.
    pub created: bool,
    /// The new release. Without one, it is a release that is still in progress, or null.
    pub release: Option<ProjectRelease>,
    /// The jobs that have got a new version.
    pub jobs: Vec<ReleasedJob>,
    pub index: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleasedJob {
    #[serde(rename = "ID")]
    pub id: String,
    /// Empty for a job with a schedule.
    #[serde(rename = "EvalID")]
    pub eval_id: String,
    pub job_modify_index: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleasePlan {
    /// The names of the Compose files, in the order of merging.
    pub files: Vec<String>,
    pub changes: Vec<ChangedService>,
    pub notes: Vec<PlanNote>,
    pub warnings: Vec<String>,
    /// Only a dry run has these. Any other request fails with them.
    pub refusals: Vec<PlanRefusal>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ChangedService {
    pub service: String,
    pub action: ServiceAction,
    /// What differs, such as `image shop:1 -> shop:2`. No secret value is among them.
    pub details: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PlanNote {
    pub code: NoteCode,
    pub message: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PlanRefusal {
    pub code: RefusalCode,
    pub message: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectRelease {
    pub namespace: String,
    pub project: String,
    pub number: u64,
    pub cause: ReleaseCause,
    /// The cause in words, such as `rollback to 3`.
    pub description: String,
    pub author: Option<Actor>,
    pub commit: String,
    pub files: Vec<ProjectFile>,
    pub changes: Vec<ChangedService>,
    /// The versions of its jobs, by their ids.
    pub jobs: BTreeMap<String, u64>,
    pub status: ReleaseStatus,
    /// Whether all its services have started.
    pub started: bool,
    pub failure: Option<ReleaseFailure>,
    pub rollback: Option<ReleaseRollback>,
    /// It waits for a window, an approval or its sites, which may take days.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waiting: bool,
    /// What it waits for, or what has become of the project after a failure, in sentences. Empty otherwise.
    pub outcome: String,
    /// Unix time in nanoseconds.
    pub submit_time: i64,
    pub modify_time: i64,
}

impl ProjectRelease {
    /// The status that users see. A release counts as rolled back only if the previous version runs again.
    pub fn shown_status(&self) -> &ReleaseStatus {
        static FAILED: ReleaseStatus = ReleaseStatus::Failed;
        let is_restored = self.rollback.as_ref().is_some_and(|rollback| rollback.failure.is_none() && !rollback.stopped);
        if self.status == ReleaseStatus::RolledBack && !is_restored { &FAILED } else { &self.status }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleaseFailure {
    pub code: FailureCode,
    pub message: String,
    /// Each of these is empty unless it is the cause.
    pub service: String,
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleaseRollback {
    /// The release that runs again.
    pub release: Option<u64>,
    /// The project did not run before, and was stopped.
    pub stopped: bool,
    /// The services that keep their new version, because it may have upgraded their data.
    pub spared: Vec<String>,
    /// The services that have their previous version but were not started, because they had ended and never restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_started: Vec<String>,
    /// Sites that are away or held may still run this release.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub misses_sites: bool,
    /// Why the restored services do not work.
    pub failure: Option<ReleaseFailure>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectStatus {
    pub namespace: String,
    pub name: String,
    /// The ids of its jobs that are not stopped.
    pub jobs: Vec<String>,
    /// The release that runs. Null if the jobs were registered without one.
    pub current_release: Option<u64>,
    /// The release that a rollback restores by default.
    pub previous_release: Option<u64>,
    pub latest_release: Option<ProjectRelease>,
    /// All but those with a schedule. Empty in lists.
    pub services: Vec<ProjectService>,
}

/// How far a service has come with the newest version of its job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectService {
    pub name: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub started: bool,
    /// It is healthy, has finished, or was stopped by a user.
    pub healthy: bool,
    /// What its missing containers wait for.
    pub waiting: String,
    pub containers: Vec<ProjectContainer>,
    /// Why it does not start.
    pub start_failure: Option<ReleaseFailure>,
    /// Why it does not become healthy.
    pub failure: Option<ReleaseFailure>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectContainer {
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    /// Such as `web-1`.
    pub name: String,
    /// Such as `running (healthy)`.
    pub state: String,
    pub healthy: bool,
}
