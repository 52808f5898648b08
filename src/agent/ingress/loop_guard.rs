//! Keeps routes from leading to the sockets of this node's own agent and proxy.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use pannier_ingress::{RefusedPorts, Settings};
use pannier_model::NodeId;
use pannier_rpc::ingress::Instance;
use pannier_rpc::route_change::SharedRoutes;

#[derive(Clone, PartialEq, Eq)]
pub struct LoopGuard {
    node: NodeId,
    /// The machine's own IPv4 addresses. A container in the cluster network has another one.
    addresses: Vec<Ipv4Addr>,
    sockets: Vec<SocketAddr>,
}

impl LoopGuard {
    pub fn new(node: NodeId, addresses: Vec<Ipv4Addr>, sockets: &[SocketAddr]) -> Self {
        Self { node, addresses, sockets: sockets.to_vec() }
    }

    /// Adds the sockets that the routes open with `listen`. A route to one of them would enter it from this node's address, and so pass
    /// its `allow_from`.
    pub fn with_listen_ports(mut self, table: &SharedRoutes, settings: &Settings) -> Self {
        for block in table.routes.iter().map(|route| &route.block) {
            // A refused port is not opened, and must not hide the instance that has it.
            if block.listen != 0 && RefusedPorts::reason(&settings.refused_ports, block.listen).is_none() {
                let listener = settings.listeners.iter().find(|listener| *listener.name == *block.listener);
                self.sockets.extend(listener.map(|listener| SocketAddr::new(listener.address, block.listen)));
            }
        }
        self
    }

    /// Returns the address of an instance, or `None` if it would lead to something else.
    pub fn address_of(&self, instance: &Instance) -> Option<SocketAddr> {
        let address: SocketAddr = instance.address.parse().ok()?;
        let ip = address.ip().to_canonical();
        let is_wrong = if instance.node == self.node { self.is_own_socket(ip, address.port()) } else { ip.is_loopback() };
        (!is_wrong).then_some(address)
    }

    fn is_own_socket(&self, ip: IpAddr, port: u16) -> bool {
        let is_of_machine = match ip {
            IpAddr::V4(ip) => ip.is_loopback() || self.addresses.contains(&ip),
            // Only the node publishes instances at IPv6 addresses.
            IpAddr::V6(_) => true,
        };
        let listens_there = |own: IpAddr| ip.is_unspecified() || own.to_canonical() == ip || (own.is_unspecified() && is_of_machine);
        self.sockets.iter().any(|socket| socket.port() == port && listens_there(socket.ip()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::AllocId;

    #[test]
    fn an_instance_is_left_out_only_if_address_and_port_are_those_of_a_socket() {
        let addresses = vec![Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(192, 168, 0, 1)];
        let guard = LoopGuard::new(NodeId(1), addresses, &["[::]:80".parse().unwrap(), "10.0.0.1:443".parse().unwrap()]);
        for (address, is_routed) in [
            ("10.0.0.1:80", false),
            ("127.0.0.9:80", false),
            ("[::ffff:10.0.0.1]:80", false),
            ("[2001:db8::1]:80", false),
            ("10.0.0.1:443", false),
            ("10.0.0.1:81", true),
            ("10.72.0.9:80", true),
            ("192.168.0.1:443", true),
        ] {
            let instance = Instance { allocation: AllocId(7), node: NodeId(1), address: address.to_owned(), is_canary: false };
            assert_eq!(guard.address_of(&instance).is_some(), is_routed, "{address}");
        }
    }
}
