//! Address translation with nftables: published ports, and connections from allocations to other networks.
//!
//! All rules are in one table, `inet <bridge>`. Its chain `admin` belongs to the operator: it comes first for every forwarded packet, and
//! pannier never changes it. The ports are elements of maps, so publishing one changes no rule.

mod foreign;
mod listing;
mod nft;
mod ports;
mod ruleset;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::{Ipv4Net, Ipv6Net};

use self::ports::PortMaps;
use crate::config::NetworkConfig;
use crate::forwarding::Isolation;
use crate::netlink::Protocol;
use crate::request::PortMapping;

pub use foreign::{ClosedPort, InputFilters, Obstacle, TaskPort, close_docker, has_legacy_rules, open_docker_within};
pub use nft::{FirewallError, Nft, NftSupport};

/// A published port, and the address to which its connections go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Published {
    pub mapping: PortMapping,
    /// The address of the allocation. A mapping is published once for each address family.
    pub address: IpAddr,
}

impl Published {
    /// Whether the port is at an IPv6 address, and a proxy forwards it to the allocation's IPv4 address.
    fn is_proxied(&self) -> bool {
        self.address.is_ipv4() && self.mapping.host_ip.is_some_and(|address| address.is_ipv6())
    }

    /// The protocols that the maps translate.
    fn translated_protocols(&self) -> Vec<Protocol> {
        if self.is_proxied() { Vec::new() } else { self.mapping.protocols().collect() }
    }
}

/// The settings from which the rules are generated.
#[derive(Debug)]
pub struct Firewall {
    nft: Nft,
    port_maps: PortMaps,
    /// Without maps, the rules publish no ports.
    pub has_maps: bool,
    /// See [`crate::port_clients`]. A change takes effect with the next [`replace`](Self::replace).
    pub port_clients: BTreeSet<IpAddr>,
    bridge: String,
    subnet: Ipv4Net,
    subnet_v6: Option<Ipv6Net>,
    isolation: Isolation,
}

impl Firewall {
    /// `None` if the program `nft` is missing.
    pub fn new(config: &NetworkConfig) -> Option<Self> {
        let nft = Nft::new(config.nft.clone()?);
        Some(Self {
            has_maps: nft.has_maps(),
            nft,
            port_maps: PortMaps::default(),
            port_clients: crate::port_clients::load(&config.state_dir),
            bridge: config.bridge.clone(),
            subnet: config.subnet,
            subnet_v6: config.subnet_v6,
            isolation: Isolation::default(),
        })
    }

    /// Takes effect with the next [`replace`](Self::replace). Returns whether it is a change.
    pub fn set_isolation(&mut self, isolation: Isolation) -> bool {
        std::mem::replace(&mut self.isolation, isolation) != self.isolation
    }

    /// Replaces all rules and published ports atomically, so that no packet is processed with incomplete rules.
    pub fn replace(&self, ports: &[Published]) -> Result<(), FirewallError> {
        self.nft.start(&ruleset::complete(self, self.mapped(ports)))?.finish()
    }

    /// Removes the table, if there is one.
    pub fn remove(&self) -> Result<(), FirewallError> {
        let table = self.table();
        self.nft.start(&format!("table inet {table} {{ }}\ndelete table inet {table}\n"))?.finish()
    }

    /// Whether the kernel still has everything that [`replace`](Self::replace) wrote.
    pub fn is_complete(&self, ports: &[Published]) -> Result<bool, FirewallError> {
        Ok(listing::matches(&self.listing()?, &ruleset::rules(self), ruleset::maps(self), self.mapped(ports)))
    }

    /// Whether the node should be kept from routing, but the kernel has no rules for that.
    pub fn lacks_isolation(&self) -> Result<bool, FirewallError> {
        Ok(!self.isolation.families.is_empty() && !listing::has_rules(&self.listing()?, ruleset::TRANSIT))
    }

    fn listing(&self) -> Result<String, FirewallError> {
        listing_of(&self.nft, &self.table())
    }

    /// Fails if the table no longer exists.
    pub fn add_ports(&mut self, ports: &[Published]) -> io::Result<()> {
        self.port_maps.add(&self.table(), self.mapped(ports))
    }

    /// Fails if one of the ports is not published.
    pub fn remove_ports(&mut self, ports: &[Published]) -> io::Result<()> {
        self.port_maps.delete(&self.table(), self.mapped(ports))
    }

    fn mapped<'a>(&self, ports: &'a [Published]) -> &'a [Published] {
        if self.has_maps { ports } else { &[] }
    }

    fn table(&self) -> String {
        table_name(&self.bridge)
    }
}

fn listing_of(nft: &Nft, table: &str) -> Result<String, FirewallError> {
    match nft.list(&["table", "inet", table]) {
        // The table no longer exists.
        Err(FirewallError::Refused { .. }) => Ok(String::new()),
        result => result,
    }
}

pub fn has_chain_with_rules(nft: &Nft, table: &str, chain: &str) -> Result<bool, FirewallError> {
    Ok(listing::has_rules(&listing_of(nft, table)?, chain))
}

/// The bridge's name is not used alone, because `nft` reserves some words, such as `ip`.
pub fn table_name(bridge: &str) -> String {
    if bridge == "pannier" { bridge.to_owned() } else { format!("pannier-{bridge}") }
}
