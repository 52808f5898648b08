//! Writes the nftables rules inside an allocation's namespace. They are few and always alike, so they are sent to the kernel directly. That
//! saves a process for each allocation, and works without the program `nft`.

mod disconnection;
mod forwards;
mod holds;
mod peers;
mod redirects;
mod subnets;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use ipnet::Ipv4Net;
use nix::sys::socket::SockProtocol;
use serde::{Deserialize, Serialize};

pub use self::disconnection::set_connected;
pub use self::forwards::{Forwards, replace_forwards};
pub use self::holds::{Hold, HoldKind, replace_holds};
pub use self::peers::{OpenPort, Peer, PeerFilter, replace_peer_filter};
pub use self::redirects::{Redirect, replace_redirects};
pub use self::subnets::{SubnetRules, replace_subnet_rules};
use super::REQUEST;
use super::connection::Connection;
use super::message::Message;

// The constants of `linux/netfilter/nf_tables.h`. Message types include the number of the subsystem.
const NEW_TABLE: u16 = 0xa00;
const GET_TABLE: u16 = 0xa01;
const DELETE_TABLE: u16 = 0xa02;
const NEW_CHAIN: u16 = 0xa03;
const NEW_RULE: u16 = 0xa06;
const IPV4: u8 = 2;
const IPV6: u8 = 10;

/// The attribute with the table's name in all these messages.
const TABLE_NAME: u16 = 1;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_TYPE: u16 = 7;
const HOOK_NUMBER: u16 = 1;
const HOOK_PRIORITY: u16 = 2;
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
const LIST_ELEMENT: u16 = 1;
const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;
const VERDICT_CODE: u16 = 1;

/// The attribute with the register in the expressions `meta`, `payload`, `ct`, `cmp` and `immediate`.
const REGISTER: u16 = 1;
const META_KEY: u16 = 2;
const CONNECTION_KEY: u16 = 2;
const PAYLOAD_BASE: u16 = 2;
const PAYLOAD_OFFSET: u16 = 3;
const PAYLOAD_LENGTH: u16 = 4;
const COMPARE_OPERATION: u16 = 2;
const COMPARE_DATA: u16 = 3;
const IMMEDIATE_DATA: u16 = 2;
const NAT_TYPE: u16 = 1;
const NAT_FAMILY: u16 = 2;
const NAT_ADDRESS_REGISTER: u16 = 3;
const NAT_PORT_REGISTER: u16 = 5;

/// Where a field is in a packet: header, offset and length.
const SOURCE_ADDRESS: [i32; 3] = [libc::NFT_PAYLOAD_NETWORK_HEADER, 12, 4];
const DESTINATION_ADDRESS: [i32; 3] = [libc::NFT_PAYLOAD_NETWORK_HEADER, 16, 4];
const DESTINATION_ADDRESS_V6: [i32; 3] = [libc::NFT_PAYLOAD_NETWORK_HEADER, 24, 16];
const DESTINATION_PORT: [i32; 3] = [libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2];
const TCP_FLAGS: [i32; 3] = [libc::NFT_PAYLOAD_TRANSPORT_HEADER, 13, 1];

/// The flags of a connection's first packet: SYN alone, or with the two flags that ask for congestion notification.
const TCP_OPENING_FLAGS: [u8; 2] = [0x02, 0xc2];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    Tcp,
    Udp,
}

#[derive(Clone, Copy)]
struct Table {
    family: u8,
    name: &'static str,
}

impl Protocol {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    /// Its number in the header of an IP packet.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
        }
    }
}

impl Table {
    /// Replaces the table in the calling thread's namespace, as a whole or not at all. Without `content`, there is none afterwards.
    fn replace(self, content: Vec<Message>) -> io::Result<()> {
        let mut connection = Connection::open(SockProtocol::NetlinkNetFilter)?;
        let is_new = connection.exchange(self.question(), |_| ()).is_err_and(|error| error.raw_os_error() == Some(libc::ENOENT));
        if is_new && content.is_empty() {
            return Ok(());
        }
        // Only an existing table can be deleted.
        let mut batch = if is_new { Vec::new() } else { vec![self.message(NEW_TABLE), self.message(DELETE_TABLE)] };
        batch.extend((!content.is_empty()).then(|| self.message(NEW_TABLE)));
        batch.extend(content);
        let result = connection.apply_batch(batch);
        // Closing the socket waits until the kernel has freed what was deleted, which takes many milliseconds. If no thread can be
        // started, this one closes it.
        let _ = std::thread::Builder::new().name("netlink-close".to_owned()).spawn(move || drop(connection));
        result
    }

    /// Whether the calling thread's namespace has the table. A kernel without nftables has none.
    fn exists(self) -> bool {
        Connection::open(SockProtocol::NetlinkNetFilter).is_ok_and(|mut connection| connection.exchange(self.question(), |_| ()).is_ok())
    }

    fn question(self) -> Message {
        Message::new(GET_TABLE, REQUEST | libc::NLM_F_ACK, &[self.family, 0, 0, 0]).text(TABLE_NAME, self.name)
    }

    fn message(self, kind: u16) -> Message {
        let flags = if kind == DELETE_TABLE { REQUEST } else { REQUEST | libc::NLM_F_CREATE | libc::NLM_F_APPEND };
        Message::new(kind, flags, &[self.family, 0, 0, 0]).text(TABLE_NAME, self.name)
    }

    fn chain(self, name: &str, kind: &str, hook: i32, priority: i32) -> Message {
        let named = self.message(NEW_CHAIN).text(CHAIN_NAME, name).text(CHAIN_TYPE, kind);
        named.nested(CHAIN_HOOK, |nested| numbers(nested, &[(HOOK_NUMBER, hook), (HOOK_PRIORITY, priority)]))
    }

    fn rule(self, chain: &str, expressions: impl FnOnce(Message) -> Message) -> Message {
        self.message(NEW_RULE).text(RULE_CHAIN, chain).nested(RULE_EXPRESSIONS, expressions)
    }
}

/// nftables has its numbers in network byte order.
fn numbers(message: Message, attributes: &[(u16, i32)]) -> Message {
    attributes.iter().fold(message, |message, (kind, value)| message.attribute(*kind, &value.to_be_bytes()))
}

fn expression(list: Message, name: &str, data: impl FnOnce(Message) -> Message) -> Message {
    list.nested(LIST_ELEMENT, |element| element.text(EXPRESSION_NAME, name).nested(EXPRESSION_DATA, data))
}

/// Loads a property of the packet into the first register.
fn meta(list: Message, key: i32) -> Message {
    expression(list, "meta", |data| numbers(data, &[(REGISTER, libc::NFT_REG_1), (META_KEY, key)]))
}

/// Loads the state of the packet's connection into the first register.
fn connection_state(list: Message) -> Message {
    expression(list, "ct", |data| numbers(data, &[(REGISTER, libc::NFT_REG_1), (CONNECTION_KEY, libc::NFT_CT_STATE)]))
}

/// Loads bytes of the packet into the first register.
fn payload(list: Message, [base, offset, length]: [i32; 3]) -> Message {
    let attributes = [(REGISTER, libc::NFT_REG_1), (PAYLOAD_BASE, base), (PAYLOAD_OFFSET, offset), (PAYLOAD_LENGTH, length)];
    expression(list, "payload", |data| numbers(data, &attributes))
}

/// Ends the rule unless the first register has this value.
fn equals(list: Message, value: &[u8]) -> Message {
    compare(list, libc::NFT_CMP_EQ, value)
}

/// Ends the rule unless the comparison of the first register with this value holds.
fn compare(list: Message, operation: i32, value: &[u8]) -> Message {
    let attributes = [(REGISTER, libc::NFT_REG_1), (COMPARE_OPERATION, operation)];
    expression(list, "cmp", |data| numbers(data, &attributes).nested(COMPARE_DATA, |nested| nested.attribute(DATA_VALUE, value)))
}

fn immediate(list: Message, register: i32, value: impl FnOnce(Message) -> Message) -> Message {
    expression(list, "immediate", |data| numbers(data, &[(REGISTER, register)]).nested(IMMEDIATE_DATA, value))
}

fn has_address(list: Message, field: [i32; 3], address: Ipv4Addr) -> Message {
    equals(payload(list, field), &address.octets())
}

fn in_range(list: Message, field: [i32; 3], range: Ipv4Net) -> Message {
    is_between(list, field, range.network()..=range.broadcast())
}

fn is_between(list: Message, field: [i32; 3], range: RangeInclusive<Ipv4Addr>) -> Message {
    if range.start() == range.end() {
        return has_address(list, field, *range.start());
    }
    let list = compare(payload(list, field), libc::NFT_CMP_GTE, &range.start().octets());
    compare(list, libc::NFT_CMP_LTE, &range.end().octets())
}

/// `key` selects the incoming or the outgoing interface.
fn on_interface(list: Message, key: i32, name: &str) -> Message {
    equals(meta(list, key), &[name.as_bytes(), &[0]].concat())
}

fn is_tcp(list: Message) -> Message {
    equals(meta(list, libc::NFT_META_L4PROTO), &[Protocol::Tcp.number()])
}

fn to_port(list: Message, protocol: Protocol, port: u16) -> Message {
    let list = equals(meta(list, libc::NFT_META_L4PROTO), &[protocol.number()]);
    equals(payload(list, DESTINATION_PORT), &port.to_be_bytes())
}

/// `kind` selects the source or the destination.
fn translate(list: Message, kind: i32, address: impl Into<IpAddr>, port: Option<u16>) -> Message {
    let (family, octets) = match address.into() {
        IpAddr::V4(address) => (IPV4, address.octets().to_vec()),
        IpAddr::V6(address) => (IPV6, address.octets().to_vec()),
    };
    let mut list = immediate(list, libc::NFT_REG_1, |value| value.attribute(DATA_VALUE, &octets));
    let mut attributes = vec![(NAT_TYPE, kind), (NAT_FAMILY, family.into()), (NAT_ADDRESS_REGISTER, libc::NFT_REG_1)];
    if let Some(port) = port {
        list = immediate(list, libc::NFT_REG_2, |value| value.attribute(DATA_VALUE, &port.to_be_bytes()));
        attributes.push((NAT_PORT_REGISTER, libc::NFT_REG_2));
    }
    expression(list, "nat", |data| numbers(data, &attributes))
}

fn verdict(list: Message, code: i32) -> Message {
    immediate(list, libc::NFT_REG_VERDICT, |value| value.nested(DATA_VERDICT, |verdict| numbers(verdict, &[(VERDICT_CODE, code)])))
}
