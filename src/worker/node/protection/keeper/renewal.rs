//! Decides how long the lease of one volume lasts. All times are by the clock of leases.
//!
//! The renewal ends if the probe of the disk fails or hangs, but not on a full disk. If a firewall drops the datagrams, a stopped agent has
//! the effect of a machine that is cut off. On a metered link, the tasks may be suspended for a while if the standby and the server fail
//! together.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Data, OwnVolume};
use pannier_model::NodeId;
use pannier_model::standby::LEASE;
use pannier_runtime::lease::UNLIMITED;

/// A disk counts as hung when a probe has taken this long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// A standby counts as unreachable after so many requests without a grant.
const MAX_MISSES: u32 = 30;

/// A standby's node and number.
pub(super) type StandbyKey = (NodeId, u32);

/// What the orders say about a lease.
#[derive(Clone, Default)]
pub(super) struct Terms {
    standbys: Vec<StandbyKey>,
    /// The standby that has handed the volume over. It can take over with its old copy during the switch, without any offer.
    former_primary: Option<NodeId>,
    is_waived: bool,
    is_fenced: bool,
    is_leaving: bool,
    has_lost_data: bool,
}

#[derive(Default)]
pub(super) struct Renewal {
    terms: Terms,
    standbys: BTreeMap<StandbyKey, Grantor>,
    granted_until: Duration,
    is_unlimited: bool,
    /// The end that was last written to the lease file, which may be on another disk than the volume.
    written_until: Option<Duration>,
    /// When this node has last heard of a takeover.
    fenced_at: Option<Duration>,
    probing_since: Option<Duration>,
    has_probe_failed: bool,
}

#[derive(Default)]
struct Grantor {
    /// Whether it was ever offered a snapshot. `None` until the disk has told.
    was_offered: Option<bool>,
    /// See [`Terms::former_primary`].
    has_old_copy: bool,
    /// When the newest request that it has granted was sent.
    granted: Option<Duration>,
    misses: u32,
}

impl Terms {
    pub fn of(volume: &OwnVolume, is_leaving: bool) -> Self {
        Self {
            standbys: volume.row.standby_nodes().map(|standby| (standby.node, standby.number)).collect(),
            former_primary: volume.row.reversible_handover().map(|handover| handover.from),
            is_waived: volume.row.standby.as_ref().is_some_and(|standby| standby.waives_lease()),
            is_fenced: volume.row.is_fenced(),
            is_leaving: is_leaving && !volume.is_used,
            has_lost_data: volume.data == Data::Unusable,
        }
    }
}

impl Grantor {
    fn may_have_copy(&self) -> bool {
        self.has_old_copy || self.was_offered != Some(false)
    }
}

impl Renewal {
    /// Continues a lease with this end.
    pub fn new(end: Duration) -> Self {
        let is_unlimited = end == UNLIMITED;
        Self { is_unlimited, granted_until: if is_unlimited { Duration::ZERO } else { end }, ..Self::default() }
    }

    pub fn end(&self) -> Duration {
        if self.is_unlimited { UNLIMITED } else { self.granted_until }
    }

    pub fn follow(&mut self, terms: Terms, now: Duration) {
        self.standbys.retain(|key, _| terms.standbys.contains(key));
        for key in &terms.standbys {
            self.standbys.entry(*key).or_default().has_old_copy = terms.former_primary == Some(key.0);
        }
        if terms.standbys.is_empty() {
            self.is_unlimited = true;
        } else if terms.is_leaving {
            // The last copy must stay the last one until this node asks again, also if the shutdown does not happen.
            self.is_unlimited = false;
            self.granted_until = Duration::ZERO;
        } else if terms.is_fenced {
            self.fence(now);
        } else if self.is_unlimited && !terms.is_waived {
            // No automatic failover was possible until now.
            self.is_unlimited = false;
            self.granted_until = now + LEASE;
        }
        self.terms = terms;
    }

    /// A node whose disk has failed leaves the volume to its standby.
    pub fn is_asking(&self, now: Duration) -> bool {
        let hangs = self.probing_since.is_some_and(|since| now >= since + PROBE_TIMEOUT);
        let is_unwritten = self.written_until.is_some_and(|end| self.granted_until.saturating_sub(end) >= PROBE_TIMEOUT);
        let has_failed = hangs || is_unwritten || self.has_probe_failed || self.terms.has_lost_data;
        !(self.standbys.is_empty() || self.terms.is_leaving || has_failed)
    }

    /// The tasks are suspended, and stay so: no leader renews the lease, and a standby whose grant is needed does not answer.
    pub fn is_stranded(&self, now: Duration) -> bool {
        self.end() <= now && self.standbys.values().any(|grantor| grantor.may_have_copy() && grantor.misses >= MAX_MISSES)
    }

    pub fn is_leaving(&self) -> bool {
        self.terms.is_leaving
    }

    /// The leader, or all standbys that could take over, have granted a request of that time.
    pub fn renew(&mut self, asked_at: Duration) {
        if self.terms.is_leaving {
            return;
        }
        self.granted_until = self.granted_until.max(asked_at + LEASE);
        self.is_unlimited |= self.terms.is_waived && !self.terms.is_fenced && self.fenced_at < Some(asked_at);
    }

    /// Nobody has to agree while no standby can have a copy. A standby counts its first offer as a grant.
    pub fn renew_if_alone(&mut self, now: Duration) {
        if !self.terms.is_fenced && !self.standbys.values().any(Grantor::may_have_copy) {
            self.renew(now);
        }
    }

    pub fn record_request(&mut self, standby: StandbyKey) {
        if let Some(grantor) = self.standbys.get_mut(&standby) {
            grantor.misses = grantor.misses.saturating_add(1);
        }
    }

    pub fn record_grant(&mut self, standby: StandbyKey, asked_at: Duration) {
        let Some(grantor) = self.standbys.get_mut(&standby) else { return };
        grantor.granted = grantor.granted.max(Some(asked_at));
        grantor.misses = 0;
        let needed = self.standbys.values().filter(|grantor| grantor.may_have_copy());
        if let Some(oldest) = needed.map(|grantor| grantor.granted).min().flatten() {
            self.renew(oldest);
        }
    }

    /// The standby knows of a takeover.
    pub fn record_refusal(&mut self, standby: StandbyKey, now: Duration) {
        if let Some(grantor) = self.standbys.get_mut(&standby) {
            grantor.misses = 0;
            self.fence(now);
        }
    }

    fn fence(&mut self, now: Duration) {
        self.is_unlimited = false;
        self.fenced_at = Some(now);
    }

    /// An offer is never forgotten: a look at the disk may have begun before it.
    pub fn record_offered(&mut self, standby: StandbyKey, was_offered: bool) {
        if let Some(grantor) = self.standbys.get_mut(&standby) {
            grantor.was_offered = grantor.was_offered.max(Some(was_offered));
        }
    }

    pub fn without_known_offer(&self) -> Vec<StandbyKey> {
        self.standbys.iter().filter(|(_, grantor)| grantor.was_offered != Some(true)).map(|(key, _)| *key).collect()
    }

    pub fn with_possible_copy(&self) -> impl Iterator<Item = NodeId> {
        self.standbys.iter().filter(|(_, grantor)| grantor.may_have_copy()).map(|((node, _), _)| *node)
    }

    pub fn unreachable(&self) -> Vec<NodeId> {
        self.standbys.iter().filter(|(_, grantor)| grantor.misses >= MAX_MISSES).map(|((node, _), _)| *node).collect()
    }

    pub fn record_written(&mut self, end: Duration) {
        self.written_until = Some(end);
    }

    pub fn begin_probe(&mut self, now: Duration) {
        self.probing_since = Some(now);
    }

    pub fn end_probe(&mut self, has_failed: bool) {
        self.probing_since = None;
        self.has_probe_failed = has_failed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: StandbyKey = (NodeId(1), 1);
    const SECOND: StandbyKey = (NodeId(2), 2);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn automatic() -> Terms {
        Terms { standbys: vec![FIRST, SECOND], ..Terms::default() }
    }

    fn manual() -> Terms {
        Terms { is_waived: true, ..automatic() }
    }

    fn after_boot(terms: Terms) -> Renewal {
        let mut renewal = Renewal::new(Duration::ZERO);
        renewal.follow(terms, at(1));
        renewal
    }

    #[test]
    fn the_lease_counts_from_the_oldest_grant_of_all_standbys() {
        let mut renewal = after_boot(automatic());
        renewal.renew_if_alone(at(2));
        renewal.record_grant(FIRST, at(5));
        assert_eq!(renewal.end(), Duration::ZERO);
        renewal.record_grant(SECOND, at(3));
        assert_eq!(renewal.end(), at(3) + LEASE);
    }

    #[test]
    fn a_standby_has_to_grant_from_its_first_offer_on() {
        let mut renewal = after_boot(automatic());
        renewal.record_offered(FIRST, false);
        renewal.record_offered(SECOND, false);
        renewal.renew_if_alone(at(2));
        renewal.record_offered(FIRST, true);
        renewal.record_offered(FIRST, false);
        renewal.renew_if_alone(at(3));
        assert_eq!(renewal.end(), at(2) + LEASE);
        renewal.record_grant(FIRST, at(4));
        assert_eq!(renewal.end(), at(4) + LEASE);
    }

    #[test]
    fn the_former_primary_has_to_grant_without_an_offer_until_the_switch_ends() {
        let mut renewal = after_boot(Terms { former_primary: Some(FIRST.0), ..automatic() });
        renewal.record_offered(FIRST, false);
        renewal.record_offered(SECOND, false);
        renewal.renew_if_alone(at(2));
        assert_eq!(renewal.end(), Duration::ZERO);
        renewal.follow(automatic(), at(3));
        renewal.renew_if_alone(at(3));
        assert_eq!(renewal.end(), at(3) + LEASE);
    }

    #[test]
    fn a_waived_lease_is_unlimited_from_a_grant_until_a_takeover() {
        let mut renewal = after_boot(manual());
        assert_eq!(renewal.end(), Duration::ZERO);
        renewal.renew(at(2));
        assert_eq!(renewal.end(), UNLIMITED);
        renewal.record_refusal(FIRST, at(50));
        renewal.renew(at(49));
        assert_eq!(renewal.end(), at(49) + LEASE);

        let mut restarted = Renewal::new(renewal.end());
        restarted.follow(manual(), at(60));
        assert_eq!(restarted.end(), renewal.end());
    }

    #[test]
    fn a_primary_is_stranded_without_a_leader_and_one_of_its_standbys() {
        let mut renewal = after_boot(automatic());
        assert!(!renewal.is_stranded(at(2)));
        for _ in 0..MAX_MISSES {
            renewal.record_request(SECOND);
        }
        renewal.record_grant(FIRST, at(40));
        assert!(renewal.is_stranded(at(40)));
        renewal.renew(at(40));
        assert!(!renewal.is_stranded(at(41)));
    }

    #[test]
    fn orders_limit_an_unlimited_lease() {
        let fenced = Terms { is_fenced: true, ..manual() };
        let leaving = Terms { is_leaving: true, ..manual() };
        for (terms, end) in [(manual(), UNLIMITED), (automatic(), at(5) + LEASE), (fenced, at(0)), (leaving, at(0))] {
            let mut renewal = Renewal::new(UNLIMITED);
            renewal.follow(terms, at(5));
            assert_eq!(renewal.end(), end);
        }
    }

    #[test]
    fn nobody_is_asked_while_the_lease_file_takes_no_writes() {
        let mut renewal = after_boot(automatic());
        renewal.renew(at(2));
        renewal.record_written(renewal.end());
        renewal.renew(at(30));
        assert!(!renewal.is_asking(at(30)));
        renewal.record_written(renewal.end());
        assert!(renewal.is_asking(at(30)));
    }

    #[test]
    fn nobody_is_asked_while_the_disk_hangs_or_fails() {
        let mut renewal = after_boot(automatic());
        renewal.begin_probe(at(1));
        assert!(renewal.is_asking(at(2)));
        assert!(!renewal.is_asking(at(1) + PROBE_TIMEOUT));
        renewal.end_probe(true);
        assert!(!renewal.is_asking(at(30)));
        renewal.end_probe(false);
        assert!(renewal.is_asking(at(30)));
    }
}
