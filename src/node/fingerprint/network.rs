//! Finds the addresses at which the ports of tasks are reached.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use ipnet::IpNet;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

use super::Facts;
use crate::config::{HostNetwork, NodeConfig};
use pannier_model::resources::NodeNetwork;
use pannier_util::default_route;

pub fn add(facts: &mut Facts, config: &NodeConfig) {
    facts.set("unique.advertise.address", &config.http_address);
    facts.set("nomad.bridge.hairpin_mode", &config.bridge.hairpin);
    let interfaces: Vec<InterfaceAddress> = match getifaddrs() {
        Ok(interfaces) => interfaces.collect(),
        Err(error) => {
            tracing::warn!(%error, "cannot list the network's interfaces");
            return;
        }
    };
    let is_up =
        |interface: &&InterfaceAddress| interface.flags.contains(InterfaceFlags::IFF_UP) && address(interface.address.as_ref()).is_some();
    let advertised = config.http_address.parse().ok().map(|address: SocketAddr| address.ip());
    let addresses = interfaces.iter().filter(is_up).filter_map(|found| Some((&*found.interface_name, address(found.address.as_ref())?)));
    let by_route = || default_route::interface().or_else(|| without_route(addresses.collect(), advertised).map(str::to_owned));
    let wanted = config.network_interface.as_deref().map(str::to_owned).or_else(by_route);
    let of_wanted = || interfaces.iter().filter(is_up).filter(|interface| Some(&interface.interface_name) == wanted.as_ref());
    // A machine without a network still runs tasks. They use the loopback interface.
    let loopback = || interfaces.iter().filter(is_up).filter(|interface| interface.flags.contains(InterfaceFlags::IFF_LOOPBACK));
    let rank = |interface: &&InterfaceAddress| rank(address(interface.address.as_ref()));
    let Some(chosen) = of_wanted().min_by_key(rank).or_else(|| loopback().min_by_key(rank)) else {
        tracing::warn!(interface = wanted, "found no network address for tasks");
        return;
    };
    let Some(network) = network(chosen, &chosen.interface_name) else { return };
    facts.set("unique.network.ip-address", &network.ip);
    facts.resources.networks.push(network);
    for named in &config.host_networks {
        let belongs = |interface: &&InterfaceAddress| belongs(interface, named);
        match interfaces.iter().filter(is_up).filter(belongs).min_by_key(rank).and_then(|found| self::network(found, &named.name)) {
            Some(network) => facts.resources.networks.push(network),
            None => tracing::warn!(host_network = %named.name, "no address of this machine belongs to it"),
        }
    }
}

/// The interface to use if there is no default route: the one with the agent's advertised address, or else the only one that is not a
/// bridge. Link-local IPv6 addresses do not count, because the interfaces of running containers have them.
fn without_route(mut addresses: Vec<(&str, IpAddr)>, advertised: Option<IpAddr>) -> Option<&str> {
    addresses.retain(|(_, ip)| !ip.is_loopback() && !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()));
    if let Some((name, _)) = addresses.iter().find(|(_, ip)| Some(*ip) == advertised) {
        return Some(name);
    }
    let is_bridge = |name: &str| Path::new("/sys/class/net").join(name).join("bridge").exists();
    let names: BTreeSet<&str> = addresses.into_iter().map(|(name, _)| name).filter(|name| !is_bridge(name)).collect();
    if names.len() == 1 { names.into_iter().next() } else { None }
}

fn belongs(interface: &InterfaceAddress, network: &HostNetwork) -> bool {
    let is_inside = |cidr: &IpNet| address(interface.address.as_ref()).is_some_and(|ip| cidr.contains(&ip));
    network.cidr.as_ref().is_none_or(is_inside) && network.interface.as_deref().is_none_or(|name| name == interface.interface_name)
}

/// An interface's address, under the name by which ports request it.
fn network(interface: &InterfaceAddress, name: &str) -> Option<NodeNetwork> {
    let ip = address(interface.address.as_ref())?;
    let bits = address(interface.netmask.as_ref()).map_or(if ip.is_ipv4() { 32 } else { 128 }, prefix_length);
    Some(NodeNetwork { device: name.into(), ip: ip.to_string().into(), cidr: format!("{ip}/{bits}").into() })
}

/// IPv4 first, link-local IPv6 last.
fn rank(ip: Option<IpAddr>) -> u8 {
    match ip {
        Some(IpAddr::V4(_)) => 0,
        Some(IpAddr::V6(v6)) if !v6.is_unicast_link_local() => 1,
        _ => 2,
    }
}

fn address(storage: Option<&SockaddrStorage>) -> Option<IpAddr> {
    let storage = storage?;
    let v4 = storage.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    v4.or_else(|| storage.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

fn prefix_length(mask: IpAddr) -> u32 {
    match mask {
        IpAddr::V4(mask) => mask.to_bits().count_ones(),
        IpAddr::V6(mask) => mask.to_bits().count_ones(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_networks_have_an_address_of_their_own() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = NodeConfig::new(dir.path().to_owned());
        config.network_interface = Some("lo".into());
        let loopback = |name: &str, cidr: &str| HostNetwork { name: name.into(), cidr: Some(cidr.parse().unwrap()), interface: None };
        config.host_networks = vec![loopback("inner", "127.0.0.0/8"), loopback("nowhere", "198.51.100.0/24")];
        let mut facts = Facts::default();
        add(&mut facts, &config);
        let found: Vec<(&str, &str)> = facts.resources.networks.iter().map(|network| (&*network.device, &*network.ip)).collect();
        assert_eq!(found, [("lo", "127.0.0.1"), ("inner", "127.0.0.1")]);
    }

    #[test]
    fn without_a_default_route_other_interfaces_do_not_change_the_choice() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let with_container = vec![("lo", ip("127.0.0.1")), ("lan", ip("192.0.2.1")), ("container", ip("fe80::1"))];
        assert_eq!(without_route(with_container, Some(ip("127.0.0.1"))), Some("lan"));
        let two = vec![("lan", ip("192.0.2.1")), ("storage", ip("198.51.100.1"))];
        assert_eq!(without_route(two.clone(), Some(ip("198.51.100.1"))), Some("storage"));
        assert_eq!(without_route(two, None), None);
    }

    #[test]
    fn counts_mask_bits() {
        assert_eq!(prefix_length("255.255.240.0".parse().unwrap()), 20);
    }
}
