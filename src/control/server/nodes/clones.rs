//! Decides on the leader whether a node that registers with another boot has rebooted, or is a clone that runs beside the original.
//!
//! A node sends no heartbeats while it registers. So heartbeats that go on during that time come from another machine.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::Server;
use pannier_model::NodeStatus;
use pannier_model::boot::{BootClaim, BootId, RefusedClone};
use pannier_model::security::Identity;
use pannier_rpc::LinkError;
use pannier_util::sync::lock;

/// How late a heartbeat of a live node may be.
const MARGIN: Duration = Duration::from_millis(500);

/// How long the leader listens for the original after a claim from another address. Silence before the claim is not enough: a machine is
/// often paused while its disk is copied.
const LISTENING_TIME: Duration = Duration::from_secs(5);

/// A longer time between two repetitions of a claim counts only this much, because the leader itself may have stalled.
const MAX_STEP: Duration = Duration::from_millis(500);

/// A clone is reported for this long after its last start. A service manager starts it again and again.
const MEMORY: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Clones {
    contests: BTreeMap<(Identity, BootId), Contest>,
    refused: BTreeMap<Identity, (Instant, BootClaim)>,
}

struct Contest {
    began: Instant,
    first_heartbeat: Option<Instant>,
    claimed_at: Instant,
    /// How long the leader has listened during this contest since the last heartbeat.
    listened: Duration,
}

impl Contest {
    fn new(now: Instant) -> Self {
        Self { began: now, first_heartbeat: None, claimed_at: now, listened: Duration::ZERO }
    }

    fn record_claim(&mut self, silent_since: Instant, now: Instant) {
        if silent_since > self.claimed_at {
            self.listened = Duration::ZERO;
        } else {
            self.listened += (now - self.claimed_at).min(MAX_STEP);
        }
        self.claimed_at = now;
    }
}

/// What the leader knows about the boot that has registered a node.
#[derive(Clone, Copy)]
struct Holder {
    /// Its last heartbeat. Without one, the beginning of this leadership.
    silent_since: Instant,
    interval: Duration,
    ttl: Duration,
    has_same_address: bool,
}

impl Clones {
    fn judge(&mut self, claim: &BootClaim, holder: Holder, now: Instant) -> Result<(), LinkError> {
        let key = (claim.identity, claim.boot);
        self.contests.retain(|_, contest| now - contest.began < MEMORY);
        // Two machines have the same address only behind different routers, so a reboot is much more likely then.
        let allowed_silence = if holder.has_same_address { holder.interval + MARGIN } else { holder.ttl };
        let contest = self.contests.entry(key).or_insert_with(|| {
            tracing::info!(identity = %claim.identity, address = ?claim.address, "another boot claims a node; checking for a clone");
            Contest::new(now)
        });
        contest.record_claim(holder.silent_since, now);
        let has_listened = holder.has_same_address || contest.listened >= LISTENING_TIME;
        if has_listened && now - holder.silent_since >= allowed_silence {
            // The registration repeats the claim, and must not wait again.
            *contest = Contest { listened: contest.listened, ..Contest::new(now) };
            return Ok(());
        }
        // One heartbeat proves nothing: it may have been on its way when the machine lost its power.
        if holder.silent_since > contest.began
            && holder.silent_since - *contest.first_heartbeat.get_or_insert(holder.silent_since) >= holder.interval / 2
        {
            self.contests.remove(&key);
            return Err(LinkError::Cloned);
        }
        Err(LinkError::Contested)
    }
}

impl Server {
    /// Whether a machine may run as the node that it claims to be. Runs on the leader.
    pub fn check_boot(&self, claim: &BootClaim) -> Result<(), LinkError> {
        let (state, now) = (self.store().load(), Instant::now());
        let node = claim.identity.node().and_then(|id| state.node(id)).filter(|node| node.status == NodeStatus::Ready);
        let Some(node) = node.filter(|node| node.boot().is_some_and(|boot| boot != claim.boot)) else { return Ok(()) };
        let has_same_address = node.http_address == claim.address;
        // This is how all nodes return when the whole cluster has lost its power.
        if has_same_address && !self.has_heard(node.id) {
            return Ok(());
        }
        let holder = self.with_heartbeats(|heartbeats| {
            let pace = heartbeats.pace().of(node);
            // The node must not count as down because of this check.
            heartbeats.wait_until(node.id, now + pace.ttl);
            Holder {
                silent_since: heartbeats.silent_since(node.id).unwrap_or(now),
                interval: pace.interval,
                // The start of a rebooted node waits for this, so a metered one does not get its long ttl.
                ttl: pace.ttl.min(pace.interval + heartbeats.pace().ttl),
                has_same_address,
            }
        });
        lock(&self.clones).judge(claim, holder, now)
    }

    /// Notes that a machine has stopped because it is a clone. Runs on the leader.
    pub fn record_clone(&self, claim: BootClaim) {
        let (identity, address) = (claim.identity, claim.address.clone());
        if lock(&self.clones).refused.insert(identity, (Instant::now(), claim)).is_none_or(|(at, _)| at.elapsed() >= MEMORY) {
            tracing::warn!(%identity, ?address, "a clone of a member was refused");
        }
    }

    /// The clones that have not become nodes since. Only the leader knows them.
    pub fn refused_clones(&self) -> Vec<RefusedClone> {
        let (state, mut clones) = (self.store().load(), lock(&self.clones));
        clones.refused.retain(|_, (at, claim)| at.elapsed() < MEMORY && state.nodes().all(|node| node.boot() != Some(claim.boot)));
        let name_of = |identity: Identity| match identity.node() {
            Some(node) => Some(state.node(node)?.name.clone()),
            None => Some(self.raft().members().into_iter().find(|member| Identity::server(member.id) == identity)?.name.into()),
        };
        clones
            .refused
            .values()
            .filter_map(|(_, claim)| Some(RefusedClone { name: name_of(claim.identity)?, claim: claim.clone() }))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::NodeId;

    /// The verdict on a claim that begins at 10 s, and how long it took. All times are in milliseconds.
    fn verdict(heartbeats: &[u64], has_same_address: bool) -> (Result<(), LinkError>, u64) {
        let (mut clones, start) = (Clones::default(), Instant::now());
        let claim = BootClaim { identity: Identity::client(NodeId(1)), boot: BootId(2), address: "".into() };
        let at = |time| start + Duration::from_millis(time);
        let ask = |now: u64| {
            let silent_since = at(*heartbeats.iter().rfind(|time| **time <= now).unwrap());
            (
                clones.judge(
                    &claim,
                    Holder { silent_since, interval: Duration::from_secs(1), ttl: Duration::from_secs(10), has_same_address },
                    at(now),
                ),
                now - 10_000,
            )
        };
        (10_000..20_000).step_by(100).map(ask).find(|(verdict, _)| *verdict != Err(LinkError::Contested)).unwrap()
    }

    #[test]
    fn silence_before_a_claim_from_another_address_proves_no_reboot() {
        assert_eq!(verdict(&[0, 12_000, 13_000], false), (Err(LinkError::Cloned), 3_000));
        assert_eq!(verdict(&[0], false), (Ok(()), 5_000));
    }

    #[test]
    fn a_stall_of_the_leader_proves_no_reboot() {
        let mut clones = Clones::default();
        let start = Instant::now();
        let claim = BootClaim { identity: Identity::client(NodeId(1)), boot: BootId(2), address: "".into() };
        let holder =
            Holder { silent_since: start, interval: Duration::from_secs(1), ttl: Duration::from_secs(10), has_same_address: false };
        for seconds in [0, 15] {
            assert_eq!(clones.judge(&claim, holder, start + Duration::from_secs(seconds)), Err(LinkError::Contested));
        }
    }

    #[test]
    fn only_heartbeats_that_go_on_prove_a_clone() {
        assert_eq!(verdict(&[7_000], false), (Ok(()), 7_000), "a quick reboot with another address");
        assert_eq!(verdict(&[6_000, 14_000, 15_000], false), (Err(LinkError::Cloned), 5_000), "the original was paused for the copy");
        assert_eq!(verdict(&[9_000], true), (Ok(()), 500));
        assert_eq!(verdict(&[9_000, 10_100, 10_200], true), (Ok(()), 1_700), "delayed heartbeats");
        assert_eq!(verdict(&[9_500, 10_500, 11_500], true), (Err(LinkError::Cloned), 1_500));
        assert_eq!(verdict(&[9_500, 11_500, 12_500], false), (Err(LinkError::Cloned), 2_500), "a lost heartbeat");
    }
}
