//! Reads the cluster network: its members, and the addresses and ports of instances in it.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use crate::{FoundInstance, State};
use pannier_model::cluster_network::{ClusterNetwork, NetworkMember, Phase, ServiceAddress, ServiceKey, Settings};
use pannier_model::readiness::serving;
use pannier_model::security::Identity;
use pannier_model::service::Service;
use pannier_model::{Allocation, NodeId, TaskGroup};

impl State {
    /// `None`: the network is off.
    pub fn network_settings(&self) -> Option<Settings> {
        self.object::<ClusterNetwork>(&()).map(|network| network.settings).filter(|settings| settings.phase != Phase::Off)
    }

    /// Whether the node is registered, and was not revoked.
    pub fn is_node_of_cluster(&self, node: NodeId) -> bool {
        self.node(node).is_some() && self.security().admits(&Identity::client(node))
    }

    /// A node is no member from the moment at which it is removed or revoked.
    pub fn network_member(&self, node: NodeId) -> Option<&Arc<NetworkMember>> {
        self.object::<NetworkMember>(&node).filter(|member| member.released_at.is_none() && self.is_node_of_cluster(node))
    }

    pub fn service_address(&self, service: &ServiceKey) -> Option<Ipv4Addr> {
        self.object::<ServiceAddress>(service).filter(|row| row.released_at.is_none()).map(|row| row.address)
    }

    /// The cluster addresses that an allocation uses now.
    pub fn cluster_addresses<'a>(&'a self, row: &'a Allocation) -> impl Iterator<Item = Ipv4Addr> + 'a {
        let in_use = row.endpoints.cluster_addresses.iter().copied().filter(move |_| !row.is_client_terminal());
        in_use.filter(move |address| self.network_member(row.node_id).is_some_and(|member| member.owns(*address)))
    }

    /// The allocations that keep a draining network on: those with a cluster address, and those that may not have reported theirs yet.
    pub fn network_users(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        let changed_at = self.object::<ClusterNetwork>(&()).map_or(0, |network| network.modify_index);
        let is_starting = move |row: &Allocation| {
            row.client_status == pannier_model::AllocClientStatus::Pending && !row.is_server_terminal() && row.create_index < changed_at
        };
        let rows = self.objects::<NetworkMember>().flat_map(move |member| self.allocations_on_node(member.node));
        rows.filter(move |row| is_starting(row) || self.cluster_addresses(row).next().is_some())
    }

    /// The block that declares an instance, in the version that its allocation runs.
    pub fn declared_service<'a>(&'a self, found: FoundInstance<'a>) -> Option<(&'a TaskGroup, &'a Service)> {
        let FoundInstance { allocation, instance } = found;
        let group = self.specification(&allocation.job)?.group(&allocation.group)?;
        let services = if instance.task.is_empty() { &group.services } else { &group.task(&instance.task)?.services };
        let matches = |written: &str, reported: &str| written == reported || written.contains("${");
        let with_port = || services.iter().filter(|service| matches(&service.port_label, &instance.port_label));
        let exact = with_port().find(|service| service.name == instance.name);
        Some((group, exact.or_else(|| with_port().find(|service| matches(&service.name, &instance.name)))?))
    }

    /// Where an instance listens in the cluster network.
    pub fn cluster_address(&self, found: FoundInstance<'_>) -> Option<SocketAddrV4> {
        let is_owned =
            |address: &SocketAddrV4| self.network_member(found.allocation.node_id).is_some_and(|member| member.owns(*address.ip()));
        found.instance.cluster_address.filter(|address| address.port() > 0 && is_owned(address))
    }

    /// Those of these instances that get the connections to one port of the service's address, and where.
    pub fn service_targets<'a>(&self, instances: impl IntoIterator<Item = FoundInstance<'a>>) -> Vec<(FoundInstance<'a>, SocketAddrV4)> {
        serving(instances.into_iter().filter_map(|found| Some((self.readiness(found), (found, self.service_target(found)?)))))
    }

    /// `None`: its node was revoked, or it has no port that other networks reach.
    fn service_target(&self, found: FoundInstance<'_>) -> Option<SocketAddrV4> {
        if !self.is_node_of_cluster(found.allocation.node_id) {
            return None;
        }
        self.cluster_address(found).or_else(|| match self.published(found)?.address {
            SocketAddr::V4(address) if !address.ip().is_loopback() => Some(address),
            _ => None,
        })
    }

    /// Whether the ingress reaches instances through tunnels. All ingress nodes get the same addresses, so each needs one.
    pub(crate) fn ingress_uses_tunnels(&self) -> bool {
        let has_tunnel = |node| self.network_member(node).is_some_and(|member| member.takes_part() && member.report.key.is_some());
        self.network_settings().is_some()
            && self.objects::<NetworkMember>().nth(1).is_some()
            && self.ingress_nodes().all(|node| has_tunnel(node.id))
    }

    /// Whether the port of an instance is not published, because its service has `allow`.
    pub fn has_private_port(&self, found: FoundInstance<'_>) -> bool {
        self.cluster_address(found).is_some()
            && self.declared_service(found).is_some_and(|(group, service)| group.is_private_port(&service.port_label))
    }
}
