//! Continues a stable version after a deployment for late nodes has failed. The nodes that it has not reached get another one.
//!
//! The version may fail there, too. So the instances that it has reached have to work first, and each node that goes back doubles the pause.
//!
//! After `deployment fail`, the remaining nodes get the version only when the job file is run again. Without `auto_revert`, failed nodes
//! stay on the new version. If a stage has more of them than `max_failures`, they all count towards `max_parallel`, which can block a node
//! that returns later.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::budget::Judge;
use crate::node_reverts;
use crate::staging::place_of;
use crate::view::StateView;
use crate::{deployment, downloads};
use pannier_model::{Allocation, Deployment, DeploymentStatus, Job, NodeId, StopReason};
use pannier_util::clock::Timestamp;

/// No evaluation follows the recovery of an instance, so the scheduler looks at this interval.
pub const RECHECK: Duration = Duration::from_secs(60);

/// How long an instance has to run. A task that keeps crashing works for a moment after each start.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

const FIRST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_secs(24 * 3600);

/// The shortest pause while the version is unhealthy on other nodes. The next deployment may only wait for them, and fail again.
const UNHEALTHY_PAUSE: Duration = Duration::from_secs(3600);

/// A failed deployment of a stable version that has left nodes behind.
pub struct HaltedUpdate<'a> {
    view: &'a dyn StateView,
    job: &'a Job,
    failed: &'a Deployment,
    /// The job's allocations on the nodes that take work.
    allocations: Vec<&'a Allocation>,
    /// The nodes that have gone back from this version. They do not get it again.
    reverted: BTreeSet<NodeId>,
    now: Timestamp,
}

impl<'a> HaltedUpdate<'a> {
    /// `latest` is the deployment of the newest version. One that a user has failed never goes on.
    pub fn of(view: &'a dyn StateView, job: &'a Job, latest: &'a Deployment, all: &'a [Arc<Allocation>], now: Timestamp) -> Option<Self> {
        let is_late = deployment::is_for_late_nodes(job) || (job.stable && latest.progress.is_some());
        let has_failed = latest.status == DeploymentStatus::Failed && !latest.is_failed_by_user();
        if !is_late || !has_failed || downloads::retry_at(job, latest).is_some() {
            return None;
        }
        let mut reverts = node_reverts::find(view, job, all, &BTreeSet::new(), now);
        reverts.retain(|_, revert| revert.failed.version == job.version);
        let reverted: BTreeSet<NodeId> = reverts.into_keys().collect();
        let mut allocations: Vec<&Allocation> = all.iter().map(|row| &**row).collect();
        allocations.retain(|row| node_reverts::is_placeable(view, row.node_id));
        let is_unfinished = allocations.iter().any(|row| row.is_current() && row.job != latest.job && !reverted.contains(&row.node_id));
        is_unfinished.then_some(Self { view, job, failed: latest, allocations, reverted, now })
    }

    pub fn may_continue(&self) -> bool {
        let judge = Judge::new(self.view, self.job, self.now);
        self.now.waited_since(self.failed.modify_time) >= self.pause(&judge) && self.has_recovered(&judge)
    }

    fn pause(&self, judge: &Judge<'_>) -> Duration {
        let doublings = u32::try_from(self.reverted.len().saturating_sub(1)).unwrap_or(u32::MAX);
        let pause = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(doublings)).min(LONGEST_PAUSE);
        let mut updated = self.allocations.iter().filter(|row| row.is_current() && row.job == self.failed.job);
        if updated.any(|row| judge.health(row).verdict.failure().is_some()) { pause.max(UNHEALTHY_PAUSE) } else { pause }
    }

    /// Whether each instance that the deployment has reached works: in the newest version, or in the one to which its node has gone back.
    fn has_recovered(&self, judge: &Judge<'_>) -> bool {
        let works = |row: &Allocation| {
            let has_lasted = self.now.waited_since(row.last_start()) >= RECOVERY_TIME;
            row.is_finished_work() || (row.is_current() && has_lasted && judge.health(row).is_healthy())
        };
        let updated = self.allocations.iter().filter(|row| row.job == self.failed.job && works(row));
        let filled: BTreeSet<_> = updated.map(|row| place_of(self.job, row)).collect();
        let is_restored = |node: NodeId| {
            let mut instances = self.allocations.iter().filter(|row| row.node_id == node && row.is_current()).peekable();
            self.reverted.contains(&node) && instances.peek().is_some() && instances.all(|row| works(row))
        };
        let mut reached = self.allocations.iter().filter(|row| self.has_reached(row));
        reached.all(|row| filled.contains(&place_of(self.job, row)) || is_restored(row.node_id))
    }

    fn has_reached(&self, row: &Allocation) -> bool {
        let since = self.failed.create_index;
        let is_wanted = self.job.group(&row.group).is_some_and(|group| row.index < group.count);
        let was_stopped = StopReason::of(row) == Some(StopReason::Updated) && row.alloc_modify_index >= since;
        let is_own_step = self.job.is_step_per_node(&row.group) && row.job == self.failed.job && row.create_index >= since;
        is_wanted && (row.deployment == Some(self.failed.id) || was_stopped || is_own_step)
    }
}
