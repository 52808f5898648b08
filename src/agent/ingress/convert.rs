//! Converts the servers' route table to the one for this node's proxy.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::loop_guard::LoopGuard;
use crate::configuration::config_ingress::network;
use pannier_ingress::Peer;
use pannier_ingress::table::{self, Confidential, SharedTable};
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::ingress::{Delivery, Protocol, Sticky};
use pannier_model::{AllocId, NodeId, Text};
use pannier_rpc::ingress::{Certificate, Challenge, Instance, Route};
use pannier_rpc::route_change::SharedRoutes;
use pannier_server::ingress::API_ROUTE;
use pannier_util::splice::Splice;

/// Converts only what differs from the last table.
#[derive(Default)]
pub struct Converter {
    last: Arc<SharedRoutes>,
    /// The guard with which the last table was converted.
    guard: Option<LoopGuard>,
    /// The result for each route of the last table.
    routes: Vec<Option<Arc<table::Route>>>,
    certificates: Arc<Vec<table::Certificate>>,
}

impl Converter {
    pub fn convert(&mut self, table: &Arc<SharedRoutes>, guard: &LoopGuard) -> SharedTable {
        let extras = &table.extras;
        if self.guard.as_ref() != Some(guard) || extras.maintenance != self.last.extras.maintenance {
            *self = Self { guard: Some(guard.clone()), ..Self::default() };
        }
        let change = Splice::between(&self.last.routes, &table.routes).map(|of_servers| {
            let mut converted = route(&of_servers, guard)?;
            converted.maintenance = notices(&converted, &extras.maintenance);
            Some(Arc::new(if converted.id == API_ROUTE { to_agent(converted) } else { converted }))
        });
        change.apply(&mut self.routes).expect("each route of the last table has a result");
        if *extras != self.last.extras {
            self.certificates = Arc::new(extras.certificates.iter().map(certificate).collect());
        }
        self.last = Arc::clone(table);
        SharedTable {
            routes: self.routes.iter().flatten().cloned().collect(),
            certificates: Arc::clone(&self.certificates),
            challenges: extras.challenges.iter().map(challenge).collect(),
        }
    }
}

/// The ingresses of the other nodes.
pub fn peers(table: &SharedRoutes, own: NodeId) -> Vec<Peer> {
    let others = table.extras.ingresses.iter().filter(|listener| listener.node != own);
    others.filter_map(|listener| Some(Peer { listener: listener.name.to_string(), address: listener.address.parse().ok()? })).collect()
}

fn challenge(challenge: &Challenge) -> table::Challenge {
    match challenge {
        Challenge::Http01 { token, key_authorization } => {
            table::Challenge::Http01 { token: token.clone(), key_authorization: key_authorization.clone() }
        }
        Challenge::TlsAlpn01(response) => table::Challenge::TlsAlpn01(certificate(response)),
    }
}

fn notices(route: &table::Route, maintenance: &[HostMaintenance]) -> Vec<table::Maintenance> {
    let rows = maintenance.iter().filter(|row| *row.namespace == *route.owner && route.hosts.iter().any(|host| **host == *row.host));
    let notices = rows.map(|row| table::Maintenance {
        host: row.host.to_string(),
        message: row.message.to_string(),
        exempt: row.exempt.iter().filter_map(|text| network(text)).collect(),
    });
    notices.collect()
}

fn to_agent(route: table::Route) -> table::Route {
    let agent = table::Instance { id: "agent".to_owned(), address: (Ipv4Addr::UNSPECIFIED, 0).into(), is_canary: false };
    table::Route { protocol: table::Protocol::Agent, instances: vec![agent], ..route }
}

/// The allocation in the ID of an instance.
pub fn allocation_of(instance: &str) -> Option<AllocId> {
    instance.split_once('/')?.0.parse().ok()
}

/// `None` if a restriction cannot be read.
fn route(route: &Route, guard: &LoopGuard) -> Option<table::Route> {
    let block = &route.block;
    let instance = |instance: &Instance| {
        let address = guard.address_of(instance)?;
        Some(table::Instance { id: format!("{}/{}", instance.allocation, address.port()), address, is_canary: instance.is_canary })
    };
    let user = |(name, hash): (&Text, &Text)| table::User { name: name.to_string(), bcrypt_hash: Confidential(hash.to_string()) };
    let delivery = |(delivery, allocations): &(Delivery, Vec<AllocId>)| {
        let members = route.instances.iter().filter(|member| allocations.contains(&member.allocation));
        table::Delivery {
            instances: members.filter_map(instance).map(|member| member.id).collect(),
            protocol: protocol(delivery.protocol, block.listen),
            proxy_protocol: delivery.proxy_protocol,
            server_names: strings(&delivery.server_names),
            strip_path: delivery.strip_path,
            strip: strings(&delivery.strip),
            replace: delivery.replace.as_ref().map(|(expression, replacement)| (expression.to_string(), replacement.to_string())),
            request_headers: pairs(&delivery.request_headers),
        }
    };
    Some(table::Route {
        deliveries: route.deliveries.iter().map(delivery).collect(),
        id: route.id.clone(),
        listener: block.listener.to_string(),
        hosts: strings(&block.hosts),
        path: block.path.to_string(),
        strip_path: block.strip_path,
        protocol: protocol(block.protocol, block.listen),
        tls: block.ends_tls(),
        weight: block.weight,
        canary: block.canary.as_ref().map(|canary| table::Canary {
            weight: canary.weight,
            header: Some(canary.header.to_string()).filter(|header| !header.is_empty()),
        }),
        instances: route.instances.iter().filter_map(instance).collect(),
        expects_instance: route.expects_instance,
        scales: route.scales,
        response_timeout: block.response_timeout,
        idle_timeout: block.idle_timeout,
        allow_from: block.allow_from.iter().map(|text| network(text)).collect::<Option<_>>()?,
        rate_limit: block.rate_limit.map(|limit| table::RateLimit { requests: limit.requests, period: limit.period, burst: limit.burst }),
        max_body: block.max_body,
        basic_auth: block.basic_auth.iter().map(user).collect(),
        forward_auth: block.forward_auth.as_ref().map(|auth| table::ForwardAuth {
            url: format!("http://{}{}", auth.service, auth.path),
            addresses: Some(route.authorizers.iter().filter_map(|instance| guard.address_of(instance)).collect()),
            copy_headers: strings(&auth.copy_headers),
        }),
        redirect: block.redirect.as_ref().map(|redirect| table::Redirect {
            url: redirect.url.to_string(),
            status: redirect.status,
            keeps_path: redirect.keep_path,
        }),
        request_headers: pairs(&block.request_headers),
        response_headers: pairs(&block.response_headers),
        sticky: block.sticky.as_ref().map(|sticky| match sticky {
            Sticky::Cookie(name) => table::Sticky::Cookie(name.to_string()),
            Sticky::Header(name) => table::Sticky::Header(name.to_string()),
            Sticky::Address => table::Sticky::Address,
        }),
        proxy_protocol: block.proxy_protocol,
        owner: route.job.namespace.to_string(),
        maintenance: Vec::new(),
        compress: block.compress.as_ref().map(|compress| table::Compression {
            min_size: compress.min_size,
            types: strings(&compress.types),
            excluded_types: strings(&compress.excluded_types),
        }),
        tagged: block.tagged.as_ref().map(|tagged| table::Tagged {
            is_exact: tagged.is_exact,
            priority: tagged.priority,
            strip: strings(&tagged.strip),
            replace: tagged.replace.as_ref().map(|(expression, replacement)| (expression.to_string(), replacement.to_string())),
        }),
    })
}

fn protocol(protocol: Protocol, listen: u16) -> table::Protocol {
    match protocol {
        Protocol::Http => table::Protocol::Http,
        Protocol::Https => table::Protocol::Https,
        Protocol::H2c => table::Protocol::H2c,
        Protocol::Tcp => table::Protocol::Tcp { listen },
        Protocol::Udp => table::Protocol::Udp { listen },
        Protocol::Passthrough => table::Protocol::Passthrough,
    }
}

fn certificate(certificate: &Certificate) -> table::Certificate {
    table::Certificate {
        hosts: certificate.hosts.clone(),
        chain: certificate.chain_pem.clone(),
        key: Confidential(certificate.key_pem.clone()),
    }
}

fn strings(texts: &[Text]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

fn pairs(headers: &BTreeMap<Text, Text>) -> Vec<(String, String)> {
    headers.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_ingress::{Listener, RefusedPorts, Settings};
    use pannier_model::JobKey;
    use pannier_model::ingress::{ForwardAuth, Ingress};

    fn instances(places: &[(u128, &str)]) -> Vec<Instance> {
        let instance = |(node, address): &(u128, &str)| Instance {
            allocation: AllocId(7),
            node: NodeId(*node),
            address: (*address).to_owned(),
            is_canary: false,
        };
        places.iter().map(instance).collect()
    }

    fn source(block: Ingress, instances: Vec<Instance>, authorizers: Vec<Instance>) -> Arc<Route> {
        let job = JobKey::new("default", "shop");
        let route = Route {
            group: "g".into(),
            id: "shop".to_owned(),
            job,
            service: "shop".into(),
            block,
            instances,
            expects_instance: true,
            scales: false,
            authorizers,
            is_awake: false,
            deliveries: Vec::new(),
        };
        Arc::new(route)
    }

    fn convert(converter: &mut Converter, routes: Vec<Arc<Route>>) -> Vec<Arc<table::Route>> {
        let address = Ipv4Addr::UNSPECIFIED.into();
        let name = Ingress::default().listener.to_string();
        let settings = Settings {
            directory: "".into(),
            listeners: vec![Listener { name, address, http_port: None, https_port: None, proxy_protocol: false }],
            trusted_proxies: Vec::new(),
            access_log: None,
            refused_ports: vec![RefusedPorts { ports: vec![20_000], reason: "" }],
        };
        let table = Arc::new(SharedRoutes { routes, extras: Arc::default() });
        let guard = LoopGuard::new(NodeId(1), vec![Ipv4Addr::new(10, 0, 0, 1)], &[(address, 8500).into()]);
        converter.convert(&table, &guard.with_listen_ports(&table, &settings)).routes
    }

    fn sample(block: Ingress, instances: Vec<Instance>, authorizers: Vec<Instance>) -> table::Route {
        table::Route::clone(&convert(&mut Converter::default(), vec![source(block, instances, authorizers)])[0])
    }

    #[test]
    fn an_unchanged_route_is_converted_again_only_for_a_new_listen_port() {
        let kept = source(Ingress::default(), instances(&[(1, "10.0.0.1:5432")]), Vec::new());
        let mut converter = Converter::default();
        let mut beside = |block| convert(&mut converter, vec![source(block, Vec::new(), Vec::new()), Arc::clone(&kept)]).remove(1);
        let first = beside(Ingress::default());
        assert!(Arc::ptr_eq(&first, &beside(Ingress { strip_path: true, ..Ingress::default() })));
        assert!(beside(Ingress { protocol: Protocol::Tcp, listen: 5432, ..Ingress::default() }).instances.is_empty());
        assert_eq!(beside(Ingress::default()), first);
    }

    #[test]
    fn own_sockets_and_the_loopback_addresses_of_other_nodes_are_left_out() {
        let places = [(1, "127.0.0.1:8500"), (1, "127.0.0.1:20000"), (2, "127.0.0.1:20001"), (2, "10.0.0.2:8500"), (1, "10.0.0.1:8500")];
        let converted = sample(Ingress::default(), instances(&places), Vec::new());
        let addresses: Vec<String> = converted.instances.iter().map(|instance| instance.address.to_string()).collect();
        assert_eq!(addresses, ["127.0.0.1:20000", "10.0.0.2:8500"]);
        assert_eq!(allocation_of(&converted.instances[0].id), Some(AllocId(7)));
    }

    #[test]
    fn a_container_with_its_own_address_may_use_a_port_of_its_node() {
        let converted = sample(Ingress::default(), instances(&[(1, "10.72.0.9:8500")]), Vec::new());
        assert_eq!(converted.instances.len(), 1);
    }

    #[test]
    fn no_route_leads_to_an_open_listen_port_of_this_node() {
        let count = |listen: u16, node| {
            let block = Ingress { protocol: Protocol::Tcp, listen, ..Ingress::default() };
            sample(block, instances(&[(node, &format!("10.0.0.{node}:{listen}"))]), Vec::new()).instances.len()
        };
        assert_eq!([count(5432, 1), count(5432, 2), count(20_000, 1)], [0, 1, 1]);
    }

    #[test]
    fn a_route_without_a_usable_authorizer_keeps_its_check() {
        let auth = ForwardAuth { service: "login".into(), path: "/verify".into(), copy_headers: Vec::new() };
        let block = Ingress { forward_auth: Some(auth), ..Ingress::default() };
        let with = |authorizer| sample(block.clone(), Vec::new(), instances(&[authorizer])).forward_auth.unwrap();
        let (closed, open) = (with((1, "127.0.0.1:8500")), with((2, "10.0.0.2:20001")));
        assert_eq!(closed.addresses, Some(Vec::new()));
        assert_eq!((open.addresses.unwrap().len(), open.url.as_str()), (1, "http://login/verify"));
    }
}
