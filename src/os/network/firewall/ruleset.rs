//! Generates the rules as text for `nft -f`.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;

use super::{Firewall, Published};
use crate::cluster::LINK_GROUP;
use crate::forwarding::{CONTAINER_LINKS, Isolation};
use crate::netlink::Protocol;
use crate::port_clients::{PRIVATE_IPV6, is_private_ipv6};

const MAP_DECLARATIONS: &str = "\
	map ports4 { type inet_proto . inet_service : ipv4_addr . inet_service; }
	map ports4_at { type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service; }
	map ports6 { type inet_proto . inet_service : ipv6_addr . inet_service; }
	map ports6_at { type ipv6_addr . inet_proto . inet_service : ipv6_addr . inet_service; }
	set cluster_tcp { type inet_service; }
	set cluster_udp { type inet_service; }
	set proxied6 { type inet_service; }
";

/// Declaring an existing chain or map changes nothing, so `admin` keeps its rules. The priorities are numbers because nft before 1.0.7 does
/// not know their names in every hook.
const CHAIN_DECLARATIONS: &str = "\
	chain admin { }
	chain published { }
	chain transit { }
	chain loopback { type filter hook prerouting priority -300; }
	chain prerouting { type nat hook prerouting priority -100; }
	chain output { type nat hook output priority -100; }
	chain postrouting { type nat hook postrouting priority 100; }
	chain forward { type filter hook forward priority 0; }
";

const MAPS: [&str; 4] = ["ports4", "ports4_at", "ports6", "ports6_at"];

/// The sets with the node's ports that only the machines of the cluster reach.
const CLUSTER_SETS: [(Protocol, &str); 2] = [(Protocol::Tcp, "cluster_tcp"), (Protocol::Udp, "cluster_udp")];

/// The set with the TCP ports at which a proxy listens on all IPv6 addresses.
const PROXIED_SET: &str = "proxied6";

/// The chain that keeps the node from routing between its other networks.
pub(super) const TRANSIT: &str = "transit";

/// The chains that only pannier changes.
pub(super) const CHAINS: [&str; 7] = ["published", TRANSIT, "loopback", "prerouting", "output", "postrouting", "forward"];

/// The maps that the table has.
pub(super) fn maps(firewall: &Firewall) -> &'static [&'static str] {
    if firewall.has_maps { &MAPS } else { &[] }
}

/// The complete table. It can be applied to any earlier state of the table.
pub(super) fn complete(firewall: &Firewall, ports: &[Published]) -> String {
    let table = &firewall.table();
    let declared_maps = if firewall.has_maps { MAP_DECLARATIONS } else { "" };
    let mut text = format!("table inet {table} {{\n{declared_maps}{CHAIN_DECLARATIONS}}}\n");
    for chain in CHAINS {
        let _ = writeln!(text, "flush chain inet {table} {chain}");
    }
    for map in maps(firewall) {
        let _ = writeln!(text, "flush map inet {table} {map}");
    }
    if firewall.has_maps {
        for set in CLUSTER_SETS.map(|(_, set)| set).into_iter().chain([PROXIED_SET]) {
            let _ = writeln!(text, "flush set inet {table} {set}");
        }
    }
    for (set, port) in set_elements(ports) {
        let _ = writeln!(text, "add element inet {table} {set} {{ {port} }}");
    }
    for (chain, rule) in rules(firewall) {
        let _ = writeln!(text, "add rule inet {table} {chain} {rule}");
    }
    for (map, element) in ports.iter().flat_map(elements_of) {
        let _ = writeln!(text, "add element inet {table} {map} {{ {element} }}");
    }
    text
}

/// Pairs of chain and rule.
pub(super) fn rules(firewall: &Firewall) -> Vec<(&'static str, String)> {
    let Firewall { bridge, subnet, subnet_v6, isolation, .. } = firewall;
    let mut rules = vec![
        ("published", "dnat ip to ip daddr . meta l4proto . th dport map @ports4_at".to_owned()),
        ("published", "dnat ip to meta l4proto . th dport map @ports4".to_owned()),
        ("published", "dnat ip6 to ip6 daddr . meta l4proto . th dport map @ports6_at".to_owned()),
        // The kernel does not route packets from `::1`, so a proxy serves that address.
        ("published", "ip6 daddr != ::1 dnat ip6 to meta l4proto . th dport map @ports6".to_owned()),
        // `route_localnet` is set on the bridge. Without this rule, allocations could reach services on the node's loopback interface.
        ("loopback", format!("iifname \"{bridge}\" ip daddr 127.0.0.0/8 drop")),
        // A neighbour can send packets for 127.0.0.1 here. The kernel only drops them if they stay untranslated. In WSL, `loopback0`
        // carries the connections of Windows itself.
        ("prerouting", "iifname != \"loopback0\" ip daddr 127.0.0.0/8 return".to_owned()),
        ("prerouting", "fib daddr type local jump published".to_owned()),
        ("output", "fib daddr type local jump published".to_owned()),
        // For connections from the node's 127.0.0.1: the allocation needs an address to which it can reply.
        ("postrouting", format!("oifname \"{bridge}\" ip saddr 127.0.0.0/8 masquerade")),
        // A route may have a smaller MTU than the bridge, such as that of a VPN. TCP then works even if ICMP is dropped on the way.
        ("forward", format!("iifname \"{bridge}\" tcp flags syn tcp option maxseg size set rt mtu")),
        ("forward", format!("oifname \"{bridge}\" tcp flags syn tcp option maxseg size set rt mtu")),
        // The operator's rules come first: a packet that they accept is not dropped by the rules below.
        ("forward", "jump admin".to_owned()),
        // Only published ports can be reached from outside, even by hosts that have a route to the subnet.
        (
            "forward",
            format!("oifname \"{bridge}\" iifname != \"{bridge}\" iifgroup != {LINK_GROUP} ct state new ct status & dnat == 0 drop"),
        ),
    ];
    rules.retain(|(chain, _)| firewall.has_maps || *chain != "published");
    if firewall.has_maps {
        rules = [cluster_port_rules(firewall), rules].concat();
    }
    if firewall.has_maps && subnet_v6.is_none() {
        rules.insert(0, ("prerouting", refusal_of_outsiders(firewall)));
    }
    let families = [Some(format!("ip saddr {subnet}")), subnet_v6.map(|subnet| format!("ip6 saddr {subnet}"))];
    for from_subnet in families.into_iter().flatten() {
        // For connections from an allocation to another one, or to itself, over the node's port: the reply must pass the node to be
        // translated back.
        rules.push(("postrouting", format!("oifname \"{bridge}\" {from_subnet} ct status dnat masquerade")));
        rules.push(("postrouting", format!("oifname != \"{bridge}\" {from_subnet} masquerade")));
    }
    if !isolation.families.is_empty() {
        rules.extend(isolation.families.iter().map(|family| ("forward", format!("meta nfproto {} jump {TRANSIT}", family.name()))));
        rules.extend(transit(isolation).into_iter().map(|rule| (TRANSIT, rule)));
    }
    rules
}

/// Leaves the connections of strangers to the ports in [`CLUSTER_SETS`] untranslated. The others get the node's address as their source,
/// so the allocation need not open the port to its neighbours on the bridge.
fn cluster_port_rules(firewall: &Firewall) -> Vec<(&'static str, String)> {
    let clients = firewall.port_clients.iter().filter(|address| address.is_ipv4() && !address.is_loopback());
    let clients = clients.map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let bridge = &firewall.bridge;
    let mut rules = Vec::new();
    for (protocol, set) in CLUSTER_SETS {
        let protocol = protocol.name();
        let translated = format!("oifname \"{bridge}\" ct status dnat meta l4proto {protocol} ct original proto-dst @{set}");
        rules.push(("postrouting", format!("{translated} fib saddr type local masquerade")));
        if !clients.is_empty() {
            rules.push(("postrouting", format!("{translated} ip saddr {{ {clients} }} masquerade")));
            rules.push(("prerouting", format!("{protocol} dport @{set} ip saddr {{ {clients} }} fib daddr type local jump published")));
        }
        rules.push(("prerouting", format!("{protocol} dport @{set} fib daddr type local return")));
    }
    rules
}

/// Refuses the visitors that a proxy would accept and then reset, because clients try IPv4 only after a refusal. Nothing can listen at
/// port 0, and unlike `reject`, the translation needs no further module of the kernel.
fn refusal_of_outsiders(firewall: &Firewall) -> String {
    let is_public = |address: &&IpAddr| address.is_ipv6() && !is_private_ipv6(**address);
    let members = firewall.port_clients.iter().filter(is_public).map(ToString::to_string);
    let insiders = PRIVATE_IPV6.iter().map(ToString::to_string).chain(members).collect::<Vec<_>>().join(", ");
    format!("tcp dport @{PROXIED_SET} ip6 saddr != {{ {insiders} }} fib daddr type local dnat to :0")
}

/// The elements of [`CLUSTER_SETS`] and [`PROXIED_SET`], each with the name of its set.
pub(super) fn set_elements(ports: &[Published]) -> BTreeSet<(&'static str, u16)> {
    let mut elements = BTreeSet::new();
    for port @ Published { mapping, .. } in ports {
        if port.is_proxied() && mapping.has(Protocol::Tcp) {
            elements.insert((PROXIED_SET, mapping.host_port));
        }
        for (protocol, set) in CLUSTER_SETS {
            if mapping.is_for_cluster && mapping.has(protocol) {
                elements.insert((set, mapping.host_port));
            }
        }
    }
    elements
}

/// Drops forwarded packets, except those of containers and virtual machines, and those that a rule has redirected.
fn transit(isolation: &Isolation) -> Vec<String> {
    let mut rules = vec!["ct state established,related return".to_owned(), "ct status dnat return".to_owned()];
    // The table of the cluster network decides about its allocations.
    rules.push(format!("oifgroup {LINK_GROUP} return"));
    // With the module br_netfilter, which Docker loads, packets between the ports of one bridge also pass this chain.
    rules.extend(isolation.own_links.iter().map(|name| format!("iifname \"{name}\" oifname \"{name}\" return")));
    let of_containers = |side: &str| {
        let not_own: String = isolation.own_links.iter().map(|name| format!("{side}name != \"{name}\" ")).collect();
        let links = CONTAINER_LINKS.map(|prefix| format!("{not_own}{side}name \"{prefix}*\" return"));
        links.into_iter().chain([format!("{not_own}meta {side}kind \"bridge\" return")])
    };
    rules.extend(of_containers("iif"));
    rules.push(format!("iifgroup {LINK_GROUP} return"));
    // Docker protects its unpublished ports by a policy that it only sets if it turns on forwarding itself.
    rules.extend(["docker", "br-"].map(|prefix| format!("oifname \"{prefix}*\" counter drop")));
    rules.extend(of_containers("oif"));
    rules.push("counter drop".to_owned());
    rules
}

pub(super) fn map_of(port: &Published) -> &'static str {
    let (any, at) = if port.address.is_ipv4() { ("ports4", "ports4_at") } else { ("ports6", "ports6_at") };
    if port.mapping.single_address().is_some() { at } else { any }
}

/// The map and the element for each protocol.
pub(super) fn elements_of(port: &Published) -> Vec<(&'static str, String)> {
    let map = map_of(port);
    let key = port.mapping.single_address().map(|address| format!("{address} . ")).unwrap_or_default();
    let (host_port, inside, target) = (port.mapping.host_port, port.mapping.port, port.address);
    port.translated_protocols()
        .into_iter()
        .map(|protocol| (map, format!("{key}{} . {host_port} : {target} . {inside}", protocol.name())))
        .collect()
}
