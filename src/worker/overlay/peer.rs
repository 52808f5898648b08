//! One peer: compares what the device has with what it should have, and asks `path` and `mtu` what to do next.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use crate::mtu::{Action, MtuFinder};
use crate::network::Member;
use crate::path::{Observation, PathFinder, Target};
use crate::ping::{self, Answer};
use crate::relay::Relay;
use crate::underlay;
use pannier_model::cluster_network::{Ipv4Net, Path, PeerStatus, PublicKey};
use pannier_network::wireguard::{DeviceChange, PeerChange, PeerState};
use pannier_util::clock::Timestamp;

/// WireGuard discards a session after this time.
const SESSION_LIFETIME: Duration = Duration::from_secs(180);

/// A peer whose firewall has begun to drop pings keeps its path. Its round-trip time is unknown after this time.
const ANSWER_LIFETIME: Duration = Duration::from_secs(30);

/// Of two peers, the one with the greater ID begins this much later.
const DELAY: Duration = Duration::from_millis(500);

/// Packets are lost from when a peer changes to its next key until this node sees that. So it looks often, for some time.
const ROTATION_POLL: Duration = Duration::from_millis(50);
const ROTATION_WAIT: Duration = Duration::from_secs(20);

/// The peers in the device, by their keys.
pub type Entries = BTreeMap<[u8; 32], PeerState>;

/// What one step of all peers has to do.
#[derive(Default)]
pub struct Work {
    pub change: DeviceChange,
    /// Destinations and sizes.
    pub pings: Vec<(Ipv4Addr, u16)>,
}

pub struct Peer {
    pub member: Member,
    /// The key that has the blocks.
    key: PublicKey,
    /// The key and the blocks that the device was given.
    applied: Option<(PublicKey, Vec<Ipv4Net>)>,
    next_key_since: Instant,
    pub path: PathFinder,
    pub mtu: MtuFinder,
    full_mtu: u16,
    /// The path that the MTU was measured for.
    measured: Option<Target>,
    /// With the time of the answer.
    round_trip: Option<(Duration, Instant)>,
    entry: PeerState,
}

impl Peer {
    /// `known` is the path that a former device had.
    pub fn new(member: Member, entries: &Entries, known: Option<Target>, waits: bool, mtu: u16, now: Instant) -> Self {
        let key = rotated_key(&member, entries).unwrap_or(member.key);
        let entry = entries.get(&key.0).copied().unwrap_or_default();
        let (seen, delay) = (observation(&entry), if waits { DELAY } else { Duration::ZERO });
        Self {
            path: PathFinder::new(member.candidates.clone(), seen.target.or(known), seen, delay, now),
            mtu: MtuFinder::new(mtu, now),
            member,
            key,
            applied: None,
            next_key_since: now,
            full_mtu: mtu,
            measured: None,
            round_trip: None,
            entry,
        }
    }

    pub fn update(&mut self, member: &Member, now: Instant) {
        if self.member.next_key != member.next_key {
            self.next_key_since = now;
        }
        self.path.set_candidates(&member.candidates, now);
        self.member.clone_from(member);
    }

    /// Takes its own entries out of `entries`.
    pub fn step(&mut self, entries: &mut Entries, relay: &Relay, now: Instant, work: &mut Work) -> io::Result<()> {
        if Some(self.key) != self.member.next_key {
            self.key = rotated_key(&self.member, entries).unwrap_or(self.member.key);
        }
        if let Some(PublicKey(key)) = self.awaited_key()
            && entries.remove(&key).is_none()
        {
            work.change.peers.push(PeerChange { key, endpoint: None, blocks: None });
        }
        let (former, found) = (self.entry.endpoint, entries.remove(&self.key.0));
        self.entry = found.unwrap_or_default();
        let effects = self.path.step(observation(&self.entry), now);
        if effects.next_server {
            relay.next_server(self.member.node);
        }
        let endpoint = match effects.target {
            Some(Target::Direct(endpoint)) => Some(endpoint),
            Some(Target::Relay) => Some(relay.endpoint(self.member.node)?),
            // A new key starts on the path of the old one.
            None => former.filter(|_| self.entry.endpoint.is_none()),
        };
        if effects.restart {
            work.change.removed.push(self.key.0);
        }
        let is_applied = self.applied.as_ref().is_some_and(|(key, blocks)| *key == self.key && *blocks == self.member.blocks);
        let blocks = (effects.restart || found.is_none() || !is_applied).then(|| self.member.blocks.clone());
        if let Some(blocks) = &blocks {
            self.applied = Some((self.key, blocks.clone()));
        }
        if endpoint.is_some() || blocks.is_some() {
            work.change.peers.push(PeerChange { key: self.key.0, endpoint, blocks });
        }
        if effects.ping {
            work.pings.push((self.member.address, ping::SMALL));
        }
        // During a trial the device has another path.
        if self.path.deadline().is_none() && effects.target.is_none() {
            self.check_mtu(now, work);
        }
        Ok(())
    }

    fn check_mtu(&mut self, now: Instant, work: &mut Work) {
        let path = self.path.path();
        if std::mem::replace(&mut self.measured, path) != path {
            self.mtu.restart(now);
        }
        let direct = match path {
            None => return,
            Some(Target::Direct(endpoint)) => Some(endpoint),
            Some(Target::Relay) => None,
        };
        match self.mtu.step(now, &|| direct.and_then(underlay::inner_mtu)) {
            Action::Wait => {}
            Action::Begin => {
                if let Some(endpoint) = direct {
                    underlay::probe_mtu(endpoint, self.full_mtu);
                }
                work.pings.push((self.member.address, self.full_mtu));
            }
            Action::Ping(sizes) => work.pings.extend(sizes.into_iter().map(|size| (self.member.address, size))),
        }
    }

    pub fn answered(&mut self, answer: &Answer) {
        self.mtu.answered(answer.size);
        if answer.size == ping::SMALL {
            self.round_trip = Some((answer.round_trip, Instant::now()));
        }
    }

    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let is_rotating = self.awaited_key().is_some() && now < self.next_key_since + ROTATION_WAIT;
        self.path.deadline().into_iter().chain(is_rotating.then_some(now + ROTATION_POLL)).min()
    }

    pub fn status(&self, now: Timestamp) -> PeerStatus {
        let path = self.path.path();
        PeerStatus {
            node: self.member.node,
            path: match path {
                None => Path::None,
                Some(Target::Direct(endpoint)) => Path::Direct(endpoint),
                Some(Target::Relay) => Path::Relay,
            },
            round_trip: path.and(self.round_trip).filter(|(_, at)| at.elapsed() < ANSWER_LIFETIME).map(|(time, _)| time),
            last_handshake: self.entry.last_handshake.map(|at| now.since(at)),
            mtu: self.mtu.mtu(),
            received_bytes: self.entry.received,
            sent_bytes: self.entry.sent,
        }
    }

    fn awaited_key(&self) -> Option<PublicKey> {
        self.member.next_key.filter(|next| *next != self.key)
    }
}

/// The peer's next key, if it already uses that.
fn rotated_key(member: &Member, entries: &Entries) -> Option<PublicKey> {
    member.next_key.filter(|key| entries.get(&key.0).is_some_and(|entry| entry.received > 0))
}

fn observation(entry: &PeerState) -> Observation {
    let target = |endpoint: SocketAddr| if endpoint.ip().is_loopback() { Target::Relay } else { Target::Direct(endpoint) };
    Observation {
        target: entry.endpoint.map(target),
        received: entry.received,
        sent: entry.sent,
        has_session: entry.last_handshake.is_some_and(|at| Timestamp::now().since(at) < SESSION_LIFETIME),
    }
}
