//! Chooses the bridge's subnet, and checks it against the node's other networks.

use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};

use crate::bridge;
use crate::config::NetworkConfig;
use crate::error::{Attempt as _, NetworkError};
use crate::lease::Leases;
use crate::netlink::{Netlink, Route};

/// The subnets for a node without a setting, best first. The first one is also Nomad's.
pub const DEFAULTS: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(Ipv4Addr::new(172, 26, 64, 0), 20),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 26, 80, 0), 20),
    Ipv4Net::new_assert(Ipv4Addr::new(10, 226, 64, 0), 20),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 208, 0), 20),
];

/// A route with a shorter prefix is a part of a default route, such as the `128.0.0.0/1` of a VPN. It says nothing about where hosts are.
pub const SHORTEST_NETWORK: u8 = 8;

/// The one of [`DEFAULTS`] that the bridge or an allocation already has, else the best one for the node's routes.
pub fn choose(config: &NetworkConfig) -> Result<Ipv4Net, NetworkError> {
    let mut netlink = Netlink::open().attempt(|| "open a netlink socket".to_owned())?;
    let bridge = bridge::find(&mut netlink, &config.bridge)?.map(|bridge| bridge.index);
    let addresses = netlink.addresses().attempt(|| "read the addresses".to_owned())?;
    let of_bridge = addresses.iter().filter(|address| Some(address.link) == bridge).map(|address| address.address.addr());
    let mut used = Leases::addresses(&config.state_dir).into_iter().map(Into::into).chain(of_bridge);
    if let Some(subnet) = used.find_map(|address| DEFAULTS.into_iter().find(|subnet| IpNet::from(*subnet).contains(&address))) {
        return Ok(subnet);
    }
    Ok(best(&netlink.routes().attempt(|| "read the routes".to_owned())?))
}

/// Prefers a subnet that hides no hosts behind a gateway.
fn best(routes: &[Route]) -> Ipv4Net {
    let networks = || routes.iter().filter_map(|route| route.destination).filter(|network| network.prefix_len() >= SHORTEST_NETWORK);
    let cost = |subnet: &Ipv4Net| {
        let subnet = IpNet::from(*subnet);
        (routes.iter().any(|route| conflicts(route, subnet)), networks().any(|network| network.contains(&subnet)))
    };
    DEFAULTS.into_iter().min_by_key(cost).unwrap_or(DEFAULTS[0])
}

/// Fails if another interface than `bridge` uses addresses of `subnet`.
pub fn check(netlink: &mut Netlink, subnet: IpNet, bridge: Option<u32>) -> Result<(), NetworkError> {
    let routes = netlink.routes().attempt(|| "read the routes".to_owned())?;
    let conflict = routes.iter().find(|route| (bridge.is_none() || route.link != bridge) && conflicts(route, subnet));
    let Some(&Route { destination: Some(route), link, .. }) = conflict else { return Ok(()) };
    let links = netlink.links().attempt(|| "read the interfaces".to_owned())?;
    let link = links.into_iter().find(|found| Some(found.index) == link).map_or_else(|| "another host".to_owned(), |link| link.name);
    Err(if link == "nomad" { NetworkError::SubnetOfNomad { subnet } } else { NetworkError::SubnetInUse { subnet, route, link } })
}

/// A route within the subnet would take packets from the bridge. The bridge takes precedence over a wider route, which is only refused if
/// it is a network that the node itself is part of.
pub fn conflicts(route: &Route, subnet: IpNet) -> bool {
    route.is_main && route.destination.is_some_and(|network| subnet.contains(&network) || (route.is_connected && network.contains(&subnet)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_subnet_avoids_the_networks_of_the_node() {
        let chosen = |networks: &[&str], is_connected| {
            let route = |network: &&str| Route { destination: network.parse().ok(), is_main: true, is_connected, ..Route::default() };
            best(&networks.iter().map(route).collect::<Vec<_>>()).to_string()
        };
        assert_eq!(chosen(&["0.0.0.0/1", "128.0.0.0/1"], false), "172.26.64.0/20");
        assert_eq!(chosen(&["172.26.64.0/20"], true), "172.26.80.0/20");
        assert_eq!(chosen(&["172.26.0.0/16"], true), "10.226.64.0/20");
        assert_eq!(chosen(&["172.16.0.0/12", "10.0.0.0/8"], false), "192.168.208.0/20");
        assert_eq!(chosen(&["172.16.0.0/12", "10.0.0.0/8", "192.168.0.0/16", "172.26.64.7/32"], false), "172.26.80.0/20");
    }
}
