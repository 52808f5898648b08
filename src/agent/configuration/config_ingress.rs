//! The block `ingress` of the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;

use super::config_address;
use super::config_client::parse_ports;
use super::optional_port::OptionalPort;
use pannier_model::NodeId;
use pannier_model::ingress::parse_network;
use pannier_model::route_tags::{EntryPoint, EntryPoints};
use pannier_util::settings;

settings! {
    pub struct IngressSection {
        /// Whether this node serves the routes of jobs; on with `-dev`.
        pub enabled: bool = false;
        /// IP address to listen on; by default all addresses.
        pub address: Option<IpAddr> = None, from parse_ip;
        /// Port for HTTP; 0: off.
        pub http_port: OptionalPort = OptionalPort(Some(80));
        /// Port for HTTPS; 0: off.
        pub https_port: OptionalPort = OptionalPort(Some(443));
        /// Ports that jobs can open with `listen`; by default `1024-65535`.
        pub allowed_ports: Option<Vec<u16>> = None, from |text: String| parse_ports(text).map(Some);
        /// Networks whose `X-Forwarded-*` headers are believed.
        pub trusted_proxies: Vec<IpNet> = Vec::new(), from parse_networks;
        /// Whether `trusted_proxies` send the PROXY protocol.
        pub proxy_protocol: bool = false;
        /// File that gets a line of JSON for each request.
        pub access_log: Option<PathBuf> = None;
        /// Further listeners, which jobs select by name.
        pub listener: BTreeMap<String, NamedListener> = BTreeMap::new();
        /// On servers: IDs of the only nodes that get routes and keys.
        pub allowed_nodes: Option<Vec<NodeId>> = None, from parse_nodes;
        /// On servers: hosts that serve the API and the web interface.
        pub api_hosts: Vec<String> = Vec::new(), from parse_hosts;
        /// On servers: program that routes a cloud's floating address to a node.
        pub address_program: Option<PathBuf> = None, from parse_program;
        /// On servers: program that reads and sets DNS records.
        pub dns_program: Option<PathBuf> = None, from parse_program;
        /// On servers: whether tags of Traefik and fabio become routes.
        pub tags: bool = false;
        /// On servers: what the entry points in such tags stand for.
        pub entry_point: BTreeMap<String, NamedEntryPoint> = BTreeMap::new();
    }
}

settings! {
    pub struct NamedEntryPoint {
        /// `public`, or another listener of the nodes; required.
        pub listener: Option<String> = None;
        /// Whether all its HTTP routers use TLS.
        pub tls: bool = false;
        /// Port for its TCP and UDP routers.
        pub port: Option<u16> = None;
    }
}

settings! {
    pub struct NamedListener {
        /// IP address to listen on; required.
        pub address: Option<IpAddr> = None, from parse_ip;
        /// Port for HTTP.
        pub http_port: OptionalPort = OptionalPort(None);
        /// Port for HTTPS.
        pub https_port: OptionalPort = OptionalPort(None);
        /// Whether `trusted_proxies` send the PROXY protocol.
        pub proxy_protocol: bool = false;
    }
}

fn parse_ip(text: String) -> Result<Option<IpAddr>, String> {
    config_address::ip(&text).map(Some)
}

fn parse_program(path: PathBuf) -> Result<Option<PathBuf>, String> {
    Ok(settings::absolute_paths(vec![path])?.pop())
}

/// Parses a network or a single address.
pub fn network(text: &str) -> Option<IpNet> {
    parse_network(text).and_then(|(address, length)| IpNet::new(address, length).ok())
}

fn parse_networks(texts: Vec<String>) -> Result<Vec<IpNet>, String> {
    texts.iter().map(|text| network(text).ok_or_else(|| format!("{text:?} is not an address, or a network such as 10.0.0.0/8"))).collect()
}

fn parse_hosts(texts: Vec<String>) -> Result<Vec<String>, String> {
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if let Some(text) = texts.iter().find(|text| text.len() > 253 || !text.split('.').all(is_label)) {
        return Err(format!("{text:?} is not a host name such as pannier.example.org, without scheme, port and wildcard"));
    }
    Ok(texts.iter().map(|text| text.to_ascii_lowercase()).collect::<BTreeSet<_>>().into_iter().collect())
}

fn parse_nodes(texts: Vec<String>) -> Result<Option<Vec<NodeId>>, String> {
    let node = |text: &String| {
        text.parse::<NodeId>().map_err(|_| format!("{text:?} is not the whole ID of a node: see `pannier node status -verbose`"))
    };
    texts.iter().map(node).collect::<Result<_, _>>().map(Some)
}

impl IngressSection {
    /// `None` if tags do not become routes.
    pub fn tag_entry_points(&self) -> Option<EntryPoints> {
        let entry_points = self.entry_point.iter().filter_map(|(name, entry)| {
            let listener = entry.listener.as_deref()?.into();
            Some((name.to_ascii_lowercase(), EntryPoint { listener, is_tls: entry.tls, port: entry.port }))
        });
        self.tags.then(|| entry_points.collect())
    }

    /// On at free ports, so that several dev agents can run without root.
    pub fn dev() -> Self {
        Self { enabled: true, http_port: OptionalPort(Some(0)), https_port: OptionalPort(Some(0)), ..Self::default() }
    }
}
