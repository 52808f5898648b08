//! Marks nodes that miss their heartbeat as disconnected (while one of their allocations may come back) or as down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use tokio::time::Instant;
use tracing::warn;

use crate::controller::{Controller, OnError, RoundError};
use crate::{Server, ServerError, evaluation_of};
use pannier_model::{AllocClientStatus, Allocation, EvalTrigger, Evaluation, JobKey, Node, NodeId, NodeStatus};
use pannier_scheduler::waits_for_nodes;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// Interval of the checks. One second is precise enough for ttls of several seconds.
const TICK: Duration = Duration::from_secs(1);

/// A check that is later than this means that this process was suspended or had no quorum: it may have missed heartbeats.
const SUSPENSION_THRESHOLD: Duration = Duration::from_secs(5);

/// Number of nodes that are marked in parallel.
const CONCURRENCY: usize = 16;

pub(crate) struct DownNodes {
    /// The end of the last round with a quorum.
    checked_at: Instant,
    late_placements: LatePlacements,
}

impl Controller for DownNodes {
    const NAME: &'static str = "down_nodes";
    const ON_ERROR: OnError = OnError::Wait;

    fn new(server: &Server) -> Self {
        extend_deadlines(server);
        Self { checked_at: Instant::now(), late_placements: LatePlacements::default() }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        // Without a quorum no heartbeat is accepted, so none counts as missed.
        if server.raft().staleness() > TICK {
            return Ok(());
        }
        let now = Instant::now();
        let gap = now - self.checked_at;
        if gap > TICK + SUSPENSION_THRESHOLD {
            warn!(seconds = gap.as_secs(), "this server was suspended, or most servers did not answer: nodes get more time to report");
            extend_deadlines(server);
        }
        let expired = server.with_heartbeats(|heartbeats| heartbeats.expired(now));
        stream::iter(expired).for_each_concurrent(CONCURRENCY, |node| mark_unreachable(server, node, now)).await;
        let evaluated = self.evaluate_late_placements(server).await;
        self.checked_at = Instant::now();
        evaluated
    }

    async fn wait(&mut self, _: &Server) {
        tokio::time::sleep(TICK).await;
    }
}

impl DownNodes {
    async fn evaluate_late_placements(&mut self, server: &Server) -> Result<(), RoundError> {
        let evaluations = self.late_placements.evaluations(&server.store().load(), Timestamp::now());
        if !evaluations.is_empty()
            && let Err(error) = server.propose(Command::UpsertEvaluations { evaluations }).await
        {
            self.late_placements = LatePlacements::default();
            return Err(RoundError::new("the allocations of a lost node will be evaluated again later", error));
        }
        Ok(())
    }
}

/// Finds allocations that a plan placed on a node while the node was being marked as down or disconnected. The evaluations created at that
/// moment do not cover them.
#[derive(Default)]
struct LatePlacements {
    /// Nodes that are down or disconnected, and since when. The scheduler places nothing more on them, so one check for each is enough.
    seen: BTreeSet<(NodeId, Timestamp)>,
}

impl LatePlacements {
    fn evaluations(&mut self, state: &State, now: Timestamp) -> Vec<Evaluation> {
        let away = state.nodes().filter(|node| matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected));
        let away: BTreeSet<_> = away.map(|node| (node.id, node.status_updated_at)).collect();
        // Allocations with client status "unknown" were evaluated already and may come back.
        let is_open = |row: &&Arc<Allocation>| !row.is_terminal() && row.client_status != AllocClientStatus::Unknown;
        let fresh = away.difference(&self.seen).flat_map(|(node, _)| state.allocations_on_node(*node).filter(is_open));
        let jobs: BTreeSet<&JobKey> = fresh.map(|row| &row.job.key).collect();
        let evaluations =
            jobs.into_iter().filter_map(|key| state.job(key)).map(|job| evaluation_of(job, EvalTrigger::NodeUpdate, now)).collect();
        self.seen = away;
        evaluations
    }
}

fn extend_deadlines(server: &Server) {
    let state = server.store().load();
    let nodes = state.nodes().filter(|node| node.status != NodeStatus::Down).map(|node| node.id);
    let now = Instant::now();
    server.with_heartbeats(|heartbeats| {
        heartbeats.lead(nodes, now);
        for node in state.nodes().filter(|node| node.is_suspect && !node.is_awaited()) {
            heartbeats.end_failover_grace(node.id);
        }
        for node in state.nodes().filter(|node| node.status == NodeStatus::Ready) {
            heartbeats.allow_own_pace(node, now);
        }
        for (node, left) in disconnected_nodes(&state, Timestamp::now()) {
            heartbeats.wait_until(node, now + left);
        }
    });
}

/// Disconnected nodes, with the time for which one of their allocations may still come back.
fn disconnected_nodes(state: &State, now: Timestamp) -> Vec<(NodeId, Duration)> {
    let away = state.nodes().filter(|node| node.status == NodeStatus::Disconnected);
    away.filter_map(|node| Some((node.id, (node.status_updated_at.min(now) + longest_wait(state, node.id)?).since(now)))).collect()
}

async fn mark_unreachable(server: &Server, node: NodeId, now: Instant) {
    if server.has_heard(node) {
        // The node sent a heartbeat while other nodes were marked.
        return;
    }
    let state = server.store().load();
    let Some(row) = state.node(node) else { return };
    let (status, may_return) = new_status(&state, row);
    warn!(%node, status = status.name(), "node missed its heartbeat");
    match server.record_missed_heartbeat(node, status).await {
        Ok(()) => {
            if let Some(wait) = may_return {
                server.with_heartbeats(|heartbeats| heartbeats.expect_by(node, now + wait));
            }
        }
        Err(ServerError::Rejected(rejection)) => warn!(%node, %rejection, "a node without contact could not be recorded as down"),
        Err(error) => {
            warn!(%node, %error, "a node without contact could not be recorded as down; trying again");
            server.with_heartbeats(|heartbeats| heartbeats.expect_by(node, now));
        }
    }
}

/// The new status of a node that missed its heartbeat, and how long one of its allocations may still come back.
fn new_status(state: &State, node: &Node) -> (NodeStatus, Option<Duration>) {
    // A node that was already disconnected has used up its time.
    let may_return = (node.status != NodeStatus::Disconnected).then(|| longest_wait(state, node.id)).flatten();
    (if may_return.is_some() { NodeStatus::Disconnected } else { NodeStatus::Down }, may_return)
}

/// The longest `lost_after` of the allocations that run, or may still run, on the node.
fn longest_wait(state: &State, node: NodeId) -> Option<Duration> {
    let wait = |row: &Arc<Allocation>| {
        let group = state.specification(&row.job)?.group(&row.group)?;
        let may_run = match row.client_status {
            AllocClientStatus::Running | AllocClientStatus::Unknown => true,
            // The node may have started it without a report, and this group must not run twice.
            AllocClientStatus::Pending => waits_for_nodes(group),
            AllocClientStatus::Complete | AllocClientStatus::Failed | AllocClientStatus::Lost => false,
        };
        if may_run || row.is_retrying() { group.disconnect.lost_after } else { None }
    };
    state.allocations_on_node(node).filter_map(wait).max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, fixtures};

    #[test]
    fn what_was_placed_on_a_lost_node_is_looked_at_once() {
        let (mut state, at) = (State::default(), Timestamp(1));
        let node = NodeId(1);
        state.add_node(1, at);
        let job = state.register(fixtures::job("late", JobType::Service, 1), at);
        state.execute(fixtures::placing(&job, node, 0, 1, 7));
        let mut late_placements = LatePlacements::default();
        assert_eq!(late_placements.evaluations(&state, at), []);
        state.must(Command::SetNodeStatus {
            node,
            status: NodeStatus::Down,
            description: "".into(),
            evaluations: Vec::new(),
            at,
            event: None,
        });
        let found = late_placements.evaluations(&state, at);
        assert_eq!(found.iter().map(|evaluation| &evaluation.job).collect::<Vec<_>>(), [&job.key]);
        assert_eq!(late_placements.evaluations(&state, at), []);
    }

    #[test]
    fn work_that_must_not_run_twice_is_waited_for_before_its_first_report() {
        for (attempts, expected) in [(0, NodeStatus::Disconnected), (1, NodeStatus::Down)] {
            let mut state = State::default();
            state.add_node(1, Timestamp(1));
            let mut job = fixtures::job("once", JobType::Batch, 1);
            job.groups[0].disconnect.lost_after = Some(Duration::from_secs(60));
            job.groups[0].reschedule.attempts = attempts;
            let job = state.register(job, Timestamp(1));
            state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 7));
            assert_eq!(new_status(&state, state.node(NodeId(1)).unwrap()).0, expected);
        }
    }

    #[test]
    fn who_is_down_and_who_may_come_back() {
        use AllocClientStatus::{Complete, Failed, Lost, Running, Unknown};
        use NodeStatus::{Disconnected, Down, Initializing, Ready};
        // Status of the node; client status and `lost_after` (in seconds) of its allocations; expected status, and for how long the node
        // may come back.
        type Case<'a> = (NodeStatus, &'a [(AllocClientStatus, Option<u64>)], NodeStatus, Option<u64>);
        let cases: [Case<'_>; 12] = [
            (Ready, &[], Down, None),
            (Initializing, &[], Down, None),
            (Ready, &[(Running, None)], Down, None),
            (Ready, &[(Running, Some(60))], Disconnected, Some(60)),
            (Ready, &[(Running, Some(60)), (Running, None)], Disconnected, Some(60)),
            (Ready, &[(Running, Some(60)), (Running, Some(300))], Disconnected, Some(300)),
            (Ready, &[(Unknown, Some(60))], Disconnected, Some(60)),
            (Ready, &[(Complete, Some(60))], Down, None),
            (Ready, &[(Failed, Some(60)), (Lost, Some(90))], Down, None),
            (Ready, &[(Complete, Some(600)), (Running, Some(60))], Disconnected, Some(60)),
            (Disconnected, &[(Unknown, Some(60))], Down, None),
            (Disconnected, &[], Down, None),
        ];
        for (before, instances, status, seconds) in cases {
            let (mut state, at) = (State::default(), Timestamp(1));
            let node = NodeId(1);
            state.add_node(1, at);
            for (number, (client_status, lost_after)) in (0u32..).zip(instances) {
                let mut job = fixtures::job(&format!("job-{number}"), JobType::Service, 1);
                job.groups[0].disconnect.lost_after = lost_after.map(Duration::from_secs);
                let job = state.register(job, at);
                state.execute(fixtures::placing(&job, node, 0, 1, 7 + u128::from(number)));
                let id = state.allocations_of_job(&job.key).next().unwrap().id;
                state.report(id, *client_status, at);
            }
            state.must(Command::SetNodeStatus { node, status: before, description: "".into(), evaluations: Vec::new(), at, event: None });
            let is_waited_for = before == Disconnected && instances.iter().any(|(status, _)| *status == Unknown);
            let left = disconnected_nodes(&state, at + Duration::from_secs(50)).first().map(|(_, left)| *left);
            assert_eq!(left, is_waited_for.then_some(Duration::from_secs(10)), "under a new leader, too");
            let found = new_status(&state, state.node(node).unwrap());
            assert_eq!(found, (status, seconds.map(Duration::from_secs)), "{before:?} {instances:?}");
        }
    }
}
