//! The table of sites.

use serde::{Deserialize, Serialize};

use super::fleet::Transfer;

/// A site as it is now. It has only the jobs, volumes and settings that the caller may list. Times are in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SiteStatus {
    pub name: String,
    pub health: SiteHealth,
    /// The worst first.
    pub problems: Vec<SiteProblem>,
    pub boxes: Vec<SiteBox>,
    pub releases: Vec<SiteRelease>,
    /// The latest of its nodes that are not retired.
    pub last_contact: Option<String>,
    pub backup_state: BackupState,
    /// The oldest among the newest backups of its volumes. Only with the state `saved`.
    pub last_backup: Option<String>,
    /// Empty in lists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<SiteVolume>,
    /// Empty in lists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<SiteSetting>,
    /// What an operator should know, although it does not affect the health. Empty in lists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<SiteProblem>,
}

/// From the worst to the best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum SiteHealth {
    /// A service crashes or is unhealthy.
    Failing,
    /// No working node is connected.
    #[default]
    Unknown,
    /// No service fails, but something needs an operator.
    Warning,
    /// A service was stopped.
    Stopped,
    Starting,
    /// No service is meant to run there.
    Idle,
    Healthy,
    /// All its nodes are retired, and no other one is awaited.
    Closed,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SiteProblem {
    /// The health that the site has with only this problem.
    pub health: SiteHealth,
    pub message: String,
    /// The command to run next. It may be empty.
    pub command: String,
}

/// A node of a site.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SiteBox {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
    pub state: BoxState,
    /// Its last heartbeat. `null` if the present leader has not received one.
    pub last_contact: Option<String>,
    /// Its downloads, such as images.
    pub transfer: Option<Transfer>,
    /// The moves and restores that bring the site's volumes to it.
    pub volume_transfer: Option<Transfer>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BoxState {
    Ready,
    #[default]
    Offline,
    WaitingForData,
    Revoked,
    Retired,
}

/// What a site runs of a project or a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SiteRelease {
    pub namespace: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Empty for a job that belongs to no project.
    pub project: String,
    /// The oldest version of the job at the site.
    pub job_version: u64,
    /// The number of the project's release whose content this version has.
    pub release: Option<u64>,
    /// Such as `release 7` or `v3`. A rollback in which a service keeps its new image is `release 7 undone`.
    pub version_name: String,
    /// The newest version of the job would change something at the site.
    pub behind: bool,
    /// Why it is behind, such as `waiting for stage` or `held until 2027-01-04T12:00:00Z`. It may be empty.
    pub behind_reason: String,
    /// The reason of the hold or the cause of the problem.
    pub behind_detail: String,
}

/// From the worst to the best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BackupState {
    /// A volume with a schedule has no backup yet.
    Never,
    Saved,
    #[default]
    NoneConfigured,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SiteVolume {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    pub name: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub backup_state: BackupState,
    pub last_backup: Option<String>,
    /// `null` unless the site is closed, and the volume has backups.
    pub final_backup: Option<FinalBackupState>,
}

/// The backup that a node makes after its site was closed and its tasks have stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum FinalBackupState {
    Running,
    /// The node is offline, or the cluster's backups are paused.
    Postponed,
    /// It is repeated.
    Failed,
    Saved,
}

/// A variable of the site, without its values.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SiteSetting {
    pub namespace: String,
    pub path: String,
    /// It was changed after the last contact of a node that is offline.
    pub undelivered: bool,
}

impl SiteStatus {
    /// The number of nodes in each state, such as `1 ready, 1 retired`.
    pub fn box_summary(&self) -> String {
        let mut counts = std::collections::BTreeMap::<BoxState, usize>::new();
        for node in &self.boxes {
            *counts.entry(node.state).or_default() += 1;
        }
        let parts: Vec<String> = counts.iter().map(|(state, count)| format!("{count} {}", state.name())).collect();
        if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
    }

    /// Such as `shop release 7 (behind), exporter v2`.
    pub fn release_summary(&self) -> String {
        let describe = |row: &SiteRelease| match (row.behind, row.behind_reason.as_str()) {
            (false, _) => format!("{} {}", row.name(), row.version_name),
            (true, "") => format!("{} {} (behind)", row.name(), row.version_name),
            (true, reason) => format!("{} {} (behind: {reason})", row.name(), row.version_name),
        };
        self.releases.iter().map(describe).collect::<Vec<_>>().join(", ")
    }

    /// The transfers of its nodes. Empty if there is none.
    pub fn transfer_summary(&self) -> String {
        self.boxes.iter().filter_map(SiteBox::transfer_summary).collect::<Vec<_>>().join("; ")
    }

    /// The worst problem, and the number of the others. Empty if there is none.
    pub fn problem_summary(&self) -> String {
        match self.problems.as_slice() {
            [] => String::new(),
            [only] => only.message.clone(),
            [worst, others @ ..] => format!("{} (and {} more)", worst.message, others.len()),
        }
    }
}

impl SiteBox {
    /// Such as `volumes 1.2 of 5 MB; downloads 0.8 of 6.2 MB`.
    pub fn transfer_summary(&self) -> Option<String> {
        match (self.volume_transfer, self.transfer) {
            (Some(volumes), Some(downloads)) => Some(format!("volumes {volumes}; downloads {downloads}")),
            (Some(volumes), None) => Some(format!("volumes {volumes}")),
            (None, downloads) => downloads.map(|transfer| transfer.to_string()),
        }
    }
}

impl SiteRelease {
    /// Why it is behind, with the detail. Empty if that is not known.
    pub fn explanation(&self) -> String {
        if self.behind_detail.is_empty() { self.behind_reason.clone() } else { format!("{}: {}", self.behind_reason, self.behind_detail) }
    }

    /// The name of the project, or else the id of the job.
    pub fn name(&self) -> &str {
        if self.project.is_empty() { &self.job_id } else { &self.project }
    }
}

impl SiteHealth {
    pub fn name(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Stopped => "stopped",
            Self::Starting => "starting",
            Self::Idle => "idle",
            Self::Healthy => "healthy",
            Self::Closed => "closed",
        }
    }
}

impl BoxState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Offline => "offline",
            Self::WaitingForData => "waiting for data",
            Self::Revoked => "revoked",
            Self::Retired => "retired",
        }
    }
}

impl BackupState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Never => "never",
            Self::Saved => "saved",
            Self::NoneConfigured => "none configured",
        }
    }
}
