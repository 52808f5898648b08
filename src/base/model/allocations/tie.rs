//! An instance that can run nowhere else is *tied* to its node. The node starts it without the servers, and keeps trying after failures.
//!
//! The servers mark the copy of the allocation that they send to the node. The mark is its `desired_description`, because a new field would
//! keep earlier releases from reading the node's journal when an upgrade is rolled back.
//!
//! Groups that `same_node` keeps together are pinned together. A node that is down or disconnected does not count for its site or hostname
//! until it returns, unless the group has a volume with a standby.

use crate::policy::{RestartMode, RestartPolicy};
use crate::{AllocClientStatus, Allocation, Job, JobType, TaskGroup, TaskRunState, TaskState};

/// The stored form of the mark. It never changes.
const MARK: &str = "alloc is tied to its node";

impl Allocation {
    pub fn mark_tied(&mut self) {
        debug_assert!(!self.is_server_terminal(), "the mark would replace the reason for the stop");
        self.desired_description = MARK.into();
    }

    /// Only the copies on nodes have the mark.
    pub fn is_marked_tied(&self) -> bool {
        *self.desired_description == *MARK
    }

    /// Whether it has failed, and its node keeps trying. It still holds its resources.
    pub fn is_retrying(&self) -> bool {
        matches!(self.client_status, AllocClientStatus::Pending | AllocClientStatus::Running)
            && self.task_states.values().any(TaskState::is_retrying)
    }

    /// Whether it has failed, regardless of whether its node keeps trying.
    pub fn has_failed(&self) -> bool {
        self.client_status == AllocClientStatus::Failed || self.is_retrying()
    }
}

impl TaskState {
    /// Whether it is tried beyond its restart policy, and has not recovered yet.
    pub fn is_retrying(&self) -> bool {
        self.failed && self.state != TaskRunState::Dead
    }
}

impl TaskGroup {
    /// The key in `meta` that is `true` if the file of a system job says `mode = "fail"`. The stored policy equals the default.
    pub const GIVES_UP_KEY: &'static str = "pannier_gives_up";
}

impl Job {
    /// Whether a tied instance of this group is tried for ever. That is the default, so any limit of the job's own turns it off.
    pub fn keeps_trying(&self, group: &TaskGroup) -> bool {
        let reschedule = &group.reschedule;
        let is_unlimited = match self.job_type {
            JobType::Service => reschedule.unlimited && reschedule.on_exit_codes.is_empty(),
            JobType::System => group.meta.get(TaskGroup::GIVES_UP_KEY).is_none_or(|value| &**value != "true"),
            JobType::Batch | JobType::SysBatch => false,
        };
        let mut policies = group.tasks.iter().map(|task| task.restart.as_ref().unwrap_or(&group.restart));
        is_unlimited && !policies.any(|policy| has_own_limit(policy, self.job_type))
    }
}

/// A policy sets its own limit with `on_exit_codes`, or in the mode `fail` with other `attempts` or another `interval` than the default.
fn has_own_limit(policy: &RestartPolicy, job_type: JobType) -> bool {
    let default = RestartPolicy::default_for(job_type);
    let has_own_attempts = policy.attempts != default.attempts || policy.interval != default.interval;
    (policy.mode == RestartMode::Fail && has_own_attempts) || !policy.on_exit_codes.is_empty()
}
