//! Resolves the `host_network` of a port to an address of a node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{AssignedPort, Node, Task, TaskGroup, Text, attributes};

/// The port is open at every address of the node, also at those that it gets later.
pub const ALL: &str = "@all";

/// Only the machines of the cluster reach the port, for their ingress and their checks.
pub const CLUSTER: &str = "@cluster";

/// The attribute of a node whose operator has not limited ports to one interface.
pub const ALL_ADDRESSES_ATTRIBUTE: &str = "pannier.ports.all_addresses";

/// The attribute with the addresses that a node has got since its agent started, separated by commas. Its ingress may connect from them.
pub const LATE_ADDRESSES_ATTRIBUTE: &str = "unique.network.late-addresses";

/// Whether the name stands for several addresses.
pub fn is_wildcard(name: &str) -> bool {
    matches!(name, ALL | CLUSTER) || name.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// The address that a port with this `host_network` gets. `None` if the node has no such network.
pub fn address_on(node: &Node, name: &str) -> Option<Text> {
    let is_limited = !node.attributes.contains_key(ALL_ADDRESSES_ATTRIBUTE);
    if is_wildcard(name) {
        let main = node.resources.networks.first().map(|network| network.ip.clone()).unwrap_or_default();
        if is_limited {
            return Some(main);
        }
        let of_main_family: IpAddr = if main.contains(':') { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        return Some(name.parse().unwrap_or(of_main_family).to_string().into());
    }
    let resolved = attributes::resolve(node, name)?;
    let named = node.resources.address_for(&resolved);
    if named.is_some() || is_limited {
        return named;
    }
    let address: IpAddr = resolved.parse().ok()?;
    let is_own = node.own_addresses().any(|own| own == address);
    is_own.then(|| address.to_string().into())
}

impl AssignedPort {
    /// The address to which other machines connect.
    pub fn reachable_address(&self, node: &Node) -> Option<IpAddr> {
        match self.host_ip.parse::<IpAddr>() {
            Ok(address) if !address.is_unspecified() => Some(address),
            _ => node.attributes.get("unique.network.ip-address")?.parse().ok(),
        }
    }
}

impl Task {
    /// The label of the port that leads to the port which the task's image exposes.
    pub fn image_port(&self) -> Option<&str> {
        Some(self.config.text("image_port")).filter(|label| !label.is_empty())
    }
}

impl TaskGroup {
    /// Whether the port with this label has the host network `name`.
    pub fn has_port_on(&self, label: &str, name: &str) -> bool {
        self.ports().any(|port| *port.label == *label && *port.host_network == *name)
    }
}
