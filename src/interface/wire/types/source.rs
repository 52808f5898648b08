//! Sources: directories in Git repositories that the cluster applies (pannier's own).

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::actor::Actor;

/// What a user sets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceSettings {
    /// `https://`, `http://`, `ssh://` or `user@host:path`, without a password.
    #[serde(rename = "URL")]
    pub url: String,
    /// Without a branch and a tag, the source follows the default branch.
    pub branch: String,
    pub tag: String,
    /// The directory in the repository. Empty: its root.
    pub path: String,
    /// Relative to the root of the repository.
    pub var_files: Vec<String>,
    /// The namespace of its jobs and of its variable. Empty: that of the request. It cannot be changed.
    pub namespace: String,
    /// Such as `30s`. Empty: `1m`.
    pub interval: String,
    /// The path of the variable with the credentials and the item `webhook_secret`.
    pub credentials: String,
    /// The public SSH and PGP keys that may sign commits. Empty: commits need no signature.
    pub allowed_signers: String,
    pub correct_drift: bool,
    pub prune: bool,
    /// A pattern for branches, such as `feature/*`. Each of them then gets its own copy of the directory's Compose project.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub previews: String,
    /// The host of a preview is the name of its branch below this domain.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub preview_domain: String,
    /// At most this many previews run. Not set: 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_previews: Option<u32>,
}

/// The copy of a project for one branch. It is a source of its own, and its project has the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourcePreview {
    pub name: String,
    pub branch: String,
    pub host: String,
    /// That of its source.
    pub status: String,
}

/// The body of `PUT /v1/source/:name`. The caller becomes the owner of the source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceRequest {
    pub settings: SourceSettings,
    /// Replace the settings of an existing source. Without it, the name must be new.
    pub replace: bool,
    /// Pause the source. A paused source stays paused without it.
    pub paused: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Source {
    pub name: String,
    pub settings: SourceSettings,
    /// Each sync has the rights of this caller.
    pub owner: Option<Actor>,
    /// `pending`, `synced`, `unplaced`, `drifted`, `failed`, `paused` or, for a preview, `removing`.
    pub status: String,
    pub paused: bool,
    /// The last commit that was applied completely.
    pub commit: Option<SourceCommit>,
    /// Why the last sync has failed.
    pub failure: Option<SourceFailure>,
    /// The jobs that the caller may read. In lists they have no `Diff`. Events have no jobs.
    pub jobs: Vec<SourceJob>,
    /// Other objects that differ from their files, such as `node pool "edge"`.
    pub drifted_objects: Vec<String>,
    /// The warnings about the applied commit, and its files that were skipped.
    pub notes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub previews: Vec<SourcePreview>,
    /// For a preview: the source that keeps it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub preview_of: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub preview_host: String,
    /// Only in the response to a sync: it has not ended within the time of a request, and goes on.
    pub syncing: bool,
    /// Only in the response to a write.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warnings: String,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceCommit {
    #[serde(rename = "ID")]
    pub id: String,
    pub subject: String,
    pub author: String,
    /// In nanoseconds since 1970.
    pub commit_time: i64,
    /// In nanoseconds since 1970.
    pub apply_time: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceFailure {
    /// `rights`, `fetch`, `commit`, `read`, `plan` or `apply`. Before `apply`, nothing was changed.
    pub stage: String,
    /// Empty if the sync has not found a commit.
    pub commit: String,
    /// It can have several lines.
    pub message: String,
    /// The first of the failures in a row, in nanoseconds since 1970.
    pub since: i64,
    /// If the files of a Compose project have errors: the project whose values of `compose env` they get.
    pub project: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceJob {
    #[serde(rename = "ID")]
    pub id: String,
    pub file: String,
    /// The commit that has last changed the job's input.
    pub commit: String,
    /// After a rollback: the earlier commit that runs instead.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub running_commit: String,
    /// `pending`, `synced`, `failed`, `drifted`, `missing`, `reverted` or `orphaned`.
    pub status: String,
    /// The `Diff` of a plan of its file. Only for callers who may submit the job, because it can contain passwords.
    pub diff: Option<Value>,
}
