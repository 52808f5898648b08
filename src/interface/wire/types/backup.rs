//! Backups of volumes and of the cluster's state. Times are Unix times in nanoseconds.

use serde::{Deserialize, Serialize};

use pannier_jobspec::json::types::ApiBackup;
use pannier_model::volume_backup::{PAUSED, SavedBackup};

/// The backups of one volume, or of the cluster's state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupStatus {
    /// Empty for the cluster's state, as the next two.
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    pub namespace: String,
    pub name: String,
    /// With the retention that is in effect.
    pub policy: Option<ApiBackup>,
    /// As `restic -r` takes it.
    pub repository: String,
    /// The variable with the password that an earlier release has generated. Empty if the user has given one.
    pub generated_password_variable: String,
    /// 0 if none is scheduled.
    pub next_time: i64,
    /// Oldest first. Lists of several volumes have only the newest.
    pub backups: Vec<Backup>,
    /// Why the last backup has failed.
    pub error: String,
    /// When all data was last read back; 0: never.
    pub verify_time: i64,
    pub damaged: bool,
    /// How long the last backup froze or stopped the tasks, in nanoseconds.
    pub paused_for: u64,
    /// The volume was made for a restore that has not succeeded. No task can use it.
    pub awaits_restore: bool,
    pub run: Option<BackupRun>,
    pub last_run: Option<BackupResult>,
    /// For a day after its start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_restore: Option<BackupResult>,
    /// Lists of several volumes have it for a week.
    pub left_copy: Option<LeftCopy>,
    pub pending_retention: Option<PendingRetention>,
    /// The site that owns the volume, or else that of its node. Empty if there is none.
    pub site: String,
    /// `Backups` includes their backups.
    pub earlier_repositories: Vec<EarlierRepository>,
    /// The cluster was recovered from the state of another one, and takes no backups until it takes over.
    pub paused: bool,
}

/// A repository that the volume has left. It is no longer written or pruned.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct EarlierRepository {
    /// As `restic -r` takes it.
    pub repository: String,
    /// The operator's password opens it, and not one that is derived from that.
    pub shared_password: bool,
}

/// A lower retention in the volume's block. It takes effect with a backup that has `confirm_retention`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PendingRetention {
    /// How many of the listed backups it would delete now.
    pub deleted: u64,
    /// How many others can expire earlier.
    pub shortened: u64,
    pub message: String,
}

/// The data that stayed on a node when the volume was restored on another one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LeftCopy {
    pub node_name: String,
    pub path: String,
    pub restore_time: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Backup {
    /// restic's id of the snapshot.
    #[serde(rename = "ID")]
    pub id: String,
    pub time: i64,
    pub files: u64,
    pub bytes: u64,
    /// By how much the repository grew.
    pub added_bytes: u64,
}

/// A backup or a restore in progress.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupRun {
    /// It identifies the run.
    pub start_time: i64,
    pub restore: bool,
    /// `starting`, `action`, `copying`, `stopping`, `uploading`, `verifying`, `pruning`, `restoring` or `switching`.
    pub step: String,
    pub bytes: u64,
    /// 0 while it is not known.
    pub total_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupResult {
    pub start_time: i64,
    pub restore: bool,
    /// What was written or restored. It can exist although a later step has failed.
    pub backup: Option<Backup>,
    pub error: String,
}

/// The response to a request that starts a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupStarted {
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    pub start_time: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Name"])))]
pub struct RestoreRequest {
    /// The name or id of the volume that was saved. With `From`, it need not exist.
    pub name: String,
    /// The id of a backup, or its beginning. Empty: the newest.
    pub backup: String,
    /// The name of the volume that gets the data. Empty: the one that was saved.
    pub into: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The target, region and variable, instead of those of the volume's block.
    pub from: Option<ApiBackup>,
    /// Allows to replace the data of a volume that exists.
    pub replace: bool,
    /// Allows a restore on another node while the volume's node does not answer, and may still run its tasks. Without a value, `Replace`
    /// allows that.
    pub abandon_node: Option<bool>,
    /// The site whose volume was saved. With `From`, it selects the site's repository and password.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub site: String,
    /// Restores a local snapshot of the volume, on its node. It excludes `From`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
}

/// What a user has to know before agreeing to [`RestoreRequest::abandon_node`].
pub const CUT_OFF_WARNING: &str = "If the volume's node does not answer, make sure that its machine is off. One that is only cut off goes \
                                   on running the tasks, and what they write is not in the restored volume.";

/// Schedules backups of the cluster's state. Empty secrets stay as they are.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Policy"])))]
pub struct ClusterBackupRequest {
    pub policy: ApiBackup,
    pub password: String,
    #[serde(rename = "AccessKeyID")]
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: String,
}

impl From<&SavedBackup> for Backup {
    fn from(saved: &SavedBackup) -> Self {
        Self { id: saved.id.to_string(), time: saved.time.0, files: saved.files, bytes: saved.bytes, added_bytes: saved.added_bytes }
    }
}

impl BackupStatus {
    /// What a user has to attend to.
    pub fn problem(&self) -> Option<String> {
        match &self.last_run {
            Some(last) if self.awaits_restore && self.run.is_none() => {
                Some(format!("it has no data: the restore has failed: {}", last.error))
            }
            _ if self.paused => Some(PAUSED.to_owned()),
            Some(last) if self.damaged && !last.restore && last.backup.is_some() && !self.error.is_empty() => {
                Some(format!("the last backup has found damage: {}", self.error))
            }
            _ if !self.error.is_empty() => Some(format!("the last backup has failed: {}", self.error)),
            _ => self.damaged.then(|| "the repository is damaged".to_owned()),
        }
    }

    /// The volume's name, with its site if it has one.
    pub fn title(&self) -> String {
        if self.site.is_empty() { self.name.clone() } else { format!("{} at {}", self.name, self.site) }
    }

    /// What to do about the earlier repositories.
    pub fn earlier_note(&self) -> Option<String> {
        let describe = |earlier: &EarlierRepository| {
            let password = if earlier.shared_password { "the shared password" } else { "its earlier password" };
            format!("{} is no longer pruned, and {password} opens it", earlier.repository)
        };
        let described: Vec<String> = self.earlier_repositories.iter().map(describe).collect();
        (!described.is_empty()).then(|| {
            format!(
                "{}. When you no longer need these backups, delete them there, and run `pannier volume backup{} -forget-earlier {}`",
                described.join("; "),
                pannier_util::shell::namespace_flag(&self.namespace),
                self.volume_id.get(..8).unwrap_or(&self.volume_id)
            )
        })
    }

    /// Where the data is that a restore on another node has replaced.
    pub fn left_copy_note(&self) -> Option<String> {
        let LeftCopy { node_name, path, .. } = self.left_copy.as_ref()?;
        Some(format!(
            "The data from before the restore stays in {path} on {node_name}. If that node is cut off, its tasks may use \
             the data until it is back. `pannier volume copies` lists it, and `pannier volume discard` removes it."
        ))
    }

    /// The reminder for a password that only the cluster has.
    pub fn password_reminder(&self) -> Option<String> {
        let Self { namespace, generated_password_variable: path, .. } = self;
        (!path.is_empty()).then(|| {
            format!(
                "Keep a copy of the generated password outside of the cluster: without it, no backup can be read.\n\
                 Show it with: pannier var get -namespace {namespace} {path}"
            )
        })
    }
}
