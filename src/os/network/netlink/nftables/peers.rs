//! The rules that let only the peers of an allocation connect to it. They work alike on the bridge and in the cluster network.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::{
    DESTINATION_ADDRESS, DESTINATION_ADDRESS_V6, IPV4, IPV6, Message, Protocol, SOURCE_ADDRESS, SubnetRules, Table, connection_state,
    equals, has_address, in_range, is_between, meta, on_interface, payload, to_port, translate, verdict,
};

const TABLE: Table = Table { family: IPV4, name: "pannier-peers" };
const TABLE_V6: Table = Table { family: IPV6, ..TABLE };

/// The bits of the states `established` and `related`.
const KNOWN_STATES: [u32; 2] = [2, 4];
const ICMP_V6: u8 = 58;
const ICMP_TYPE: [i32; 3] = [libc::NFT_PAYLOAD_TRANSPORT_HEADER, 0, 1];
const ECHO_REQUEST_V6: u8 = 128;
const SOURCE_MAC: [i32; 3] = [libc::NFT_PAYLOAD_LL_HEADER, 6, 6];

/// A port inside an allocation that everybody may reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenPort {
    pub protocol: Protocol,
    pub port: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub address: Ipv4Addr,
    /// The address under which the allocation knows the peer, and the one under which the peer knows the allocation.
    pub fixed: Option<Ipv4Addr>,
    pub own_fixed: Option<Ipv4Addr>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerFilter {
    pub address: Ipv4Addr,
    pub peers: Arc<[Peer]>,
    pub open_ports: Vec<OpenPort>,
    /// The allocation may connect to its peers only.
    pub is_internal: bool,
    /// Beside its peers, it may connect only to public IPv4 addresses outside the cluster.
    pub is_public_only: bool,
    pub subnets: SubnetRules,
}

/// Replaces the rules in the calling thread's namespace. `node` are the addresses from which the node itself connects. `blocked`
/// applies with [`PeerFilter::is_public_only`].
pub fn replace_peer_filter(interface: &str, filter: &PeerFilter, node: &[Ipv4Addr], blocked: &[Ipv4Net]) -> io::Result<()> {
    let peers = || filter.peers.iter().map(|peer| peer.address);
    let mut content = chains(TABLE, filter);
    for range in ranges(peers().chain(node.iter().copied()).collect()) {
        content.push(accept(TABLE, "input", |list| is_between(list, SOURCE_ADDRESS, range)));
    }
    if filter.is_internal || filter.is_public_only {
        // Queries for the name server have been redirected to the own address.
        for range in ranges(peers().chain([filter.address]).collect()) {
            content.push(accept(TABLE, "output", |list| is_between(list, DESTINATION_ADDRESS, range)));
        }
    }
    if filter.is_public_only {
        for range in blocked {
            let is_blocked = |list| in_range(on_interface(list, libc::NFT_META_OIFNAME, interface), DESTINATION_ADDRESS, *range);
            content.push(TABLE.rule("output", |list| verdict(is_blocked(list), libc::NF_DROP)));
        }
    }
    content.extend(discards(TABLE, interface, filter.is_internal).into_iter().chain(translations(filter)));
    TABLE.replace(content)?;

    let mut content = chains(TABLE_V6, filter);
    for (address, mac) in &filter.subnets.peers_v6 {
        // A member of another network may have the same IPv6 address, but not the same MAC address.
        content.push(accept(TABLE_V6, "input", |list| equals(payload(list, SOURCE_MAC), &mac.0)));
        content.push(accept(TABLE_V6, "output", |list| equals(payload(list, DESTINATION_ADDRESS_V6), &address.octets())));
    }
    if filter.is_public_only {
        // Neighbour discovery needs ICMP, but no pings.
        content.push(TABLE_V6.rule("output", |list| {
            let outgoing = on_interface(list, libc::NFT_META_OIFNAME, interface);
            let icmp = equals(meta(outgoing, libc::NFT_META_L4PROTO), &[ICMP_V6]);
            verdict(equals(payload(icmp, ICMP_TYPE), &[ECHO_REQUEST_V6]), libc::NF_DROP)
        }));
    }
    content.extend(["input", "output"].map(|chain| accept(TABLE_V6, chain, |list| equals(meta(list, libc::NFT_META_L4PROTO), &[ICMP_V6]))));
    content.extend(discards(TABLE_V6, interface, filter.is_internal || filter.is_public_only));
    match TABLE_V6.replace(content) {
        // The kernel has no IPv6.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EAFNOSUPPORT | libc::EOPNOTSUPP | libc::ENOENT)) => Ok(()),
        result => result,
    }
}

/// Merges consecutive addresses. The groups of a job usually have such ones, and then need one rule instead of one each.
fn ranges(addresses: BTreeSet<Ipv4Addr>) -> Vec<RangeInclusive<Ipv4Addr>> {
    let sorted: Vec<Ipv4Addr> = addresses.into_iter().collect();
    let runs = sorted.chunk_by(|one, next| next.to_bits() - one.to_bits() == 1);
    runs.map(|run| run[0]..=run[run.len() - 1]).collect()
}

/// The filter chains with the rules for known connections and open ports.
fn chains(table: Table, filter: &PeerFilter) -> Vec<Message> {
    let mut content = Vec::new();
    for (chain, hook) in [("input", libc::NF_INET_LOCAL_IN), ("output", libc::NF_INET_LOCAL_OUT)] {
        content.push(table.chain(chain, "filter", hook, libc::NF_IP_PRI_FILTER));
        content.extend(KNOWN_STATES.map(|state| accept(table, chain, |list| equals(connection_state(list), &state.to_ne_bytes()))));
    }
    content.extend(filter.open_ports.iter().map(|open| accept(table, "input", |list| to_port(list, open.protocol, open.port))));
    content
}

fn discards(table: Table, interface: &str, is_internal: bool) -> Vec<Message> {
    let sides = [("input", libc::NFT_META_IIFNAME)].into_iter().chain(is_internal.then_some(("output", libc::NFT_META_OIFNAME)));
    sides.map(|(chain, key)| table.rule(chain, |list| verdict(on_interface(list, key, interface), libc::NF_DROP))).collect()
}

/// Fixed addresses exist only within namespaces, so two projects may use the same ones.
fn translations(filter: &PeerFilter) -> Vec<Message> {
    if filter.peers.iter().all(|peer| peer.fixed.is_none() && peer.own_fixed.is_none()) {
        return Vec::new();
    }
    let mut content = vec![
        TABLE.chain("to-peer", "nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST),
        TABLE.chain("to-own", "nat", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST),
        TABLE.chain("from-peer", "nat", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_NAT_SRC),
    ];
    let rule =
        |chain, field, matched, kind, address| TABLE.rule(chain, |list| translate(has_address(list, field, matched), kind, address, None));
    for peer in filter.peers.iter().filter(|peer| peer.address != filter.address) {
        if let Some(fixed) = peer.fixed {
            content.push(rule("to-peer", DESTINATION_ADDRESS, fixed, libc::NFT_NAT_DNAT, peer.address));
            content.push(rule("from-peer", SOURCE_ADDRESS, peer.address, libc::NFT_NAT_SNAT, fixed));
        }
        if let Some(fixed) = peer.own_fixed {
            // Broadcasts, and packets that the allocation routes for its peer, keep their destination.
            let is_for_own = |list| has_address(has_address(list, SOURCE_ADDRESS, peer.address), DESTINATION_ADDRESS, filter.address);
            content.push(TABLE.rule("to-own", |list| translate(is_for_own(list), libc::NFT_NAT_DNAT, fixed, None)));
        }
    }
    content
}

fn accept(table: Table, chain: &str, condition: impl FnOnce(Message) -> Message) -> Message {
    table.rule(chain, |list| verdict(condition(list), libc::NF_ACCEPT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_exactly_the_given_addresses() {
        let all: Vec<Ipv4Addr> = (Ipv4Addr::new(10, 0, 0, 252)..=Ipv4Addr::new(10, 0, 1, 3)).collect();
        for selection in 0..=u8::MAX {
            let chosen: BTreeSet<Ipv4Addr> = (0..all.len()).filter(|bit| selection & (1u8 << *bit) != 0).map(|bit| all[bit]).collect();
            let covered: BTreeSet<Ipv4Addr> = ranges(chosen.clone()).into_iter().flatten().collect();
            assert_eq!(covered, chosen);
        }
        assert_eq!(ranges(all.into_iter().collect()).len(), 1);
    }
}
