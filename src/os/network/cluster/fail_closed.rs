//! Keeps allocations closed while the nftables table is missing, as after `nft flush ruleset`.
//!
//! The table marks the packets of the range before they are routed. A routing rule, which a firewall's reload leaves alone, drops forwarded
//! packets for the range that have no mark. They get no answer, so open connections continue when the table is back.
//!
//! Any mark counts, and the table marks only packets without one. So the operator's own routing by marks works as before.
//!
//! Without the table, packets therefore still pass if another firewall marks them, or if an earlier routing rule leads to the main table,
//! as that of `wg-quick` does. The node's own address is then open to the network, too.

use std::io;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::config::NetworkConfig;
use crate::error::NetworkError;
use crate::netlink::{Netlink, RoutingRule, RuleAction};
use crate::sysctl;

/// The table removes it again before other firewalls filter a forwarded packet.
pub(super) const MARK: u32 = 0x0100_0000;

/// Before the rules of Tailscale, which begin at 5210.
const PRIORITY: u32 = 4649;

/// Can be repeated.
pub(super) fn add_rules(netlink: &mut Netlink, range: Ipv4Net, config: &NetworkConfig) -> io::Result<()> {
    rules(range, config).into_iter().try_for_each(|rule| netlink.add_rule(rule))
}

pub(super) fn delete_rules(netlink: &mut Netlink, range: Ipv4Net, config: &NetworkConfig) -> io::Result<()> {
    rules(range, config).into_iter().try_for_each(|rule| netlink.delete_rule(rule))
}

/// For an interface from which packets of the range come. With `rp_filter`, the kernel looks up the route back to their source, and
/// would do so without their mark.
pub(crate) fn accept_sources(interface: &str) -> Result<(), NetworkError> {
    sysctl::set(&format!("ipv4/conf/{interface}/src_valid_mark"), "1").map(drop)
}

/// The IPv6 addresses of the allocations in the range.
pub(super) fn range_v6(range: Ipv4Net, config: &NetworkConfig) -> Option<Ipv6Net> {
    Ipv6Net::new(config.address_v6(range.network())?, 96 + range.prefix_len()).ok()
}

fn rules(range: Ipv4Net, config: &NetworkConfig) -> Vec<RoutingRule> {
    let mut rules = Vec::new();
    for destination in [Some(IpNet::V4(range)), range_v6(range, config).map(IpNet::V6)].into_iter().flatten() {
        rules.push(RoutingRule { priority: PRIORITY, destination, action: RuleAction::RouteOwn });
        rules.push(RoutingRule { priority: PRIORITY + 1, destination, action: RuleAction::DropUnmarked });
    }
    rules
}
