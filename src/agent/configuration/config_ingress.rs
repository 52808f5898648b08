//! The block `ingress` of the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use ipnet::IpNet;

use super::config::{AgentConfig, OptionalPort};
use super::config_address;
use super::config_client::parse_ports;
use pannier_ingress::{Listener, RefusedPorts};
use pannier_model::NodeId;
use pannier_model::ingress::{PUBLIC_LISTENER, parse_network};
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

impl AgentConfig {
    /// The public listener, then the others.
    pub fn ingress_listeners(&self) -> Vec<Listener> {
        let section = &self.ingress;
        let default = if self.dev { self.bind_addr() } else { Ipv6Addr::UNSPECIFIED.into() };
        let public = Listener {
            name: PUBLIC_LISTENER.to_owned(),
            address: section.address.unwrap_or(default),
            http_port: section.http_port.0,
            https_port: section.https_port.0,
            proxy_protocol: section.proxy_protocol,
        };
        let named = section.listener.iter().map(|(name, listener)| Listener {
            name: name.clone(),
            address: listener.address.unwrap_or(default),
            http_port: listener.http_port.0,
            https_port: listener.https_port.0,
            proxy_protocol: listener.proxy_protocol,
        });
        std::iter::once(public).chain(named).collect()
    }

    /// The ports of the agent's own services.
    pub fn own_ports(&self) -> Vec<u16> {
        [Some(self.ports.http), Some(self.rpc_address().port()), self.ports.dns.0, self.ports.consul.0].into_iter().flatten().collect()
    }

    /// The ports that jobs cannot open with `listen`.
    pub fn ingress_refused_ports(&self) -> Vec<RefusedPorts> {
        let of_networks = self.client.host_network.values().flat_map(|network| &network.reserved_ports);
        let not_allowed = match &self.ingress.allowed_ports {
            Some(allowed) => {
                let allowed: BTreeSet<u16> = allowed.iter().copied().collect();
                (0..=u16::MAX).filter(|port| !allowed.contains(port)).collect()
            }
            None => (0..1024).collect(),
        };
        vec![
            RefusedPorts { ports: self.own_ports(), reason: "belongs to the agent; set `listen` to another port" },
            RefusedPorts {
                ports: self.client.reserved.reserved_ports.iter().chain(of_networks).copied().collect(),
                reason: "is in the node's `reserved_ports`; set `listen` to another port",
            },
            RefusedPorts {
                ports: self.client.dynamic_ports().collect(),
                reason: "is in the range of dynamic ports, by default 20000 to 32000; set `listen` to another port",
            },
            RefusedPorts {
                ports: not_allowed,
                reason: "is not in the node's `ingress.allowed_ports` (by default 1024 and above); add it there, or set `listen` to another port",
            },
        ]
    }

    pub fn ingress_problems(&self) -> Vec<String> {
        let section = &self.ingress;
        let mut problems = Vec::new();
        // An entry point for internal routes must not be public by mistake.
        for (name, _) in section.entry_point.iter().filter(|(_, entry)| entry.listener.is_none()) {
            problems.push(format!("ingress.entry_point {name:?} needs a `listener`, such as {PUBLIC_LISTENER:?}"));
        }
        if !section.api_hosts.is_empty() && !self.is_clustered() {
            let problem = "ingress.api_hosts needs tokens, and an agent that runs alone has none: add `acl { enabled = true }`";
            problems.push(problem.to_owned());
        }
        if !section.enabled {
            return problems;
        }
        if self.server.enabled && !self.client.enabled {
            problems.push("the ingress is a part of a node: add -client, or `client { enabled = true }`".to_owned());
        }
        for (name, listener) in &section.listener {
            if name == PUBLIC_LISTENER {
                problems.push(format!("ingress.listener {name:?} exists already: set its address and ports in `ingress` itself"));
            } else if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
                problems.push(format!("ingress.listener {name:?}: the name must consist of letters, digits and `-`"));
            }
            // A listener for internal routes must not be public by mistake.
            if listener.address.is_none() {
                problems.push(format!("ingress.listener {name:?} needs an `address`; \"::\" means all addresses"));
            }
        }
        let mut taken = BTreeSet::new();
        for listener in self.ingress_listeners() {
            let mut ports = listener.http_port.into_iter().chain(listener.https_port);
            if let Some(port) = ports.find(|port| *port > 0 && !taken.insert((listener.address, *port))) {
                problems.push(format!("ingress: the port {port} of the listener {:?} is used twice: choose another one", listener.name));
            }
            if listener.proxy_protocol && section.trusted_proxies.is_empty() {
                problems.push(format!("ingress: `proxy_protocol` of the listener {:?} needs `trusted_proxies`", listener.name));
            }
        }
        if let Some(path) = section.access_log.as_ref().filter(|path| !path.is_absolute()) {
            problems.push(format!("ingress.access_log must be an absolute path, not {}", path.display()));
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_listen_only_on_allowed_ports_that_have_no_other_use() {
        let mut config = AgentConfig::default();
        config.client.reserved.reserved_ports = vec![9000];
        let open = |config: &AgentConfig| -> Vec<u16> {
            let refused = config.ingress_refused_ports();
            let ports = [22, 25, 1024, 4646, 4647, 8600, 9000, 20_000, 32_001];
            ports.into_iter().filter(|port| RefusedPorts::reason(&refused, *port).is_none()).collect()
        };
        assert_eq!(open(&config), [1024, 32_001]);
        config.ingress.allowed_ports = Some(vec![25, 8600, 9000, 20_000]);
        assert_eq!(open(&config), [25]);
    }
}
