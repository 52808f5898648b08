//! The node's bridge and the kernel settings that it needs.

use std::net::Ipv4Addr;

use ipnet::IpNet;

use crate::config::NetworkConfig;
use crate::error::{Attempt as _, NetworkError};
use crate::mac::Mac;
use crate::netlink::{Link, LinkKind, Netlink};
use crate::{subnet, sysctl};
use pannier_util::interfaces::CLUSTER_LABEL;

/// `None` if the bridge does not exist yet.
pub fn find(netlink: &mut Netlink, name: &str) -> Result<Option<Link>, NetworkError> {
    let link = netlink.link(name).attempt(|| format!("look for the interface {name}"))?;
    match link {
        Some(link) if link.kind != LinkKind::Bridge || !link.mac.is_some_and(Mac::is_ours) => {
            Err(NetworkError::BridgeNotOurs { name: name.to_owned() })
        }
        link => Ok(link),
    }
}

/// Creates the bridge, or completes its configuration. `own` is the node's address in the cluster network.
pub fn ensure(netlink: &mut Netlink, config: &NetworkConfig, own: Option<Ipv4Addr>) -> Result<Link, NetworkError> {
    let name = &config.bridge;
    let bridge = match find(netlink, name)? {
        Some(bridge) => bridge,
        None => {
            // Checked before the bridge is created, so that nothing is left behind if the subnet is refused.
            for address in config.gateways() {
                subnet::check(netlink, address.trunc(), None)?;
            }
            netlink.create_bridge(name, Mac::for_address(config.gateway())).attempt(|| format!("create the bridge {name}"))?;
            find(netlink, name)?.ok_or_else(|| NetworkError::BridgeNotOurs { name: name.clone() })?
        }
    };
    set_interface_settings(config)?;
    if !bridge.up {
        netlink.set_up(bridge.index).attempt(|| format!("start the bridge {name}"))?;
    }
    set_addresses(netlink, &bridge, config, own.map(|own| IpNet::V4(own.into())))?;
    Ok(bridge)
}

fn set_interface_settings(config: &NetworkConfig) -> Result<(), NetworkError> {
    let name = &config.bridge;
    // Lets the node reach published ports at 127.0.0.1.
    sysctl::set(&format!("ipv4/conf/{name}/route_localnet"), "1")?;
    if config.subnet_v6.is_some() {
        // Set before the bridge is up. Otherwise duplicate address detection would delay the first connections for seconds.
        sysctl::set(&format!("ipv6/conf/{name}/accept_dad"), "0")?;
        // An allocation must not be able to change the node's routes.
        sysctl::set(&format!("ipv6/conf/{name}/accept_ra"), "0")?;
    }
    Ok(())
}

fn set_addresses(netlink: &mut Netlink, bridge: &Link, config: &NetworkConfig, own: Option<IpNet>) -> Result<(), NetworkError> {
    let context = || format!("set the address of the bridge {}", bridge.name);
    let addresses = netlink.addresses().attempt(context)?;
    let present: Vec<IpNet> = addresses.into_iter().filter(|address| address.link == bridge.index).map(|address| address.address).collect();
    let wanted = config.gateways();
    for address in present.iter().filter(|address| !wanted.contains(address) && Some(**address) != own && !is_link_local(address)) {
        netlink.delete_address(bridge.index, *address).attempt(context)?;
    }
    for address in wanted.into_iter().filter(|address| !present.contains(address)) {
        subnet::check(netlink, address.trunc(), Some(bridge.index))?;
        netlink.add_address(bridge.index, address).attempt(context)?;
    }
    if let Some(own) = own.filter(|own| !present.contains(own)) {
        netlink.add_labelled_address(bridge.index, own, Some(CLUSTER_LABEL)).attempt(context)?;
    }
    Ok(())
}

fn is_link_local(address: &IpNet) -> bool {
    matches!(address, IpNet::V6(address) if address.addr().is_unicast_link_local())
}
