//! What the ingress nodes have told the leader. It shows when a table is in effect everywhere, and when an instance is drained.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::Server;
use pannier_model::ingress_address::AddressStatus;
use pannier_model::route_failure::IngressObservation;
use pannier_model::{AllocId, NodeId, Text};
use pannier_rpc::LinkError;
use pannier_rpc::ingress::{IngressReport, TableVersion};

/// Nobody waits longer for an ingress that does not report.
const SILENCE_LIMIT: Duration = Duration::from_secs(2);

/// How long a request waits for the end of a drain. It is shorter than the time-out of forwarded requests.
const POLL: Duration = Duration::from_secs(5);

/// A node repeats its failures and problems several times within this time.
const FAILURES_TTL: Duration = Duration::from_secs(30);

/// The last report of each node.
#[derive(Default)]
pub struct Reports(watch::Sender<BTreeMap<NodeId, Received>>);

pub(super) struct Received {
    pub report: IngressReport,
    pub at: Instant,
}

/// What an ingress has to report.
#[derive(Clone, Copy)]
struct Condition {
    table: TableVersion,
    idle: Option<AllocId>,
}

impl Condition {
    fn is_met_by(self, report: &IngressReport) -> bool {
        let has_table = report.table.hash == self.table.hash || report.table.index >= self.table.index;
        has_table && self.idle.is_none_or(|allocation| !report.busy.contains(&allocation))
    }
}

impl Reports {
    pub(super) fn subscribe(&self) -> watch::Receiver<BTreeMap<NodeId, Received>> {
        self.0.subscribe()
    }

    /// Waits until each node has met the condition or has become silent. Returns the silent ones.
    async fn wait(&self, conditions: &BTreeMap<NodeId, Condition>) -> Vec<NodeId> {
        let (begun, mut reports) = (Instant::now(), self.0.subscribe());
        loop {
            let (awaited, last_heard) = {
                let reports = reports.borrow_and_update();
                let is_met = |node, condition: &Condition| reports.get(node).is_some_and(|received| condition.is_met_by(&received.report));
                let unmet = conditions.iter().filter(|(node, condition)| !is_met(*node, condition));
                let awaited: Vec<NodeId> = unmet.map(|(node, _)| *node).collect();
                let last_heard = awaited.iter().filter_map(|node| reports.get(node)).map(|received| received.at).fold(begun, Instant::max);
                (awaited, last_heard)
            };
            if awaited.is_empty() || tokio::time::timeout_at(last_heard + SILENCE_LIMIT, reports.changed()).await.is_err() {
                return awaited;
            }
        }
    }

    fn record(&self, node: NodeId, report: IngressReport) {
        self.0.send_modify(|reports| drop(reports.insert(node, Received { report, at: Instant::now() })));
    }
}

impl Server {
    pub(crate) fn record_ingress_report(&self, node: NodeId, report: IngressReport) -> Result<(), LinkError> {
        self.check_ingress(node)?;
        self.ingress_reports.record(node, report);
        Ok(())
    }

    /// Waits until every live ingress has the table of the state `index` or a later one in effect, or has been silent for two seconds.
    /// Returns the names of the nodes that have not confirmed it. Only the leader gets reports.
    pub async fn wait_for_ingresses(&self, index: u64) -> Vec<Text> {
        let state = self.store().load();
        let nodes = self.live_ingresses();
        let conditions = self.conditions(&nodes, index, None).await;
        // A node that keeps reporting an older table is not silent.
        let late = tokio::time::timeout(POLL, self.ingress_reports.wait(&conditions)).await.unwrap_or_else(|_| nodes.clone());
        late.into_iter().filter_map(|id| Some(state.node(id)?.name.clone())).collect()
    }

    /// Returns whether no ingress has requests in flight to the withdrawn instances of an allocation. Waits some seconds for that.
    pub(crate) async fn is_drained(&self, allocation: AllocId) -> bool {
        let nodes = self.live_ingresses();
        if nodes.is_empty() {
            return true;
        }
        let conditions = self.conditions(&nodes, self.store().load().index(), Some(allocation)).await;
        tokio::time::timeout(POLL, self.ingress_reports.wait(&conditions)).await.is_ok()
    }

    /// Each node has to report its own part of a table that includes the state `index`.
    async fn conditions(&self, nodes: &[NodeId], index: u64, idle: Option<AllocId>) -> BTreeMap<NodeId, Condition> {
        self.wait_for_table(index).await;
        nodes.iter().map(|node| (*node, Condition { table: self.table_of(*node).0, idle })).collect()
    }

    /// The IDs of the routes that a live ingress cannot serve or whose requests keep failing, each with the node and its reason.
    pub fn ingress_problems(&self) -> Vec<(String, String)> {
        let state = self.store().load();
        let reports = self.ingress_reports.0.borrow();
        let mut problems = Vec::new();
        for job in state.routed_jobs().filter(|_| !self.config.api_hosts.is_empty()) {
            for (route, routed) in job.routes() {
                problems.extend(self.api_host_problems(routed.ingress).into_iter().map(|problem| (route.clone(), problem)));
            }
        }
        for node in state.ingress_nodes() {
            if !self.allows_ingress(node) {
                let reason = format!("the node {} gets no routes: add its ID to `ingress.allowed_nodes` on the servers", node.name);
                problems.extend(state.routed_jobs().flat_map(|job| job.routes()).map(|(route, _)| (route, reason.clone())));
                continue;
            }
            let reported = reports.get(&node.id).into_iter().flat_map(|received| &received.report.problems);
            problems.extend(reported.map(|(route, reason)| (route.clone(), format!("on node {}: {reason}", node.name))));
            let recent = reports.get(&node.id).filter(|received| received.at.elapsed() < FAILURES_TTL);
            for failure in recent.into_iter().flat_map(|received| &received.report.failures) {
                let share = format!("{} of {} recent requests have failed", failure.failures, failure.requests);
                problems.push((failure.route.clone(), format!("on node {}: {share}: {}", node.name, failure.reason)));
            }
        }
        problems
    }

    /// What the ingress nodes have recently reported as wrong. Only the leader knows it.
    pub fn ingress_observations(&self) -> Vec<IngressObservation> {
        // A node that the servers do not allow cannot report. That is an outage if no other one serves the routes.
        let state = self.store().load();
        if let Some(node) = state.ingress_nodes().next().filter(|_| !self.has_live_ingress()) {
            return vec![IngressObservation { node: node.id, failures: Vec::new(), problems: self.ingress_problems() }];
        }
        let reports = self.ingress_reports.0.borrow();
        let recent = reports.iter().filter(|(_, received)| received.at.elapsed() < FAILURES_TTL);
        let troubled = recent.filter(|(_, Received { report, .. })| !report.failures.is_empty() || !report.problems.is_empty());
        troubled
            .map(|(node, Received { report, .. })| IngressObservation {
                node: *node,
                failures: report.failures.clone(),
                problems: report.problems.clone(),
            })
            .collect()
    }

    /// What the nodes have recently said about a floating address.
    pub(super) fn address_reports(&self, ip: std::net::IpAddr) -> BTreeMap<NodeId, AddressStatus> {
        let reports = self.ingress_reports.0.borrow();
        let recent = reports.iter().filter(|(_, received)| received.at.elapsed() < FAILURES_TTL);
        recent
            .filter_map(|(node, received)| Some((*node, received.report.addresses.iter().find(|(own, _)| *own == ip)?.1.clone())))
            .collect()
    }

    pub(crate) fn has_live_ingress(&self) -> bool {
        self.store().load().ingress_nodes().any(|node| self.allows_ingress(node))
    }

    pub(crate) fn live_ingresses(&self) -> Vec<NodeId> {
        self.store().load().ingress_nodes().filter(|node| self.allows_ingress(node)).map(|node| node.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_rpc::ingress::REPORT_INTERVAL;

    const WANTED: TableVersion = TableVersion { index: 10, hash: 1 };
    const CONDITION: Condition = Condition { table: WANTED, idle: Some(AllocId(7)) };

    fn report(index: u64, hash: u64, busy: &[u128]) -> IngressReport {
        IngressReport { table: TableVersion { index, hash }, busy: busy.iter().copied().map(AllocId).collect(), ..IngressReport::default() }
    }

    #[test]
    fn an_equal_or_later_table_without_the_allocation_meets_the_condition() {
        let reports = [report(4, 1, &[]), report(11, 2, &[8]), report(9, 2, &[]), report(10, 1, &[7])];
        assert_eq!(reports.map(|report| CONDITION.is_met_by(&report)), [true, true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_ingress_is_awaited_and_a_silent_one_is_not() {
        let (reports, begun) = (Reports::default(), Instant::now());
        let nodes = [NodeId(1), NodeId(2)];
        let reporting = async {
            for _ in 0..8 {
                reports.record(nodes[0], report(10, 1, &[7]));
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
            reports.record(nodes[0], report(10, 1, &[]));
        };
        let conditions = nodes.map(|node| (node, CONDITION)).into();
        let (silent, ()) = tokio::join!(reports.wait(&conditions), reporting);
        assert_eq!((silent, begun.elapsed()), (vec![nodes[1]], REPORT_INTERVAL * 8));
    }
}
