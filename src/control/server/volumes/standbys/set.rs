//! The volumes that fail over together, and all that a decision about them depends on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::observed::Seen;
use pannier_model::standby::{CopyStatus, FailoverMode, Standby, Switch, Takeover, UNPROTECTED_PRECISION};
use pannier_model::volume::VolumeOperation;
use pannier_model::{Node, NodeId, NodeStatus, Text, Volume, VolumeId};
use pannier_state::objects::Write;
use pannier_state::volume_copies::Conflict;
use pannier_state::{Command, State, VolumeFeature};
use pannier_util::clock::Timestamp;

/// How long a new volume may take to become a part of the copies of its set.
const JOIN_TIME: Duration = Duration::from_secs(30);

/// The volumes that fail over together. It is never empty.
pub(super) struct Set<'a> {
    pub volumes: Vec<&'a Arc<Volume>>,
    pub standby: &'a Standby,
}

/// The standbys on which the scheduler would not place the jobs, each with the reason.
pub(super) type Misfits = BTreeMap<NodeId, String>;

/// The input of the decisions about one set.
#[derive(Clone, Copy)]
pub(super) struct Situation<'a> {
    pub state: &'a State,
    pub set: &'a Set<'a>,
    pub seen: &'a Seen,
    pub misfits: &'a Misfits,
    /// The names of the nodes without which the servers have no quorum.
    pub indispensable: &'a [String],
    pub now: Timestamp,
}

impl<'a> Set<'a> {
    pub fn all(state: &'a State) -> Vec<Self> {
        let mut sets: BTreeMap<(VolumeId, NodeId), Self> = BTreeMap::new();
        for volume in state.volumes_with(VolumeFeature::Standby).filter(|volume| !volume.is_deleted()) {
            let Some(standby) = volume.standby.as_deref() else { continue };
            sets.entry((standby.set, volume.node)).or_insert_with(|| Self { volumes: Vec::new(), standby }).volumes.push(volume);
        }
        sets.into_values().collect()
    }

    pub fn of(state: &'a State, volume: &'a Volume) -> Option<Self> {
        let standby = volume.standby.as_deref()?;
        let is_member = |other: &&Arc<Volume>| !other.is_deleted() && other.standby.as_ref().is_some_and(|own| own.set == standby.set);
        let volumes: Vec<_> = state.volumes_of_node(volume.node).filter(is_member).collect();
        (!volumes.is_empty()).then_some(Self { volumes, standby })
    }

    pub fn primary(&self) -> NodeId {
        self.volumes[0].node
    }

    /// The other nodes of the set. A move or a restore may have made a listed one the primary.
    pub fn standby_ids(&self) -> impl Iterator<Item = NodeId> {
        self.standby.nodes.iter().map(|own| own.node).filter(|node| *node != self.primary())
    }

    pub fn is_wholly_in(&self, copy: &CopyStatus) -> bool {
        self.volumes.iter().all(|volume| copy.has(volume))
    }

    /// The one write that changes all volumes. They are held for as long as they have a takeover.
    pub fn write(&self, now: Timestamp, change: impl Fn(&mut Volume, &mut Standby)) -> Command {
        let write = |stored: &&Arc<Volume>| {
            let mut volume = Volume { modify_time: now, ..Volume::clone(stored) };
            let mut standby = stored.standby.as_deref().unwrap_or(self.standby).clone();
            change(&mut volume, &mut standby);
            if standby.takeover != stored.takeover() {
                volume.operation = standby.takeover.map(|_| VolumeOperation::Failover);
                volume.is_held = standby.takeover.is_some() || volume.conflict.is_some();
            }
            volume.standby = Some(Arc::new(standby));
            Write::put(volume).if_index(Some(stored.modify_index)).into()
        };
        Command::WriteObjects { writes: self.volumes.iter().map(write).collect() }
    }
}

impl<'a> Situation<'a> {
    pub fn primary(&self) -> Option<&'a Node> {
        self.state.node(self.set.primary()).map(|node| &**node)
    }

    pub fn name_of(&self, node: NodeId) -> Text {
        self.state.node(node).map_or_else(|| node.short().into(), |node| node.name.clone())
    }

    pub fn is_indispensable(&self, node: NodeId) -> bool {
        self.state.node(node).is_some_and(|node| self.indispensable.iter().any(|name| **name == *node.name))
    }

    /// Whether a copy on this node prevents the automatic failover that the policy asks for. See [`Standby::lacks_witness`].
    pub fn prevents_automatic_failover(&self, node: NodeId) -> bool {
        self.set.standby.policy.failover == FailoverMode::Auto && self.is_indispensable(node)
    }

    pub fn write(&self, change: impl Fn(&mut Volume, &mut Standby)) -> Command {
        self.set.write(self.now, change)
    }

    pub fn store(&self, takeover: Option<Takeover>, switch: Option<Switch>) -> Command {
        self.write(|_, standby| {
            standby.takeover = takeover;
            standby.switch.clone_from(&switch);
        })
    }

    /// Why no takeover can start. A backup does not keep it from that: it fails, or completes from its snapshot.
    pub fn obstacle(&self) -> Option<String> {
        self.set.volumes.iter().find_map(|volume| match volume.operation {
            None | Some(VolumeOperation::Backup | VolumeOperation::Failover) => self.state.volume_conflict(volume).map(Conflict::message),
            Some(operation) => Some(format!("a {} of volume {:?} is in progress; try again after it", operation.name(), volume.name)),
        })
    }

    /// The report of a ready standby whose copy has all volumes. It may lack one that is not older than itself: all writes to that
    /// volume are within the loss that a failover accepts anyway.
    pub fn complete_copy(&self, node: NodeId) -> Option<&'a CopyStatus> {
        let copy = &self.seen.standbys.get(&node)?.copy;
        let is_ready = self.state.node(node)?.status == NodeStatus::Ready;
        let is_new = |volume: &Volume| volume.create_time + JOIN_TIME >= self.now - copy.age;
        let has_any = self.set.volumes.iter().any(|volume| copy.has(volume));
        (is_ready && has_any && self.set.volumes.iter().all(|volume| copy.has(volume) || is_new(volume))).then_some(copy)
    }

    /// How much the copy lacks of what the primary has written, up to the last sign of its life.
    pub fn lag(&self, copy: &CopyStatus) -> Duration {
        let unprotected_at = self.set.standby.unprotected_at.filter(|at| *at > self.now - copy.age);
        let recorded = unprotected_at.map(|at| self.now.since(at + UNPROTECTED_PRECISION));
        copy.age.saturating_sub([self.seen.since_own_grant, recorded].into_iter().flatten().fold(copy.quiet_for, Duration::min))
    }
}
