//! The rules that translate between an allocation's own address and those in the subnets of its named networks. They apply to the
//! connections that the rules for peers leave untranslated.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};

use super::{
    DESTINATION_ADDRESS, IPV4, Message, SOURCE_ADDRESS, Table, equals, expression, has_address, is_tcp, numbers, on_interface, translate,
    verdict,
};
use crate::mac::Mac;

const TABLE: Table = Table { family: IPV4, name: "pannier-subnets" };
/// A table of its own, because some kernels lack the expression `socket`.
const LISTENERS: Table = Table { family: IPV4, name: "pannier-listeners" };

// The attributes and keys of that expression.
const SOCKET_KEY: u16 = 1;
const SOCKET_REGISTER: u16 = 2;
const IS_TRANSPARENT: i32 = 0;
const IS_WILDCARD: i32 = 2;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SubnetRules {
    /// Each address of the allocation, with the gateway of its subnet. The host name has the first one.
    pub own: Vec<(Ipv4Net, Ipv4Addr)>,
    /// Each address of another member, with the address of its allocation.
    pub peers: Vec<(Ipv4Addr, Ipv4Addr)>,
    pub own_v6: Vec<Ipv6Net>,
    pub peers_v6: Vec<(Ipv6Addr, Mac)>,
    /// Sockets without an address use the interface's first one, except with the node. The filters and routes of VPN clients know no other.
    pub prefers_first_address: bool,
}

impl SubnetRules {
    /// Leaves connections untranslated if their server listens only at the `allocation`'s own address. See [`replace_subnet_rules`].
    pub(crate) fn spare_listeners(&self, allocation: Ipv4Addr, node: &[Ipv4Addr]) -> io::Result<()> {
        if self.own.is_empty() {
            return LISTENERS.replace(Vec::new());
        }
        let mut content = vec![LISTENERS.chain("prerouting", "nat", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST - 1)];
        let skip_wildcard = |list| verdict(has_socket(list, IS_WILDCARD, true), libc::NF_ACCEPT);
        if self.prefers_first_address {
            for source in node {
                content.push(LISTENERS.rule("prerouting", |list| skip_wildcard(has_address(list, SOURCE_ADDRESS, *source))));
            }
        } else {
            content.push(LISTENERS.rule("prerouting", skip_wildcard));
        }
        // Only this key also matches a socket in TIME_WAIT. A translation to the same address prevents later ones.
        let is_awaited = |list| has_socket(has_address(list, DESTINATION_ADDRESS, allocation), IS_TRANSPARENT, false);
        content.push(LISTENERS.rule("prerouting", |list| translate(is_awaited(list), libc::NFT_NAT_DNAT, allocation, None)));
        LISTENERS.replace(content)
    }
}

/// Ends the rule unless a socket with this property would get the packet.
fn has_socket(list: Message, key: i32, value: bool) -> Message {
    let loaded = expression(list, "socket", |data| numbers(data, &[(SOCKET_KEY, key), (SOCKET_REGISTER, libc::NFT_REG_1)]));
    equals(loaded, &[u8::from(value)])
}

/// Replaces the rules in the calling thread's namespace. `node` are the node's addresses; the last one is the default gateway.
pub fn replace_subnet_rules(interface: &str, allocation: Ipv4Addr, rules: &SubnetRules, node: &[Ipv4Addr]) -> io::Result<()> {
    let Some(((first, _), default_gateway)) = rules.own.first().zip(node.last()) else { return TABLE.replace(Vec::new()) };
    let mut content = vec![
        TABLE.chain("output", "nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST + 1),
        TABLE.chain("prerouting", "nat", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST + 1),
        TABLE.chain("input", "nat", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_NAT_SRC + 1),
        TABLE.chain("postrouting", "nat", libc::NF_INET_POST_ROUTING, libc::NF_IP_PRI_NAT_SRC + 1),
    ];
    let gateways = rules.own.iter().map(|(_, gateway)| (*gateway, *default_gateway));
    for (known, real) in rules.peers.iter().copied().chain(gateways) {
        // The server of a VPN forwards the packets of its clients to other members.
        for chain in ["output", "prerouting"] {
            content.push(nat(chain, libc::NFT_NAT_DNAT, real, |list| has_address(list, DESTINATION_ADDRESS, known)));
        }
    }
    for (own, gateway) in &rules.own {
        let is_leaving = |list| has_address(on_interface(list, libc::NFT_META_OIFNAME, interface), SOURCE_ADDRESS, own.addr());
        content.push(nat("postrouting", libc::NFT_NAT_SNAT, allocation, is_leaving));
        for source in node {
            let is_from_node = |list| has_address(has_address(list, SOURCE_ADDRESS, *source), DESTINATION_ADDRESS, own.addr());
            content.push(nat("input", libc::NFT_NAT_SNAT, *gateway, is_from_node));
        }
    }
    // A server may listen only at the address of its host name.
    let is_arriving = |list| has_address(on_interface(list, libc::NFT_META_IIFNAME, interface), DESTINATION_ADDRESS, allocation);
    for source in node {
        content.push(nat("prerouting", libc::NFT_NAT_DNAT, first.addr(), |list| has_address(is_arriving(list), SOURCE_ADDRESS, *source)));
    }
    // UDP from outside the subnet is left alone: a server on all addresses would reply from another one.
    content.push(nat("prerouting", libc::NFT_NAT_DNAT, first.addr(), |list| is_tcp(is_arriving(list))));
    TABLE.replace(content)
}

fn nat(chain: &str, kind: i32, address: Ipv4Addr, condition: impl FnOnce(Message) -> Message) -> Message {
    TABLE.rule(chain, |list| translate(condition(list), kind, address, None))
}
