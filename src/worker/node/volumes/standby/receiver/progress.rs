//! What a standby knows about one set. A `Duration` that names a moment is a value of [`pannier_runtime::lease::now`].

use std::sync::Arc;
use std::time::Duration;

use super::super::set_of;
use pannier_model::standby::{CopyDefect, CopyStatus, SwitchPhase, Takeover, TakeoverKind};
use pannier_model::{NodeId, Text, Volume, VolumeId};
use pannier_util::clock::Timestamp;
use pannier_volumes::{Integrity, ReceivedCopy};

/// The primary asks each second, the keeper is read each second, and a datagram may be lost.
const ASKING_WITHIN: Duration = Duration::from_secs(4);

/// A port counts as blocked when the pulls have gone around it for this long.
const BLOCKED_AFTER: Duration = Duration::from_secs(30);

/// What the servers ask of this node. A change ends the pause before the next pull.
#[derive(Clone, PartialEq)]
pub struct Assignment {
    pub primary: NodeId,
    /// With their generations.
    pub volumes: Vec<(VolumeId, u32)>,
    pub copy_period: Duration,
    /// Only one that names this node.
    pub takeover: Option<Takeover>,
    /// The switch for which this node has to catch up.
    pub switch: Option<Timestamp>,
    pub shut_down_at: Option<Timestamp>,
}

/// What this node's keeper knows of the primary.
#[derive(Clone, Copy, Default)]
pub struct Leases {
    /// No grant is later.
    pub granted_at: Duration,
    pub requested_at: Option<Duration>,
    pub is_leaving: bool,
    /// The unplanned takeover for which all leases from this node have ended.
    pub ended_for: Option<Timestamp>,
}

/// A pull that has succeeded.
#[derive(Clone, Copy, PartialEq)]
pub struct Pull {
    pub requested_at: Duration,
    pub offered_at: Duration,
    pub is_last: bool,
}

#[derive(Clone)]
pub struct Progress {
    set: VolumeId,
    number: u32,
    started_at: Duration,
    pub assignment: Assignment,
    /// `None` while the keeper does not answer.
    pub leases: Option<Leases>,
    pub copies: Vec<ReceivedCopy>,
    /// The newest one in this run of the agent.
    pub pull: Option<Pull>,
    pub pull_failure: Option<Text>,
    pub verification_failure: Option<Text>,
    pub is_full: bool,
    pub verified_for: Option<Timestamp>,
    pub caught_up_for: Option<Timestamp>,
    pub ready_for: Option<Timestamp>,
    /// Since when each successful pull has passed through the servers.
    relayed_since: Option<Duration>,
    blocked_port: Option<u16>,
}

impl Assignment {
    pub fn of(standbys: &[Arc<Volume>], set: VolumeId, own: NodeId) -> Option<Self> {
        let volumes = || standbys.iter().filter(|volume| set_of(volume) == Some(set));
        let first = volumes().next()?;
        let standby = first.standby.as_ref()?;
        let switch = standby.switch.as_ref().filter(|switch| switch.to == own && switch.phase == SwitchPhase::CatchingUp);
        Some(Self {
            primary: first.node,
            volumes: volumes().map(|volume| (volume.id, volume.generation())).collect(),
            copy_period: standby.policy.copy_period(),
            takeover: standby.takeover.filter(|takeover| takeover.node == own),
            switch: switch.map(|switch| switch.requested_at),
            shut_down_at: standby.shut_down_at,
        })
    }

    pub fn ids(&self) -> Vec<VolumeId> {
        self.volumes.iter().map(|(id, _)| *id).collect()
    }

    pub fn takeover_id(&self) -> Option<Timestamp> {
        self.takeover.map(|takeover| takeover.started_at)
    }

    pub fn planned_takeover(&self) -> Option<Timestamp> {
        self.takeover.filter(|takeover| takeover.kind == TakeoverKind::Planned).map(|takeover| takeover.started_at)
    }

    pub fn unplanned_takeover(&self) -> Option<Timestamp> {
        self.takeover.filter(|takeover| takeover.kind != TakeoverKind::Planned).map(|takeover| takeover.started_at)
    }

    /// Whether a transfer that has begun for `earlier` is still of use.
    pub fn includes(&self, earlier: &Self) -> bool {
        self.primary == earlier.primary && earlier.volumes.iter().all(|volume| self.volumes.contains(volume))
    }
}

impl Progress {
    pub fn new(set: VolumeId, number: u32, assignment: Assignment, now: Duration) -> Self {
        Self {
            set,
            number,
            started_at: now,
            assignment,
            leases: None,
            copies: Vec::new(),
            pull: None,
            pull_failure: None,
            verification_failure: None,
            is_full: false,
            verified_for: None,
            caught_up_for: None,
            ready_for: None,
            relayed_since: None,
            blocked_port: None,
        }
    }

    /// Records whether a successful pull had to go around the primary's TCP port.
    pub fn record_route(&mut self, unreached_port: Option<u16>, now: Duration) {
        if unreached_port.is_none() {
            self.relayed_since = None;
            self.blocked_port = None;
            return;
        }
        let since = *self.relayed_since.get_or_insert(now);
        if now >= since + BLOCKED_AFTER {
            self.blocked_port = unreached_port;
        }
    }

    pub fn generations(&self) -> Vec<(VolumeId, u32)> {
        self.copies.iter().map(|copy| (copy.volume, copy.generation)).collect()
    }

    pub fn is_damaged(&self) -> bool {
        self.copies.iter().any(|copy| copy.integrity == Integrity::Damaged)
    }

    /// Whether the copy is complete, and has no known damage.
    pub fn is_usable(&self) -> bool {
        self.generations() == self.assignment.volumes && !self.is_damaged()
    }

    /// The switch in progress, once the copy is verified for it.
    pub fn verified_switch(&self) -> Option<Timestamp> {
        self.assignment.switch.filter(|switch| self.verified_for == Some(*switch) && self.is_usable())
    }

    /// The unplanned takeover in progress, once no lease from this node is left.
    pub fn due_takeover(&self) -> Option<Timestamp> {
        self.leases?.ended_for.filter(|takeover| self.assignment.unplanned_takeover() == Some(*takeover))
    }

    /// Whether tasks are about to stop or have stopped, so that one pull follows the other.
    pub fn is_urgent(&self) -> bool {
        let lacks_last_copy = self.leases.is_some_and(|leases| leases.is_leaving) && !self.has_last_copy();
        lacks_last_copy || self.assignment.takeover.is_some() || self.verified_switch().is_some()
    }

    fn has_last_copy(&self) -> bool {
        let Some((pull, leases)) = self.pull.zip(self.leases) else { return false };
        pull.is_last && leases.granted_at <= pull.offered_at && leases.requested_at.is_none_or(|at| at <= pull.offered_at)
    }

    fn defect(&self) -> Option<CopyDefect> {
        if self.is_damaged() { Some(CopyDefect::Damaged) } else { self.is_full.then_some(CopyDefect::NoRoom) }
    }

    /// No verification is repeated during a takeover, so its failure would pass for a lasting one of the last pull.
    fn failure(&self) -> Option<&Text> {
        if self.assignment.takeover.is_some() {
            return self.pull_failure.as_ref();
        }
        self.pull_failure.as_ref().or(self.verification_failure.as_ref())
    }

    /// The stored times only count after a restart, because the time of day can jump. One in the future does not make a copy young.
    fn age(&self, now: Duration, time_of_day: Timestamp) -> Duration {
        let stored_age = |copy: &ReceivedCopy| time_of_day.since(copy.taken_at).max(copy.taken_at.since(time_of_day));
        match self.pull {
            Some(pull) => now.saturating_sub(pull.requested_at),
            None => self.copies.iter().map(stored_age).max().unwrap_or(now.saturating_sub(self.started_at)),
        }
    }

    pub fn status(&self, now: Duration, time_of_day: Timestamp) -> CopyStatus {
        let age = self.age(now, time_of_day);
        let since_request = self.leases.and_then(|leases| leases.requested_at).map(|at| now.saturating_sub(at));
        let is_leaving = self.leases.is_some_and(|leases| leases.is_leaving);
        CopyStatus {
            set: self.set,
            number: self.number,
            volumes: self.generations(),
            age,
            quiet_for: since_request.map_or(age, |quiet| quiet.min(age)),
            ready_for: self.ready_for,
            failure: self.failure().cloned(),
            defect: self.defect(),
            caught_up_for: self.caught_up_for,
            is_last: self.has_last_copy(),
            // A keeper that does not answer its agent may still grant leases.
            since_grant: Some(self.leases.map_or(Duration::ZERO, |leases| now.saturating_sub(leases.granted_at))),
            is_primary_asking: !is_leaving && since_request.is_some_and(|since| since < ASKING_WITHIN),
            blocked_port: self.blocked_port,
        }
    }

    /// Whether the leader should get a report before the next regular one.
    pub fn has_news_since(&self, reported: &Self) -> bool {
        self.pull != reported.pull
            || self.failure() != reported.failure()
            || self.defect() != reported.defect()
            || self.has_last_copy() != reported.has_last_copy()
            || self.caught_up_for != reported.caught_up_for
            || self.ready_for != reported.ready_for
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: VolumeId = VolumeId(1);
    const SECOND: Duration = Duration::from_secs(1);

    fn assignment() -> Assignment {
        Assignment { primary: NodeId(1), volumes: vec![(DATA, 0)], copy_period: SECOND, takeover: None, switch: None, shut_down_at: None }
    }

    #[test]
    fn a_copy_is_the_last_one_until_the_primary_asks_for_a_lease() {
        let mut progress = Progress::new(DATA, 1, assignment(), Duration::ZERO);
        progress.leases = Some(Leases { is_leaving: true, requested_at: Some(SECOND), ..Leases::default() });
        assert!(progress.is_urgent());

        progress.pull = Some(Pull { requested_at: 2 * SECOND, offered_at: 3 * SECOND, is_last: true });
        let status = progress.status(4 * SECOND, Timestamp(0));
        assert!(status.is_last && !status.is_primary_asking && !progress.is_urgent());
        assert_eq!(status.age, 2 * SECOND);

        progress.leases = Some(Leases { requested_at: Some(60 * SECOND), ..Leases::default() });
        let status = progress.status(61 * SECOND, Timestamp(0));
        assert!(!status.is_last && status.is_primary_asking);
    }

    #[test]
    fn the_end_of_the_leases_does_not_count_for_a_later_takeover() {
        let mut progress = Progress::new(DATA, 1, assignment(), Duration::ZERO);
        progress.leases = Some(Leases { ended_for: Some(Timestamp(1)), ..Leases::default() });
        for (started_at, is_due) in [(Timestamp(1), true), (Timestamp(2), false)] {
            progress.assignment.takeover = Some(Takeover { node: NodeId(2), started_at, kind: TakeoverKind::Forced });
            assert_eq!(progress.due_takeover().is_some(), is_due);
        }
    }

    #[test]
    fn a_port_is_blocked_only_while_the_pulls_keep_going_around_it() {
        let mut progress = Progress::new(DATA, 1, assignment(), Duration::ZERO);
        for (seconds, unreached, blocked) in [(0, Some(7), None), (30, Some(7), Some(7)), (35, None, None), (40, Some(7), None)] {
            let now = Duration::from_secs(seconds);
            progress.record_route(unreached, now);
            assert_eq!(progress.status(now, Timestamp(0)).blocked_port, blocked, "after {seconds} s");
        }
    }

    #[test]
    fn a_transfer_goes_on_unless_its_data_is_superseded() {
        let extended = Assignment { volumes: vec![(DATA, 0), (VolumeId(2), 0)], switch: Some(Timestamp(1)), ..assignment() };
        assert!(extended.includes(&assignment()));
        let restored = Assignment { volumes: vec![(DATA, 1)], ..assignment() };
        assert!(!restored.includes(&assignment()));
    }
}
