//! A small netlink client for the kernel's network configuration. It is not a library because only a few message types are needed, and
//! because its blocking calls work in a thread that has just entered a namespace.

mod address;
mod connection;
mod conntrack;
mod link;
mod message;
mod monitor;
mod neighbour;
mod nftables;
mod route;
mod routing_rule;
mod sets;
mod socket;
mod tcp_socket;
mod tunnel_link;
pub mod wireguard;

use std::io;

use nix::sys::socket::SockProtocol;

use connection::Connection;
use message::Message;

pub use address::ipv4_addresses;
pub use conntrack::{Flow, forget_udp};
pub use link::{Link, LinkKind, VethPeer, VethRole};
pub use monitor::{AddressMonitor, Change, Monitor};
pub use nftables::{
    Forwards, Hold, HoldKind, OpenPort, Peer, PeerFilter, Protocol, Redirect, SubnetRules, replace_forwards, replace_holds,
    replace_peer_filter, replace_redirects, replace_subnet_rules, set_connected,
};
pub use route::Route;
pub use routing_rule::{RoutingRule, RuleAction};
pub use sets::{Element, SETS_PORT, SHARED_SETS_PORT, Set, SetTable};
pub use socket::{Listener, listeners};
pub use tcp_socket::TcpSocket;
pub use tunnel_link::TunnelLink;

const REQUEST: i32 = libc::NLM_F_REQUEST;
const CREATE: i32 = libc::NLM_F_REQUEST | libc::NLM_F_CREATE | libc::NLM_F_EXCL;
const DUMP: i32 = libc::NLM_F_REQUEST | libc::NLM_F_DUMP;

/// Interfaces, addresses and routes of one network namespace.
#[derive(Debug)]
pub struct Netlink {
    connection: Connection,
}

impl Netlink {
    /// Opens a connection to the network namespace of the calling thread.
    pub fn open() -> io::Result<Self> {
        Ok(Self { connection: Connection::open(SockProtocol::NetlinkRoute)? })
    }

    /// Sends a change and waits until it is applied. `family_header` is the fixed part after the common header.
    fn change(&mut self, kind: u16, flags: i32, family_header: &[u8], write: impl FnOnce(Message) -> Message) -> io::Result<()> {
        let message = write(Message::new(kind, flags | libc::NLM_F_ACK, family_header));
        self.connection.exchange(message, |_| ())
    }

    /// Sends a query and collects the responses that `parse` returns.
    fn ask<T>(&mut self, question: Message, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
        let mut responses = Vec::new();
        self.connection.exchange(question, |payload| responses.extend(parse(payload)))?;
        Ok(responses)
    }
}
