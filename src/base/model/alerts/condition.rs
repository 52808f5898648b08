//! A condition is something that is wrong in the cluster. The overview shows conditions, and alerts report them.

use serde::{Deserialize, Serialize};

use crate::{AllocId, JobKey, NodeId, Text, VolumeId};
use pannier_util::clock::Timestamp;

/// Each entry is `Variant "name" rank,`. Lists show lower ranks first: they are the causes of higher ones.
macro_rules! kinds {
    ($($variant:ident $name:literal $rank:literal,)*) => {
        /// Stored with alerts: append only.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum ConditionKind {
            $($variant,)*
        }

        impl ConditionKind {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub fn rank(self) -> u8 {
                match self {
                    $(Self::$variant => $rank,)*
                }
            }
        }
    };
}

kinds! {
    NodeDown "node-down" 0,
    ServerDown "server-down" 0,
    QuorumAtRisk "quorum-at-risk" 1,
    DiskFilling "disk-filling" 2,
    OutOfMemory "out-of-memory" 3,
    RestartLoop "restart-loop" 3,
    JobFailed "job-failed" 3,
    RunFailed "run-failed" 3,
    NoCapacity "no-capacity" 4,
    ChecksFailing "checks-failing" 4,
    DeploymentFailed "deployment-failed" 5,
    RolledBack "rolled-back" 6,
    RunMissed "run-missed" 6,
    BackupFailed "backup-failed" 6,
    CertificateExpiring "certificate-expiring" 6,
    ChannelFailing "channel-failing" 6,
    ImageAvailable "image-available" 6,
    ImageCheckFailing "image-check-failing" 6,
    SyncFailed "sync-failed" 6,
    VolumeUnavailable "volume-unavailable" 0,
    VolumeConflict "volume-conflict" 0,
    NodeCloned "node-cloned" 0,
    RouteFailing "route-failing" 5,
    MemoryLow "memory-low" 2,
    ProcessKilled "process-killed" 4,
    NodeMaintenance "node-maintenance" 1,
    DrainBlocked "drain-blocked" 2,
    LogDeliveryFailing "log-delivery-failing" 6,
    StandbyFailing "standby-failing" 6,
    VolumeFailedOver "volume-failed-over" 2,
    AddressFailing "address-failing" 5,
    HostMaintenance "host-maintenance" 5,
    ApprovalNeeded "approval-needed" 6,
    DataUnprotected "data-unprotected" 6,
    RestartHalted "restart-halted" 5,
    NodeReverted "node-reverted" 6,
    WindowsMissed "windows-missed" 6,
    PortBlocked "port-blocked" 2,
    OpenToLocalUsers "open-to-local-users" 6,
    StartsFailing "starts-failing" 2,
    SiteWaiting "site-waiting" 0,
    NodeOutdated "node-outdated" 1,
    RestoreFailed "restore-failed" 5,
    MoveFailed "move-failed" 5,
}

impl ConditionKind {
    /// An alert is stored with its kind, and servers below this format level cannot read it.
    pub fn level(self) -> u32 {
        if matches!(self, Self::NodeOutdated | Self::RestoreFailed | Self::MoveFailed) { 19 } else { 18 }
    }

    /// The other kinds are warnings: nothing has stopped working yet.
    pub fn is_critical(self) -> bool {
        let is_about_image = matches!(self, Self::ImageAvailable | Self::ImageCheckFailing);
        !is_about_image
            && !matches!(self, Self::OpenToLocalUsers | Self::StartsFailing | Self::NodeOutdated | Self::RestoreFailed | Self::MoveFailed)
            && !matches!(self, Self::ApprovalNeeded | Self::DataUnprotected | Self::NodeReverted | Self::WindowsMissed)
            && !matches!(
                self,
                Self::NodeMaintenance | Self::HostMaintenance | Self::DrainBlocked | Self::LogDeliveryFailing | Self::StandbyFailing
            )
            && !matches!(
                self,
                Self::QuorumAtRisk | Self::DiskFilling | Self::MemoryLow | Self::RolledBack | Self::RunMissed | Self::CertificateExpiring
            )
    }

    /// Whether something has happened that does not pass by itself. Its alert has no waiting time.
    pub fn is_immediate(self) -> bool {
        matches!(self, Self::OutOfMemory | Self::ProcessKilled | Self::RunFailed | Self::RolledBack | Self::BackupFailed | Self::NodeCloned)
            || self == Self::VolumeFailedOver
    }
}

/// What a condition is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    Cluster,
    Node(NodeId),
    /// By name, because a server that joins again gets a new id.
    Server(Text),
    /// The runs of a periodic or parameterized job count as that job.
    Job(JobKey),
    Volume {
        namespace: Text,
        id: VolumeId,
    },
    /// A host of the ingress.
    Host(Text),
    Channel(Text),
    Source {
        namespace: Text,
        name: Text,
    },
}

/// Conditions with the same key are one alert.
pub type ConditionKey = (Subject, ConditionKind);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub kind: ConditionKind,
    pub subject: Subject,
    /// The name of the subject.
    pub name: Text,
    /// A sentence without a full stop, such as `Node n2 is down`.
    pub title: String,
    pub cause: String,
    /// The commands that help next.
    pub commands: Vec<String>,
    /// The jobs that it affects, if the subject is no job.
    pub jobs: Vec<JobKey>,
    /// One affected instance. Its task is empty if no single task is the cause.
    pub instance: Option<(AllocId, Text)>,
    pub since: Option<Timestamp>,
    pub importance: Importance,
}

/// An alert does not end while its condition lasts, whatever its importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Importance {
    /// It starts no alert.
    Harmless,
    /// Another condition explains it. It starts an alert only in a channel that names its kind.
    Effect,
    Serious,
}

impl Importance {
    /// `self` if that applies, else [`Self::Serious`].
    pub fn when(self, applies: bool) -> Self {
        if applies { self } else { Self::Serious }
    }
}

impl Condition {
    pub fn is_minor(&self) -> bool {
        self.importance != Importance::Serious
    }

    /// A crashing task is restarted, fails and is rescheduled in turn, so these kinds have one key.
    pub fn key(&self) -> ConditionKey {
        use ConditionKind::*;
        let is_crash = matches!(self.kind, OutOfMemory | JobFailed | RunFailed);
        (self.subject.clone(), if is_crash { RestartLoop } else { self.kind })
    }
}
