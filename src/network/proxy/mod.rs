//! Publishes ports that nftables cannot: all of them if `nft` is missing, and those at IPv6 addresses if the bridge has only IPv4. For each
//! allocation, a process accepts connections and datagrams on the node's ports and forwards them.
//!
//! The process is the agent's own binary in the mode [`proxy_main`]. It outlives the agent, and so do the connections. The agent finds it
//! again by its socket `proxies/<alloc>.sock`, because its pid could belong to another process by then. A client of the socket receives one
//! line with the published [`Lease`]. Any byte that it sends ends the process.

mod control;
mod process;
mod tcp;
mod udp;

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use crate::lease::Lease;
use crate::request::PortMapping;

pub use control::{Proxies, ProxyError};
pub use process::proxy_main;

/// The first argument that starts the agent's binary in this mode.
pub const PROXY_MODE: &str = "port-proxy";

/// The proxy's last argument for [`Scope::Ipv6`].
const ONLY_IPV6: &str = "ipv6";

/// The ports that proxies publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    /// Those at an IPv6 address of the node. A link-local address is of no use without its interface.
    Ipv6,
    Nothing,
}

impl Scope {
    /// The lease with only these ports.
    fn select(self, lease: &Lease) -> Lease {
        let is_selected = |mapping: &PortMapping| match self {
            Self::All => true,
            Self::Ipv6 => matches!(mapping.host_ip, Some(IpAddr::V6(address)) if !address.is_unicast_link_local()),
            Self::Nothing => false,
        };
        Lease { ports: lease.ports.iter().copied().filter(is_selected).collect(), ..lease.clone() }
    }
}

fn socket_path(state_dir: &Path, alloc: &str) -> PathBuf {
    state_dir.join("proxies").join(format!("{alloc}.sock"))
}

/// The address of a Unix socket has at most 107 bytes, which a long data directory would exceed.
fn by_short_path<T>(path: &Path, open: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let (directory, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let directory = File::open(directory)?;
    open(&Path::new(&format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name))
}

/// The pairs of listening address and target address for the mappings of a lease.
fn routes(lease: &Lease) -> Vec<(SocketAddr, SocketAddr)> {
    let mut routes = Vec::new();
    for mapping in &lease.ports {
        let target = SocketAddr::new(lease.address.into(), mapping.port);
        let everywhere: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let addresses = mapping.host_ip.map_or_else(|| everywhere.to_vec(), |address| vec![address]);
        routes.extend(addresses.into_iter().map(|address| (SocketAddr::new(address, mapping.host_port), target)));
    }
    routes
}
