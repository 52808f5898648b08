//! What users and faults can do.

use serde::{Deserialize, Serialize};

use super::{App, Feature, Kind, UpgradeAct};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a variant of JobAct, NodeAct, NeighbourAct, UpgradeAct or Fault, as in the directory scenario")]
pub enum Act {
    Job(JobAct),
    Node(NodeAct),
    Neighbour(NeighbourAct),
    Upgrade(UpgradeAct),
    Fault(Fault),
}

/// What the owner of an application does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum JobAct {
    Deploy(Behaviour),
    /// Deploys a good release whose group has another name.
    Rename,
    Revert,
    Scale,
    Stop,
    /// Restarts all instances, in place or by replacing them, or those of the step's machine, or cancels that.
    Restart,
    ChangeSecret,
    /// The owner corrects it at the end of the step.
    MistypeSecret,
    Dispatch,
    /// Sends an earlier request again, with its id.
    Repeat,
    Read,
    /// Starts a move, or cancels the one in progress.
    MoveVolume,
    SwitchToStandby,
    CancelSwitch,
    Restore,
    /// Cancels the open release of a project.
    Cancel,
    /// Has `2 + choice % 5` runs. If `choice / 5 % 6` is 1, 2 or 3, that is its `MaxRunning`.
    DispatchBatch,
    CancelBatch,
    /// Retries the failed runs of a batch, and with an odd choice also the cancelled ones.
    RetryBatch,
    /// Collects the runs that have ended, which moves their records towards the archive.
    CollectRuns,
    /// An edit changes only the owner's file. The next release brings it to the cluster.
    EditCount,
    /// Renames the main group.
    EditName,
    /// Adds the side group, or removes it.
    EditGroups,
    /// Adds a second volume, or removes it.
    EditVolumes,
    /// Pushes a commit in which the companion has another id. It may be bad.
    RenameJob,
    /// Pushes a commit without a companion.
    RemoveJob,
    /// Resets the branch to its second last commit, until the end of the step or the next push.
    RewindBranch,
}

/// What one of two neighbours does with its job. It disturbs no application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NeighbourAct {
    /// Deploys the job with some of the names that both want.
    ClaimNames,
    /// The same, with lines that share these names.
    ShareNames,
    StopNeighbour,
    PurgeNeighbour,
}

/// What an operator does with a node. It is undone at the end of the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeAct {
    Hold,
    Drain,
    DrainWithDeadline,
    Maintenance,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fault {
    PowerCut,
    /// The machine never returns.
    Death,
    /// All machines lose power, and every write that was not synced.
    Blackout,
    Reboot,
    KilledAgent,
    StoppedAgent,
    /// The agent gets no CPU time. Its tasks and its keeper do.
    Stall,
    Offline,
    LongOffline,
    FullDisk,
    /// Other programs fill the disk up to its floor. Writes succeed, but a new image needs the room of an unused one.
    SmallDisk,
    HungDisk,
    /// The machine reaches neither the registry nor the host of the repositories.
    MissingImage,
    MissingDevice,
    /// The tasks of the application crash on this machine.
    Crashes,
    /// A server is cut off from the other servers, in one direction or both.
    IsolatedServer,
    /// A server does not reach one other server.
    CutLink,
    /// A server loses the connection to a second one, and soon after that to a third, which restarts at that moment. No candidate must win
    /// an election then before the leader's lease has expired.
    LostFollowers,
    WrongClock,
    LossyNetwork,
    SlowLog,
}

/// What the tasks of a release do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Behaviour {
    Good,
    CrashesAtOnce,
    /// It has been healthy for long enough by then.
    CrashesLater,
    FailsCheck,
    HasNoImage,
    CrashesOnLastMachine,
    /// Only its first allocation works.
    WorksOnce,
}

impl JobAct {
    pub const ALL: &[Self] = {
        use {Behaviour::*, JobAct::*};
        &[
            Deploy(Good),
            Deploy(CrashesAtOnce),
            Deploy(CrashesLater),
            Deploy(FailsCheck),
            Deploy(HasNoImage),
            Deploy(CrashesOnLastMachine),
            Deploy(WorksOnce),
            Rename,
            Revert,
            Scale,
            Stop,
            Restart,
            ChangeSecret,
            MistypeSecret,
            Dispatch,
            Repeat,
            Read,
            MoveVolume,
            SwitchToStandby,
            CancelSwitch,
            Restore,
            Cancel,
            DispatchBatch,
            CancelBatch,
            RetryBatch,
            CollectRuns,
            EditCount,
            EditName,
            EditGroups,
            EditVolumes,
            RenameJob,
            RemoveJob,
            RewindBranch,
        ]
    };

    pub const EDITS: &[Self] = &[Self::EditCount, Self::EditName, Self::EditGroups, Self::EditVolumes];

    /// The feature that this act exists for.
    pub fn feature(self) -> Option<Feature> {
        match self {
            Self::Deploy(Behaviour::FailsCheck) => Some(Feature::Check),
            Self::ChangeSecret | Self::MistypeSecret => Some(Feature::Template),
            Self::MoveVolume | Self::EditVolumes => Some(Feature::Volume),
            Self::SwitchToStandby | Self::CancelSwitch => Some(Feature::Standby),
            Self::Restore => Some(Feature::Backup),
            Self::Cancel => Some(Feature::Project),
            Self::RenameJob | Self::RemoveJob | Self::RewindBranch => Some(Feature::Source),
            Self::DispatchBatch | Self::CancelBatch | Self::RetryBatch | Self::CollectRuns => Some(Feature::Batches),
            _ => None,
        }
    }

    pub(super) fn fits(self, app: &App) -> bool {
        match self {
            _ if self.feature().is_some_and(|feature| !app.has(feature)) => false,
            // The source would undo these.
            Self::Scale | Self::Stop if app.has(Feature::Source) => false,
            Self::Deploy(Behaviour::Good) | Self::Stop => app.kind != Kind::LowPriority,
            Self::Deploy(_) | Self::Rename | Self::EditName | Self::Revert | Self::Restart => app.kind.serves(),
            Self::EditGroups => app.kind == Kind::Service && !app.is_staged(),
            Self::EditVolumes => app.kind == Kind::Service && !app.has(Feature::Standby),
            Self::Scale | Self::EditCount => matches!(app.kind, Kind::Service | Kind::Batch) && !app.is_single(),
            Self::Dispatch => app.kind == Kind::Parameterized && !app.has(Feature::Batches),
            _ => true,
        }
    }
}

impl NeighbourAct {
    pub const ALL: &[Self] = &[Self::ClaimNames, Self::ShareNames, Self::StopNeighbour, Self::PurgeNeighbour];
}

impl NodeAct {
    pub const ALL: &[Self] = &[Self::Hold, Self::Drain, Self::DrainWithDeadline, Self::Maintenance];
}

impl Fault {
    pub const OF_NODES: &[Self] = {
        use Fault::*;
        &[
            PowerCut,
            Death,
            Reboot,
            KilledAgent,
            StoppedAgent,
            Stall,
            Offline,
            LongOffline,
            FullDisk,
            SmallDisk,
            HungDisk,
            MissingImage,
            MissingDevice,
            Crashes,
        ]
    };

    pub const OF_SERVERS: &[Self] = {
        use Fault::*;
        &[Blackout, IsolatedServer, CutLink, LostFollowers, WrongClock, LossyNetwork, SlowLog]
    };

    pub fn cuts_power(self) -> bool {
        matches!(self, Self::PowerCut | Self::Death | Self::Blackout)
    }

    pub fn cuts_network(self) -> bool {
        matches!(self, Self::Offline | Self::LongOffline | Self::LossyNetwork)
    }

    pub fn ends_agent(self) -> bool {
        self.cuts_power() || matches!(self, Self::Reboot | Self::KilledAgent | Self::StoppedAgent)
    }
}

impl Act {
    /// The acts that can affect an application.
    pub fn all() -> impl Iterator<Item = Self> {
        let faults = Fault::OF_NODES.iter().chain(Fault::OF_SERVERS).copied().map(Self::Fault);
        JobAct::ALL.iter().copied().map(Self::Job).chain(NodeAct::ALL.iter().copied().map(Self::Node)).chain(faults)
    }

    pub fn fits(self, app: &App) -> bool {
        match self {
            Self::Job(act) => act.fits(app),
            Self::Fault(Fault::MissingDevice) => app.has(Feature::Device),
            Self::Node(_) | Self::Neighbour(_) | Self::Upgrade(_) | Self::Fault(_) => true,
        }
    }

    /// It only has an effect shortly after another step.
    pub fn is_cancellation(self) -> bool {
        matches!(self, Self::Job(JobAct::Cancel | JobAct::CancelSwitch))
    }

    pub fn is_for_batches(self) -> bool {
        matches!(self, Self::Job(act) if act.feature() == Some(Feature::Batches))
    }

    pub fn is_for_sources(self) -> bool {
        matches!(self, Self::Job(act) if act.feature() == Some(Feature::Source))
    }

    pub fn is_edit(self) -> bool {
        matches!(self, Self::Job(act) if JobAct::EDITS.contains(&act))
    }

    pub fn is_fault(self) -> bool {
        matches!(self, Self::Fault(_))
    }

    pub fn is_drain(self) -> bool {
        matches!(self, Self::Node(act) if act != NodeAct::Hold)
    }
}
