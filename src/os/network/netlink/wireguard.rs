//! The kernel's WireGuard, through generic netlink. The numbers are from `linux/wireguard.h`.
//!
//! The tunnel's process in user space takes the same types as JSON. It outlives upgrades, so new fields need defaults.

use std::io;
use std::net::{IpAddr, SocketAddr};

use ipnet::Ipv4Net;
use nix::sys::socket::SockProtocol;
use serde::{Deserialize, Serialize};

use super::connection::Connection;
use super::message::{Message, attribute, attributes, u16_at};
use super::route::{family, ip, octets};
use super::{DUMP, REQUEST};
use pannier_util::clock::Timestamp;

/// A peer that gets blocks sends a keep-alive after this time without other packets, so that a NAT keeps its mapping.
pub const KEEP_ALIVE_SECONDS: u16 = 25;

// Each `genlmsghdr` has a command and a version.
const GET_FAMILY: [u8; 4] = [3, 1, 0, 0];
const GET_DEVICE: [u8; 4] = [0, 1, 0, 0];
const SET_DEVICE: [u8; 4] = [1, 1, 0, 0];
const HEADER: usize = 4;

const CONTROLLER: u16 = 0x10;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;

const DEVICE_INDEX: u16 = 1;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;

const PEER_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEP_ALIVE: u16 = 5;
const PEER_LAST_HANDSHAKE: u16 = 6;
const PEER_RECEIVED: u16 = 7;
const PEER_SENT: u16 = 8;
const PEER_BLOCKS: u16 = 9;

const FLAG_REMOVE: u32 = 1;
const FLAG_REPLACE_BLOCKS: u32 = 2;

const BLOCK_FAMILY: u16 = 1;
const BLOCK_ADDRESS: u16 = 2;
const BLOCK_PREFIX: u16 = 3;

/// Applied in the order of its fields. It has no `Debug`, because of the key.
#[derive(Default, Serialize, Deserialize)]
pub struct DeviceChange {
    pub settings: Option<DeviceSettings>,
    /// Public keys of peers that are removed with their sessions.
    pub removed: Vec<[u8; 32]>,
    pub peers: Vec<PeerChange>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct DeviceSettings {
    /// Another key ends all sessions.
    pub private_key: [u8; 32],
    pub port: u16,
    /// Packets are padded up to this size at most. The kernel takes it from the interface.
    pub mtu: u16,
}

/// Adds the peer if it is missing. `None` leaves a value as it is.
#[derive(Debug, Serialize, Deserialize)]
pub struct PeerChange {
    pub key: [u8; 32],
    pub endpoint: Option<SocketAddr>,
    /// The peer gets the packets for these addresses, and may send only from them.
    pub blocks: Option<Vec<Ipv4Net>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DeviceState {
    pub port: u16,
    pub peers: Vec<PeerState>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct PeerState {
    pub key: [u8; 32],
    /// What was set, or the source of the last authentic packet.
    pub endpoint: Option<SocketAddr>,
    pub last_handshake: Option<Timestamp>,
    /// Bytes of authentic packets, including handshakes.
    pub received: u64,
    pub sent: u64,
}

/// One WireGuard interface.
#[derive(Debug)]
pub struct WireGuard {
    connection: Connection,
    family: u16,
    link: u32,
}

impl WireGuard {
    pub fn open(link: u32) -> io::Result<Self> {
        let mut connection = Connection::open(SockProtocol::NetlinkGeneric)?;
        let question = Message::new(CONTROLLER, REQUEST | libc::NLM_F_ACK, &GET_FAMILY).text(FAMILY_NAME, "wireguard");
        let mut family = None;
        connection.exchange(question, |payload| family = payload.get(HEADER..).and_then(|body| u16_at(attribute(body, FAMILY_ID)?, 0)))?;
        Ok(Self { connection, family: family.ok_or(io::ErrorKind::Unsupported)?, link })
    }

    pub fn apply(&mut self, change: &DeviceChange) -> io::Result<()> {
        if let Some(DeviceSettings { private_key, port, .. }) = &change.settings {
            self.set(&|message| message.attribute(DEVICE_PRIVATE_KEY, private_key).attribute(DEVICE_PORT, &port.to_ne_bytes()))?;
        }
        for key in &change.removed {
            self.set_peer(key, &|message| message.number(PEER_FLAGS, FLAG_REMOVE))?;
        }
        for peer in &change.peers {
            self.set_peer(&peer.key, &|message| write_peer(message, peer))?;
        }
        Ok(())
    }

    pub fn state(&mut self) -> io::Result<DeviceState> {
        let mut state = DeviceState::default();
        self.connection.exchange(Message::new(self.family, DUMP, &GET_DEVICE).number(DEVICE_INDEX, self.link), |payload| {
            let body = payload.get(HEADER..).unwrap_or_default();
            state.port = attribute(body, DEVICE_PORT).and_then(|port| u16_at(port, 0)).unwrap_or(state.port);
            state.peers.extend(attributes(attribute(body, DEVICE_PEERS).unwrap_or_default()).filter_map(|(_, peer)| parse_peer(peer)));
        })?;
        Ok(state)
    }

    fn set_peer(&mut self, key: &[u8; 32], write: &dyn Fn(Message) -> Message) -> io::Result<()> {
        self.set(&|message| message.nested(DEVICE_PEERS, |peers| peers.nested(0, |peer| write(peer.attribute(PEER_KEY, key)))))
    }

    fn set(&mut self, write: &dyn Fn(Message) -> Message) -> io::Result<()> {
        let message = Message::new(self.family, REQUEST | libc::NLM_F_ACK, &SET_DEVICE).number(DEVICE_INDEX, self.link);
        self.connection.exchange(write(message), |_| ())
    }
}

fn write_peer(mut message: Message, peer: &PeerChange) -> Message {
    if let Some(endpoint) = peer.endpoint {
        message = message.attribute(PEER_ENDPOINT, &socket_address(endpoint));
    }
    let Some(blocks) = &peer.blocks else { return message };
    let write_block = |list: Message, block: &Ipv4Net| {
        list.nested(0, |entry| {
            entry
                .attribute(BLOCK_FAMILY, &u16::from(family(block.addr().into())).to_ne_bytes())
                .attribute(BLOCK_ADDRESS, &block.network().octets())
                .attribute(BLOCK_PREFIX, &[block.prefix_len()])
        })
    };
    let keep_alive = if blocks.is_empty() { 0 } else { KEEP_ALIVE_SECONDS };
    message
        .number(PEER_FLAGS, FLAG_REPLACE_BLOCKS)
        .attribute(PEER_KEEP_ALIVE, &keep_alive.to_ne_bytes())
        .nested(PEER_BLOCKS, |list| blocks.iter().fold(list, write_block))
}

/// `None` for an entry that only continues the blocks of the previous message.
fn parse_peer(peer: &[u8]) -> Option<PeerState> {
    let number = |kind| Some(u64::from_ne_bytes(*attribute(peer, kind)?.first_chunk()?));
    let seconds = number(PEER_LAST_HANDSHAKE)?.cast_signed();
    Some(PeerState {
        key: attribute(peer, PEER_KEY)?.try_into().ok()?,
        endpoint: attribute(peer, PEER_ENDPOINT).and_then(parse_socket_address),
        last_handshake: (seconds != 0).then_some(Timestamp(seconds.saturating_mul(1_000_000_000))),
        received: number(PEER_RECEIVED)?,
        sent: number(PEER_SENT)?,
    })
}

/// A `sockaddr_in` or `sockaddr_in6`.
fn socket_address(address: SocketAddr) -> Vec<u8> {
    let (before, after) = if address.is_ipv4() { (0, 8) } else { (4, 4) };
    let family = u16::from(family(address.ip())).to_ne_bytes();
    [&family[..], &address.port().to_be_bytes(), &[0; 8][..before], &octets(address.ip()), &[0; 8][..after]].concat()
}

fn parse_socket_address(bytes: &[u8]) -> Option<SocketAddr> {
    let is_ipv4 = i32::from(u16_at(bytes, 0)?) == libc::AF_INET;
    let address: IpAddr = ip(bytes.get(if is_ipv4 { 4..8 } else { 8..24 })?)?;
    Some(SocketAddr::new(address, u16::from_be(u16_at(bytes, 2)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_have_the_sizes_that_the_kernel_checks() {
        for (text, size) in [("192.0.2.1:4649", size_of::<libc::sockaddr_in>()), ("[2001:db8::1]:4649", size_of::<libc::sockaddr_in6>())] {
            let bytes = socket_address(text.parse().unwrap());
            assert_eq!((bytes.len(), parse_socket_address(&bytes)), (size, text.parse().ok()));
        }
    }
}
