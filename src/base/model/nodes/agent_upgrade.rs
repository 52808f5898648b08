//! An upgrade of the nodes' agents that the leader carries out: in stages, or for nodes that were away or held.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fleet::{Hold, Stage, StageState};
use crate::node::NodeStatus;
use crate::stage_verdict::{StageCount, StageWait};
use crate::window::{WindowError, next_opening};
use crate::{Node, NodeId, Text};
use pannier_util::clock::Timestamp;

/// There is at most one for each processor architecture.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentUpgrade {
    pub processor: Text,
    /// The SHA-256 of the program, in hexadecimal.
    pub checksum: Text,
    /// Each has its own windows. A later change of the job that they came from has no effect.
    pub stages: Vec<Stage>,
    /// The number of stages that have started. It is one more after a promotion has ended the observation of the last stage.
    pub started_stages: u32,
    pub state: StageState,
    pub status: UpgradeStatus,
    pub skips_windows: bool,
    /// The number of nodes that are upgraded at a time.
    pub parallel: u32,
    /// How long an agent may take until it is ready again.
    pub timeout: Duration,
    /// The name of the leader, while it does not have the program.
    pub lacking_leader: Option<Text>,
    /// The leader adds the nodes that register later with an earlier release.
    pub targets: BTreeMap<NodeId, UpgradeTarget>,
    pub started_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeStatus {
    #[default]
    Running,
    Complete,
    Failed,
}

/// A node of an upgrade. It stays if the node is collected, because such a node can register again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeTarget {
    pub name: Text,
    /// The node's version at the start. A node with another one was changed by hand, and is left alone.
    pub version: Text,
    /// A position in [`AgentUpgrade::stages`].
    pub stage: u32,
    pub step: UpgradeStep,
    /// How often the node has refused an upload.
    pub failed_transfers: u8,
    /// The last error, or why the node is left alone.
    pub detail: Text,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeStep {
    /// Until this time, the node counts as away. It downloads the program in this step.
    Waiting(Timestamp),
    /// The node installs the program that it has downloaded, or gets an upload.
    Sending,
    /// The transfer has ended without a confirmation, so the node may or may not restart.
    Unconfirmed,
    Restarting,
    Done(Timestamp),
    Failed,
    Skipped,
}

/// Why a node may not be upgraded now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Away,
    Held(Hold),
    /// Contains the time at which the next window opens.
    Window(Timestamp),
    UnusableWindow(WindowError),
}

impl UpgradeStep {
    pub fn is_active(self) -> bool {
        matches!(self, Self::Sending | Self::Unconfirmed | Self::Restarting)
    }

    pub fn is_open(self) -> bool {
        self.is_active() || matches!(self, Self::Waiting(_))
    }
}

impl UpgradeTarget {
    pub fn new(node: &Node, stage: u32, step: UpgradeStep) -> Self {
        Self { name: node.name.clone(), version: node.version.clone(), stage, step, failed_transfers: 0, detail: "".into() }
    }
}

impl AgentUpgrade {
    pub fn needs_program(&self) -> bool {
        self.status == UpgradeStatus::Running && self.targets.values().any(|target| target.step.is_open())
    }

    /// Whether servers keep their copy of the program. A node that the cluster has forgotten may need it at any time.
    pub fn keeps_program(&self) -> bool {
        self.status != UpgradeStatus::Failed
    }

    /// Whether the node may download the program: its stage has started, and it still needs the program.
    pub fn offers_program_to(&self, target: &UpgradeTarget) -> bool {
        self.status == UpgradeStatus::Running && target.step.is_open() && target.stage < self.started_stages
    }

    /// Whether the next stage waits for an approval, or for absent nodes of the stage before it.
    pub fn can_be_approved(&self) -> bool {
        self.allows_promotion() && self.state != StageState::Observing
    }

    /// A promotion cannot end the wait for absent nodes after the last stage, because they still need the program.
    fn allows_promotion(&self) -> bool {
        let has_next_stage = (self.started_stages as usize) < self.stages.len();
        self.status == UpgradeStatus::Running && self.state.allows_promotion() && (has_next_stage || self.state == StageState::Observing)
    }

    /// Starts the next stage, or ends the observation of the last one. Returns `false` if no stage allows a promotion.
    pub fn approve(&mut self) -> bool {
        let waits = self.allows_promotion();
        if waits {
            self.started_stages += 1;
            self.state = StageState::Updating;
        }
        waits
    }

    /// Why the next stage may not start after the nodes of the current one have had their turn.
    pub fn stage_wait<'a>(&self, node_of: impl Fn(NodeId) -> Option<&'a Node>, now: Timestamp) -> Option<StageWait> {
        let next = self.stages.get(self.started_stages as usize);
        let Some(position) = self.started_stages.checked_sub(1) else {
            return next.filter(|first| first.approval).map(|first| StageWait::Approval { next: first.name.clone() });
        };
        let mut count = StageCount::default();
        for (id, target) in self.targets.iter().filter(|(_, target)| target.stage == position && target.step != UpgradeStep::Skipped) {
            count.size += 1;
            count.failed += usize::from(target.step == UpgradeStep::Failed);
            if let UpgradeStep::Done(at) = target.step {
                count.updated += usize::from(node_of(*id).is_some_and(|node| node.status == NodeStatus::Ready && !node.is_suspect));
                count.changed_at.push(at);
            }
        }
        count.judge(self.stages.get(position as usize)?, next, now).err()
    }

    pub fn obstacle(&self, target: &UpgradeTarget, node: Option<&Node>, now: Timestamp) -> Option<Obstacle> {
        let Some(node) = node.filter(|node| node.status == NodeStatus::Ready) else { return Some(Obstacle::Away) };
        if let Some(hold) = node.hold_at(now) {
            return Some(Obstacle::Held(hold.clone()));
        }
        // A transfer can fill a thin link, so missing heartbeats only keep one from starting.
        if matches!(target.step, UpgradeStep::Waiting(until) if until > now || node.is_suspect) {
            return Some(Obstacle::Away);
        }
        let stage = self.stages.get(target.stage as usize).filter(|_| !self.skips_windows);
        match next_opening(stage.and_then(|stage| stage.windows.as_deref()).unwrap_or_default(), node, now) {
            Ok(opening) => (opening > now).then_some(Obstacle::Window(opening)),
            Err(error) => Some(Obstacle::UnusableWindow(error)),
        }
    }
}
