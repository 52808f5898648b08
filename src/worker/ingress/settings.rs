//! What the operator configures for the ingress of a node.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use ipnet::IpNet;

#[derive(Clone, Debug)]
pub struct Settings {
    /// For the control sockets and the last table. It is created, and only its owner has access.
    pub directory: PathBuf,
    /// The default one is named [`crate::table::PUBLIC_LISTENER`].
    pub listeners: Vec<Listener>,
    /// `X-Forwarded-*` and the PROXY protocol are believed only from these addresses.
    pub trusted_proxies: Vec<IpNet>,
    /// A file that gets a line of JSON for each request. It may be truncated, or renamed and opened again.
    pub access_log: Option<PathBuf>,
    pub refused_ports: Vec<RefusedPorts>,
}

/// Ports that are not opened for TCP and UDP routes.
#[derive(Clone, Debug)]
pub struct RefusedPorts {
    pub ports: Vec<u16>,
    /// Continues "the port 22 ...", with a way out.
    pub reason: &'static str,
}

impl RefusedPorts {
    /// `None` if a route may listen on the port.
    pub fn reason(refused: &[Self], port: u16) -> Option<&'static str> {
        refused.iter().find(|refused| refused.ports.contains(&port)).map(|refused| refused.reason)
    }
}

#[derive(Clone, Debug)]
pub struct Listener {
    pub name: String,
    /// `::` also takes IPv4, and falls back to `0.0.0.0` on a machine without IPv6.
    pub address: IpAddr,
    /// `None`: no such port. 0: a free port, which stays the same while the proxy runs.
    pub http_port: Option<u16>,
    pub https_port: Option<u16>,
    /// TCP connections from `trusted_proxies` must start with a header of the PROXY protocol, version 1 or 2.
    pub proxy_protocol: bool,
}

/// Where a [`Listener`] was bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bound {
    pub name: String,
    pub http: Option<SocketAddr>,
    pub https: Option<SocketAddr>,
}
