//! Derives the route table on every server that an ingress node asks for it. One task does so for all nodes, and only after a change that
//! concerns a route.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, watch};

use super::derive::{DerivedRoutes, Outdated, hash_of};
use super::listeners::shared_listeners;
use super::site_table::Share;
use crate::Server;
use crate::certificates::ServedCertificate;
use pannier_model::certificate::Certificate as StoredCertificate;
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::ingress_address::FloatingAddress;
use pannier_model::route_tags::ANY_HOST;
use pannier_model::{Node, NodeId, Text};
use pannier_rpc::LinkError;
use pannier_rpc::ingress::{Certificate, Challenge, Route, TableVersion};
use pannier_rpc::route_change::{RouteChange, SharedRoutes, TableExtras, VersionedRoutes};
use pannier_state::State;
use pannier_util::sync::lock;

/// A node that is more tables behind gets a whole one.
const RECENT_TABLES: usize = 8;

/// From this format level on, a table has closed routes for stopped jobs. All servers must give it the same hash, so only a single one
/// need not wait.
const CLOSED_ROUTES_SINCE: u32 = 19;

/// The newest table.
#[derive(Default)]
pub struct Publisher {
    /// Notified by every request. Until the first one, no table is derived.
    is_wanted: Notify,
    table: watch::Sender<VersionedRoutes>,
    /// The newest first.
    recent: Mutex<VecDeque<VersionedRoutes>>,
    /// The parts of `table` that boxes have asked for. Each derivation empties it and notifies, because a part can change alone.
    shares: watch::Sender<BTreeMap<Share, VersionedRoutes>>,
    /// The index of the newest state for which `table` is right.
    checked: watch::Sender<u64>,
}

#[derive(Default)]
struct DerivedExtras {
    extras: Arc<TableExtras>,
    hash: u64,
    /// The key of a certificate could not be opened. The next table tries again.
    lacks_key: bool,
    /// The hosts whose certificates are served without a route.
    unrouted: Vec<Text>,
}

impl Publisher {
    fn offer(&self, version: TableVersion, table: SharedRoutes) {
        if self.table.borrow().0.hash != version.hash {
            let table = (version, Arc::new(table));
            let mut recent = lock(&self.recent);
            recent.push_front(table.clone());
            recent.truncate(RECENT_TABLES);
            self.table.send_replace(table);
        }
        self.shares.send_replace(BTreeMap::new());
    }
}

/// Keeps the table up to date from the first request on.
pub async fn publish(server: Arc<Server>) {
    let publisher = &server.route_table;
    publisher.is_wanted.notified().await;
    let mut feed = server.store().subscribe();
    let mut derived = DerivedRoutes::default();
    let mut extras = DerivedExtras::default();
    let mut outdated = Outdated::everything();
    // The store may be ahead of the feed. `outdated` has all changes up to this state.
    let mut state = server.store().load();
    loop {
        let is_alone = server.raft().members().len() == 1;
        let closes_stopped = server.raft().level_in_use() >= CLOSED_ROUTES_SINCE || is_alone;
        outdated.all_jobs |= std::mem::replace(&mut derived.closes_stopped, closes_stopped) != closes_stopped;
        if !outdated.is_empty() {
            let has_outdated_extras = outdated.extras || extras.lacks_key;
            let (routes, hash) = derived.update(&state, &server.config.api_hosts, std::mem::take(&mut outdated));
            let unrouted = without_route(unused_hosts(&state), &routes);
            if has_outdated_extras || unrouted != extras.unrouted {
                extras = server.derive_extras(&state, unrouted);
            }
            let table = SharedRoutes { routes, extras: Arc::clone(&extras.extras) };
            let hash = hash_of(&(hash, extras.hash));
            publisher.offer(TableVersion { index: state.index(), hash }, table);
        }
        publisher.checked.send_replace(state.index());
        // The next table includes everything that is queued.
        loop {
            match feed.recv().await {
                Ok(publication) if !publication.replaced => {
                    for change in publication.changes.iter().flat_map(|entry| &entry.changes) {
                        derived.note(change, &mut outdated);
                    }
                    if publication.state.index() > state.index() {
                        // The feed has no change for the revocation of a node.
                        outdated.all_jobs |= !Arc::ptr_eq(state.security(), publication.state.security());
                        state = publication.state;
                    }
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {
                    outdated = Outdated::everything();
                    state = server.store().load();
                }
                Err(RecvError::Closed) => return,
            }
            if feed.is_empty() {
                break;
            }
        }
    }
}

/// The hosts whose certificates are kept although no route asks for them.
fn unused_hosts(state: &State) -> Vec<Text> {
    let unused = state.objects::<StoredCertificate>().filter(|row| row.issued.is_some() && row.unused_since.is_some());
    unused.map(|row| row.host.clone()).collect()
}

/// Keeps the hosts that share no name with a route. Their certificates only let visitors see the 404. Any other unused certificate would
/// hide that of a wildcard, or give HTTPS to a route that has not asked for it.
fn without_route(mut hosts: Vec<Text>, routes: &[Arc<Route>]) -> Vec<Text> {
    if hosts.is_empty() {
        return hosts;
    }
    let routed: BTreeSet<&str> = routes.iter().flat_map(|route| &route.block.hosts).map(|host| &**host).collect();
    if routed.contains(ANY_HOST) {
        return Vec::new();
    }
    let routed_parents: BTreeSet<&str> = routed.iter().filter_map(|host| Some(host.split_once('.')?.1)).collect();
    hosts.retain(|host| match host.split_once('.') {
        Some(("*", parent)) => !routed_parents.contains(parent),
        Some((_, parent)) if routed.contains(format!("*.{parent}").as_str()) => false,
        _ => !routed.contains(&**host),
    });
    hosts
}

impl Server {
    pub(crate) async fn next_route_change(&self, node: NodeId, known: TableVersion) -> Result<Option<RouteChange>, LinkError> {
        let Some(next) = self.next_routes(node, known).await? else { return Ok(None) };
        let base = lock(&self.route_table.recent).iter().find(|(version, _)| version.hash == known.hash).cloned();
        Ok(Some(match base {
            Some(base) => RouteChange::between(&base, &next),
            None => RouteChange::whole(&next),
        }))
    }

    /// Waits until the table is another one than `known`. `None` after a minute.
    async fn next_routes(&self, node: NodeId, known: TableVersion) -> Result<Option<VersionedRoutes>, LinkError> {
        let mut derivations = self.route_table.shares.subscribe();
        self.check_ingress(node)?;
        // An older table than the node has must not be sent.
        self.wait_for_table(self.store().load().index()).await;
        let changed = async {
            loop {
                derivations.mark_unchanged();
                let table = self.table_of(node);
                if table.0.hash != known.hash {
                    return Some(table);
                }
                derivations.changed().await.ok()?;
            }
        };
        let Ok(Some(table)) = tokio::time::timeout(self.poll_time(node), changed).await else { return Ok(None) };
        // The node may have been removed meanwhile.
        self.check_ingress(node)?;
        Ok(Some(table))
    }

    /// The part of the newest table that the node may have.
    pub(super) fn table_of(&self, node: NodeId) -> VersionedRoutes {
        let publisher = &self.route_table;
        let share = Share::of(&self.store().load(), node);
        let mut table = VersionedRoutes::default();
        // The lock keeps a part of an older table from being stored after the next derivation.
        publisher.shares.send_if_modified(|shares| {
            let select = |share: &Share| share.select(&self.store().load(), &publisher.table.borrow());
            table = shares.entry(share).or_insert_with_key(select).clone();
            false
        });
        table
    }

    /// Waits for a table that includes the state `index`.
    pub(super) async fn wait_for_table(&self, index: u64) {
        let publisher = &self.route_table;
        publisher.is_wanted.notify_one();
        // The sender is a part of `self`, so this cannot fail.
        let _ = publisher.checked.subscribe().wait_for(|checked| *checked >= index.max(1)).await;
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

    fn derive_extras(&self, state: &State, unrouted: Vec<Text>) -> DerivedExtras {
        let mut served = self.served_certificates(state);
        let in_use = state.objects::<StoredCertificate>().filter(|row| row.issued.is_some() && row.unused_since.is_none());
        let lacks_key = served.certificates.len() < in_use.count();
        // A key from the backup of another cluster never opens, and nothing replaces an unused one. So these do not count as lacking.
        let unused = unrouted.iter().filter_map(|host| state.object::<StoredCertificate>(host));
        served.certificates.extend(unused.filter_map(|row| self.served_certificate(state, row)));
        let mut extras = TableExtras {
            certificates: served.certificates.into_iter().map(certificate).collect(),
            challenges: Vec::new(),
            addresses: state.objects::<FloatingAddress>().map(|address| address.order()).collect(),
            maintenance: state.objects::<HostMaintenance>().map(|row| HostMaintenance::clone(row)).collect(),
            ingresses: shared_listeners(state.nodes().map(Arc::as_ref)),
        };
        for challenge in served.http_challenges {
            let (token, key_authorization) = (challenge.token.to_string(), challenge.key_authorization.to_string());
            extras.challenges.push(Challenge::Http01 { token, key_authorization });
        }
        extras.challenges.extend(served.alpn_challenges.into_iter().map(certificate).map(Challenge::TlsAlpn01));
        DerivedExtras { hash: hash_of(&extras), extras: Arc::new(extras), lacks_key, unrouted }
    }
}

fn certificate(served: ServedCertificate) -> Certificate {
    Certificate { hosts: vec![served.host.to_string()], chain_pem: served.chain.to_string(), key_pem: served.key }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::api_hosts::api_route;

    #[test]
    fn an_unused_certificate_is_served_only_while_no_route_shares_a_name_with_it() {
        for (unused, routed, is_served) in [
            ("shop.example.org", "blog.example.org", true),
            ("shop.example.org", "*.shop.example.org", true),
            ("*.example.org", "example.org", true),
            ("intranet", "blog.example.org", true),
            ("shop.example.org", "shop.example.org", false),
            ("shop.example.org", "*.example.org", false),
            ("shop.example.org", "*", false),
            ("*.example.org", "shop.example.org", false),
            ("*.example.org", "*.example.org", false),
        ] {
            let routes = [Arc::new(api_route(&[routed.into()]).unwrap())];
            let served = without_route(vec![unused.into()], &routes);
            assert_eq!(served.len(), usize::from(is_served), "{unused} beside a route for {routed}");
        }
    }
}
