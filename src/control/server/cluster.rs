//! Operations on nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::{DrainNode, NodeChange, Server, ServerError, evaluation_of};
use pannier_model::fleet::Hold;
use pannier_model::node::{DrainRecord, DrainStatus, DrainStrategy, NodeEvent, NodeEventKind};
use pannier_model::{Eligibility, EvalTrigger, Evaluation, JobKey, JobType, Node, NodeId, NodeStatus};
use pannier_model::{Job, JobStatus};
use pannier_state::{Command, JobFeature, State};
use pannier_util::clock::Timestamp;

impl Server {
    /// Registers a node. `Ok` means that it is durable. It is `false` if fields were left out because an older server does not know them.
    pub(super) async fn register_node(&self, node: Node) -> Result<bool, ServerError> {
        // A standalone agent has no other node that could take the traffic, so frequent heartbeats would be wasted.
        let mut node = Node { follows_heartbeat_interval: node.follows_heartbeat_interval && !self.raft().is_standalone(), ..node };
        let now = Timestamp::now();
        let state = self.store().load();
        state.security().sites.label(&mut node);
        // A node whose heartbeat deadline has passed may be about to be marked as down.
        let differs = !self.with_heartbeats(|heartbeats| heartbeats.expects(node.id))
            || state.node(node.id).is_none_or(|known| known.status != NodeStatus::Ready || !known.same_registration(&node));
        let evaluations = if differs { evaluations_for_node(&state, node.id, EvalTrigger::NodeUpdate, now) } else { Vec::new() };
        let (id, known) = (node.id, jobs_of(&evaluations));
        // An unchanged registration would leave the node as it is.
        if state.node(id).is_some_and(|known| known.is_awaited()) {
            let (status, description) = (NodeStatus::Ready, "".into());
            self.propose(Command::SetNodeStatus { node: id, status, description, evaluations: Vec::new(), at: now, event: None }).await?;
        }
        let node = Node { events: vec![NodeEvent { kind: NodeEventKind::Registered, at: now, index: 0 }], ..node };
        self.propose(Command::RegisterNode { node: Box::new(node.clone()), evaluations, at: now }).await?;
        if differs {
            self.evaluate_late(id, &known, 0, EvalTrigger::NodeUpdate, now).await?;
        }
        Ok(self.store().load().node(id).is_some_and(|row| row.same_registration(&node)))
    }

    pub(super) async fn record_missed_heartbeat(&self, node: NodeId, status: NodeStatus) -> Result<(), ServerError> {
        let now = Timestamp::now();
        let state = self.store().load();
        let evaluations = evaluations_for_node(&state, node, EvalTrigger::NodeUpdate, now);
        let is_awaited = state.node(node).is_some_and(|node| node.is_awaited());
        let description = if is_awaited { crate::recovery::describe_awaited(&state, node) } else { "node heartbeat missed" };
        let (description, event) = (description.into(), Some(NodeEventKind::HeartbeatMissed));
        self.propose(Command::SetNodeStatus { node, status, description, evaluations, at: now, event }).await?;
        Ok(())
    }

    /// Evaluates every job that runs on the node, and all system jobs, which could.
    pub async fn evaluate_node(&self, node: NodeId) -> Result<NodeChange, ServerError> {
        let now = Timestamp::now();
        self.with_node_evaluations(node, EvalTrigger::NodeUpdate, now, |evaluations| Command::UpsertEvaluations { evaluations }).await
    }

    pub async fn set_node_eligibility(&self, node: NodeId, eligible: bool) -> Result<NodeChange, ServerError> {
        let now = Timestamp::now();
        let (eligibility, event) = match eligible {
            true => (Eligibility::Eligible, NodeEventKind::Eligible),
            false => (Eligibility::Ineligible, NodeEventKind::Ineligible),
        };
        if eligible && self.store().load().is_retired(node) {
            let problem = format!("the node is retired; `pannier node site -set SITE {}` brings it back into use", node.short());
            return Err(ServerError::Invalid(vec![problem]));
        }
        if eligible && self.store().load().node(node).is_some_and(|row| row.drain.is_some()) {
            return Err(ServerError::Invalid(vec![
                "can not set node's scheduling eligibility to eligible while it is draining".to_owned(),
            ]));
        }
        let command = move |evaluations| Command::SetNodeEligibility { node, eligibility, evaluations, at: now, event: Some(event) };
        self.with_node_evaluations(node, EvalTrigger::NodeUpdate, now, command).await
    }

    /// `None` ends the hold.
    pub async fn hold_node(&self, node: NodeId, mut hold: Option<Hold>) -> Result<NodeChange, ServerError> {
        if let Some(hold) = &mut hold {
            let state = self.store().load();
            let extended = state.node(node).and_then(|node| node.hold_at(Timestamp::now()));
            hold.start_index = extended.map_or(Some(state.index()), |earlier| earlier.start_index);
        }
        let command = move |evaluations| Command::SetNodeHold { node, hold: hold.map(Box::new), evaluations };
        self.with_node_evaluations(node, EvalTrigger::NodeUpdate, Timestamp::now(), command).await
    }

    /// Starts, changes or ends a drain.
    pub async fn drain_node(&self, request: DrainNode) -> Result<NodeChange, ServerError> {
        let DrainNode { id: node, drain, mark_eligible, cancel_meta, accessor } = request;
        let now = Timestamp::now();
        let strategy = drain.map(|request| DrainStrategy {
            started_at: now,
            force_at: request.deadline.map(|deadline| now + deadline),
            ignore_system_jobs: request.ignore_system_jobs,
            meta: request.meta,
        });
        let state = self.store().load();
        let current = state.node(node);
        let eligibility = match &strategy {
            Some(_) => Eligibility::Ineligible,
            None if mark_eligible => Eligibility::Eligible,
            None => current.map_or(Eligibility::Ineligible, |row| row.eligibility),
        };
        let event = match &strategy {
            Some(_) => NodeEventKind::DrainStarted,
            None if current.is_some_and(|row| row.drain.is_some()) => NodeEventKind::DrainStopped,
            None => NodeEventKind::Eligible,
        };
        let replaced = current.and_then(|row| row.ended_drain(DrainStatus::Cancelled, now));
        let record = match &strategy {
            Some(strategy) => Some(DrainRecord { started_at: replaced.map_or(now, |record| record.started_at), ..strategy.record() }),
            None if cancel_meta.is_empty() => replaced,
            None => replaced.map(|record| DrainRecord { meta: cancel_meta, ..record }),
        };
        let record = record.map(|record| Box::new(DrainRecord { accessor, ..record }));
        let command = move |evaluations| Command::SetNodeDrain {
            node,
            drain: strategy,
            eligibility,
            evaluations,
            at: now,
            event: Some(event),
            record,
        };
        self.with_node_evaluations(node, EvalTrigger::NodeDrain, now, command).await
    }

    /// Removes a node from the state immediately.
    pub async fn purge_node(&self, node: NodeId) -> Result<NodeChange, ServerError> {
        if let Some(before) = self.purged_before() {
            return Ok(before);
        }
        let now = Timestamp::now();
        self.with_node_evaluations(node, EvalTrigger::NodeUpdate, now, |evaluations| Command::PurgeNode { node, evaluations, at: now })
            .await
    }

    async fn with_node_evaluations(
        &self,
        node: NodeId,
        trigger: EvalTrigger,
        now: Timestamp,
        command: impl FnOnce(Vec<Evaluation>) -> Command,
    ) -> Result<NodeChange, ServerError> {
        let state = self.store().load();
        if state.node(node).is_none() {
            return Err(ServerError::NotFound("node not found".into()));
        }
        let evaluations = evaluations_for_node(&state, node, trigger, now);
        let (eval_ids, known) = (evaluations.iter().map(|evaluation| evaluation.id).collect(), jobs_of(&evaluations));
        let reply = self.propose(command(evaluations)).await?;
        self.evaluate_late(node, &known, reply.index, trigger, now).await?;
        Ok(NodeChange { eval_ids, index: reply.index })
    }

    /// Creates the evaluations that a change of a node missed, because its evaluations were computed from an older state. These are for
    /// system jobs that were scheduled without the node, and for instances that the change (at `index`) ended on it.
    async fn evaluate_late(
        &self,
        node: NodeId,
        known: &BTreeSet<JobKey>,
        index: u64,
        trigger: EvalTrigger,
        now: Timestamp,
    ) -> Result<(), ServerError> {
        let state = self.store().load();
        let mut late = evaluations_for_node(&state, node, trigger, now);
        if index > 0 {
            let ended: BTreeSet<&JobKey> = state.allocations_changed_on_node(node, index - 1).map(|row| &row.job.key).collect();
            let missing = ended.into_iter().filter(|key| late.iter().all(|evaluation| evaluation.job != **key));
            let missing: Vec<Evaluation> = missing
                .filter_map(|key| state.job(key))
                .map(|job| Evaluation { node_id: Some(node), ..evaluation_of(job, trigger, now) })
                .collect();
            late.extend(missing);
        }
        late.retain(|evaluation| !known.contains(&evaluation.job) && !state.job(&evaluation.job).is_some_and(|job| is_finished_run(job)));
        if !late.is_empty() {
            self.propose(Command::UpsertEvaluations { evaluations: late }).await?;
        }
        Ok(())
    }
}

fn jobs_of(evaluations: &[Evaluation]) -> BTreeSet<JobKey> {
    evaluations.iter().map(|evaluation| evaluation.job.clone()).collect()
}

/// A run belongs to its time. An evaluation would start it on the nodes that were away then.
fn is_finished_run(job: &Job) -> bool {
    job.job_type == JobType::SysBatch && job.parent_id.is_some() && job.status == JobStatus::Dead && !job.stop
}

/// One evaluation for each job with an allocation on the node, and for each system job.
fn evaluations_for_node(state: &State, node: NodeId, trigger: EvalTrigger, now: Timestamp) -> Vec<Evaluation> {
    let mut evaluations: BTreeMap<JobKey, Evaluation> = BTreeMap::new();
    // Allocations that are being stopped count too. If the node dies in the meantime, nothing else reports their end.
    let here = state
        .allocations_on_node(node)
        .filter(|row| row.occupies())
        .filter_map(|row| state.job(&row.job.key).or_else(|| state.specification(&row.job)));
    let everywhere = state.jobs_with(JobFeature::NonBatchType).filter(|job| {
        matches!(job.job_type, JobType::System | JobType::SysBatch) && !job.stop && !job.is_template() && !is_finished_run(job)
    });
    for job in here.chain(everywhere) {
        evaluations.entry(job.key.clone()).or_insert_with(|| Evaluation { node_id: Some(node), ..evaluation_of(job, trigger, now) });
    }
    evaluations.into_values().collect()
}
