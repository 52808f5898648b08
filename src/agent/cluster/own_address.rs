//! Finds the address at which other machines reach this one.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::BindToDevice;
use tracing::warn;

use pannier_util::{default_route, interfaces};

/// How long a server that can work alone waits for a network address.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);

/// The address that this machine would use to connect to `target`. Nothing is sent. `None` if there is no route, or only one over loopback.
pub fn own_ip_towards(target: &str) -> Option<IpAddr> {
    target.to_socket_addrs().ok()?.find_map(|target| own_ip_by(None, target))
}

/// As [`own_ip_towards`]. With an interface, only its routes count.
fn own_ip_by(interface: Option<&OsString>, target: SocketAddr) -> Option<IpAddr> {
    let any = if target.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    if let Some(interface) = interface {
        setsockopt(&socket, BindToDevice, interface).ok()?;
    }
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
}

/// The address that this machine would use on the internet, preferably IPv4. Uses addresses that are reserved for documentation. A VPN may
/// take over all traffic by routes to `0.0.0.0/1` and `128.0.0.0/1`. Its address does not count, because other machines cannot reach it.
pub fn own_ip_towards_anywhere() -> Option<IpAddr> {
    let anywhere: [SocketAddr; 2] = [(Ipv4Addr::new(192, 0, 2, 1), 9).into(), (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9).into()];
    let mut default_routes = default_route::interfaces().into_iter().zip(anywhere);
    let by_default_route = default_routes.find_map(|(interface, target)| own_ip_by(Some(&interface?.into()), target));
    by_default_route.or_else(|| anywhere.into_iter().find_map(|target| own_ip_by(None, target)))
}

/// An address of this machine when it has no route to others. Addresses in `known_by` are preferred.
fn any_ip(known_by: &[IpAddr]) -> IpAddr {
    let mut own: Vec<IpAddr> = own_addresses().into_iter().map(|(_, ip)| ip).collect();
    own.sort_by_key(IpAddr::is_ipv6);
    let still_there = own.iter().find(|ip| known_by.contains(ip));
    let known = known_by.iter().find(|ip| is_useful(ip));
    still_there.or(own.first()).or(known).copied().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

pub fn is_useful(ip: &IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !ip.is_loopback() && !is_link_local
}

pub fn is_bridge(name: &str) -> bool {
    Path::new("/sys/class/net").join(name).join("bridge").exists()
}

/// The addresses with the names of their interfaces.
fn own_addresses() -> Vec<(String, IpAddr)> {
    let all = interfaces::list().unwrap_or_default().into_iter();
    all.map(|found| (found.name, found.network.addr())).filter(|(_, ip)| is_useful(ip)).collect()
}

/// How long to wait for a route to other networks. A machine that already has an address may never get one. Addresses of bridges do not
/// count, because they exist before the network is up.
fn timeout() -> Duration {
    let has_address = own_addresses().iter().any(|(name, _)| !is_bridge(name));
    if has_address { Duration::from_secs(1) } else { NETWORK_TIMEOUT }
}

/// Replaces a configured address by the one that `interface` now has in the same subnet, as `install -subnet` would choose it. An address
/// outside that subnet stays: it may belong to a router.
pub fn renumbered(configured: SocketAddr, interface: Option<&str>) -> SocketAddr {
    let all = interfaces::list().unwrap_or_default();
    let is_gone = all.iter().all(|found| found.ip() != configured.ip()) && is_useful(&configured.ip());
    let successor = all.iter().find(|found| is_gone && Some(found.name.as_str()) == interface && found.network.contains(&configured.ip()));
    successor.map_or(configured, |found| SocketAddr::new(found.ip(), configured.port()))
}

/// The address at which others reach `bound`. For a wildcard address, this is the address with a route to the other servers or to the
/// internet. Waits until there is a network, or only for some seconds if the server `works_alone`.
pub async fn reachable(bound: SocketAddr, servers: &[String], known_by: &[IpAddr], works_alone: bool) -> SocketAddr {
    if !bound.ip().is_unspecified() {
        return bound;
    }
    let since = tokio::time::Instant::now();
    loop {
        match servers.iter().find_map(|server| own_ip_towards(server)).or_else(own_ip_towards_anywhere) {
            Some(ip) => return SocketAddr::new(ip, bound.port()),
            // A machine that has just started may get its address in a moment.
            None if works_alone && since.elapsed() > timeout() => return SocketAddr::new(any_ip(known_by), bound.port()),
            None => warn!(?servers, "this machine has no network address yet: waiting"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn without_a_network_only_a_server_that_works_alone_gets_its_previous_address() {
        // Only this thread enters the namespace.
        if unshare(CloneFlags::CLONE_NEWNET).is_err() {
            return pannier_util::skipped::skipped("a network namespace needs root");
        }
        let (bound, servers, previous) = ("0.0.0.0:4647".parse().unwrap(), ["192.0.2.1:4647".to_owned()], ["192.0.2.2".parse().unwrap()]);
        let within_a_minute =
            |works_alone| tokio::time::timeout(Duration::from_secs(60), reachable(bound, &servers, &previous, works_alone));
        assert_eq!(within_a_minute(true).await.unwrap().to_string(), "192.0.2.2:4647");
        assert!(within_a_minute(false).await.is_err());
    }
}
