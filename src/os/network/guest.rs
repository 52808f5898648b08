//! Virtual machines in an allocation's network.
//!
//! A guest has its own address, on the node's bridge or in the cluster network. It is connected by a tap in the allocation's namespace, which routes its packets and
//! responds ARP requests for it (proxy ARP). Processes of the allocation keep their address. Connections to the guest's ports at that
//! address are redirected to the guest.
//!
//! ```text
//!   bridge "pannier"
//!        |
//!   eth0 172.26.64.2    processes of the allocation
//!        |
//!   vmac1a4003          tap of the guest 172.26.64.3
//! ```

use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, UdpSocket};
use std::path::{Path, PathBuf};

use socket2::{Domain, Protocol, Socket, Type};

use crate::attach::INTERFACE;
use crate::cluster::ClusterSettings;
use crate::config::NetworkConfig;
use crate::dhcp::{Offer, SERVER_PORT};
use crate::error::{Attempt as _, NetworkError};
use crate::files::Resolver;
use crate::firewall::Nft;
use crate::lease::Lease;
use crate::mac::Mac;
use crate::namespace;
use crate::netlink::Netlink;
use crate::{sysctl, tap};

/// A virtual machine to connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestRequest {
    /// The allocation's id. The allocation must have a bridge network.
    pub alloc: String,
    /// The guest's name, which is unique in the allocation.
    pub name: String,
    /// The user that runs the emulator.
    pub owner: u32,
    /// Redirected ports: the port at the allocation's address, and the port in the guest.
    pub ports: Vec<(u16, u16)>,
    /// The `resolv.conf` with the guest's name servers.
    pub resolv_conf: PathBuf,
    /// Whether the guest is running. A running guest without an interface does not get one.
    pub is_running: bool,
}

/// The network settings of a guest. They do not change when the guest is restarted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guest {
    /// The interface in the allocation's namespace to which the emulator attaches.
    pub tap: String,
    pub mac: Mac,
    pub address: Ipv4Addr,
}

impl Guest {
    /// The interface's name contains the address, which is unique on the node.
    pub(crate) fn at(address: Ipv4Addr) -> Self {
        Self { tap: format!("vm{:08x}", address.to_bits()), mac: Mac::for_address(address), address }
    }

    /// `cluster`: the settings of the cluster network, if the lease is in it. The allocation is then the guest's router.
    pub(crate) fn offer(&self, request: &GuestRequest, lease: &Lease, config: &NetworkConfig, cluster: Option<&ClusterSettings>) -> Offer {
        let resolver = Resolver::read(&request.resolv_conf);
        let name_servers = resolver.servers.iter().filter_map(|server| if let IpAddr::V4(server) = server { Some(*server) } else { None });
        Offer {
            mac: self.mac,
            address: self.address,
            subnet: cluster.map_or(config.subnet, |cluster| cluster.range),
            router: if cluster.is_some() { lease.address } else { config.gateway() },
            mtu: cluster.and_then(|cluster| cluster.mtu.try_into().ok()),
            server: lease.address,
            name_servers: name_servers.collect(),
            // Some clients know only this option. They keep the node's domain, and the name server also answers bare names of services.
            domain: resolver.searches.iter().take(if cluster.is_some() { 2 } else { 1 }).next_back().cloned(),
            searches: if cluster.is_some() { resolver.searches.clone() } else { Vec::new() },
            hostname: request.name.clone(),
        }
    }
}

/// Creates or completes the guest's interface. Returns a socket for DHCP if `needs_dhcp`.
pub fn connect(
    path: &Path,
    guest: &Guest,
    request: &GuestRequest,
    allocation: Ipv4Addr,
    nft: &Nft,
    needs_dhcp: bool,
) -> Result<Option<UdpSocket>, NetworkError> {
    let tap = &guest.tap;
    let context = || format!("connect a virtual machine to the interface {tap}");
    namespace::inside(path, || {
        tap::create(tap, request.owner).attempt(context)?;
        let mut netlink = Netlink::open().attempt(context)?;
        let link = netlink.link(tap).and_then(|link| link.ok_or_else(|| io::ErrorKind::NotFound.into())).attempt(context)?;
        sysctl::set("ipv4/ip_forward", "1")?;
        for interface in [INTERFACE, tap] {
            sysctl::set(&format!("ipv4/conf/{interface}/proxy_arp"), "1")?;
            // By default, the kernel delays its response by up to 0.8 s.
            sysctl::set(&format!("ipv4/neigh/{interface}/proxy_delay"), "0")?;
        }
        // Drops packets with a source address other than the guest's.
        sysctl::set(&format!("ipv4/conf/{tap}/rp_filter"), "1")?;
        // Allows redirecting connections to 127.0.0.1.
        sysctl::set(&format!("ipv4/conf/{tap}/route_localnet"), "1")?;
        netlink.set_up(link.index).attempt(context)?;
        netlink.set_route(link.index, IpAddr::V4(guest.address).into(), None).attempt(context)?;
        nft.start(&rules(guest, allocation, &request.ports))?.finish()?;
        if needs_dhcp { socket(tap).map(Some).attempt(context) } else { Ok(None) }
    })
}

/// A DHCP server's socket that receives from one interface.
fn socket(interface: &str) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    // A task of the allocation may use the same port.
    socket.set_reuse_address(true)?;
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.set_broadcast(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, SERVER_PORT).into())?;
    Ok(socket.into())
}

/// The nftables script for a guest. It replaces the guest's former table.
fn rules(guest: &Guest, allocation: Ipv4Addr, ports: &[(u16, u16)]) -> String {
    let Guest { tap, address, .. } = guest;
    let mut published = String::new();
    for (from, to) in ports {
        let _ = writeln!(published, "\t\tmeta l4proto {{ tcp, udp }} th dport {from} dnat to {address}:{to}");
    }
    format!(
        "table ip {tap} {{ }}
delete table ip {tap}
table ip {tap} {{
	chain published {{
{published}	}}
	chain prerouting {{
		type nat hook prerouting priority -100;
		ip daddr {allocation} jump published
	}}
	chain output {{
		type nat hook output priority -100;
		ip daddr {{ {allocation}, 127.0.0.0/8 }} jump published
	}}
	chain postrouting {{
		type nat hook postrouting priority 100;
		oifname \"{tap}\" ip saddr {{ {address}, 127.0.0.0/8 }} snat to {allocation}
	}}
}}
"
    )
}
