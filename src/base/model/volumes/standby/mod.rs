//! Standby copies of a volume on other nodes, and the failover to one of them.
//!
//! A standby pulls snapshots from the volume's node, the primary. Tasks run there only while the primary has a lease, which the leader
//! renews, or all standbys together. A failover waits until neither the leader nor the chosen standby has renewed it for [`LEASE`]. So the
//! old tasks have stopped before new ones start.

mod failover;
mod messages;
mod policy;
mod switch;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::failover::{Failover, LOSS_SHOWN, Loss, LossEnd, Takeover, TakeoverKind};
pub use self::messages::{Contact, CopyDefect, CopyStatus, Snapshot, SnapshotOffer, SnapshotRequest, StandbyReport, TransferPort};
pub use self::policy::{FailoverMode, StandbyPolicy};
pub use self::switch::{Switch, SwitchCause, SwitchPhase};
use crate::{Node, NodeId, Text, Volume, VolumeId};
use pannier_util::clock::Timestamp;

/// The primary counts it from the sending of its request. It outlasts an election.
pub const LEASE: Duration = Duration::from_secs(9);

/// The lease of a primary without [`KEEPER_ATTRIBUTE`].
const LEASE_WITHOUT_KEEPER: Duration = Duration::from_secs(25);

/// Those who grant a lease of either length wait this long. The rest is for clocks of different speeds, and for the stop of the tasks.
pub const LEASE_WITH_MARGIN: Duration = Duration::from_secs(28);

/// A node with this attribute renews its leases and sends its snapshots in the keeper, a process that outlives its agent.
pub const KEEPER_ATTRIBUTE: &str = "storage.keeper";

/// After a clean shutdown without a last copy, an automatic failover waits this long for the node.
pub const BOOT_TIME: Duration = Duration::from_secs(10 * 60);

/// Its value is `true` if the node can keep volumes in Btrfs images, and otherwise says why not.
pub const BTRFS_ATTRIBUTE: &str = "storage.btrfs";

/// The directory of the store in which the images are mounted.
pub const IMAGES: &str = "images";

/// The directory of an image with the snapshots that a standby has received.
pub const RECEIVED: &str = "standby";

pub const UNPROTECTED_PRECISION: Duration = Duration::from_secs(60);

/// Volumes that are used together form a set. They have the same value here, and fail over in one write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    pub policy: StandbyPolicy,
    /// The oldest volume of the set.
    pub set: VolumeId,
    pub nodes: Vec<StandbyNode>,
    pub takeover: Option<Takeover>,
    /// The last one, and before it those whose loss is still shown.
    pub failovers: Vec<Failover>,
    /// Why the set is not protected as its policy asks.
    pub problem: Option<Text>,
    /// When the primary was last seen running while a standby had no contact with it, within [`UNPROTECTED_PRECISION`]. It tells a later
    /// leader an outdated copy from one that is only old because the whole site was off.
    pub unprotected_at: Option<Timestamp>,
    /// The primary may be running its tasks without a lease, because [`Self::needs_force`] is true, or was until just now. No automatic
    /// failover starts meanwhile.
    #[serde(default)]
    pub is_unleased: bool,
    /// When the primary has announced its shutdown, or the stop of its agent. It is removed when the agent asks for a lease again.
    #[serde(default)]
    pub shut_down_at: Option<Timestamp>,
    /// The switch in progress, or the last one.
    #[serde(default)]
    pub switch: Option<Switch>,
    /// The policy asks for an automatic failover, but the servers have no quorum without one of the standbys. Nobody could renew a lease
    /// while that machine is away, and an only server cannot tell its own isolation from the primary's death.
    #[serde(default)]
    pub lacks_witness: bool,
}

/// Whether a standby can take over now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    /// No leader has recorded it yet.
    #[default]
    Unknown,
    Ready,
    NoAnswer,
    NoCopy,
    /// Its copy is not being renewed.
    Behind,
    Damaged,
    /// Its disk is full.
    NoRoom,
    NotEligible,
    /// The scheduler would not place the jobs there, for example for lack of memory.
    CannotRunJobs,
    LacksImages,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyNode {
    pub node: NodeId,
    /// The number of its copies. A node that is chosen again gets another one, so that its old data does not count.
    pub number: u32,
    pub assigned_at: Timestamp,
    #[serde(default)]
    pub readiness: Readiness,
}

impl Standby {
    pub fn new(policy: StandbyPolicy, set: VolumeId) -> Self {
        Self {
            policy,
            set,
            nodes: Vec::new(),
            takeover: None,
            failovers: Vec::new(),
            problem: None,
            unprotected_at: None,
            is_unleased: false,
            shut_down_at: None,
            switch: None,
            lacks_witness: false,
        }
    }

    pub fn active_switch(&self) -> Option<&Switch> {
        self.switch.as_ref().filter(|switch| switch.phase.is_active())
    }

    /// Whether only an operator may replace a primary that does not answer.
    pub fn needs_force(&self) -> bool {
        self.policy.failover == FailoverMode::Manual || self.lacks_witness
    }

    /// Whether the primary may run its tasks until it hears of a failover.
    pub fn waives_lease(&self) -> bool {
        self.is_unleased && self.needs_force()
    }
}

impl Readiness {
    /// What keeps the standby from taking over, as the predicate of a sentence about it.
    pub fn obstacle(self) -> Option<&'static str> {
        Some(match self {
            Self::Unknown | Self::Ready => return None,
            Self::NoAnswer => "does not answer",
            Self::NoCopy => "has no complete copy",
            Self::Behind => "is behind",
            Self::Damaged => "has a damaged copy",
            Self::NoRoom => "has no space on its disk",
            Self::NotEligible => "is not eligible",
            Self::CannotRunJobs => "could not run the jobs",
            Self::LacksImages => "lacks an image or artifact of the jobs",
        })
    }
}

impl Volume {
    /// A move or a restore may have made one of the listed nodes the primary.
    pub fn standby_nodes(&self) -> impl Iterator<Item = &StandbyNode> {
        self.standby.iter().flat_map(|standby| &standby.nodes).filter(|standby| standby.node != self.node && !self.is_deleted())
    }

    pub fn standby_on(&self, node: NodeId) -> Option<&StandbyNode> {
        self.standby_nodes().find(|standby| standby.node == node)
    }

    pub fn active_switch(&self) -> Option<&Switch> {
        self.standby.as_ref()?.active_switch()
    }

    /// The switch that has made the data in use, if its old node has been a standby ever since. That node keeps its old copy for a day.
    pub fn handover(&self) -> Option<&Failover> {
        let last = self.standby.as_ref()?.failovers.last()?;
        let former = self.standby_on(last.from)?;
        // A switch gives its old node the number after the new generation. A restore or a move makes a later generation.
        let is_same_data = former.number == self.generation().saturating_add(1);
        (last.loss.is_none() && former.assigned_at == last.at && is_same_data).then_some(last)
    }

    /// The handover, for as long as its old node may take over with its old copy. The new node needs a grant for its lease meanwhile.
    pub fn reversible_handover(&self) -> Option<&Failover> {
        let handover = self.handover()?;
        let is_switching = self.active_switch().is_some_and(|switch| switch.from == handover.from);
        // A forced takeover replaces the switch.
        let is_taking_over = self.takeover().is_some_and(|takeover| takeover.node == handover.from);
        (is_switching || is_taking_over).then_some(handover)
    }

    pub fn takeover(&self) -> Option<Takeover> {
        self.standby.as_ref()?.takeover
    }

    /// Whether the leader may renew the lease of `primary`, which believes to have this generation.
    pub fn is_leased_to(&self, primary: NodeId, generation: u32) -> bool {
        (self.node, self.generation()) == (primary, generation) && !self.is_fenced()
    }

    /// Whether `standby` may renew the lease of `primary`, which knows it by this number.
    pub fn is_leased_by(&self, standby: NodeId, number: u32, primary: NodeId) -> bool {
        self.node == primary && self.standby_on(standby).is_some_and(|own| own.number == number) && !self.is_fenced()
    }

    /// In a planned takeover, the tasks need their lease to stop in order.
    pub fn is_fenced(&self) -> bool {
        self.takeover().is_some_and(|takeover| takeover.kind != TakeoverKind::Planned)
    }

    /// Whether `path` is that of the copy in use, in a Btrfs image.
    pub fn is_image_path(&self, path: &str) -> bool {
        // A node asks this for all its volumes at each change, and few of them are in an image.
        path.contains(IMAGES) && path.ends_with(&format!("/{IMAGES}/{}/{}", self.id, self.copy))
    }

    /// `None` until the node has reported the path of the copy in use.
    pub fn is_in_image(&self) -> Option<bool> {
        self.path().filter(|path| path.ends_with(&format!("/{}/{}", self.id, self.copy))).map(|path| self.is_image_path(path))
    }
}

pub fn has_keeper(node: &Node) -> bool {
    node.attributes.contains_key(KEEPER_ATTRIBUTE)
}

/// How long the tasks of a primary go on after a grant. A node that has left the cluster may have had either length.
pub fn lease_of(primary: Option<&Node>) -> Duration {
    if primary.is_some_and(has_keeper) { LEASE } else { LEASE_WITHOUT_KEEPER }
}

/// Why the node cannot keep volumes in Btrfs images.
pub fn btrfs_problem(node: &Node) -> Option<&str> {
    Some(node.attributes.get(BTRFS_ATTRIBUTE).map_or("it runs an older pannier", |value| &**value)).filter(|value| *value != "true")
}
