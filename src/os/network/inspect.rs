//! Examines the machine's network without changing it.

use ipnet::Ipv4Net;

use crate::cluster::Cluster;
use crate::config::NetworkConfig;
use crate::error::{Attempt as _, NetworkError};
use crate::firewall::{Firewall, Obstacle};
use crate::netlink::Netlink;
use crate::uplink::Uplink;
use crate::{bridge, forwarding, subnet};

/// What the bridge is, or would be, on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    pub subnet: Ipv4Net,
    pub mtu: u32,
    /// Whether pannier's rules keep the node from routing between its other networks.
    pub prevents_routing: bool,
    pub obstacles: Vec<Obstacle>,
}

/// Fails if the bridge's name or subnet is in use.
pub fn inspect(config: &NetworkConfig) -> Result<Inspection, NetworkError> {
    let mut netlink = Netlink::open().attempt(|| "open a netlink socket".to_owned())?;
    let bridge = bridge::find(&mut netlink, &config.bridge)?;
    for address in config.gateways() {
        subnet::check(&mut netlink, address.trunc(), bridge.as_ref().map(|bridge| bridge.index))?;
    }
    let cluster = Cluster::load(&config.state_dir).map(|cluster| cluster.settings);
    let uplink = Uplink::find(&mut netlink, config, cluster.as_ref().map(|cluster| cluster.tunnel.as_str()))?;
    let obstacles = Firewall::new(config).map_or(Ok(Vec::new()), |firewall| firewall.obstacles(&uplink.name, cluster.as_ref()))?;
    Ok(Inspection { subnet: config.subnet, mtu: uplink.mtu, prevents_routing: prevents_routing(config), obstacles })
}

/// See [`Inspection::prevents_routing`].
pub fn prevents_routing(config: &NetworkConfig) -> bool {
    let bridge = Netlink::open().ok().and_then(|mut netlink| bridge::find(&mut netlink, &config.bridge).ok()?);
    !config.allow_routing && bridge.is_some_and(|bridge| !forwarding::marked(&bridge).is_empty())
}
