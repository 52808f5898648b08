//! Fetches route tables, applies them, and reports to the leader (see `rpc::ingress`). Without servers, the proxy keeps its last table.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::LocalIngress;
use super::convert::{self, Converter};
use super::loop_guard::LoopGuard;
use pannier_ingress::{Problem, Subject};
use pannier_model::{AllocId, NodeId};
use pannier_network::{Protocol, ipv4_addresses};
use pannier_node::NodeHandle;
use pannier_rpc::ingress::{IngressReport, REPORT_INTERVAL, TableVersion};
use pannier_rpc::route_change::{SharedRoutes, VersionedRoutes};
use pannier_rpc::{LinkError, NodeLink};
use pannier_util::backoff::Backoff;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

/// The IDs of the instances that may have requests in flight. The next agent needs them to finish a drain.
const INSTANCES_FILE: &str = "instances";

/// The pause before a table is applied again after the proxy has failed.
const FAILURE_RETRY: Duration = Duration::from_secs(1);

/// The same for a table with a route that cannot be served: its port may be free by then.
const PROBLEM_RETRY: Duration = Duration::from_secs(10);

/// Never returns.
pub async fn follow(ingress: Arc<LocalIngress>, node: Arc<NodeHandle>, link: Arc<dyn NodeLink>) {
    node.registered().await;
    let follower = Follower {
        ingress,
        node: node.node_id(),
        link,
        tables: watch::Sender::new(None),
        reports: watch::Sender::default(),
        public_ports: watch::Sender::default(),
    };
    let measure = Box::pin(follower.ingress.measure(follower.tables.subscribe(), &follower.reports));
    let failures = Box::pin(follower.ingress.watch_failures(follower.tables.subscribe(), &follower.reports));
    let addresses = Box::pin(follower.ingress.hold_addresses(&node, follower.tables.subscribe(), &follower.reports));
    let reachability = Box::pin(node.watch_reachability(follower.public_ports.subscribe()));
    tokio::join!(follower.fetch(), Box::pin(follower.apply(&node)), follower.report(), measure, failures, addresses, reachability);
}

struct Follower {
    ingress: Arc<LocalIngress>,
    node: NodeId,
    link: Arc<dyn NodeLink>,
    tables: watch::Sender<Option<VersionedRoutes>>,
    reports: watch::Sender<IngressReport>,
    public_ports: watch::Sender<Vec<(Protocol, u16)>>,
}

impl Follower {
    async fn fetch(&self) {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
        let mut known = VersionedRoutes::default();
        let mut is_refused = false;
        loop {
            let error = match self.link.route_change(self.node, known.0).await {
                Ok(change) => {
                    backoff.reset();
                    is_refused = false;
                    match change.map(|change| change.apply(&known)) {
                        Some(Some(table)) => {
                            known.clone_from(&table);
                            self.tables.send_replace(Some(table));
                        }
                        // The change does not fit. The next request gets a whole table.
                        Some(None) => known = VersionedRoutes::default(),
                        // A new leader does not know the last report.
                        None => self.reports.send_modify(|_| {}),
                    }
                    continue;
                }
                Err(error) => error,
            };
            // The node itself logs that servers are unreachable.
            if matches!(error, LinkError::Refused(_)) && !std::mem::replace(&mut is_refused, true) {
                warn!(%error, "the ingress gets no routes from the servers");
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn apply(&self, node: &NodeHandle) {
        let file = self.ingress.settings.directory.join(INSTANCES_FILE);
        let mut known: BTreeSet<String> = std::fs::read_to_string(&file).unwrap_or_default().lines().map(str::to_owned).collect();
        let mut tables = self.tables.subscribe();
        let mut converter = Converter::default();
        loop {
            let newest = tables.borrow_and_update().clone();
            let Some((version, table)) = newest else {
                let _ = tables.changed().await;
                continue;
            };
            let guard = match ipv4_addresses() {
                Ok(addresses) => LoopGuard::new(self.node, addresses, &self.ingress.own_sockets),
                Err(error) => {
                    self.fail(&table, &format!("cannot read the addresses of the machine: {error}")).await;
                    continue;
                }
            };
            let converted = converter.convert(&table, &guard.with_listen_ports(&table, &self.ingress.settings));
            let current: BTreeSet<String> =
                converted.routes.iter().flat_map(|route| &route.instances).map(|instance| instance.id.clone()).collect();
            if !current.is_subset(&known) {
                known.extend(current.iter().cloned());
                // Without the file, a drain during a restart of the agent ends early.
                std::fs::write(&file, known.iter().map(String::as_str).collect::<Vec<_>>().join("\n")).or_log();
            }
            let ports = self.ingress.public_ports(&converted);
            self.public_ports.send_if_modified(|watched| std::mem::replace(watched, ports) != *watched);
            let problems = match self.ingress.apply(converted, convert::peers(&table, self.node), node.settled_level()).await {
                Ok(problems) => by_route(&problems, &table),
                Err(error) => {
                    self.fail(&table, &error).await;
                    continue;
                }
            };
            let has_problems = !problems.is_empty();
            self.set_problems(problems);
            *lock(&self.ingress.table) = table;
            tokio::select! {
                () = self.drain(version, &current, &mut known) => {}
                _ = tables.changed() => {}
                () = sleep(PROBLEM_RETRY), if has_problems => {}
            }
        }
    }

    /// Reports that the table is not in effect, and waits before the next attempt.
    async fn fail(&self, table: &SharedRoutes, reason: &str) {
        self.set_problems(table.routes.iter().map(|route| (route.id.clone(), reason.to_owned())).collect());
        sleep(FAILURE_RETRY).await;
    }

    /// Reports the table as applied, and removes each withdrawn instance from `known` when it is idle. Never returns.
    async fn drain(&self, version: TableVersion, current: &BTreeSet<String>, known: &mut BTreeSet<String>) {
        let withdrawn: Vec<String> = known.difference(current).cloned().collect();
        let waits = FuturesUnordered::new();
        for id in withdrawn {
            waits.push(async move {
                self.ingress.wait_until_idle(&id).await;
                id
            });
        }
        let mut idle = waits.ready_chunks(1024);
        loop {
            let busy: Vec<AllocId> = known.difference(current).filter_map(|id| convert::allocation_of(id)).collect();
            self.reports.send_modify(|report| (report.table, report.busy) = (version, busy));
            let Some(ids) = idle.next().await else { return std::future::pending().await };
            for id in ids {
                known.remove(&id);
            }
        }
    }

    fn set_problems(&self, problems: Vec<(String, String)>) {
        self.reports.send_if_modified(|report| {
            for (route, reason) in problems.iter().filter(|problem| !report.problems.contains(problem)) {
                warn!(route, "the ingress cannot serve a route: {reason}");
            }
            std::mem::replace(&mut report.problems, problems) != report.problems
        });
    }

    async fn report(&self) {
        let mut reports = self.reports.subscribe();
        let mut must_repeat = false;
        loop {
            tokio::select! {
                _ = reports.changed() => {}
                () = sleep(REPORT_INTERVAL), if must_repeat => {}
            }
            let report = reports.borrow_and_update().clone();
            must_repeat = !report.busy.is_empty();
            if let Err(error) = self.link.report_ingress(self.node, report).await {
                debug!(%error, "the leader has not got the report of the ingress");
                must_repeat = !matches!(error, LinkError::Refused(_));
            }
        }
    }
}

/// A problem with a certificate concerns each route of its host.
fn by_route(problems: &[Problem], table: &SharedRoutes) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for problem in problems {
        match &problem.subject {
            Subject::Route(id) => found.push((id.clone(), problem.message.clone())),
            Subject::Certificate(host) => {
                let routes = table.routes.iter().filter(|route| route.block.hosts.iter().any(|other| **other == **host));
                found.extend(routes.map(|route| (route.id.clone(), problem.message.clone())));
            }
        }
    }
    found
}
