//! Lists the cluster's own servers and nodes as services, with the names that Nomad's and Consul's agents register. Jobs look for
//! `http.nomad.service.consul`, and other programs for `consul.service.consul`.

use std::hash::{DefaultHasher, Hasher as _};
use std::net::SocketAddr;

use super::Server;
use pannier_model::{Node, NodeStatus, Text};
use pannier_raft::ServerMember;
use pannier_rpc::node_data::{CatalogueEntry, NodeEntry, ServiceName};
use pannier_state::State;

/// The servers.
const SERVERS: &str = "nomad";
/// The nodes that run allocations.
const CLIENTS: &str = "nomad-client";
/// The servers again: they answer Consul's API.
const CONSUL: &str = "consul";

/// Whether the cluster's own servers or nodes are listed under this service name.
pub(super) fn is_own(name: &str) -> bool {
    [SERVERS, CLIENTS, CONSUL].iter().any(|own| name.eq_ignore_ascii_case(own))
}

pub(super) fn names() -> impl Iterator<Item = ServiceName> {
    [(SERVERS, &["http", "rpc"][..]), (CLIENTS, &["http"]), (CONSUL, &[])]
        .into_iter()
        .map(|(name, tags)| ServiceName { name: name.into(), tags: tags.iter().map(|tag| Text::from(*tag)).collect() })
}

impl Server {
    /// The instances of one of the names for which [`is_own`] is true.
    pub(super) fn own_instances(&self, state: &State, name: &str) -> Vec<CatalogueEntry> {
        let servers = || self.raft.members().into_iter().filter_map(|member| Some((member.address.parse::<SocketAddr>().ok()?, member)));
        match name.to_ascii_lowercase().as_str() {
            SERVERS => servers()
                .flat_map(|(address, member)| {
                    let ports = [("http", self.config.http_port), ("rpc", address.port())];
                    ports.map(|(tag, port)| self.of_server(&member, address, SERVERS, &[tag], port))
                })
                .collect(),
            CONSUL => servers().map(|(address, member)| self.of_server(&member, address, CONSUL, &[], 8300)).collect(),
            CLIENTS => {
                let ready = || state.nodes().filter(|node| node.status == NodeStatus::Ready);
                let all_are_suspect = ready().all(|node| node.is_suspect);
                ready().filter(|node| all_are_suspect || !node.is_suspect).filter_map(|node| of_client(node)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn of_server(&self, member: &ServerMember, address: SocketAddr, name: &str, tags: &[&str], port: u16) -> CatalogueEntry {
        let ip: Text = address.ip().to_string().into();
        CatalogueEntry {
            id: format!("_{name}-server-{}-{}", member.id, tags.concat()).into(),
            name: name.into(),
            namespace: "default".into(),
            tags: tags.iter().map(|tag| Text::from(*tag)).collect(),
            address: ip.clone(),
            port,
            datacenter: self.config.datacenter.clone(),
            status: "passing".into(),
            is_fallback: false,
            meta: Default::default(),
            node: member.name.as_str().into(),
            node_id: member.id.to_string().into(),
            node_address: ip,
            job: "".into(),
            allocation: "".into(),
        }
    }

    /// Servers that are not also nodes.
    pub(super) fn servers_named(&self, state: &State, is_wanted: impl Fn(&str, &str) -> bool) -> Vec<NodeEntry> {
        let entry = |member: ServerMember| {
            let address = member.address.parse::<SocketAddr>().ok()?.ip().to_string();
            let is_node = state.nodes().any(|node| *node.name == *member.name);
            (!is_node && is_wanted(&member.name, &address)).then(|| NodeEntry {
                id: member.id.to_string().into(),
                name: member.name.into(),
                datacenter: self.config.datacenter.clone(),
                address: address.into(),
                meta: Default::default(),
            })
        };
        self.raft.members().into_iter().filter_map(entry).collect()
    }
}

fn of_client(node: &Node) -> Option<CatalogueEntry> {
    let http: SocketAddr = node.http_address.parse().ok()?;
    let address = crate::nodes::data::address_of(node);
    Some(CatalogueEntry {
        id: format!("_{CLIENTS}-{}-http", node.id).into(),
        name: CLIENTS.into(),
        namespace: "default".into(),
        tags: vec!["http".into()],
        address: http.ip().to_string().into(),
        port: http.port(),
        datacenter: node.datacenter.clone(),
        status: "passing".into(),
        is_fallback: false,
        meta: Default::default(),
        node: node.name.clone(),
        node_id: node.id.to_string().into(),
        node_address: address,
        job: "".into(),
        allocation: "".into(),
    })
}

/// A hash of the entries, independent of their order; 0 if there are none.
pub(super) fn version_of<T: std::hash::Hash>(entries: &[T]) -> u64 {
    entries.iter().fold(0, |sum, entry| {
        let mut hasher = DefaultHasher::new();
        entry.hash(&mut hasher);
        sum.wrapping_add(hasher.finish())
    })
}
