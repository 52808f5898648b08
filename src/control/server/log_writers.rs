//! Decides which nodes get the credentials of a sink that is limited to one namespace.
//!
//! A node gets them with its first allocation of the namespace, and keeps them until it has sent its lines. Its own reports can prolong
//! that time, but never begin it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Server, ServerError};
use pannier_logs::{NodeStatus as Report, RETENTION};
use pannier_model::log_settings::{LogSettings, LogSink, LogWriters, REQUESTS_NAMESPACE, Writer};
use pannier_model::{Node, NodeId, NodeStatus, Text};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Rejection, State};
use pannier_util::clock::Timestamp;

/// How long a node keeps a sink after its last allocation. The last lines settle meanwhile, and a frequent job causes few changes.
const MIN_QUIET: Duration = Duration::from_secs(15 * 60);

/// Whether the node gets this sink. All nodes do while the cluster cannot record the writers.
pub(super) fn needs(state: &State, node: NodeId, sink_namespace: &str) -> bool {
    state.named::<LogWriters>(sink_namespace).is_none_or(|writers| writers.nodes.contains_key(&node))
}

/// The writes that go with a change of the sinks from `before` to `after`.
pub(super) fn for_change(state: &State, before: &[LogSink], after: &[LogSink]) -> Vec<AnyWrite> {
    let known = namespaces(before);
    let wanted = namespaces(after);
    let mut writes = Vec::new();
    for namespace in wanted.difference(&known) {
        let nodes = state.nodes().filter(|node| is_writing(state, node, namespace)).map(|node| node.id);
        writes.push(Write::put(LogWriters::new(namespace.clone(), nodes)).into());
    }
    for unused in state.objects::<LogWriters>().filter(|writers| !wanted.contains(&writers.namespace)) {
        writes.push(Write::<LogWriters>::delete(unused.namespace.clone()).into());
    }
    writes
}

impl Server {
    /// Takes sinks from the nodes that no longer need them. `reports` has what nodes have answered just now.
    pub async fn review_log_writers(&self, reports: &BTreeMap<NodeId, Report>) -> Result<(), ServerError> {
        let state = self.store().load();
        let Some(settings) = state.object::<LogSettings>(&()) else { return Ok(()) };
        for namespace in namespaces(&settings.sinks) {
            let has_sent_all = |node: NodeId| {
                let status_of = |sink: &LogSink| reports.get(&node).and_then(|report| report.sinks.get(&*sink.name));
                let mut sinks = settings.sinks.iter().filter(|sink| sink.namespace == namespace);
                sinks.all(|sink| status_of(sink).is_some_and(|status| status.is_caught_up))
            };
            let stored = state.object::<LogWriters>(&namespace);
            let writers = match stored {
                Some(stored) => reviewed(&state, stored, has_sent_all, Timestamp::now()),
                // An earlier release has given the sink to all nodes, and any of them may have lines for it.
                None => LogWriters::new(namespace.clone(), state.nodes().map(|node| node.id)),
            };
            if stored.is_some_and(|stored| **stored == writers) {
                continue;
            }
            let index = writers.modify_index;
            match Box::pin(self.propose(Write::put(writers).if_index(Some(index)).into())).await {
                // After a conflict with a placement, the next review decides again.
                Ok(_) | Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn namespaces(sinks: &[LogSink]) -> BTreeSet<Text> {
    sinks.iter().filter(|sink| !sink.namespace.is_empty()).map(|sink| sink.namespace.clone()).collect()
}

fn is_writing(state: &State, node: &Node, namespace: &str) -> bool {
    if namespace == REQUESTS_NAMESPACE {
        return node.has_ingress();
    }
    // A node that is cut off may still run the allocations that count as lost.
    let is_away = node.status != NodeStatus::Ready;
    let mut allocations = state.allocations_on_node(node.id);
    allocations.any(|allocation| *allocation.job.key.namespace == *namespace && (is_away || !allocation.is_client_terminal()))
}

fn reviewed(state: &State, stored: &LogWriters, has_sent_all: impl Fn(NodeId) -> bool, now: Timestamp) -> LogWriters {
    let mut writers = stored.clone();
    for (node, writer) in &stored.nodes {
        let Writer::QuietSince(since) = *writer else {
            writers.nodes.insert(*node, Writer::QuietSince(now));
            continue;
        };
        let is_done = now.since(since) >= MIN_QUIET && has_sent_all(*node);
        let is_ready = state.node(*node).map(|node| node.status == NodeStatus::Ready);
        // The archive has no older lines, unless the node was cut off and has gone on writing.
        let has_expired = now.since(since) > RETENTION && is_ready != Some(false);
        if is_done || has_expired {
            writers.nodes.remove(node);
        }
    }
    for node in state.nodes().filter(|node| is_writing(state, node, &stored.namespace)) {
        writers.nodes.insert(node.id, Writer::Active);
    }
    writers
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, fixtures};

    const START: Timestamp = Timestamp(1);

    /// The namespace `default` has a sink, and then gets an allocation on the first of two nodes.
    fn cluster() -> State {
        let mut state = State::default();
        state.add_node(1, START);
        state.add_node(2, START);
        state.must(Write::put(LogWriters::new("default".into(), [])).into());
        assert!(!needs(&state, NodeId(1), "default"));
        let job = state.register(fixtures::job("shop", JobType::Service, 1), START);
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));
        state
    }

    #[test]
    fn a_placement_gives_the_sink_only_to_its_node() {
        let state = cluster();
        assert!(needs(&state, NodeId(1), "default"));
        assert!(!needs(&state, NodeId(2), "default"));
        assert!(needs(&state, NodeId(2), ""), "a sink for all namespaces");
    }

    #[test]
    fn a_node_without_allocations_keeps_the_sink_until_its_lines_are_sent() {
        let state = cluster();
        let quiet = reviewed(&state, &LogWriters::new("default".into(), [NodeId(1), NodeId(2)]), |_| true, START);
        for (passed, has_sent_all, keeps) in
            [(MIN_QUIET / 2, true, true), (RETENTION, false, true), (MIN_QUIET, true, false), (RETENTION * 2, false, false)]
        {
            let writers = reviewed(&state, &quiet, |_| has_sent_all, START + passed);
            assert_eq!(writers.nodes.get(&NodeId(1)), Some(&Writer::Active));
            assert_eq!(writers.nodes.contains_key(&NodeId(2)), keeps, "after {passed:?}");
        }
    }
}
