//! Writes the nftables rules that redirect connections inside an allocation's namespace. They are few and always alike, so they are sent to
//! the kernel directly. That saves a process for each allocation, and works without the program `nft`.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use nix::sys::socket::SockProtocol;

use super::REQUEST;
use super::connection::Connection;
use super::message::Message;

const TABLE: &str = "pannier";

// The constants of `linux/netfilter/nf_tables.h`. Message types include the number of the subsystem.
const NEW_TABLE: u16 = 0xa00;
const DELETE_TABLE: u16 = 0xa02;
const NEW_CHAIN: u16 = 0xa03;
const NEW_RULE: u16 = 0xa06;
const IPV4: u8 = 2;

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

/// The attribute with the register in the expressions `meta`, `payload`, `cmp` and `immediate`.
const REGISTER: u16 = 1;
const META_KEY: u16 = 2;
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

/// Where the destination is in a packet: header, offset and length.
const DESTINATION_ADDRESS: [i32; 3] = [libc::NFT_PAYLOAD_NETWORK_HEADER, 16, 4];
const DESTINATION_PORT: [i32; 3] = [libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
}

/// Sends an allocation's connections for `port` of some addresses to `to_port` of its own address. Nobody else can reach `to_port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    pub protocol: Protocol,
    pub addresses: Vec<Ipv4Addr>,
    pub port: u16,
    pub to_port: u16,
}

/// Replaces the rules in the calling thread's namespace, as a whole or not at all. `own` is the address of its `interface`.
pub fn replace_redirects(interface: &str, own: Ipv4Addr, redirects: &[Redirect]) -> io::Result<()> {
    // Only an existing table can be deleted.
    let mut batch = vec![in_table(NEW_TABLE), in_table(DELETE_TABLE)];
    if !redirects.is_empty() {
        batch.extend([
            in_table(NEW_TABLE),
            chain("output", "nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST),
            // For virtual machines and nested containers, whose packets the namespace routes.
            chain("prerouting", "nat", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST),
            chain("input", "filter", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_FILTER),
        ]);
    }
    for redirect in redirects {
        for address in &redirect.addresses {
            batch.extend(["output", "prerouting"].map(|chain| {
                rule(chain, |list| {
                    let list = equals(payload(to_port(list, redirect.protocol, redirect.port), DESTINATION_ADDRESS), &address.octets());
                    translate(list, SocketAddrV4::new(own, redirect.to_port))
                })
            }));
        }
        batch.push(rule("input", |list| {
            let list = equals(meta(list, libc::NFT_META_IIFNAME), &[interface.as_bytes(), &[0]].concat());
            discard(to_port(list, redirect.protocol, redirect.to_port))
        }));
    }
    Connection::open(SockProtocol::NetlinkNetFilter)?.apply_batch(batch)
}

fn in_table(kind: u16) -> Message {
    let flags = if kind == DELETE_TABLE { REQUEST } else { REQUEST | libc::NLM_F_CREATE | libc::NLM_F_APPEND };
    Message::new(kind, flags, &[IPV4, 0, 0, 0]).text(TABLE_NAME, TABLE)
}

fn chain(name: &str, kind: &str, hook: i32, priority: i32) -> Message {
    let named = in_table(NEW_CHAIN).text(CHAIN_NAME, name).text(CHAIN_TYPE, kind);
    named.nested(CHAIN_HOOK, |nested| numbers(nested, &[(HOOK_NUMBER, hook), (HOOK_PRIORITY, priority)]))
}

fn rule(chain: &str, expressions: impl FnOnce(Message) -> Message) -> Message {
    in_table(NEW_RULE).text(RULE_CHAIN, chain).nested(RULE_EXPRESSIONS, expressions)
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

/// Loads bytes of the packet into the first register.
fn payload(list: Message, [base, offset, length]: [i32; 3]) -> Message {
    let attributes = [(REGISTER, libc::NFT_REG_1), (PAYLOAD_BASE, base), (PAYLOAD_OFFSET, offset), (PAYLOAD_LENGTH, length)];
    expression(list, "payload", |data| numbers(data, &attributes))
}

/// Ends the rule unless the first register has this value.
fn equals(list: Message, value: &[u8]) -> Message {
    let attributes = [(REGISTER, libc::NFT_REG_1), (COMPARE_OPERATION, libc::NFT_CMP_EQ)];
    expression(list, "cmp", |data| numbers(data, &attributes).nested(COMPARE_DATA, |nested| nested.attribute(DATA_VALUE, value)))
}

fn immediate(list: Message, register: i32, value: impl FnOnce(Message) -> Message) -> Message {
    expression(list, "immediate", |data| numbers(data, &[(REGISTER, register)]).nested(IMMEDIATE_DATA, value))
}

fn to_port(list: Message, protocol: Protocol, port: u16) -> Message {
    let number = match protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
    };
    let list = equals(meta(list, libc::NFT_META_L4PROTO), &[number]);
    equals(payload(list, DESTINATION_PORT), &port.to_be_bytes())
}

fn translate(list: Message, target: SocketAddrV4) -> Message {
    let list = immediate(list, libc::NFT_REG_1, |value| value.attribute(DATA_VALUE, &target.ip().octets()));
    let list = immediate(list, libc::NFT_REG_2, |value| value.attribute(DATA_VALUE, &target.port().to_be_bytes()));
    let attributes = [
        (NAT_TYPE, libc::NFT_NAT_DNAT),
        (NAT_FAMILY, IPV4.into()),
        (NAT_ADDRESS_REGISTER, libc::NFT_REG_1),
        (NAT_PORT_REGISTER, libc::NFT_REG_2),
    ];
    expression(list, "nat", |data| numbers(data, &attributes))
}

fn discard(list: Message) -> Message {
    immediate(list, libc::NFT_REG_VERDICT, |value| value.nested(DATA_VERDICT, |verdict| numbers(verdict, &[(VERDICT_CODE, libc::NF_DROP)])))
}
