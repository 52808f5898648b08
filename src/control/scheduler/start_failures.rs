//! Keeps a node that cannot start some work from using up the queue.
//!
//! While a suitable node has not failed its last start of the work, a failed start is repeated on such a node, and a node with three
//! failed starts in a row gets none of the work for ten minutes.
//!
//! A start has failed if the allocation failed before any of its tasks ran. The same work is a group in one version of a periodic or
//! parameterized job, the runs of a batch with the same image and resources, or single runs with the same image and program. Each batch and
//! each retry begins anew. Jobs with steps, `same_node`, distinct nodes, required neighbours or managed volumes are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::group_placement::footprint;
use crate::queue::can_use_any_room;
use crate::{Scheduler, StateView};
use pannier_model::start_failure::FailedStarts;
use pannier_model::{AllocId, Allocation, Job, NodeId, StopReason, TaskGroup, Text};
use pannier_util::clock::Timestamp;

/// The failure may be the run's own, such as a misspelt program. So only this many failed starts of an instance are repeated.
/// That uses none of the run's retries, but counts as an attempt.
const MAX_REPEATS: u32 = 2;

/// The nodes that a group must not use.
#[derive(Debug, Default)]
pub struct AvoidedNodes {
    pub nodes: BTreeSet<NodeId>,
    /// When the first of them may be used again.
    pub until: Option<Timestamp>,
}

impl Scheduler {
    pub(crate) fn avoided_nodes(&mut self, view: &dyn StateView, job: &Job, group: &TaskGroup, now: Timestamp) -> AvoidedNodes {
        let mut failed = failed_starts(view, job, group).unwrap_or_default();
        if failed.is_empty() || !self.has_other_node(view, job, group, |node| failed.contains_key(&node), now) {
            return AvoidedNodes::default();
        }
        // Only runs that have all their repetitions left try whether a node was repaired.
        if has_failed_start(view, job, group) {
            return AvoidedNodes { nodes: failed.into_keys().collect(), until: None };
        }
        failed.retain(|_, starts| starts.paused_until(now).is_some());
        let until = failed.values().filter_map(|starts| starts.paused_until(now)).min();
        AvoidedNodes { nodes: failed.into_keys().collect(), until }
    }

    /// The failed allocations that are replaced at once, and without an attempt of their `reschedule` policy.
    pub(crate) fn repeated_starts(
        &mut self,
        view: &dyn StateView,
        job: &Job,
        allocations: &[Arc<Allocation>],
        now: Timestamp,
    ) -> BTreeSet<AllocId> {
        let failed = || allocations.iter().filter(|row| row.job.modify_index == job.job_modify_index && row.failed_start().is_some());
        let mut counts: BTreeMap<(&Text, u32), u32> = BTreeMap::new();
        for row in failed() {
            *counts.entry((&row.group, row.index)).or_default() += 1;
        }
        let mut repeated = BTreeSet::new();
        for row in failed().filter(|row| row.history.next.is_none() && counts[&(&row.group, row.index)] <= MAX_REPEATS) {
            let Some(group) = job.group(&row.group) else { continue };
            let Some(of_work) = failed_starts(view, job, group) else { continue };
            let is_repeated = if row.is_server_terminal() {
                // An earlier decision has stopped it, and the repetition waits for room.
                StopReason::of(row) == Some(StopReason::Rescheduled)
            } else {
                self.has_other_node(view, job, group, |node| node == row.node_id || of_work.contains_key(&node), now)
            };
            if is_repeated {
                repeated.insert(row.id);
            }
        }
        repeated
    }

    /// Whether a node that has not failed can take an instance, now or when the runs there have ended.
    fn has_other_node(
        &mut self,
        view: &dyn StateView,
        job: &Job,
        group: &TaskGroup,
        has_failed: impl Fn(NodeId) -> bool,
        now: Timestamp,
    ) -> bool {
        if job.same_node || !can_use_any_room(view, job, group) {
            return false;
        }
        let profile = self.profile(view, job, group);
        let wanted = footprint(group, &profile);
        let Self { fleet, reservations, .. } = self;
        let fleet = &*fleet;
        let mut others = fleet.placeable().filter(|ord| !has_failed(fleet.node(*ord).id) && profile.allows(fleet, *ord, None));
        others.any(|ord| reservations.will_have_room(view, fleet, ord, &wanted, now))
    }
}

/// Whether a start of this very run has failed.
pub fn has_failed_start(view: &dyn StateView, job: &Job, group: &TaskGroup) -> bool {
    view.allocations_of_job(&job.key).iter().any(|row| row.group == group.name && row.failed_start().is_some())
}

/// `None` if the rule does not apply to the job.
fn failed_starts(view: &dyn StateView, job: &Job, group: &TaskGroup) -> Option<BTreeMap<NodeId, FailedStarts>> {
    view.work_of(job, &group.name).map(|work| view.failed_starts(&work))
}
