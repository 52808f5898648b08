//! Derives the route table on every server that an ingress node asks for it. One task does so for all nodes, and only after a change that
//! concerns a route.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{Notify, watch};

use super::maintenance::stopped_hosts;
use crate::Server;
use crate::certificates::{self, ServedCertificate};
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::ingress::{Ingress, RoutedService};
use pannier_model::ingress_address::FloatingAddress;
use pannier_model::{Allocation, Job, JobKey, Node, NodeId, Text};
use pannier_rpc::LinkError;
use pannier_rpc::ingress::{Certificate, Challenge, Instance, Route, RouteTable, TableVersion, VersionedTable};
use pannier_state::store::Publication;
use pannier_state::{Change, RoutedInstance, State, Table};

/// The newest table.
#[derive(Default)]
pub struct Publisher {
    /// Notified by every request. Until the first one, no table is derived.
    is_wanted: Notify,
    table: watch::Sender<VersionedTable>,
    /// The index of the newest state for which `table` is right.
    checked: watch::Sender<u64>,
}

/// What the last table depends on.
#[derive(Default)]
struct Sources {
    jobs: BTreeSet<JobKey>,
    /// The services in `forward_auth` blocks, in lower case.
    authorizers: BTreeSet<String>,
}

impl Sources {
    fn of(table: &RouteTable) -> Self {
        let authorizers = table.routes.iter().filter_map(|route| route.block.forward_auth.as_ref());
        Self {
            jobs: table.routes.iter().map(|route| route.job.clone()).collect(),
            authorizers: authorizers.map(|auth| auth.service.to_ascii_lowercase()).collect(),
        }
    }

    fn are_changed_by(&self, publication: &Publication) -> bool {
        publication.replaced || publication.changes.iter().flat_map(|entry| &entry.changes).any(|change| self.include(change))
    }

    fn include(&self, change: &Change) -> bool {
        match change {
            Change::Job { key, after, registered, .. } => {
                // The count of a group that scales on requests changes without a registration.
                let may_differ = *registered || after.as_ref().is_none_or(|job| job.scales_on_requests());
                may_differ && (self.jobs.contains(key) || after.as_ref().is_some_and(|job| job.is_routed()))
            }
            Change::Allocation { before, after, .. } => before.iter().chain(after).any(|row| self.include_allocation(row)),
            Change::Deployment { after, .. } => {
                after.as_ref().is_some_and(|row| row.groups.values().any(|group| group.canary_weight.is_some()))
            }
            Change::Node { .. } => !self.jobs.is_empty(),
            Change::Object { table: Table::ClusterNetworks | Table::NetworkMembers, .. } => !self.jobs.is_empty(),
            Change::Object { table: Table::FloatingAddresses | Table::HostMaintenances, .. } => true,
            other => certificates::TABLES.contains(&other.table()),
        }
    }

    fn include_allocation(&self, row: &Allocation) -> bool {
        let is_authorizer = |name: &Text| !self.authorizers.is_empty() && self.authorizers.contains(&name.to_ascii_lowercase());
        self.jobs.contains(&row.job.key) || row.endpoints.services.iter().any(|instance| is_authorizer(&instance.name))
    }
}

/// Keeps the table up to date from the first request on.
pub async fn publish(server: Arc<Server>) {
    let publisher = &server.route_table;
    publisher.is_wanted.notified().await;
    let mut feed = server.store().subscribe();
    loop {
        let state = server.store().load();
        let table = server.derive_table(&state);
        let sources = Sources::of(&table);
        let mut hasher = DefaultHasher::new();
        table.hash(&mut hasher);
        let version = TableVersion { index: state.index(), hash: hasher.finish() };
        if publisher.table.borrow().0.hash != version.hash {
            publisher.table.send_replace((version, Arc::new(table)));
        }
        publisher.checked.send_replace(version.index);
        drop(state);
        loop {
            match feed.recv().await {
                Ok(publication) if sources.are_changed_by(&publication) => break,
                Ok(publication) => _ = publisher.checked.send_replace(publication.state.index().max(version.index)),
                Err(RecvError::Lagged(_)) => break,
                Err(RecvError::Closed) => return,
            }
        }
        // The next table includes everything that is queued.
        while matches!(feed.try_recv(), Ok(_) | Err(TryRecvError::Lagged(_))) {}
    }
}

impl Server {
    /// Waits until the table is another one than `known`. `None` after a minute.
    pub(crate) async fn next_route_table(&self, node: NodeId, known: TableVersion) -> Result<Option<VersionedTable>, LinkError> {
        let mut tables = self.route_table.table.subscribe();
        self.check_ingress(node)?;
        // An older table than the node has must not be sent.
        self.table_version_at(self.store().load().index()).await;
        let Ok(Ok(table)) = tokio::time::timeout(self.poll_time(node), async {
            tables.wait_for(|(version, _)| version.hash != known.hash).await.map(|table| table.clone())
        })
        .await
        else {
            return Ok(None);
        };
        // The node may have been removed meanwhile.
        self.check_ingress(node)?;
        Ok(Some(table))
    }

    /// The version of a table that includes the state `index`.
    pub(super) async fn table_version_at(&self, index: u64) -> TableVersion {
        let publisher = &self.route_table;
        publisher.is_wanted.notify_one();
        // The sender is a part of `self`, so this cannot fail.
        let _ = publisher.checked.subscribe().wait_for(|checked| *checked >= index.max(1)).await;
        publisher.table.borrow().0
    }

    /// The table has private keys. So a node gets it only if operators can see that it is an ingress, and if the servers allow it.
    pub fn check_ingress(&self, node: NodeId) -> Result<(), LinkError> {
        match self.store().load().node(node).filter(|row| row.has_ingress()) {
            None => Err(LinkError::UnknownNode),
            Some(row) if self.allows_ingress(row) => Ok(()),
            Some(_) => Err(LinkError::Refused(format!("this node gets no routes: add {node} to `ingress.allowed_nodes` on the servers"))),
        }
    }

    pub(super) fn allows_ingress(&self, node: &Node) -> bool {
        self.config.ingress_nodes.as_ref().is_none_or(|allowed| allowed.contains(&node.id))
    }

    fn derive_table(&self, state: &State) -> RouteTable {
        let mut table = RouteTable::default();
        for job in state.routed_jobs() {
            table.routes.extend(job.routes().into_iter().flat_map(|(id, routed)| routes(state, job, &id, routed)));
        }
        for (host, job, routed) in stopped_hosts(state) {
            let block = Ingress {
                hosts: vec![host.clone()],
                tls: routed.ingress.tls.clone(),
                listener: routed.ingress.listener.clone(),
                ..Ingress::default()
            };
            table.routes.push(Route {
                id: format!("{}/{}/{host}#maintenance", job.key.namespace, job.key.id),
                job: job.key.clone(),
                service: routed.service.name.clone(),
                block,
                instances: Vec::new(),
                expects_instance: false,
                scales: false,
                authorizers: Vec::new(),
                group: routed.group.name.clone(),
                is_awake: false,
                deliveries: Vec::new(),
            });
        }
        self.add_api_route(&mut table.routes);
        table.addresses = state.objects::<FloatingAddress>().map(|address| address.order()).collect();
        table.maintenance = state.objects::<HostMaintenance>().map(|row| HostMaintenance::clone(row)).collect();
        let served = self.served_certificates(state);
        table.certificates = served.certificates.into_iter().map(certificate).collect();
        for challenge in served.http_challenges {
            let (token, key_authorization) = (challenge.token.to_string(), challenge.key_authorization.to_string());
            table.challenges.push(Challenge::Http01 { token, key_authorization });
        }
        table.challenges.extend(served.alpn_challenges.into_iter().map(certificate).map(Challenge::TlsAlpn01));
        table
    }
}

/// The route of a block, and those that protect instances of earlier versions.
fn routes(state: &State, job: &Job, id: &str, routed: RoutedService<'_>) -> Vec<Route> {
    let instances = state.routed_instances(&job.key, routed);
    let is_for_route = |row: &Allocation| {
        row.group == routed.group.name && routed.ingress.tagged.as_ref().is_none_or(|tagged| tagged.audience.includes(row.is_canary()))
    };
    let mut routes = Vec::new();
    for (index, mut block) in state.protected_blocks(job, routed, &instances).into_iter().enumerate() {
        let authorizers = block.forward_auth.iter().flat_map(|auth| state.published_instances(&auth.service, &job.key.namespace));
        let authorizers = authorizers.map(instance).collect();
        if let Some(weight) = state.canary_weight(job, &routed.group.name) {
            block.canary.get_or_insert_default().weight = weight;
        }
        routes.push(Route {
            id: if index == 0 { id.to_owned() } else { format!("{id}#earlier-{index}") },
            job: job.key.clone(),
            service: routed.service.name.clone(),
            deliveries: state.deliveries(routed, &block, &instances),
            block,
            instances: instances.iter().copied().map(instance).collect(),
            scales: routed.group.scales_on_requests(),
            expects_instance: routed.group.scales_on_requests()
                || state.allocations_of_job(&job.key).any(|row| !row.is_terminal() && is_for_route(row)),
            authorizers,
            is_awake: routed.group.scales_on_requests() && routed.group.count > 0,
            group: routed.group.name.clone(),
        });
    }
    routes
}

fn certificate(served: ServedCertificate) -> Certificate {
    Certificate { hosts: vec![served.host.to_string()], chain_pem: served.chain.to_string(), key_pem: served.key }
}

fn instance(RoutedInstance { allocation, address }: RoutedInstance<'_>) -> Instance {
    Instance { allocation: allocation.id, node: allocation.node_id, address: address.to_string(), is_canary: allocation.is_canary() }
}
