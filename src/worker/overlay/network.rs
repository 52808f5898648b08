//! The part of the cluster's table that concerns the tunnel.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use pannier_model::cluster_network::{Ipv4Net, Peer, PublicKey, Settings, Table};
use pannier_model::{NodeId, Text};

/// More of a peer's own addresses are not tried, so that the relay is reached in time.
const MAX_ENDPOINTS: usize = 3;

#[derive(Debug, PartialEq, Eq)]
pub struct Network {
    pub settings: Settings,
    /// The node's own address in the range. It is unspecified while the node is no member.
    pub address: Ipv4Addr,
    /// This node's next key as the peers are told it.
    pub announced_key: Option<PublicKey>,
    /// Empty while the node is no member.
    pub peers: Vec<Member>,
}

/// Another node with a tunnel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub node: NodeId,
    pub name: Text,
    pub key: PublicKey,
    pub next_key: Option<PublicKey>,
    pub address: Ipv4Addr,
    pub blocks: Vec<Ipv4Net>,
    /// The direct paths, best first.
    pub candidates: Vec<SocketAddr>,
}

impl Network {
    /// `None`: the network is off.
    pub fn of(table: &Table, own: NodeId) -> Option<Self> {
        let settings = table.settings?;
        let record = table.peers.get(&own);
        let address = record.and_then(Peer::address);
        let announced_key = record.and_then(|record| record.next_key);
        // WireGuard knows peers by their keys, so a key can belong to one node only.
        let mut taken = BTreeSet::new();
        taken.extend(record.and_then(|record| record.key).into_iter().chain(announced_key));
        let mut peers = Vec::new();
        for (&node, peer) in table.peers.iter().filter(|(node, _)| **node != own && address.is_some()) {
            let (Some(key), Some(address)) = (peer.key.filter(|key| taken.insert(*key)), peer.address()) else { continue };
            let public = peer.public_address.map(|address| SocketAddr::new(address.to_canonical(), settings.port));
            let mut candidates = Vec::new();
            for candidate in peer.endpoints.iter().copied().take(MAX_ENDPOINTS).chain(public) {
                if is_outside(candidate, &settings) && !candidates.contains(&candidate) {
                    candidates.push(candidate);
                }
            }
            let next_key = peer.next_key.filter(|key| taken.insert(*key));
            peers.push(Member { node, name: peer.name.clone(), key, next_key, address, blocks: peer.blocks.clone(), candidates });
        }
        Some(Self { settings, address: address.unwrap_or(Ipv4Addr::UNSPECIFIED), announced_key, peers })
    }
}

/// Whether another machine can have this address outside the tunnel.
pub fn is_outside(endpoint: SocketAddr, settings: &Settings) -> bool {
    let address = endpoint.ip();
    let is_special = match endpoint {
        SocketAddr::V4(endpoint) => settings.range.contains(endpoint.ip()) || endpoint.ip().is_broadcast(),
        SocketAddr::V6(endpoint) => endpoint.ip().is_unicast_link_local(),
    };
    !(is_special || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_needs_a_key_of_its_own_and_is_tried_only_outside_the_tunnel() {
        let mut table = Table { settings: Some(Settings::default()), ..Table::default() };
        for (node, key) in [(1, Some(1)), (2, Some(2)), (3, Some(2)), (4, Some(1)), (5, None)] {
            let peer = Peer {
                name: "name".into(),
                blocks: vec![format!("10.72.{node}.0/24").parse().unwrap()],
                key: key.map(|byte| PublicKey([byte; 32])),
                next_key: None,
                endpoints: ["127.0.0.1:4649", "10.72.0.1:4649", "192.168.1.2:4649"].map(|text| text.parse().unwrap()).to_vec(),
                public_address: "192.0.2.7".parse().ok(),
                is_ingress: false,
            };
            table.peers.insert(NodeId(node), peer);
        }
        let peers = Network::of(&table, NodeId(1)).unwrap().peers;
        assert_eq!(peers.iter().map(|peer| peer.node).collect::<Vec<_>>(), [NodeId(2)]);
        assert_eq!(format!("{:?}", peers[0].candidates), "[192.168.1.2:4649, 192.0.2.7:4649]");
        assert_eq!(Network::of(&table, NodeId(9)).unwrap().peers, []);
    }
}
