//! Publishes ports that nftables cannot: all of them if `nft` is missing, and those at IPv6 addresses if the bridge has only IPv4. For each
//! allocation, a process accepts connections and datagrams on the node's ports and forwards them.
//!
//! The process is the agent's own binary in the mode [`proxy_main`]. It outlives the agent, and so do the connections. The agent finds it
//! again by its socket `proxies/<alloc>.sock`, because its pid could belong to another process by then. A client of the socket receives one
//! line with the published [`Lease`]. It may then send one byte: [`HAND_OVER`], or any other one to end the process.

mod control;
mod process;
mod tcp;
mod udp;

use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use crate::lease::Lease;
use crate::request::PortMapping;
use pannier_helper::{Described, Helper};
use pannier_util::unix_socket;

pub use control::{Proxies, ProxyError};
pub use process::proxy_main;

/// The first argument that starts the agent's binary in this mode.
pub const PROXY_MODE: &str = "port-proxy";

const PROXY: Helper = Helper { mode: PROXY_MODE, name: c"pannier-ports", user: 65_526 };

/// The directory of the sockets, below the state directory.
const DIRECTORY: &str = "proxies";

/// Time-out for a proxy's response. It normally takes microseconds, but the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A new proxy asks for the listening sockets with this byte, and repeats it when it has them. The old one then ends with its last
/// connection. Its socket is `<alloc>.<pid>` until then.
const HAND_OVER: u8 = b'h';

/// The proxy's last argument for [`Scope::Ipv6`].
const ONLY_IPV6: &str = "ipv6";

/// The proxy's last argument for [`Scope::Untranslatable`].
const ONLY_UNTRANSLATABLE: &str = "untranslatable";

/// The ports that proxies publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    /// Those at an IPv6 address of the node, for [insiders](crate::port_clients::Admission::Insiders) only.
    /// A link-local address is of no use without its interface.
    Ipv6,
    /// For a bridge with IPv6: `::1` as a part of `::`, and the IPv6 ports for the cluster.
    Untranslatable,
}

impl Scope {
    /// The lease with only these ports.
    fn select(self, lease: &Lease) -> Lease {
        Lease { ports: lease.ports.iter().filter_map(|mapping| self.part_of(*mapping)).collect(), ..lease.clone() }
    }

    fn part_of(self, mapping: PortMapping) -> Option<PortMapping> {
        if self == Self::All {
            return Some(mapping);
        }
        let Some(IpAddr::V6(address)) = mapping.host_ip else { return None };
        if self == Self::Ipv6 || mapping.is_for_cluster {
            return (!address.is_unicast_link_local()).then_some(mapping);
        }
        address.is_unspecified().then_some(PortMapping { host_ip: Some(IpAddr::V6(Ipv6Addr::LOCALHOST)), ..mapping })
    }

    fn argument(self) -> Option<&'static str> {
        match self {
            Self::All => None,
            Self::Ipv6 => Some(ONLY_IPV6),
            Self::Untranslatable => Some(ONLY_UNTRANSLATABLE),
        }
    }
}

/// Returns the connection to the proxy with this socket, and what it publishes. `None` for that if it does not reply.
fn connect(state_dir: &Path, socket: &str) -> Option<(UnixStream, Option<Described<Lease>>)> {
    let (proxy, mut line) = (unix_socket::connect(&state_dir.join(DIRECTORY), socket, TIMEOUT).ok()?, String::new());
    let description = BufReader::new(&proxy).read_line(&mut line).ok().and_then(|_| serde_json::from_str(&line).ok());
    Some((proxy, description))
}

/// The listening address and the target address for each mapping of a lease.
fn routes(lease: &Lease) -> Vec<(&PortMapping, SocketAddr, SocketAddr)> {
    let mut routes = Vec::new();
    for mapping in &lease.ports {
        let target = SocketAddr::new(lease.address.into(), mapping.port);
        let everywhere: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let addresses = mapping.host_ip.map_or_else(|| everywhere.to_vec(), |address| vec![address]);
        routes.extend(addresses.into_iter().map(|address| (mapping, SocketAddr::new(address, mapping.host_port), target)));
    }
    routes
}
