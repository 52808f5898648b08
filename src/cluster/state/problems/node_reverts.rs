//! The nodes that have gone back to their last healthy version of a job.

use std::collections::{BTreeMap, BTreeSet};

use crate::State;
use pannier_model::fleet::StageState;
use pannier_model::node_revert::{NodeHistory, NodeRevert, describe_reverts};
use pannier_model::{AllocId, Allocation, Job, JobType, NodeId, NodeStatus, event_kind};

impl State {
    /// The nodes that have gone back from this version.
    pub fn reverted_nodes(&self, job: &Job) -> BTreeMap<NodeId, NodeRevert> {
        if !job.reverts_nodes() || !self.allocations_of_job(&job.key).any(|allocation| allocation.is_reverted()) {
            return BTreeMap::new();
        }
        let versions = self.job_versions(&job.key);
        let mut reverts = BTreeMap::new();
        for (node, history) in NodeHistory::by_node(&versions, self.allocations_of_job(&job.key)) {
            let Some(revert) = history.revert(&BTreeSet::new()) else { continue };
            if revert.failed.version == job.version && self.node(node).is_some() {
                reverts.insert(node, revert);
            }
        }
        reverts
    }

    pub fn has_reverted_nodes(&self, job: &Job) -> bool {
        !self.reverted_nodes(job).is_empty()
    }

    /// A retry is a new version. It would begin all stages of a release again, so it waits while that makes progress.
    pub fn can_retry_reverted_nodes(&self, job: &Job) -> bool {
        let active = self.latest_deployment(&job.key).filter(|latest| latest.status.is_active());
        let goes_on = active.and_then(|latest| latest.progress).is_some_and(|progress| progress.state != StageState::WaitingForNodes);
        (job.stable || !goes_on) && self.has_reverted_nodes(job)
    }

    pub fn describe_reverted_nodes(&self, job: &Job) -> Option<String> {
        let reverts = self.reverted_nodes(job);
        let nodes = describe_reverts(&reverts, |id| self.node(id).cloned(), |revert| self.revert_detail(revert))?;
        let cause = reverts.iter().find_map(|(node, revert)| self.revert_cause(*node, revert));
        Some(cause.map_or_else(|| nodes.clone(), |cause| format!("{nodes}: {cause}")))
    }

    /// Why the node has gone back, such as `till: it ended with exit code 1`.
    pub fn revert_cause(&self, node: NodeId, revert: &NodeRevert) -> Option<String> {
        let failed = revert.failed.reference();
        let mut reverted = self.allocations_on_node(node).filter(|row| row.job == failed && row.is_reverted());
        reverted.find_map(|row| Some(format!("{}: {}", row.group, self.failure_cause(row)?)))
    }

    /// What the node has reported about an instance that has failed. The exit after a stop is not the cause of that stop.
    pub fn failure_cause(&self, allocation: &Allocation) -> Option<String> {
        let job = self.specification(&allocation.job).map(|job| &**job);
        allocation.task_states.values().find_map(|task| {
            let stop = task.events.iter().rposition(|event| *event.kind == *event_kind::KILLING);
            let end = stop.filter(|_| allocation.is_server_terminal()).unwrap_or(task.events.len());
            crate::condition::last_failure(&task.events[..end], job)
        })
    }

    /// For a Compose project, it speaks of releases.
    pub fn revert_detail(&self, revert: &NodeRevert) -> String {
        let key = &revert.failed.key;
        let failed = self.version_name(key, revert.failed.version);
        let restored = self.content_name(key, revert.restored.version);
        revert.detail_with_names(&failed.to_string(), &restored.to_string())
    }

    /// The allocations that tell to which version a node goes back.
    pub fn evidence_for_reverts(&self) -> BTreeSet<AllocId> {
        let mut evidence = BTreeSet::new();
        for job in self.jobs().filter(|job| !job.stop && job.reverts_nodes()) {
            let versions = self.job_versions(&job.key);
            let places = self.allocations_of_job(&job.key).filter(|allocation| allocation.is_current() || allocation.is_reverted());
            let used_nodes: BTreeSet<NodeId> = places.map(|allocation| allocation.node_id).collect();
            for (node, history) in NodeHistory::by_node(&versions, self.allocations_of_job(&job.key)) {
                if job.job_type == JobType::Service && !used_nodes.contains(&node) {
                    continue;
                }
                // The evidence must not keep a dead node from being collected.
                let has_work = || self.allocations_on_node(node).any(|allocation| allocation.occupies());
                if self.node(node).is_some_and(|node| node.status != NodeStatus::Down || has_work()) {
                    evidence.extend(history.evidence());
                }
            }
        }
        evidence
    }
}
