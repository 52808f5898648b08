//! The ports of the ingress. They follow from several blocks of the configuration.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use super::config::AgentConfig;
use pannier_ingress::{Listener, RefusedPorts};
use pannier_model::ingress::PUBLIC_LISTENER;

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
