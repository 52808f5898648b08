//! The `connect` blocks of services, as far as simple proxies can do what a service mesh does. Groups keep these blocks as
//! plain values under the names of the API.

use crate::network::{NetworkMode, Port};
use crate::{ConfigValue, TaskGroup, Text};

/// Another service that a group reaches at a port of its own loopback interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upstream {
    pub service: Text,
    /// Empty: 127.0.0.1.
    pub address: Text,
    pub port: u16,
    /// Empty: any.
    pub datacenter: Text,
}

/// A service that listens inside its group's network and must be reachable from other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inbound {
    /// Label of the port that the placement assigns for it.
    pub label: Text,
    /// Where the service listens, on loopback or elsewhere.
    pub port: u16,
}

/// The label of the port through which others reach a service with a sidecar. Nomad uses the same label.
pub fn proxy_label(service: &str) -> Text {
    format!("connect-proxy-{service}").into()
}

impl TaskGroup {
    pub(crate) fn sidecars(&self) -> impl Iterator<Item = (&crate::service::Service, &ConfigValue)> {
        self.services.iter().enumerate().filter_map(|(index, service)| {
            let connect = self.other.get(format!("Services[{index}].Connect").as_str())?;
            Some((service, connect.get("SidecarService")?))
        })
    }

    pub fn upstreams(&self) -> Vec<Upstream> {
        let listed = self.sidecars().filter_map(|(_, sidecar)| match sidecar.get("Proxy")?.get("Upstreams")? {
            ConfigValue::List(upstreams) => Some(upstreams),
            _ => None,
        });
        let upstream = |block: &ConfigValue| {
            let port = match block.get("LocalBindPort") {
                Some(ConfigValue::Int(port)) => u16::try_from(*port).ok().filter(|port| *port > 0)?,
                _ => return None,
            };
            let text = |key: &str| -> Text { block.text(key).into() };
            Some(Upstream { service: text("DestinationName"), address: text("LocalBindAddress"), port, datacenter: text("Datacenter") })
        };
        listed.flatten().filter_map(upstream).collect()
    }

    /// Services with a sidecar whose port is a number inside the group's network. Without a proxy port, other nodes could not reach them.
    pub fn inbound(&self) -> Vec<Inbound> {
        if !self.networks.iter().any(|network| matches!(network.mode, NetworkMode::Bridge | NetworkMode::Cni(_))) {
            return Vec::new();
        }
        let inbound = |(service, _): (&crate::service::Service, _)| {
            let port = service.port_label.parse().ok().filter(|port| *port > 0)?;
            Some(Inbound { label: proxy_label(&service.name), port })
        };
        self.sidecars().filter_map(inbound).collect()
    }

    /// Adds the ports of [`Self::inbound`] to the group's network.
    pub fn add_proxy_ports(&mut self) {
        let labels: Vec<Text> = self.inbound().into_iter().map(|inbound| inbound.label).collect();
        let missing = labels.into_iter().filter(|label| self.ports().all(|port| port.label != *label)).collect::<Vec<_>>();
        let network = self.networks.iter_mut().find(|network| matches!(network.mode, NetworkMode::Bridge | NetworkMode::Cni(_)));
        let port = |label| Port { label, static_port: None, to: 0, host_network: "".into(), ignore_collision: false, range: None };
        network.into_iter().for_each(|network| network.ports.extend(missing.iter().cloned().map(port)));
    }
}

#[cfg(test)]
mod tests {
    use crate::Network;
    use crate::connect::*;
    use crate::service::{Service, ServiceProvider};
    use crate::{JobType, fixtures};

    fn map(entries: Vec<(&str, ConfigValue)>) -> ConfigValue {
        ConfigValue::Map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    }

    #[test]
    fn blocks_name_upstreams_and_ask_for_a_port() {
        let mut group = fixtures::job("web", JobType::Service, 1).groups.remove(0);
        group.networks = vec![Network { mode: NetworkMode::Bridge, ..Network::default() }];
        group.services = vec![Service {
            name: "count-dashboard".into(),
            provider: ServiceProvider::Consul,
            port_label: "9002".into(),
            tags: Vec::new(),
            canary_tags: Vec::new(),
            meta: Default::default(),
            canary_meta: Default::default(),
            address_mode: "".into(),
            address: "".into(),
            task: "".into(),
            on_update: "".into(),
            checks: Vec::new(),
            ingress: Vec::new(),
            allow: None,
            virtual_port: None,
        }];
        let upstream =
            map(vec![("DestinationName", ConfigValue::String("count-api".to_owned())), ("LocalBindPort", ConfigValue::Int(8080))]);
        let proxy = map(vec![("Upstreams", ConfigValue::List(vec![upstream]))]);
        let connect = map(vec![("SidecarService", map(vec![("Proxy", proxy)]))]);
        group.other.insert("Services[0].Connect".into(), connect);
        let [upstream] = group.upstreams().try_into().unwrap();
        assert_eq!((&*upstream.service, upstream.port), ("count-api", 8080));
        group.add_proxy_ports();
        group.add_proxy_ports();
        let labels: Vec<&str> = group.ports().map(|port| &*port.label).collect();
        assert_eq!(labels.iter().filter(|label| **label == "connect-proxy-count-dashboard").count(), 1, "{labels:?}");
    }
}
