//! The interface of the tunnel between nodes, and the routes through it.

use std::io;
use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};

use super::route::family;
use super::{CREATE, Netlink, REQUEST};
use crate::cluster::fail_closed;

/// Missing in `libc`.
const RTAX_MTU: u16 = 2;

#[derive(Debug)]
pub struct TunnelLink {
    netlink: Netlink,
    name: String,
    pub index: u32,
    /// Otherwise it is a tun device.
    pub is_wireguard: bool,
}

impl TunnelLink {
    pub fn find(name: &str) -> io::Result<Option<Self>> {
        let mut netlink = Netlink::open()?;
        let link = netlink.link(name)?;
        Ok(link.map(|link| Self {
            netlink,
            name: name.to_owned(),
            index: link.index,
            is_wireguard: link.kind == super::LinkKind::Other("wireguard".to_owned()),
        }))
    }

    /// Does nothing if the kernel has no WireGuard.
    pub fn create_wireguard(name: &str) -> io::Result<()> {
        let created = Netlink::open()?.change(libc::RTM_NEWLINK, CREATE, &[0; 16], |message| {
            message.text(libc::IFLA_IFNAME, name).nested(libc::IFLA_LINKINFO, |info| info.text(libc::IFLA_INFO_KIND, "wireguard"))
        });
        created.or_else(|error| if error.raw_os_error() == Some(libc::EOPNOTSUPP) { Ok(()) } else { Err(error) })
    }

    /// Also deletes its routes. Does nothing if there is no such interface.
    pub fn delete(name: &str) -> io::Result<()> {
        let deleted = Netlink::open()?.change(libc::RTM_DELLINK, REQUEST, &[0; 16], |message| message.text(libc::IFLA_IFNAME, name));
        deleted.or_else(|error| if error.raw_os_error() == Some(libc::ENODEV) { Ok(()) } else { Err(error) })
    }

    /// Sets the interface up, with this address as its only one of IPv4.
    pub fn set_up(&mut self, address: Ipv4Addr, mtu: u16) -> io::Result<()> {
        let address = IpNet::V4(address.into());
        for found in self.netlink.addresses()? {
            if found.link == self.index && found.address.addr().is_ipv4() && found.address != address {
                self.netlink.delete_address(self.index, found.address)?;
            }
        }
        self.netlink.set_mtu(self.index, mtu.into())?;
        fail_closed::accept_sources(&self.name).map_err(io::Error::other)?;
        // `add_address` would also make the address of a /32 a broadcast address.
        let mut header = [family(address.addr()), 32, 0, 0, 0, 0, 0, 0];
        header[4..].copy_from_slice(&self.index.to_ne_bytes());
        self.netlink.change(libc::RTM_NEWADDR, REQUEST | libc::NLM_F_CREATE | libc::NLM_F_REPLACE, &header, |message| {
            message.attribute(libc::IFA_LOCAL, &super::route::octets(address.addr()))
        })?;
        self.netlink.set_up(self.index)
    }

    /// The destinations of the routes through the interface.
    pub fn routes(&mut self) -> io::Result<Vec<Ipv4Net>> {
        let own = self.netlink.routes()?.into_iter().filter(|route| route.link == Some(self.index) && route.is_main);
        Ok(own.filter_map(|route| if let Some(IpNet::V4(block)) = route.destination { Some(block) } else { None }).collect())
    }

    /// Adds or replaces a route. The kernel does nothing if it has the same one.
    pub fn set_route(&mut self, block: Ipv4Net, source: Ipv4Addr, mtu: u16) -> io::Result<()> {
        self.netlink.change(libc::RTM_NEWROUTE, REQUEST | libc::NLM_F_CREATE | libc::NLM_F_REPLACE, &route_header(block), |message| {
            message
                .attribute(libc::RTA_DST, &block.network().octets())
                .number(libc::RTA_OIF, self.index)
                .attribute(libc::RTA_PREFSRC, &source.octets())
                .nested(libc::RTA_METRICS, |metrics| metrics.number(RTAX_MTU, mtu.into()))
        })
    }

    /// Does nothing if there is no such route.
    pub fn delete_route(&mut self, block: Ipv4Net) -> io::Result<()> {
        let deleted = self.netlink.change(libc::RTM_DELROUTE, REQUEST, &route_header(block), |message| {
            message.attribute(libc::RTA_DST, &block.network().octets()).number(libc::RTA_OIF, self.index)
        });
        deleted.or_else(|error| if error.raw_os_error() == Some(libc::ESRCH) { Ok(()) } else { Err(error) })
    }
}

/// An `rtmsg`.
fn route_header(block: Ipv4Net) -> [u8; 12] {
    let family = family(block.addr().into());
    [family, block.prefix_len(), 0, 0, libc::RT_TABLE_MAIN, libc::RTPROT_STATIC, libc::RT_SCOPE_LINK, libc::RTN_UNICAST, 0, 0, 0, 0]
}
