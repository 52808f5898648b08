//! What the state records about backups, and what servers and nodes exchange about them.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::backup_policy::{BackupPolicy, BackupSecrets, BackupTarget, CLUSTER_REPOSITORY};
use crate::backup_repository::EarlierRepository;
use crate::backup_worker::{Expectation, RepositoryAccess};
use crate::local_snapshots::LocalSnapshots;
use crate::{NodeId, Text, VolumeId};
use pannier_util::backoff;
use pannier_util::clock::Timestamp;

/// The pause after a failed backup. It doubles with each further failure.
const FIRST_RETRY: Duration = Duration::from_secs(60);
const LONGEST_RETRY: Duration = Duration::from_secs(3600);

const EMPTIED: &str = "the volume is empty, but its last backup has data, so this one does not count. Mount its disk or restore it; if it \
                       was emptied on purpose, go on by a backup with -force";

/// Why a recovered cluster takes no backups, and the way out.
pub const PAUSED: &str = "the backups are paused, because they would go to the targets of the cluster whose state was recovered \
                          here. If that cluster is out of service, run `pannier operator resume`";

/// The error of a run that a user has cancelled.
pub const CANCELLED: &str = "it was cancelled";

/// The state lists only the newest backups of a repository.
pub(super) const MAX_LISTED: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BackupSubject {
    Cluster,
    Volume(VolumeId),
}

/// The backups of one volume, or of the cluster's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Backups {
    pub subject: BackupSubject,
    /// It stays when its block is removed, so that the backups can still be restored. `None`: the volume has only been restored.
    /// Its retention can be higher than the block's; see [`Self::guarded_policy`].
    pub policy: Option<Arc<BackupPolicy>>,
    /// Whether a block asks for backups now.
    pub is_scheduled: bool,
    /// The path of the repository below the target. It also records which password opens it.
    pub repository: Text,
    /// The tag of the snapshots. It tells them from those of an earlier volume or cluster.
    pub tag: Text,
    /// The cluster's [`BackupSecrets`], sealed with the servers' key. They are no variable, because they open all variables.
    pub sealed_secrets: Vec<u8>,
    /// An earlier release has generated the password.
    pub has_generated_password: bool,
    /// The schedule is fulfilled up to this time.
    pub settled_at: Timestamp,
    pub run: Option<BackupRun>,
    pub last_run: Option<EndedRun>,
    /// The content of the repository after the last run, oldest first. [`Self::newest`] also knows the earlier repositories.
    pub snapshots: Vec<SavedBackup>,
    /// Of the last backup. A restore does not change it.
    pub failure: Option<BackupFailure>,
    pub verification: Option<Verification>,
    /// How long the last backup froze or stopped the tasks.
    pub paused_for: Duration,
    /// The volume was made for a restore that has not succeeded yet. It stays held, so that no task starts on it.
    pub awaits_restore: bool,
    pub create_index: u64,
    pub modify_index: u64,
    /// Of the last restore that took the volume to another node.
    #[serde(default)]
    pub left_copy: Option<LeftCopy>,
    /// When the volume last switched to a restored backup, or when the state was recovered into a new cluster.
    #[serde(default)]
    pub restored_at: Option<Timestamp>,
    /// The repositories at the same target that the volume has left, in the order in which it left them.
    #[serde(default)]
    pub earlier: Vec<EarlierRepository>,
    #[serde(default)]
    pub local: Option<LocalSnapshots>,
    /// Only in the row of the cluster: its state is that of another cluster, so it takes no backups at all until it takes over.
    #[serde(default)]
    pub is_paused: bool,
    /// A user lets the new volume start empty beside the backups of an earlier one. It counts until the volume's first backup.
    #[serde(default)]
    pub starts_empty: bool,
    /// Later backups replace `last_run`, but not this.
    #[serde(default)]
    pub last_restore: Option<EndedRun>,
}

/// The data that stayed on a node when its volume was restored on another one. Nothing uses or removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftCopy {
    pub node: NodeId,
    pub path: Text,
    pub left_at: Timestamp,
    /// The time of the backup that replaced it.
    pub backup_time: Timestamp,
    /// The node was down. So the user wanted the newest data, and did not mean to undo anything.
    pub was_lost: bool,
}

/// A backup or a restore in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupRun {
    /// It also identifies the run. The backups that a node gets with the same time share one pause.
    pub started_at: Timestamp,
    /// `None`: the leader.
    pub node: Option<NodeId>,
    pub policy: Arc<BackupPolicy>,
    pub repository: Text,
    pub task: BackupTask,
    pub progress: BackupProgress,
    /// A restore on another node fails if the volume's node is down at the switch, and may still run its users.
    #[serde(default)]
    pub needs_stopped_users: bool,
    /// The run works on the local snapshots of this volume, and not on `repository` at the target.
    #[serde(default)]
    pub local: Option<VolumeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupTask {
    Save {
        tag: Text,
        expectation: Expectation,
        verify: bool,
    },
    /// `snapshot` is the beginning of an id; empty: the newest. It becomes the copy with this number.
    Restore {
        snapshot: Text,
        copy: u32,
    },
    /// Only for local snapshots.
    DeleteSnapshots,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupProgress {
    pub step: BackupStep,
    pub bytes: u64,
    /// 0 while it is not known.
    pub total_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupStep {
    #[default]
    Starting,
    Action,
    Copying,
    /// The volume is held for the last pass.
    Stopping,
    Uploading,
    Verifying,
    Pruning,
    Restoring,
    /// The restored copy is complete. The volume is held until its users have ended.
    Switching,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedRun {
    pub started_at: Timestamp,
    pub is_restore: bool,
    /// The snapshot that was written or restored.
    pub snapshot: Option<SavedBackup>,
    pub error: Option<Text>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedBackup {
    /// restic's id of the snapshot.
    pub id: Text,
    pub time: Timestamp,
    pub files: u64,
    pub bytes: u64,
    /// By how much the repository grew.
    pub added_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    pub message: Text,
    pub at: Timestamp,
    /// Failures in a row.
    pub count: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub at: Timestamp,
    pub is_damaged: bool,
}

/// What a run has achieved. A snapshot can exist although a later step has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOutcome {
    pub snapshot: Option<SavedBackup>,
    /// The content of the repository, if it was read. The listing of a missing repository has an error, and an empty list.
    pub snapshots: Option<Vec<SavedBackup>>,
    pub paused_for: Duration,
    pub verification: Option<Verification>,
    pub error: Option<Text>,
    /// A listing has found a repository, although it may not have been able to read it.
    #[serde(default)]
    pub has_repository: bool,
}

/// What a node has to do for one volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupOrder {
    pub volume: VolumeId,
    pub run: BackupRun,
    pub secrets: BackupSecrets,
    /// A restore writes its copy in the volume's Btrfs image, so that the tasks need not stop again for a conversion.
    #[serde(default)]
    pub into_image: bool,
    /// For the first backup in a new repository: the one before it. If a directory lacks that, its disk may not be mounted.
    #[serde(default)]
    pub predecessor: Option<Text>,
    /// For a restore: the newest backup that the cluster has seen in the repository.
    #[serde(default)]
    pub newest_known: Option<SavedBackup>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupReport {
    pub volume: VolumeId,
    /// [`BackupRun::started_at`]
    pub run: Timestamp,
    pub status: RunStatus,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RunStatus {
    Running(BackupProgress),
    Ended(Box<BackupOutcome>),
}

impl Backups {
    /// The format level that added `last_restore`.
    pub const LAST_RESTORE_SINCE: u32 = 19;

    /// The last restore, for a day after its start. The servers keep the outcome of a move for the same time.
    pub fn recent_restore(&self, now: Timestamp) -> Option<&EndedRun> {
        self.last_restore.as_ref().filter(|last| now.waited_since(last.started_at) < Duration::from_secs(24 * 3600))
    }

    pub fn new(subject: BackupSubject, repository: Text, tag: Text, now: Timestamp) -> Self {
        Self {
            subject,
            policy: None,
            is_scheduled: false,
            repository,
            tag,
            sealed_secrets: Vec::new(),
            has_generated_password: false,
            settled_at: now,
            run: None,
            last_run: None,
            snapshots: Vec::new(),
            failure: None,
            verification: None,
            paused_for: Duration::ZERO,
            awaits_restore: false,
            create_index: 0,
            modify_index: 0,
            left_copy: None,
            restored_at: None,
            earlier: Vec::new(),
            local: None,
            is_paused: false,
            starts_empty: false,
            last_restore: None,
        }
    }

    /// The row of a recovered cluster whose state has no backups. It only records the pause.
    pub fn paused() -> Self {
        Self { is_paused: true, ..Self::new(BackupSubject::Cluster, CLUSTER_REPOSITORY.into(), Text::default(), Timestamp::default()) }
    }

    pub fn target(&self) -> Option<&BackupTarget> {
        self.policy.as_ref().map(|policy| &policy.target)
    }

    /// Follows a new or changed block. What is known about another target is dropped.
    pub fn schedule(&mut self, policy: Arc<BackupPolicy>, now: Timestamp) {
        if self.policy.as_ref().is_some_and(|old| old.target != policy.target) {
            (self.snapshots, self.verification, self.failure) = (Vec::new(), None, None);
            self.earlier.clear();
            self.starts_empty = false;
        }
        if !self.is_scheduled {
            self.settled_at = now;
        }
        (self.policy, self.is_scheduled) = (Some(policy), true);
    }

    /// When the next backup is due. Missed times result in one backup, and a failed one is repeated after a pause.
    ///
    /// After the clock was set back, the age of the last backup is unknown, so one is due at once.
    pub fn next_backup(&self, now: Timestamp) -> Option<Timestamp> {
        let policy = self.policy.as_ref().filter(|_| self.is_scheduled && !self.awaits_restore)?;
        // A backup that has saved nothing leaves the schedule unfulfilled, whoever has started it.
        let is_unsaved = self.last_run.as_ref().is_some_and(|last| !last.is_restore && last.started_at > self.settled_at);
        let is_due = self.settled_at.is_ahead_of(now) || (is_unsaved && self.failure.is_some());
        let due = if is_due { now } else { policy.next_after(self.settled_at)? };
        let retry = |failure: &BackupFailure| failure.at + backoff::doubled(FIRST_RETRY, LONGEST_RETRY, failure.count.saturating_sub(1));
        Some(self.failure.as_ref().filter(|failure| !failure.at.is_ahead_of(now)).map_or(due, |failure| due.max(retry(failure))))
    }

    /// A damaged repository is verified with every backup, until it is repaired.
    pub fn needs_verification(&self, policy: &BackupPolicy, now: Timestamp) -> bool {
        match &self.verification {
            Some(last) if last.is_damaged => true,
            _ if policy.verify_interval.is_zero() => false,
            last => last.as_ref().is_none_or(|last| now.waited_since(last.at) >= policy.verify_interval),
        }
    }

    /// Whether the last run has written its backup. A later step may have failed.
    pub fn has_saved(&self) -> bool {
        self.last_run.as_ref().is_some_and(|last| !last.is_restore && last.snapshot.is_some())
    }

    /// Whether no instance may use the volume.
    pub fn holds_volume(&self) -> bool {
        self.awaits_restore
            || self.run.as_ref().is_some_and(|run| matches!(run.progress.step, BackupStep::Stopping | BackupStep::Switching))
    }

    /// Records the content of the repository, oldest first.
    pub fn set_snapshots(&mut self, mut snapshots: Vec<SavedBackup>) {
        self.snapshots = snapshots.split_off(snapshots.len().saturating_sub(MAX_LISTED));
        self.earlier.retain(|earlier| earlier.repository != self.repository);
    }

    /// Records the outcome of the run. A restore that succeeded goes on until the volume has switched to the new copy.
    pub fn record(&mut self, outcome: BackupOutcome, now: Timestamp) {
        let Some(mut run) = self.run.take() else { return };
        let switches = run.is_restore() && outcome.error.is_none();
        if run.local.is_some() {
            self.record_local(&run, outcome);
        } else {
            self.record_at_target(&run, outcome, now);
        }
        if switches {
            run.progress.step = BackupStep::Switching;
            self.run = Some(run);
        }
    }

    fn record_at_target(&mut self, run: &BackupRun, mut outcome: BackupOutcome, now: Timestamp) {
        if outcome.snapshot.as_ref().is_some_and(|saved| self.is_emptied(run, saved)) {
            outcome = BackupOutcome::failed(EMPTIED);
        }
        // After a return to an earlier repository, only a backup makes that the one with the newest data.
        if run.is_restore() && self.earlier.iter().any(|earlier| earlier.repository == run.repository) {
            outcome.snapshots = None;
        }
        let BackupOutcome { snapshot, snapshots, paused_for, mut verification, error, .. } = outcome;
        let is_own = run.repository == self.repository && self.policy.as_ref().is_none_or(|own| own.target == run.policy.target);
        if let Some(snapshots) = snapshots.filter(|_| is_own) {
            // The newest backup is lost if an earlier one has taken its place.
            if self.snapshots.iter().rev().skip(1).any(|earlier| Some(earlier) == snapshots.last())
                && self.snapshots.last().is_some_and(|newest| !snapshots.contains(newest))
            {
                verification = Some(Verification { at: now, is_damaged: true });
            }
            self.set_snapshots(snapshots);
            self.policy.get_or_insert_with(|| Arc::clone(&run.policy));
        }
        let is_restore = run.is_restore();
        if let Some(found) = verification.filter(|_| is_own) {
            // A restore can find damage, but does not read all data. The node's clock may differ from that of the schedule.
            let at = if is_restore { self.verification.as_ref().map(|last| last.at).unwrap_or_default() } else { now };
            self.verification = Some(Verification { at, ..found });
        }
        if !is_restore {
            if snapshot.is_some() {
                (self.settled_at, self.paused_for) = (run.started_at, paused_for);
                self.starts_empty = false;
            }
            let count = self.failure.as_ref().map_or(1, |failure| failure.count.saturating_add(1));
            self.failure = error.clone().map(|message| BackupFailure { message, at: now, count });
        }
        self.last_run = Some(EndedRun { started_at: run.started_at, is_restore, snapshot, error });
    }
}

impl BackupRun {
    pub fn is_restore(&self) -> bool {
        matches!(self.task, BackupTask::Restore { .. })
    }

    pub fn access(&self, secrets: BackupSecrets) -> RepositoryAccess {
        RepositoryAccess::new(&self.policy, self.repository.clone(), secrets)
    }
}

impl BackupOutcome {
    pub fn failed(error: impl std::fmt::Display) -> Self {
        Self { error: Some(error.to_string().into()), ..Self::default() }
    }
}

impl BackupStep {
    pub fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Action => "action",
            Self::Copying => "copying",
            Self::Stopping => "stopping",
            Self::Uploading => "uploading",
            Self::Verifying => "verifying",
            Self::Pruning => "pruning",
            Self::Restoring => "restoring",
            Self::Switching => "switching",
        }
    }
}
