//! The ports that a job protects. Nodes close them to the machines outside the cluster, so that the protection is the only way in.

use std::net::IpAddr;

use crate::service::Service;
use crate::{NetworkMode, Node, Port, TaskGroup, connect, host_network};

/// The attribute of a node that cannot close ports. Its value is the reason.
pub const UNFILTERED_ATTRIBUTE: &str = "network.unfiltered";

impl TaskGroup {
    /// The ports that lead to a service with a sidecar, with `allow`, or with a route that restricts access. Those for which the job
    /// itself says who reaches them are left out.
    pub fn protected_ports(&self) -> impl Iterator<Item = &Port> {
        let leads_to_protected = |port: &&Port| self.all_services().any(|service| self.protects(service) && self.leads_to(port, service));
        self.ports().filter(|port| !port.has_stated_reach()).filter(leads_to_protected)
    }

    fn protects(&self, service: &Service) -> bool {
        service.allow.is_some()
            || service.ingress.iter().any(|route| route.disabled().is_none() && route.restricts())
            || self.sidecars().any(|(other, _)| std::ptr::eq(other, service))
    }

    fn leads_to(&self, port: &Port, service: &Service) -> bool {
        // Only the node knows which label a variable stands for.
        let is_named = port.label == service.port_label || service.port_label.contains("${");
        let has_one_network = self.networks.iter().any(|network| network.mode != NetworkMode::Host);
        let has_same_target = has_one_network && self.fixed_port(service).is_some_and(|target| i32::from(target) == port.to);
        is_named || has_same_target || port.label == connect::proxy_label(&service.name)
    }
}

impl Port {
    /// Whether the job publishes the port by its number or its addresses, or keeps it to the cluster with `@cluster`.
    fn has_stated_reach(&self) -> bool {
        let is_outer_address = self.host_network.parse::<IpAddr>().is_ok_and(|address| !address.is_loopback());
        self.declared().is_some() || host_network::is_wildcard(&self.host_network) || is_outer_address
    }
}

impl Node {
    /// Why a protected port would be open to other machines on this node. One at a loopback address needs no filter.
    pub fn why_unfiltered(&self, port: &Port) -> Option<&str> {
        let reason = self.attributes.get(UNFILTERED_ATTRIBUTE)?;
        let main_address = || Some(self.resources.networks.first()?.ip.clone());
        let address = host_network::address_on(self, &port.host_network).or_else(main_address);
        let is_loopback = address.and_then(|address| address.parse::<IpAddr>().ok()).is_some_and(|address| address.is_loopback());
        (!is_loopback).then_some(&**reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::Ingress;
    use crate::{ConfigValue, fixtures};

    fn protected(change: impl FnOnce(&mut TaskGroup)) -> Vec<String> {
        let mut group = fixtures::served_job("default", "db", None).groups.remove(0);
        change(&mut group);
        group.protected_ports().map(|port| port.label.to_string()).collect()
    }

    fn with_password(group: &mut TaskGroup) {
        let route = Ingress { basic_auth: [("bob".into(), "hash".into())].into(), ..Ingress::default() };
        group.services[0].ingress.extend([Ingress::default(), route]);
    }

    #[test]
    fn each_protection_covers_all_ports_that_lead_to_its_service() {
        assert_eq!(protected(|group| group.services[0].ingress.push(Ingress::default())), [""; 0]);
        assert_eq!(protected(with_password), ["main"]);
        assert_eq!(protected(|group| group.services[0].allow = Some(Vec::new())), ["main"]);
        let with_sidecar = |group: &mut TaskGroup| {
            let main = group.networks[0].ports[0].clone();
            group.networks[0].ports.push(Port { label: "metrics".into(), to: 9100, ..main.clone() });
            group.services[0].port_label = main.to.to_string().into();
            let connect = ConfigValue::Map([("SidecarService".to_owned(), ConfigValue::Map([].into()))].into());
            group.other.insert("Services[0].Connect".into(), connect);
            group.add_proxy_ports();
        };
        assert_eq!(protected(with_sidecar), ["main", "connect-proxy-db"]);
    }

    #[test]
    fn a_job_publishes_a_port_by_its_number_or_its_addresses() {
        for (static_port, name, is_protected) in
            [(Some(80), "", false), (None, "@all", false), (None, "10.0.0.1", false), (None, "public", true), (None, "127.0.0.1", true)]
        {
            let found = protected(|group| {
                with_password(group);
                let port = &mut group.networks[0].ports[0];
                (port.static_port, port.host_network) = (static_port, name.into());
            });
            assert_eq!(!found.is_empty(), is_protected, "{static_port:?} {name}");
        }
    }
}
