//! The published ports of a node, and their firewall rules.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use super::Node;
use crate::config::NetworkConfig;
use crate::error::{Attempt as _, NetworkError};
use crate::firewall::Published;
use crate::host_ports;
use crate::lease::Lease;
use crate::port_clients;
use crate::request::PortMapping;
use crate::udp_flows;

impl Node {
    pub fn set_port_clients(&mut self, addresses: &BTreeSet<IpAddr>) -> Result<(), NetworkError> {
        if port_clients::load(&self.config.state_dir) == *addresses {
            return Ok(());
        }
        if let Some(firewall) = &mut self.firewall {
            firewall.port_clients.clone_from(addresses);
        }
        if self.ready {
            self.replace_rules(&[])?;
        }
        // The file comes last, so that the next call repeats a failed change.
        port_clients::store(&self.config.state_dir, addresses).attempt(|| "store the addresses of the cluster".to_owned())
    }

    pub(super) fn check_ports(&self, alloc: &str, ports: &[PortMapping], former: Option<&Lease>) -> Result<(), NetworkError> {
        for mapping in ports {
            if let Some(other) = self.leases.publisher(mapping, alloc) {
                return Err(NetworkError::PortPublished { port: mapping.host_port, alloc: other.to_owned() });
            }
            // The allocation's own proxy may listen there, for another port inside.
            let is_same_outside = |own: &PortMapping| PortMapping { port: mapping.port, ..*own } == *mapping;
            if !former.is_some_and(|lease| lease.ports.iter().any(is_same_outside)) {
                host_ports::check_free(mapping)?;
            }
        }
        Ok(())
    }

    /// Lets UDP clients follow ports that were published or withdrawn.
    pub(super) fn forget_flows(&self, ports: Vec<PortMapping>) {
        if self.firewall.as_ref().is_some_and(|firewall| firewall.has_maps) {
            udp_flows::forget_ports(ports, &self.config);
        }
    }

    /// Writes the rules and all published ports, except those of the allocations in `except`.
    pub(super) fn replace_rules(&self, except: &[String]) -> Result<(), NetworkError> {
        if let Some(firewall) = &self.firewall {
            let ports = self.published_ports(except);
            firewall.replace(&ports)?;
            // The rules may have been missing, and the next repair will find them complete.
            udp_flows::forget_untranslated(ports.iter().map(|port| port.mapping).collect(), &self.config);
        }
        Ok(())
    }

    pub(super) fn published_ports(&self, except: &[String]) -> Vec<Published> {
        let is_reachable = |lease: &Lease| !lease.is_routed() || self.cluster_of(lease.address).is_some();
        let leases = self.leases.iter().filter(|(alloc, lease)| !except.contains(alloc) && is_reachable(lease));
        leases.flat_map(|(_, lease)| published(&self.config, lease)).collect()
    }
}

/// The ports of a lease, once for each address family in which they are reachable.
pub(super) fn published(config: &NetworkConfig, lease: &Lease) -> Vec<Published> {
    let addresses = [Some(lease.address.into()), config.address_v6(lease.address).map(Into::into)];
    let of_address = |address: IpAddr| {
        let reachable = lease.ports.iter().filter(move |mapping| mapping.host_ip.is_none_or(|host| host.is_ipv4() == address.is_ipv4()));
        let translated = reachable.filter(move |mapping| address.is_ipv4() || !mapping.is_for_cluster);
        translated.map(move |mapping| Published { mapping: *mapping, address })
    };
    let mut ports: Vec<Published> = addresses.into_iter().flatten().flat_map(of_address).collect();
    if config.subnet_v6.is_none() {
        // Another program may have the port at another address, so the rules concern only a proxy that listens at all of them.
        let proxied = lease.ports.iter().filter(|mapping| mapping.host_ip == Some(Ipv6Addr::UNSPECIFIED.into()) && !mapping.is_for_cluster);
        ports.extend(proxied.map(|mapping| Published { mapping: *mapping, address: lease.address.into() }));
    }
    ports
}
