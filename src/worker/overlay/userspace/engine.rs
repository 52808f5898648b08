//! The peers of the tunnel in user space. It turns packets into datagrams and back, and does no I/O.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::BytesMut;
use gotatun::noise::handshake::parse_handshake_anon;
use gotatun::noise::index_table::IndexTable;
use gotatun::noise::rate_limiter::RateLimiter;
use gotatun::noise::{Tunn, TunnResult};
use gotatun::packet::{Packet, WgKind};
use gotatun::tun::MtuWatcher;
use gotatun::x25519::{PublicKey, StaticSecret};

use pannier_model::cluster_network::Ipv4Net;
use pannier_network::wireguard::{DeviceChange, DeviceSettings, KEEP_ALIVE_SECONDS, PeerChange, PeerState};
use pannier_util::clock::Timestamp;

/// An address that sends more handshakes in a second must first return a cookie.
const HANDSHAKES_PER_SECOND: u64 = 100;

/// The number of the protocol in an IPv4 header.
const ICMP: u8 = 1;

type Key = [u8; 32];

pub struct Datagram {
    pub to: SocketAddr,
    pub bytes: Packet,
    pub sending: Sending,
}

/// Whether a datagram may pass through the kernel in one packet with others. Virtual interfaces do not apply their MTU to such a packet, so
/// the pings that check the MTU and their replies must be sent alone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sending {
    Alone,
    Batched,
}

#[derive(Default)]
pub struct Output {
    /// Encrypted, for the socket.
    pub datagrams: Vec<Datagram>,
    /// Decrypted, for the tun device.
    pub packets: Vec<Packet>,
}

pub struct Engine {
    own: Own,
    mtu: MtuWatcher,
    settings: Option<DeviceSettings>,
    peers: BTreeMap<Key, Peer>,
    /// The owner of each index of a handshake or session.
    indexes: BTreeMap<u32, Key>,
    /// The last address and the owner of each block, by its first address. Blocks do not overlap.
    blocks: BTreeMap<u32, (u32, Key)>,
}

struct Own {
    private: StaticSecret,
    public: PublicKey,
    limiter: Arc<RateLimiter>,
    indexes: IndexTable,
}

struct Peer {
    noise: Box<Tunn>,
    state: PeerState,
}

impl Own {
    fn new(private: Key, indexes: IndexTable) -> Self {
        let private = StaticSecret::from(private);
        let public = PublicKey::from(&private);
        Self { private, public, limiter: Arc::new(RateLimiter::new(&public, HANDSHAKES_PER_SECOND)), indexes }
    }

    fn noise(&self, peer: Key, keep_alive: Option<u16>) -> Box<Tunn> {
        Box::new(Tunn::new(self.private.clone(), peer.into(), None, keep_alive, self.indexes.clone(), Arc::clone(&self.limiter)))
    }
}

/// Has no peers, so its key does not matter.
impl Default for Engine {
    fn default() -> Self {
        let own = Own::new([0; 32], IndexTable::from_os_rng());
        Self { own, settings: None, mtu: MtuWatcher::new(0), peers: BTreeMap::new(), indexes: BTreeMap::new(), blocks: BTreeMap::new() }
    }
}

impl Engine {
    pub fn apply(&mut self, change: &DeviceChange) {
        if let Some(DeviceSettings { private_key, mtu, .. }) = change.settings {
            self.settings = change.settings;
            self.mtu = MtuWatcher::new(mtu);
            let own = Own::new(private_key, self.own.indexes.clone());
            if own.public != self.own.public {
                self.peers.values_mut().for_each(|peer| peer.noise = own.noise(peer.state.key, peer.noise.persistent_keepalive()));
                self.own = own;
            }
        }
        for key in &change.removed {
            self.peers.remove(key);
            self.set_blocks(*key, &[]);
        }
        for PeerChange { key, endpoint, blocks } in &change.peers {
            let new = || Peer { noise: self.own.noise(*key, None), state: PeerState { key: *key, ..PeerState::default() } };
            let peer = self.peers.entry(*key).or_insert_with(new);
            peer.state.endpoint = endpoint.or(peer.state.endpoint);
            if let Some(blocks) = blocks {
                peer.noise.set_persistent_keepalive((!blocks.is_empty()).then_some(KEEP_ALIVE_SECONDS));
                self.set_blocks(*key, blocks);
            }
        }
    }

    /// The change that gives a new engine the settings and peers of this one.
    pub(super) fn configuration(&self) -> DeviceChange {
        let peer = |peer: &Peer| {
            let owned = self.blocks.iter().filter(|(_, (_, owner))| *owner == peer.state.key);
            let blocks = owned.filter_map(|(first, (last, _))| Ipv4Net::new((*first).into(), (first ^ last).leading_zeros() as u8).ok());
            PeerChange { key: peer.state.key, endpoint: peer.state.endpoint, blocks: Some(blocks.collect()) }
        };
        DeviceChange { settings: self.settings, removed: Vec::new(), peers: self.peers.values().map(peer).collect() }
    }

    /// Continues the counters of a former engine, and starts a new session with each peer that had one.
    pub(super) fn resume(&mut self, states: Vec<PeerState>, output: &mut Output) {
        for state in states {
            let Some(peer) = self.peers.get_mut(&state.key) else { continue };
            peer.state = state;
            if let Some(message) = state.last_handshake.and_then(|_| peer.noise.format_handshake_initiation(false)) {
                emit(&mut peer.state, message.into(), Sending::Alone, &mut self.indexes, output);
            }
        }
    }

    fn set_blocks(&mut self, key: Key, blocks: &[Ipv4Net]) {
        self.blocks.retain(|_, (_, owner)| *owner != key);
        self.blocks.extend(blocks.iter().map(|block| (block.network().to_bits(), (block.broadcast().to_bits(), key))));
    }

    pub fn peers(&mut self) -> Vec<PeerState> {
        let now = Timestamp::now();
        let state = |peer: &mut Peer| {
            peer.state.last_handshake = peer.noise.time_since_last_handshake().map(|age| now - age).or(peer.state.last_handshake);
            peer.state
        };
        self.peers.values_mut().map(state).collect()
    }

    /// Encrypts a packet for the owner of its destination. Without a session it waits for the handshake.
    pub fn send(&mut self, packet: BytesMut, output: &mut Output) {
        let Some(key) = address_at(&packet, 16).and_then(|destination| self.owner(destination)) else { return };
        let Some(peer) = self.peers.get_mut(&key).filter(|peer| peer.state.endpoint.is_some()) else { return };
        let sending = if packet[9] == ICMP { Sending::Alone } else { Sending::Batched };
        if let Some(message) = peer.noise.handle_outgoing_packet(Packet::from_bytes(packet), Some(&mut self.mtu)) {
            emit(&mut peer.state, message, sending, &mut self.indexes, output);
        }
    }

    /// Handles a datagram from anybody.
    pub fn receive(&mut self, from: SocketAddr, datagram: &[u8], output: &mut Output) {
        let message = match self.own.limiter.verify_packet(from, Packet::from_bytes(datagram.into())) {
            Ok(message) => message,
            Err(TunnResult::WriteToNetwork(cookie)) => {
                return output.datagrams.push(Datagram { to: from, bytes: cookie.into(), sending: Sending::Alone });
            }
            Err(_) => return,
        };
        let Some(key) = self.sender(&message) else { return };
        let Some(peer) = self.peers.get_mut(&key) else { return };
        let confirms_session = !matches!(message, WgKind::HandshakeInit(_));
        let (reply, packet) = match peer.noise.handle_incoming_packet(message) {
            TunnResult::WriteToNetwork(reply) => (Some(reply), None),
            TunnResult::WriteToTunnel(packet) => (None, Some(packet)),
            // Anybody who has seen a handshake can make a cookie for it.
            TunnResult::Done | TunnResult::Err(_) => return,
        };
        // The datagram is authentic and no replay, so the peer is where it came from.
        peer.state.endpoint = Some(from);
        peer.state.received += datagram.len() as u64;
        if let Some(reply) = reply {
            emit(&mut peer.state, reply, Sending::Alone, &mut self.indexes, output);
        }
        if confirms_session {
            for message in peer.noise.get_queued_packets(&mut self.mtu) {
                emit(&mut peer.state, message, Sending::Alone, &mut self.indexes, output);
            }
        }
        output.packets.extend(packet.and_then(|packet| self.admit(key, packet)));
    }

    /// Repeats handshakes, renews sessions and sends keep-alives. Must be called several times a second.
    pub fn tick(&mut self, output: &mut Output) {
        self.own.limiter.try_reset_count();
        self.indexes.retain(|index, _| self.own.indexes.in_use(*index));
        for peer in self.peers.values_mut() {
            if let Ok(Some(message)) = peer.noise.update_timers() {
                emit(&mut peer.state, message, Sending::Alone, &mut self.indexes, output);
            }
        }
    }

    fn sender(&self, message: &WgKind) -> Option<Key> {
        let index = match message {
            WgKind::HandshakeInit(first) => {
                return parse_handshake_anon(&self.own.private, &self.own.public, first).ok().map(|half| half.peer_static_public);
            }
            WgKind::HandshakeResp(response) => response.receiver_idx.get(),
            WgKind::CookieReply(cookie) => cookie.receiver_idx.get(),
            WgKind::Data(data) => data.header.receiver_idx.get(),
        };
        self.indexes.get(&index).copied()
    }

    /// Removes the padding. `None` for a keep-alive, and for a source address that the sender does not own.
    fn admit(&self, sender: Key, mut packet: Packet) -> Option<Packet> {
        let owner = self.owner(address_at(&packet, 12)?)?;
        let length = usize::from(u16::from_be_bytes([packet[2], packet[3]]));
        if owner != sender || !(20..=packet.len()).contains(&length) {
            return None;
        }
        packet.truncate(length);
        Some(packet)
    }

    fn owner(&self, address: Ipv4Addr) -> Option<Key> {
        let (_, (last, key)) = self.blocks.range(..=address.to_bits()).next_back()?;
        (address.to_bits() <= *last).then_some(*key)
    }
}

fn emit(peer: &mut PeerState, message: WgKind, sending: Sending, indexes: &mut BTreeMap<u32, Key>, output: &mut Output) {
    let index = match &message {
        WgKind::HandshakeInit(first) => Some(first.sender_idx.get()),
        WgKind::HandshakeResp(response) => Some(response.sender_idx.get()),
        WgKind::CookieReply(_) | WgKind::Data(_) => None,
    };
    if let Some(index) = index {
        indexes.insert(index, peer.key);
    }
    let bytes: Packet = message.into();
    peer.sent += bytes.len() as u64;
    output.datagrams.extend(peer.endpoint.map(|to| Datagram { to, bytes, sending }));
}

/// An address in the header of an IPv4 packet.
fn address_at(packet: &[u8], at: usize) -> Option<Ipv4Addr> {
    let header = packet.first_chunk::<20>().filter(|header| header[0] >> 4 == 4)?;
    Some(Ipv4Addr::from(*header[at..].first_chunk::<4>()?))
}

#[cfg(test)]
mod tests;
