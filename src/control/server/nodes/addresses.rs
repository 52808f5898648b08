//! Lists the addresses at which the cluster can be reached. Nodes block them for networks with `public_only`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::Server;
use pannier_model::cluster_network::NetworkMember;
use pannier_model::host_network::LATE_ADDRESSES_ATTRIBUTE;
use pannier_model::ingress_address::{ADDRESSES_KEY, FloatingAddress};
use pannier_rpc::node_data::NodeEntry;
use pannier_state::State;

impl Server {
    /// The response for [`pannier_rpc::node_data::ALL_ADDRESSES`]. A server counts with its advertised address, and a node with those that
    /// it has reported. Any other address that leads to a machine, as by NAT, must be in `public_addresses`.
    pub(super) fn address_entries(&self, state: &State) -> Vec<NodeEntry> {
        let mut addresses = stored_addresses(state);
        addresses.extend(self.raft().members().iter().filter_map(|member| without_port(&member.address)));
        let entry = |address: IpAddr| NodeEntry {
            id: "".into(),
            name: "".into(),
            datacenter: "".into(),
            address: address.to_canonical().to_string().into(),
            meta: Default::default(),
        };
        addresses.into_iter().map(entry).collect()
    }
}

/// The floating addresses, and those of the nodes. A node that is down counts, because its tasks may still run.
fn stored_addresses(state: &State) -> BTreeSet<IpAddr> {
    let mut addresses: BTreeSet<IpAddr> = state.objects::<FloatingAddress>().map(|floating| floating.ip).collect();
    for node in state.nodes() {
        addresses.extend(node.own_addresses());
        addresses.extend(without_port(&node.http_address));
        addresses.extend(node.resources.networks.iter().filter_map(|network| network.ip.parse::<IpAddr>().ok()));
        for list in [node.meta.get(ADDRESSES_KEY), node.attributes.get(LATE_ADDRESSES_ATTRIBUTE)].into_iter().flatten() {
            addresses.extend(list.split([',', ' ']).filter_map(|text| text.parse::<IpAddr>().ok()));
        }
    }
    for member in state.objects::<NetworkMember>().filter(|member| member.released_at.is_none()) {
        addresses.extend(member.report.endpoints.iter().map(SocketAddr::ip));
        addresses.extend(member.report.public_address);
    }
    addresses
}

fn without_port(address: &str) -> Option<IpAddr> {
    Some(address.parse::<SocketAddr>().ok()?.ip())
}
