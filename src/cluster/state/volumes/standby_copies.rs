//! What the copies of current and former standbys offer when a volume's own copy cannot be used.

use crate::State;
use crate::problems::explanation::namespace_flag;
use crate::volume_copies::ListedCopy;
use pannier_model::standby::{FailoverMode, Readiness};
use pannier_model::{NodeStatus, Volume};
use pannier_util::clock::Timestamp;

/// A standby's copy that goes before the volume's backups.
pub struct Fallback<'a> {
    pub listed: ListedCopy<'a>,
    /// The command that uses the copy. `None` while its node is away.
    pub command: Option<String>,
    /// The volume's node does not answer and needs no lease, so it may still run the tasks.
    may_still_write: bool,
}

/// Why a volume is expected back without an operator. Nothing recommends a restore meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverWait {
    InProgress,
    /// Its node has shut down or stopped its agent, and may have newer data than the standby.
    Boot,
    /// A standby takes over, unless only the agent is away.
    Due,
}

impl FailoverWait {
    /// What to do, as an instruction.
    pub fn advice(self) -> &'static str {
        match self {
            Self::InProgress => "wait for its standby, which is taking over",
            Self::Boot => "wait for its node to boot, or start its agent. If the machine stays off, its standby takes over by itself",
            Self::Due => {
                "wait: its standby takes over by itself if the machine or its disk has failed. If only the agent is away, the tasks keep \
                 running"
            }
        }
    }
}

impl Fallback<'_> {
    /// Such as `the standby copy on n2`.
    pub fn description(&self) -> String {
        let node = &self.listed.list.node_name;
        match self.listed.copy.copied_at() {
            Some(time) => format!("the standby copy of {} on {node}", Timestamp(time.seconds() * 1_000_000_000).rfc3339()),
            None if self.listed.copy.is_from_standby() => format!("the standby copy on {node}"),
            None => format!("the copy from before the switch on {node}"),
        }
    }

    /// The way out, as an instruction.
    pub fn advice(&self) -> String {
        let caution = if self.may_still_write { "make sure that the volume's machine is off, and " } else { "" };
        match &self.command {
            Some(command) => format!("{caution}use {}, without what was written after it: `{command}`", self.description()),
            None => format!("bring {} back, to use {}", self.listed.list.node_name, self.description()),
        }
    }
}

impl State {
    /// Whether a current standby has this copy of the data in use. A node of an older release reports no generation.
    pub fn is_standby_copy(&self, listed: ListedCopy<'_>) -> bool {
        let ListedCopy { list, copy } = listed;
        let Some(volume) = self.volume(copy.volume) else { return false };
        let is_assigned = volume.standby_on(list.node).is_some_and(|standby| standby.number == copy.number);
        copy.is_received() && is_assigned && copy.recorded().is_none_or(|original| original.generation() == volume.generation())
    }

    /// Whether the copy comes into use by a failover, and not by an adoption. No failover starts during a conflict.
    pub fn needs_failover(&self, listed: ListedCopy<'_>) -> bool {
        self.is_standby_copy(listed) && self.volume(listed.copy.volume).is_some_and(|volume| self.volume_conflict(volume).is_none())
    }

    /// The copy that was in use until [`Volume::handover`], if its node still has it.
    pub fn handed_over_copy(&self, volume: &Volume) -> Option<ListedCopy<'_>> {
        self.copies_of_volume(volume.id).find(|listed| handed_over_at(volume, *listed).is_some())
    }

    /// The newest copy of a current or former standby, unless a backup is known to be newer. A copy on a ready node goes first.
    pub fn fallback(&self, volume: &Volume) -> Option<Fallback<'_>> {
        if volume.is_deleted() {
            return None;
        }
        let backup_time = self.restore_command(volume).map(|(_, time)| time);
        let is_candidate = |listed: &ListedCopy<'_>| {
            let exists = self.node(listed.list.node).is_some() && !listed.list.expired.contains(&listed.copy.path);
            let is_newer = match listed.copy.copied_at().or_else(|| handed_over_at(volume, *listed)) {
                Some(copied_at) => Some(copied_at) > backup_time,
                None => self.is_standby_copy(*listed),
            };
            exists && is_newer && !listed.is_named_by(volume)
        };
        let is_ready = |listed: &ListedCopy<'_>| self.node(listed.list.node).is_some_and(|node| node.status == NodeStatus::Ready);
        let candidates = self.copies_of_volume(volume.id).filter(is_candidate);
        let listed = candidates.max_by_key(|listed| (is_ready(listed), self.is_standby_copy(*listed), listed.copy.recency()))?;
        let command = if self.needs_failover(listed) {
            format!("pannier volume failover -force{} {}", namespace_flag(&volume.namespace), self.volume_argument(volume))
        } else {
            listed.command("adopt")
        };
        let is_unleased = volume.standby.as_ref().is_some_and(|standby| standby.is_unleased);
        let may_still_write = is_unleased && self.node(volume.node).is_none_or(|node| node.is_unreachable());
        Some(Fallback { listed, command: is_ready(&listed).then_some(command), may_still_write })
    }

    /// `None` if the volume works, or needs an operator.
    pub fn failover_wait(&self, volume: &Volume) -> Option<FailoverWait> {
        let standby = volume.standby.as_ref()?;
        if standby.takeover.is_some() {
            return Some(FailoverWait::InProgress);
        }
        let is_reachable = |id| self.node(id).is_some_and(|node| !node.is_unreachable());
        let works = is_reachable(volume.node) && volume.status.problem().is_none();
        let is_automatic = standby.policy.failover == FailoverMode::Auto && !standby.is_unleased;
        if works || !is_automatic || self.volume_conflict(volume).is_some() {
            return None;
        }
        // With a server of an earlier release, the leader records only the problem.
        let is_ready =
            |readiness: Readiness| readiness == Readiness::Ready || (readiness == Readiness::Unknown && standby.problem.is_none());
        if !volume.standby_nodes().any(|own| is_reachable(own.node) && is_ready(own.readiness)) {
            return None;
        }
        Some(if standby.shut_down_at.is_some() { FailoverWait::Boot } else { FailoverWait::Due })
    }

    /// What to do instead of a restore, as an instruction.
    pub fn standby_advice(&self, volume: &Volume) -> Option<String> {
        match self.failover_wait(volume) {
            Some(wait) => Some(wait.advice().to_owned()),
            None => Some(self.fallback(volume)?.advice()),
        }
    }

    /// The command that brings a volume back without its node, with the newest data within reach. If it comes back by itself, the command
    /// only shows the progress.
    pub fn recovery_command(&self, volume: &Volume) -> Option<String> {
        if self.failover_wait(volume).is_some() {
            return Some(format!("pannier volume status{} {}", namespace_flag(&volume.namespace), self.volume_argument(volume)));
        }
        let from_standby = self.fallback(volume).and_then(|fallback| fallback.command);
        from_standby.or_else(|| Some(self.restore_command(volume)?.0))
    }
}

/// The time of the switch, if this is the copy that it has left behind, and nobody has given that copy up.
fn handed_over_at(volume: &Volume, listed: ListedCopy<'_>) -> Option<Timestamp> {
    let handover = volume.handover()?;
    let is_left = listed.list.node == handover.from && listed.copy.number == handover.from_copy;
    let is_kept = !listed.is_discarded() && !listed.list.expired.contains(&listed.copy.path);
    (is_left && is_kept).then_some(handover.at)
}
