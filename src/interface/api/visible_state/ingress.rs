//! The routes of the jobs that the principal may read.

use std::net::Ipv6Addr;

use super::VisibleState;
use crate::ingress::no_listener;
use pannier_auth::{Capability, Resource};
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::ingress::{Ingress, Protocol};
use pannier_model::route_tags::ANY_HOST;
use pannier_model::{Job, Node, Text};
use pannier_state::RoutedInstance;
use pannier_util::clock::Timestamp;
use pannier_wire::types::ingress::{API_ROUTE, IngressCertificate, IngressInstance, IngressRoute};

impl VisibleState {
    /// One row for each host or port, sorted by host and path.
    pub fn ingress_routes(&self, is_wanted: &dyn Fn(&Job) -> bool) -> Vec<IngressRoute> {
        let nodes: Vec<&Node> = self.state.ingress_nodes().map(|node| &**node).collect();
        let mut rows = Vec::new();
        for job in self.state.routed_jobs().filter(|job| is_wanted(job) && self.reads_job(&job.key)) {
            for (service, disabled) in job.disabled_routes() {
                let block = service.ingress.iter().find(|block| block.disabled().is_some_and(|own| std::ptr::eq(own, disabled)));
                rows.push(IngressRoute {
                    address: disabled.name.to_string(),
                    host: block.and_then(|block| block.hosts.first()).map(ToString::to_string).unwrap_or_default(),
                    path: block.map(|block| block.path.to_string()).unwrap_or_default(),
                    namespace: job.key.namespace.to_string(),
                    job_id: job.key.id.to_string(),
                    service_name: service.name.to_string(),
                    problems: vec![format!("disabled: {}", disabled.reason)],
                    ..IngressRoute::default()
                });
            }
            for (id, routed) in job.routes() {
                let block = routed.ingress;
                let node = nodes.iter().copied().find(|node| node.has_listener(&block.listener));
                let row = IngressRoute {
                    id,
                    path: block.path.to_string(),
                    protocol: block.protocol.name().to_owned(),
                    listener: block.listener.to_string(),
                    namespace: job.key.namespace.to_string(),
                    job_id: job.key.id.to_string(),
                    service_name: routed.service.name.to_string(),
                    asleep: routed.group.is_asleep(),
                    instances: self.state.routed_instances(&job.key, routed).into_iter().map(instance).collect(),
                    problems: self.route_problems(&nodes, job, block),
                    ..IngressRoute::default()
                };
                if block.hosts.is_empty() {
                    rows.push(IngressRoute { address: format!("{}://*:{}", block.protocol.name(), block.listen), ..row });
                    continue;
                }
                rows.extend(block.hosts.iter().map(|host| IngressRoute {
                    address: url(block, host, node),
                    host: host.to_string(),
                    maintenance: self.state.object::<HostMaintenance>(&(job.key.namespace.clone(), host.clone())).is_some(),
                    certificate: (block.ends_tls() && &**host != ANY_HOST).then(|| self.certificate_of(host)),
                    ..row.clone()
                }));
            }
        }
        rows.sort_by_cached_key(|row| (row.host.clone(), row.path.clone()));
        rows
    }

    /// One row without a job for each host of the API.
    pub fn api_routes(&self, hosts: &[Text]) -> Vec<IngressRoute> {
        if hosts.is_empty() || !self.allows(Capability::AgentRead, Resource::Cluster) {
            return Vec::new();
        }
        let nodes: Vec<&Node> = self.state.ingress_nodes().map(|node| &**node).collect();
        let block = Ingress { hosts: hosts.to_vec(), ..Ingress::default() };
        let row = |host: &Text| IngressRoute {
            id: API_ROUTE.to_owned(),
            address: url(&block, host, nodes.first().copied()),
            host: host.to_string(),
            protocol: block.protocol.name().to_owned(),
            listener: block.listener.to_string(),
            service_name: API_ROUTE.to_owned(),
            certificate: Some(self.certificate_of(host)),
            problems: listener_problem(&nodes, &block).into_iter().collect(),
            ..IngressRoute::default()
        };
        hosts.iter().map(row).collect()
    }

    fn route_problems(&self, nodes: &[&Node], job: &Job, block: &Ingress) -> Vec<String> {
        let mut problems: Vec<String> = listener_problem(nodes, block).into_iter().collect();
        let lacks_instances = |name: &str| self.state.published_instances(name, &job.key.namespace).next().is_none();
        if let Some(auth) = block.forward_auth.as_ref().filter(|auth| lacks_instances(&auth.service)) {
            problems.push(format!("no request is admitted until the service {:?} of `forward_auth` has a healthy instance", auth.service));
        }
        problems
    }

    fn certificate_of(&self, host: &str) -> IngressCertificate {
        let status = self.state.certificate_status(host, Timestamp::now());
        IngressCertificate {
            status: status.state.name().to_owned(),
            issuer: status.issuer.as_deref().unwrap_or_default().to_owned(),
            expires_at: status.expires_at.map(Timestamp::rfc3339),
            error: status.error.as_deref().unwrap_or_default().to_owned(),
            retry_at: status.retry_at.map(Timestamp::rfc3339),
        }
    }
}

fn listener_problem(nodes: &[&Node], block: &Ingress) -> Option<String> {
    if !nodes.iter().any(|node| node.has_listener(&block.listener)) {
        if block.is_parked() {
            return Some("the job's source hands the route over when the job is healthy; see `pannier source status`".to_owned());
        }
        return Some(no_listener(!nodes.is_empty(), &block.listener));
    }
    let is_tls = uses_tls_port(block);
    let setting = if is_tls { "https_port" } else { "http_port" };
    let lacks_port = !block.hosts.is_empty() && nodes.iter().all(|node| node.listener_address(&block.listener, is_tls).is_none());
    lacks_port.then(|| format!("the listener {:?} has no `{setting}` on any node: set one, or change `tls`", block.listener))
}

fn uses_tls_port(block: &Ingress) -> bool {
    block.ends_tls() || block.protocol == Protocol::Passthrough
}

fn url(block: &Ingress, host: &str, node: Option<&Node>) -> String {
    let is_tls = uses_tls_port(block);
    let (scheme, usual_port) = if is_tls { ("https", 443) } else { ("http", 80) };
    let port = node.and_then(|node| node.listener_address(&block.listener, is_tls)).map(|address| address.port());
    let port = port.filter(|port| *port != usual_port).map(|port| format!(":{port}")).unwrap_or_default();
    let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() };
    format!("{scheme}://{host}{port}{}", block.path)
}

fn instance(RoutedInstance { allocation, address }: RoutedInstance<'_>) -> IngressInstance {
    IngressInstance {
        alloc_id: allocation.id.to_string(),
        node_id: allocation.node_id.to_string(),
        address: address.to_string(),
        canary: allocation.is_canary(),
    }
}
