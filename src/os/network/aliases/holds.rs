//! Lets connections to a name wait while its instances are restarted or replaced on request.
//!
//! The ingress holds requests in that time. But it cannot hold those that a proxy in the project has accepted, and that proxy would answer
//! them with an error.

use std::time::Duration;

use super::job_record::JobRecord;
use crate::netlink::{Hold, HoldKind};
use crate::segments::Endpoint;
use pannier_util::clock::Timestamp;

/// Half the time for which nginx waits for a connection. The pauses between a caller's attempts double, so it may wait a little longer.
const HOLD: Duration = Duration::from_secs(30);

/// What an instance does with new connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// No task runs.
    Closed,
    /// Its tasks finish their connections before a stop that was asked for.
    Draining,
    /// A task runs, but the instance is not ready.
    Open,
    /// All main tasks run, pass their checks and are not about to stop.
    Ready,
}

impl JobRecord {
    /// Begins a hold for the group of a network that is about to stop, or that takes the place of another one. Even a ready instance needs
    /// it, because one without a check may not listen yet.
    pub(super) fn interrupt(&mut self, network: &str, now: Timestamp) {
        let Some((group, address)) = self.networks.get(network) else { return };
        self.held_until.retain(|_, until| *until > now);
        self.held_until.insert(group.clone(), now + HOLD);
        let named = self.named_address(network, *address);
        let is_served = self.ready.iter().any(|other| self.replicas.get(other).is_some_and(|replica| replica.address == named));
        if !is_served {
            self.restarting.insert(named);
        }
    }

    pub(super) fn holds(&self, now: Timestamp) -> Vec<Hold> {
        let mut holds = Vec::new();
        for (group, &until) in self.held_until.iter().filter(|(_, until)| **until > now) {
            let instances = || self.networks.iter().filter(|(_, (own, _))| own == group);
            let open = instances().filter(|(network, _)| !self.closed.contains(*network));
            let mut addresses: Vec<_> = open.map(|(_, (_, address))| *address).collect();
            let mut kind = HoldKind::Refusals;
            if addresses.is_empty() {
                addresses = instances().map(|(_, (_, address))| *address).chain(self.reserved_for(group)).collect();
                kind = HoldKind::Connections;
            }
            holds.extend(addresses.into_iter().map(|address| Hold { address, kind, until }));
        }
        holds
    }

    /// Whether `caller` is in one of its named networks.
    pub(super) fn shares_segment_with(&self, caller: &Endpoint<'_>) -> bool {
        let is_own = |name: &String| self.former_segments.contains(name) || self.segments.values().flatten().any(|own| own.name == *name);
        caller.segments.iter().any(|segment| is_own(&segment.name))
    }
}
