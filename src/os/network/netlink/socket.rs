//! Finds sockets that listen for connections or datagrams.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nix::sys::socket::SockProtocol;

use super::DUMP;
use super::Protocol;
use super::connection::Connection;
use super::message::{Message, u32_at};

/// Missing in `libc`, like the states below.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u32 = 1 << 10;
/// The state that the kernel reports for a UDP socket without a peer.
const TCP_CLOSE: u32 = 1 << 7;

/// Offsets in an `inet_diag_msg`.
const SOURCE_ADDRESS: usize = 8;
const INODE: usize = 68;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    pub address: IpAddr,
    /// Identifies the socket in `/proc/<pid>/fd`.
    pub inode: u32,
}

/// The sockets that listen on a TCP or UDP port in the calling thread's network namespace.
pub fn listeners(port: u16, only: Option<Protocol>) -> io::Result<Vec<Listener>> {
    let mut connection = Connection::open(SockProtocol::NetlinkSockDiag)?;
    let mut found = Vec::new();
    for family in [libc::AF_INET, libc::AF_INET6] {
        let kinds = [(Protocol::Tcp, libc::IPPROTO_TCP, TCP_LISTEN), (Protocol::Udp, libc::IPPROTO_UDP, TCP_CLOSE)];
        for (_, protocol, states) in kinds.into_iter().filter(|(kind, ..)| only.is_none_or(|only| only == *kind)) {
            let question = Message::new(SOCK_DIAG_BY_FAMILY, DUMP, &question(family, protocol, states, port));
            connection.exchange(question, |payload| found.extend(parse(payload)))?;
        }
    }
    Ok(found)
}

/// An `inet_diag_req_v2`: family, protocol, extensions, states, and the socket's id, in which only the source port is set.
fn question(family: i32, protocol: i32, states: u32, port: u16) -> [u8; 56] {
    let mut question = [0; 56];
    question[0] = u8::try_from(family).unwrap_or_default();
    question[1] = u8::try_from(protocol).unwrap_or_default();
    question[4..8].copy_from_slice(&states.to_ne_bytes());
    question[8..10].copy_from_slice(&port.to_be_bytes());
    question
}

fn parse(payload: &[u8]) -> Option<Listener> {
    let address = payload.get(SOURCE_ADDRESS..SOURCE_ADDRESS + 16)?;
    let address = if i32::from(payload[0]) == libc::AF_INET {
        IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(&address[..4]).ok()?))
    } else {
        IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(address).ok()?)).to_canonical()
    };
    Some(Listener { address, inode: u32_at(payload, INODE)? })
}
