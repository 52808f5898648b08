//! Subnets of named networks. A member has an address of each subnet beside its own one. Its namespace translates between them, so packets
//! between allocations carry only addresses that the node has assigned, and two networks may have the same subnet.
//!
//! The default route and connections to the node keep the first address. So a published UDP port does not reach a server that listens only
//! at the second one.

mod conflicts;
mod node_routes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};

pub use self::conflicts::check;
pub use self::node_routes::NodeRoutes;
use crate::attach::INTERFACE;
use crate::netlink::{Netlink, SubnetRules};
use crate::segments::Endpoint;
use crate::sysctl;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subnet {
    pub network: Ipv4Net,
    /// The address under which the members know the node.
    pub gateway: Ipv4Addr,
    /// For the members without a fixed address.
    pub range: Ipv4Net,
}

/// The address of an endpoint in the subnet of one named network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubnetAddress {
    pub segment: String,
    pub subnet: Subnet,
    pub address: Ipv4Addr,
}

impl Subnet {
    /// The highest one comes first, because people fix low ones, and may add more of them later.
    fn assignable(self) -> impl Iterator<Item = Ipv4Addr> {
        let hosts = self.range.hosts().rev().take_while(move |address| self.network.contains(address));
        hosts.filter(move |address| *address != self.gateway)
    }
}

/// Returns the addresses of each endpoint. It keeps those that it has, unless another member has fixed them. `kept` are all earlier ones.
pub fn assign<'a>(all: &[Endpoint<'a>], kept: impl Iterator<Item = &'a SubnetAddress>) -> BTreeMap<Ipv4Addr, Vec<SubnetAddress>> {
    let mut declared: BTreeMap<&str, Subnet> = BTreeMap::new();
    let mut fixed: BTreeSet<(&str, Ipv4Addr)> = BTreeSet::new();
    for segment in all.iter().flat_map(|endpoint| endpoint.segments) {
        declared.extend(segment.subnet.map(|subnet| (segment.name.as_str(), subnet)));
        fixed.extend(segment.address.map(|address| (segment.name.as_str(), address)));
    }
    let mut taken = fixed.clone();
    taken.extend(kept.map(|earlier| (earlier.segment.as_str(), earlier.address)));
    let mut assigned = BTreeMap::new();
    for endpoint in all {
        let mut addresses = Vec::new();
        for segment in endpoint.segments {
            let name = segment.name.as_str();
            let earlier = endpoint.subnets.iter().find(|earlier| earlier.segment == name);
            // A job that joins the network of another one does not repeat its subnet.
            let inherited = if segment.is_like_docker { declared.get(name).copied() } else { None };
            let Some(subnet) = segment.subnet.or(inherited) else { continue };
            let reusable = earlier.filter(|earlier| earlier.subnet == subnet && !fixed.contains(&(name, earlier.address)));
            let known = segment.address.or(reusable.map(|earlier| earlier.address));
            let chosen = known.or_else(|| subnet.assignable().find(|address| !taken.contains(&(name, *address))));
            if let Some(address) = chosen.filter(|address| subnet.network.contains(address)) {
                taken.insert((name, address));
                addresses.push(SubnetAddress { segment: name.to_owned(), subnet, address });
            }
        }
        // The host name has the first address, so inherited subnets come last.
        addresses.sort_by_key(|own| endpoint.segments.iter().any(|segment| segment.name == own.segment && segment.subnet.is_none()));
        assigned.insert(endpoint.address, addresses);
    }
    assigned
}

/// What the namespace of `own` needs. IPv6 connects only endpoints on the `bridge`.
pub fn rules(own: &Endpoint<'_>, all: &[Endpoint<'_>], bridge: Option<Ipv4Net>) -> SubnetRules {
    let mut rules = SubnetRules::default();
    let others = || all.iter().filter(|other| other.address != own.address);
    for SubnetAddress { segment, subnet, address } in own.subnets {
        rules.own.push((Ipv4Net::new_assert(*address, subnet.network.prefix_len()), subnet.gateway));
        for other in others() {
            let common = other.subnets.iter().find(|theirs| theirs.segment == *segment);
            rules.peers.extend(common.map(|theirs| (theirs.address, other.address)));
        }
    }
    rules.prefers_first_address = !rules.own.is_empty() && own.segments.iter().any(|segment| segment.administers_network);
    rules.own_v6.extend(own.segments.iter().filter_map(|segment| own.ipv6_in(segment)));
    if !rules.own_v6.is_empty() {
        for other in others() {
            rules.peers_v6.extend(own.ipv6_of(other, bridge).into_iter().map(|address| (address, other.mac())));
        }
    }
    rules
}

/// Sets the addresses in the calling thread's namespace, and removes those that only the `former` rules have.
pub fn configure(rules: &SubnetRules, former: &SubnetRules) -> io::Result<()> {
    let mut netlink = Netlink::open()?;
    let link = netlink.link(INTERFACE)?.ok_or(io::ErrorKind::NotFound)?.index;
    let present = netlink.addresses()?;
    for (address, _) in former.own.iter().filter(|earlier| !rules.own.contains(earlier)) {
        if present.iter().any(|found| found.link == link && found.address == IpNet::V4(*address)) {
            netlink.delete_address(link, IpNet::V4(*address))?;
        }
    }
    for (address, _) in &rules.own {
        netlink.add_address(link, IpNet::V4(*address))?;
    }
    for address in &rules.own_v6 {
        for setting in ["accept_dad", "accept_ra", "disable_ipv6"] {
            sysctl::set(&format!("ipv6/conf/{INTERFACE}/{setting}"), "0").map_err(io::Error::other)?;
        }
        netlink.add_address(link, IpNet::V6(*address))?;
    }
    // The neighbours are permanent, because another network on the bridge may have the same addresses. A fixed address belongs to the
    // first of its endpoints, because those of instances come before those that are only reserved.
    for (address, mac) in rules.peers_v6.iter().rev() {
        netlink.set_neighbour(link, IpAddr::V6(*address), *mac)?;
    }
    Ok(())
}

/// Sets the routes for [`SubnetRules::prefers_first_address`] in the calling thread's namespace.
pub fn choose_sources(rules: &SubnetRules, allocation: Ipv4Addr) -> io::Result<()> {
    if !rules.prefers_first_address {
        return Ok(());
    }
    let mut netlink = Netlink::open()?;
    let link = netlink.link(INTERFACE)?.ok_or(io::ErrorKind::NotFound)?.index;
    for (address, gateway) in &rules.own {
        netlink.set_route(link, IpNet::V4(address.trunc()), Some(allocation))?;
        netlink.set_route(link, IpNet::V4(Ipv4Net::from(*gateway)), Some(address.addr()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segments::Segment;

    fn endpoint<'a>(number: u8, segments: &'a [Segment], subnets: &'a [SubnetAddress]) -> Endpoint<'a> {
        Endpoint { job: "shop", address: Ipv4Addr::new(10, 0, 0, number), segments, subnets }
    }

    #[test]
    fn an_assigned_address_avoids_fixed_ones_and_lasts() {
        let network: Ipv4Net = "10.5.0.0/29".parse().unwrap();
        let subnet = Some(Subnet { network, gateway: Ipv4Addr::new(10, 5, 0, 6), range: network });
        let plain = Segment { name: "net".to_owned(), is_like_docker: true, ..Segment::default() };
        let fixed = [Segment { subnet, address: Some(Ipv4Addr::new(10, 5, 0, 5)), ..plain.clone() }];
        let joining = [plain];
        let first = assign(&[endpoint(2, &joining, &[]), endpoint(3, &fixed, &[])], std::iter::empty());
        let kept = &first[&Ipv4Addr::new(10, 0, 0, 2)];
        let second = assign(&[endpoint(1, &joining, &[]), endpoint(2, &joining, kept), endpoint(3, &fixed, &[])], kept.iter());
        let numbers: Vec<u8> = second.values().map(|addresses| addresses[0].address.octets()[3]).collect();
        assert_eq!(numbers, [3, 4, 5]);
    }
}
