//! Asks the kernel about the network outside the tunnel.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use crate::network::is_outside;
use crate::sys;
use pannier_model::cluster_network::Settings;
use pannier_rpc::Channel;

/// Addresses for documentation. Only the default routes lead there, and nothing is sent.
const ELSEWHERE: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];

/// WireGuard's header and tag, in bytes.
const WIREGUARD_OVERHEAD: u16 = 32;

/// The addresses from which this node reaches the servers and the internet, in this order.
pub fn endpoints(servers: &[Channel], settings: &Settings) -> Vec<SocketAddr> {
    let mut servers: Vec<SocketAddr> = servers.iter().filter_map(|server| server.address().parse().ok()).collect();
    // The list of servers has no fixed order.
    servers.sort();
    let mut endpoints = Vec::new();
    for destination in servers.into_iter().chain(ELSEWHERE.map(|address| SocketAddr::new(address, settings.port))) {
        let Ok(source) = connect(destination).and_then(|socket| socket.local_addr()) else { continue };
        let endpoint = SocketAddr::new(source.ip(), settings.port);
        if is_outside(endpoint, settings) && !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    endpoints
}

/// Sends a datagram of the tunnel's largest size, which must not be fragmented. A router with a smaller MTU tells the kernel; the peer
/// ignores it.
pub fn probe_mtu(endpoint: SocketAddr, mtu: u16) {
    let _ = connect(endpoint).and_then(|socket| socket.send(&vec![0; usize::from(mtu + WIREGUARD_OVERHEAD)]));
}

/// The largest packet inside the tunnel that reaches the endpoint without fragments, as far as the kernel knows.
pub fn inner_mtu(endpoint: SocketAddr) -> Option<u16> {
    let outer = sys::path_mtu(&connect(endpoint).ok()?, endpoint.is_ipv4()).ok()?;
    let ip_and_udp = if endpoint.is_ipv4() { 28 } else { 48 };
    u16::try_from(outer).ok()?.checked_sub(ip_and_udp + WIREGUARD_OVERHEAD)
}

fn connect(destination: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
    socket.set_nonblocking(true)?;
    socket.connect(destination)?;
    Ok(socket)
}
