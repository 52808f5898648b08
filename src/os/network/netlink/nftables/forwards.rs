//! The rules that lead the address of a name to an instance with another address. They are in the namespace of each caller.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use super::{
    DESTINATION_ADDRESS, DESTINATION_ADDRESS_V6, IPV4, IPV6, Message, SOURCE_ADDRESS, TCP_FLAGS, TCP_OPENING_FLAGS, Table, compare,
    connection_state, equals, has_address, is_tcp, payload, translate, verdict,
};

const TABLE: Table = Table { family: IPV4, name: "pannier-names" };
const TABLE_V6: Table = Table { family: IPV6, ..TABLE };

/// The first translation of a connection is its only one. These come before those of peers, subnets and listeners.
const PRECEDENCE: i32 = 2;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forwards {
    /// Each address that the caller knows, with the address of the instance that gets new connections to it.
    pub destinations: Vec<(IpAddr, IpAddr)>,
    /// Each address of an instance, with the address from which its connections appear to come.
    pub sources: Vec<(Ipv4Addr, Ipv4Addr)>,
}

/// Replaces the rules in the calling thread's namespace.
pub fn replace_forwards(forwards: &Forwards) -> io::Result<()> {
    let mut rules = Vec::new();
    let mut rules_v6 = Vec::new();
    // `prerouting` is for virtual machines and nested containers, whose packets the namespace routes.
    for chain in ["output", "prerouting"] {
        for &(known, instance) in &forwards.destinations {
            let forward = |list| translate(list, libc::NFT_NAT_DNAT, instance, None);
            match known {
                IpAddr::V4(known) => rules.push(TABLE.rule(chain, |list| forward(has_address(list, DESTINATION_ADDRESS, known)))),
                IpAddr::V6(known) => {
                    rules_v6.push(TABLE_V6.rule(chain, |list| forward(equals(payload(list, DESTINATION_ADDRESS_V6), &known.octets()))));
                }
            }
        }
    }
    for &(instance, known) in &forwards.sources {
        rules.push(TABLE.rule("input", |list| translate(has_address(list, SOURCE_ADDRESS, instance), libc::NFT_NAT_SNAT, known, None)));
    }
    replace(TABLE, rules)?;
    replace(TABLE_V6, rules_v6)
}

/// Ends the rule unless the packet belongs to an open TCP connection. The kernel takes such a packet for a first one if the connection is
/// older than its tracking.
fn continues_tcp(list: Message) -> Message {
    TCP_OPENING_FLAGS.iter().fold(payload(is_tcp(list), TCP_FLAGS), |list, flags| compare(list, libc::NFT_CMP_NEQ, &[*flags]))
}

/// An existing table keeps its chains. Without a chain of this type, the kernel would stop translating the open connections.
fn replace(table: Table, rules: Vec<Message>) -> io::Result<()> {
    if rules.is_empty() && !table.exists() {
        return Ok(());
    }
    let mut content = vec![
        table.chain("output", "nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST - PRECEDENCE),
        table.chain("prerouting", "nat", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST - PRECEDENCE),
        table.chain("input", "nat", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_NAT_SRC - PRECEDENCE),
    ];
    for chain in ["output", "prerouting", "input"] {
        content.push(table.rule(chain, |list| verdict(continues_tcp(list), libc::NF_ACCEPT)));
    }
    // The kernel tracks connections only while a rule needs that.
    content.push(table.rule("output", connection_state));
    content.extend(rules);
    table.replace(content)
}
