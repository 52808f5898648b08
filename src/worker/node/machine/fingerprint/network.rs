//! Finds the addresses at which the ports of tasks are reached.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use super::{Facts, ipv6};
use crate::config::{HostNetwork, NodeConfig};
use pannier_model::Node;
use pannier_model::host_network::LATE_ADDRESSES_ATTRIBUTE;
use pannier_model::ingress_address::PUBLIC_IPV6_ATTRIBUTE;
use pannier_model::node::ADDRESSES;
use pannier_model::resources::NodeNetwork;
use pannier_util::default_route;
use pannier_util::interfaces::{self, Interface};

pub fn add(facts: &mut Facts, config: &NodeConfig) {
    facts.set("unique.advertise.address", &config.http_address);
    facts.set("nomad.bridge.hairpin_mode", &config.bridge.hairpin);
    if !config.limits_ports {
        facts.set(pannier_model::host_network::ALL_ADDRESSES_ATTRIBUTE, &true);
    }
    let up: Vec<Interface> = match interfaces::list() {
        Ok(all) => all.into_iter().filter(|interface| interface.is_up).collect(),
        Err(error) => {
            tracing::warn!(%error, "cannot list the network's interfaces");
            return;
        }
    };
    let routable: BTreeSet<IpAddr> = up.iter().map(Interface::ip).filter(|ip| interfaces::is_routable(*ip)).collect();
    facts.set(ADDRESSES, &routable.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(","));
    if let Some(address) = ipv6::attribute(config) {
        facts.set(PUBLIC_IPV6_ATTRIBUTE, &address);
    }
    let advertised = config.http_address.parse().ok().map(|address: SocketAddr| address.ip());
    let addresses = up.iter().map(|found| (found.name.as_str(), found.ip()));
    let by_route = || default_route::interface().or_else(|| without_route(addresses.collect(), advertised).map(str::to_owned));
    let wanted = config.network_interface.as_deref().map(str::to_owned).or_else(by_route);
    let best = |fits: &dyn Fn(&Interface) -> bool| interfaces::preferred(up.iter().filter(|found| fits(found)));
    // A machine without a network still runs tasks. They use the loopback interface.
    let Some(chosen) = best(&|found| Some(&found.name) == wanted.as_ref()).or_else(|| best(&|found| found.is_loopback)) else {
        tracing::warn!(interface = wanted, "found no network address for tasks");
        return;
    };
    facts.set("unique.network.ip-address", &chosen.ip());
    if let Some(address) = mac_address(&chosen.name).filter(|address| address != "00:00:00:00:00:00") {
        facts.set(pannier_model::node::MAC_ADDRESS, &address);
    }
    facts.resources.networks.push(network(chosen, &chosen.name));
    for named in &config.host_networks {
        match best(&|found| belongs(found, named)) {
            Some(found) => facts.resources.networks.push(network(found, &named.name)),
            None => tracing::warn!(host_network = %named.name, "no address of this machine belongs to it"),
        }
    }
}

fn mac_address(interface: &str) -> Option<String> {
    let mut own = nix::ifaddrs::getifaddrs().ok()?.filter(|found| found.interface_name == interface);
    let bytes = own.find_map(|found| found.address?.as_link_addr()?.addr())?;
    Some(bytes.map(|byte| format!("{byte:02x}")).join(":"))
}

/// Adds the host networks that have got an address since the start, such as a floating one.
pub fn add_late_host_networks(networks: &mut Vec<NodeNetwork>, config: &NodeConfig) {
    for named in &config.host_networks {
        // The first network is the default one.
        if networks.is_empty() || networks.iter().any(|known| known.device == named.name) {
            continue;
        }
        let all = interfaces::list().unwrap_or_default();
        let found = interfaces::preferred(all.iter().filter(|found| found.is_up && belongs(found, named)));
        networks.extend(found.map(|found| network(found, &named.name)));
    }
}

/// Notes the addresses that have come since the start, such as that of a VPN. Bridges are left out: they come and go with containers.
pub fn note_late_addresses(node: &mut Node, config: &NodeConfig) {
    if !node.attributes.contains_key(ADDRESSES) {
        return;
    }
    let Ok(mut all) = interfaces::list() else { return };
    all.retain(|found| found.is_up && found.name != config.bridge.bridge && !is_bridge(&found.name));
    set_late_addresses(node, all.iter().map(Interface::ip).collect());
}

/// Follows a new prefix. A simulated node has no addresses, and gets none.
pub fn refresh_public_ipv6(node: &mut Node, config: &NodeConfig) {
    if node.attributes.contains_key(ADDRESSES)
        && let Some(address) = ipv6::attribute(config)
    {
        node.attributes.insert(PUBLIC_IPV6_ATTRIBUTE.into(), address.into());
    }
}

fn set_late_addresses(node: &mut Node, mut current: BTreeSet<IpAddr>) {
    current.retain(|ip| interfaces::is_routable(*ip) && node.own_addresses().all(|known| known != *ip));
    node.attributes.remove(LATE_ADDRESSES_ATTRIBUTE);
    if !current.is_empty() {
        let list = current.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",");
        node.attributes.insert(LATE_ADDRESSES_ATTRIBUTE.into(), list.into());
    }
}

pub(super) fn is_bridge(name: &str) -> bool {
    Path::new("/sys/class/net").join(name).join("bridge").exists()
}

/// Whether the node has a configured interface that had no address yet, so that tasks get a loopback or link-local one.
pub fn awaits_address(node: &Node, config: &NodeConfig) -> bool {
    let has_address = node.resources.networks.first().is_some_and(|network| network.ip.parse().is_ok_and(interfaces::is_routable));
    config.network_interface.is_some() && !has_address
}

/// Whether the interface of [`awaits_address`] has an address now.
pub fn has_address_arrived(node: &Node, config: &NodeConfig) -> bool {
    let is_it = |found: &Interface| Some(&*found.name) == config.network_interface.as_deref() && found.is_up;
    awaits_address(node, config)
        && interfaces::list().is_ok_and(|all| all.iter().any(|found| is_it(found) && interfaces::is_routable(found.ip())))
}

/// The interface to use if there is no default route: the one with the agent's advertised address, or else the only one that is not a
/// bridge. Link-local IPv6 addresses do not count, because the interfaces of running containers have them.
fn without_route(mut addresses: Vec<(&str, IpAddr)>, advertised: Option<IpAddr>) -> Option<&str> {
    addresses.retain(|(_, ip)| interfaces::is_routable(*ip));
    if let Some((name, _)) = addresses.iter().find(|(_, ip)| Some(*ip) == advertised) {
        return Some(name);
    }
    let names: BTreeSet<&str> = addresses.into_iter().map(|(name, _)| name).filter(|name| !is_bridge(name)).collect();
    if names.len() == 1 { names.into_iter().next() } else { None }
}

pub fn belongs(interface: &Interface, network: &HostNetwork) -> bool {
    network.cidr.is_none_or(|cidr| cidr.contains(&interface.ip())) && network.interface.as_deref().is_none_or(|name| name == interface.name)
}

/// An interface's address, under the name by which ports request it.
fn network(interface: &Interface, name: &str) -> NodeNetwork {
    NodeNetwork { device: name.into(), ip: interface.ip().to_string().into(), cidr: interface.network.to_string().into() }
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
        let found: Vec<(&str, &str)> = facts.resources.networks.iter().map(|network| (&*network.device, &*network.cidr)).collect();
        assert_eq!(found, [("lo", "127.0.0.1/8"), ("inner", "127.0.0.1/8")]);

        let mut late = facts.resources.networks[..1].to_vec();
        for _ in 0..2 {
            add_late_host_networks(&mut late, &config);
            assert_eq!(late, facts.resources.networks);
        }
    }

    #[test]
    fn a_late_address_is_noted_while_the_machine_has_it() {
        let mut node = crate::testing::node();
        node.attributes.insert(ADDRESSES.into(), "203.0.113.1".into());
        set_late_addresses(&mut node, ["127.0.0.1", "203.0.113.1", "203.0.113.9"].map(|text| text.parse::<IpAddr>().unwrap()).into());
        assert_eq!(&**node.attributes.get(LATE_ADDRESSES_ATTRIBUTE).unwrap(), "203.0.113.9");
        set_late_addresses(&mut node, BTreeSet::new());
        assert!(!node.attributes.contains_key(LATE_ADDRESSES_ATTRIBUTE));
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
}
