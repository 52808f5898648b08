//! A source is a directory in a Git repository that the leader applies to the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::actor::Actor;
use super::security::Digest;
use super::{Job, JobStatus, Text};
use pannier_util::clock::Timestamp;

/// The item of a source's variable that has the secret of its webhook. Without it, the source has no webhook.
pub const WEBHOOK_SECRET_ITEM: &str = "webhook_secret";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// Unique in the cluster.
    pub name: Text,
    /// The namespace of all its jobs, and of its variable. It never changes.
    pub namespace: Text,
    pub settings: SourceSettings,
    /// Whoever has stored these settings. Each sync has the rights that the owner has at that time.
    pub owner: SourceOwner,
    /// The owner, for people.
    pub creator: Option<Arc<Actor>>,
    pub is_paused: bool,
    pub status: SourceStatus,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSettings {
    /// `https://`, `http://`, `ssh://` or `user@host:path`, without a password.
    pub url: Text,
    pub reference: GitReference,
    /// The directory in the repository. Empty: its root.
    pub path: Text,
    /// Relative to the root of the repository.
    pub variable_files: Vec<Text>,
    pub interval: Duration,
    /// The path of the variable with the credentials and the secret of the webhook.
    pub credentials: Option<Text>,
    /// The public keys that may sign commits. Empty: commits need no signature.
    pub allowed_signers: Text,
    pub corrects_drift: bool,
    pub prunes: bool,
    /// The source applies nothing itself, but keeps a source for each of these branches.
    #[serde(default)]
    pub previews: Option<PreviewSettings>,
    /// It is the source of one such branch.
    #[serde(default)]
    pub preview: Option<Preview>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewSettings {
    /// `*` stands for any text.
    pub branches: Text,
    /// The hosts of the previews are directly below it.
    pub domain: Text,
    pub limit: u32,
}

/// The Compose project of a branch. It has the name of its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The source that keeps it.
    pub parent: Text,
    pub host: Text,
    /// Its job, volumes and variables are being deleted, and then its source.
    pub is_over: bool,
}

impl Preview {
    /// The project whose variables all previews of a source get.
    pub fn template(parent: &str) -> String {
        format!("previews-{}", parent.to_ascii_lowercase())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GitReference {
    /// The branch that `HEAD` of the repository names.
    DefaultBranch,
    Branch(Text),
    Tag(Text),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceOwner {
    /// An API token, or the operator's token.
    Token(Digest),
    /// Root on a server.
    Root,
    /// A caller that needed no token. The source has the rights of a user on the leader's machine.
    WithoutToken,
}

/// What a user has confirmed for one sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncOptions {
    /// Accepts an older commit, and also applies the files of drifted and rolled-back jobs.
    pub force: bool,
    /// Lets jobs start on empty volumes in place of volumes with data.
    pub start_empty: bool,
    /// Submits unchanged jobs again if their deployments have failed. The API sets it for a requested sync, but not for a webhook.
    pub redeploys: bool,
}

/// The result of the last sync. It has no time of the last poll, because a poll without news writes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceStatus {
    /// The last commit that was applied completely.
    pub applied: Option<AppliedCommit>,
    pub failure: Option<SyncFailure>,
    /// The jobs that belong to the source, by id.
    pub jobs: BTreeMap<Text, SourceJob>,
    /// The digests of the other objects as they were applied, by kind and name.
    pub objects: BTreeMap<Text, Digest>,
    /// The other objects that differ from their files.
    pub drifted_objects: Vec<Text>,
    /// The warnings about the applied commit, and its files that were skipped.
    pub notes: Vec<Text>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedCommit {
    pub id: Text,
    pub subject: Text,
    pub author: Text,
    pub committed_at: Timestamp,
    pub applied_at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncFailure {
    pub stage: SyncStage,
    /// The commit that could not be applied. `None` if the sync has not found one.
    pub commit: Option<Text>,
    /// The cause and the way out. It can have several lines.
    pub message: Text,
    /// The first of the failures in a row.
    pub since: Timestamp,
    /// `None` if only the stage and the message are known.
    #[serde(default)]
    pub cause: Option<SyncCause>,
}

/// What a program can know about a failure, beyond its stage. Stored: append only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncCause {
    /// The files of a Compose project have errors, such as a missing value. They get the values of `compose env` for `project`.
    InvalidProject { project: Text },
}

/// The step at which a sync has failed. Before `Apply`, nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncStage {
    /// The owner's token, or the variable with the credentials.
    Rights,
    Fetch,
    /// The signature or the age of the commit.
    Commit,
    Read,
    Plan,
    Apply,
}

/// A job that belongs to a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceJob {
    /// Relative to the root of the repository.
    pub file: Text,
    /// Of the input that was last applied. `None`: the source has claimed the job, but not yet applied it.
    pub digest: Option<Digest>,
    /// The commit that has brought this input.
    pub commit: Text,
    /// The `job_modify_index` that the input gave. Only a later version counts as a revert.
    pub job_index: u64,
    /// The job ends by itself. Its removal afterwards is no drift.
    pub runs_once: bool,
    pub state: SourceJobState,
    /// How the job would change if its file were applied: the `Diff` of a plan as JSON. Empty without drift, or if it is too large.
    pub diff: Text,
    /// It is stored before the job is written, so that the next leader knows the input if this one dies before it stores the result.
    #[serde(default)]
    pub pending: Option<PendingInput>,
}

/// The input that a sync is about to apply to a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingInput {
    pub commit: Text,
    pub digest: Digest,
}

impl PendingInput {
    /// The format level that has it.
    pub const SINCE: u32 = 19;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceJobState {
    /// A sync is about to register the job.
    #[default]
    Pending,
    Synced,
    /// Somebody has changed or stopped the job.
    Drifted,
    /// Somebody has purged the job.
    Missing,
    /// A failed deployment or a user has restored an earlier version. The job waits until its file changes.
    Reverted,
    /// The file is gone, and the source does not prune.
    Orphaned,
}

impl SourceJob {
    /// Whether `job` is the one that the source has applied, and is neither stopped nor finished.
    pub fn is_running_as(&self, job: &Job) -> bool {
        let has_ended = job.stop || (self.runs_once && job.status == JobStatus::Dead);
        self.digest.is_some() && job.create_index <= self.job_index && !has_ended
    }

    /// Notes that the version `job` at `job_index` is as the input with this digest describes it.
    pub fn set_applied(&mut self, digest: Digest, commit: &Text, job_index: u64, job: Option<&Job>) {
        if self.digest != Some(digest) {
            self.commit = commit.clone();
        }
        self.digest = Some(digest);
        self.job_index = job_index;
        self.runs_once = job.is_some_and(|job| job.job_type.is_batch() && !job.is_template());
        self.state = SourceJobState::Synced;
        self.pending = None;
    }
}

impl SyncStage {
    pub fn name(self) -> &'static str {
        match self {
            Self::Rights => "rights",
            Self::Fetch => "fetch",
            Self::Commit => "commit",
            Self::Read => "read",
            Self::Plan => "plan",
            Self::Apply => "apply",
        }
    }
}

impl SourceJobState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Synced => "synced",
            Self::Drifted => "drifted",
            Self::Missing => "missing",
            Self::Reverted => "reverted",
            Self::Orphaned => "orphaned",
        }
    }
}

impl Source {
    /// Whether the job with this id has a file in the source. No other source may then have one for it.
    pub fn claims(&self, id: &str) -> bool {
        self.status.jobs.get(id).is_some_and(|job| job.state != SourceJobState::Orphaned)
    }

    /// The error for another source that has a file for this source's job.
    pub fn claim_conflict(&self, id: &str) -> String {
        format!("the job {id:?} belongs to the source {}: remove its file from one of the two sources", self.name)
    }

    /// The condition of the source in one word.
    pub fn condition(&self) -> &'static str {
        let status = &self.status;
        match (&status.failure, &status.applied) {
            _ if self.is_paused => "paused",
            (Some(_), _) => "failed",
            _ if self.settings.preview.as_ref().is_some_and(|preview| preview.is_over) => "removing",
            _ if self.settings.previews.is_some() => "synced",
            (None, None) => "pending",
            _ if status.drifted_objects.is_empty() && status.jobs.values().all(|job| job.state == SourceJobState::Synced) => "synced",
            _ => "drifted",
        }
    }
}
