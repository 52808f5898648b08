//! The interfaces by which the node reaches other networks.

use crate::cluster::LINK_GROUP;
use crate::config::NetworkConfig;
use crate::error::{Attempt as _, NetworkError};
use crate::netlink::{Link, LinkKind, Netlink, Route};

/// The MTU of Ethernet. Larger packets are only used if the operator sets them: they rarely get beyond the local network.
pub const USUAL_MTU: u32 = 1500;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uplink {
    /// The interface of the default route. Empty if there is none.
    pub name: String,
    /// The MTU for the interfaces of allocations.
    pub mtu: u32,
}

impl Uplink {
    /// `tunnel`: the name of the interface that leads to the cluster network.
    pub fn find(netlink: &mut Netlink, config: &NetworkConfig, tunnel: Option<&str>) -> Result<Self, NetworkError> {
        let mut links = netlink.links().attempt(|| "read the interfaces".to_owned())?;
        links.retain(|link| link.group != LINK_GROUP && Some(link.name.as_str()) != tunnel);
        let mut routes = netlink.routes().attempt(|| "read the routes".to_owned())?;
        routes.retain(|route| route.is_ipv4 || config.subnet_v6.is_some());
        let link_of = |route: &Route| links.iter().find(|link| Some(link.index) == route.link && link.name != config.bridge);
        let (defaults, others): (Vec<(&Route, &Link)>, Vec<_>) =
            routes.iter().filter_map(|route| Some((route, link_of(route)?))).partition(|(route, _)| route.is_default());
        // Without a default route, every network counts, except those of other containers.
        let ways_out =
            if defaults.is_empty() { others.into_iter().filter(|(_, link)| link.kind != LinkKind::Bridge).collect() } else { defaults };
        let smallest = ways_out.iter().map(|(route, link)| route.mtu.unwrap_or(link.mtu).min(link.mtu)).fold(USUAL_MTU, u32::min);
        let first = ways_out.iter().min_by_key(|(route, _)| !route.is_main);
        Ok(Self {
            name: first.map(|(_, link)| link.name.clone()).unwrap_or_default(),
            mtu: config.mtu.unwrap_or(smallest.max(config.min_mtu())),
        })
    }
}
