//! What the state and the scheduler tell clients about a job.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::plan::PlacementMetrics;
use crate::{Allocation, EvalId, Job, Text};
use pannier_util::clock::Timestamp;

/// The condition of a job in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobHealth {
    Stopped,
    /// The job launches other jobs.
    Template,
    /// Instances or a deployment have failed.
    Failed,
    Restarting,
    /// Instances cannot be placed.
    Unplaced,
    /// Instances run, but their checks fail or their nodes do not respond.
    Unhealthy,
    Starting,
    Running,
    Complete,
    /// The next request starts an instance.
    Asleep,
}

impl JobHealth {
    pub fn name(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Template => "template",
            Self::Failed => "failed",
            Self::Restarting => "restarting",
            Self::Unplaced => "unplaced",
            Self::Unhealthy => "unhealthy",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Asleep => "asleep",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// The last deployment failed, and an older version may run beside the new one.
    Deployment {
        version: u64,
        /// The newest older version that was deployed successfully.
        stable: Option<u64>,
        /// The failed version has the same specification as `stable`.
        is_rollback: bool,
    },
    /// `JobProblem::next_try` says whether and when the instances are rescheduled.
    Failed,
    Restarting,
    Unplaced,
    Unhealthy,
    /// The node of the instance does not respond.
    Disconnected,
    /// The instance waits for something, such as a template's data or an image.
    Starting,
}

/// The result of a write that may create an evaluation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registered {
    /// `None` if there is nothing to schedule (periodic and parameterized jobs).
    pub eval_id: Option<EvalId>,
    /// Log index of the change.
    pub index: u64,
    pub job_modify_index: u64,
}

/// The result of a change to a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeploymentChange {
    pub eval_id: Option<EvalId>,
    pub index: u64,
    /// The version that the job was reverted to.
    pub reverted_to: Option<u64>,
}

/// Number of instances of one group by status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupSummary {
    pub queued: u32,
    pub complete: u32,
    pub failed: u32,
    pub running: u32,
    pub starting: u32,
    pub lost: u32,
    pub unknown: u32,
}

/// The text a job was submitted as.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission {
    pub source: Text,
    /// `hcl2` or `json`.
    pub format: Text,
    pub variable_flags: std::collections::BTreeMap<Text, Text>,
    pub variables: Text,
}

#[derive(Clone, Debug)]
pub struct Explanation {
    pub job: Arc<Job>,
    pub groups: Vec<GroupExplanation>,
    /// When the next failed instance is rescheduled, if one waits.
    pub next_attempt: Option<Timestamp>,
}

#[derive(Clone, Debug)]
pub struct GroupExplanation {
    pub name: Text,
    /// The group's `count`. A system job runs one instance per suitable node instead.
    pub count: u32,
    /// Allocations that are not terminal, each with the reason why it runs on its node.
    pub allocations: Vec<(Arc<Allocation>, String)>,
    /// Instances that have no place now.
    pub queued: u32,
    /// Why these instances have no place.
    pub failed: Option<Arc<PlacementMetrics>>,
}

/// How many instances each kind of change affects, as `job plan` shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeCounts {
    pub place: u32,
    pub stop: u32,
    pub in_place: u32,
    pub destructive: u32,
    pub migrate: u32,
    pub ignore: u32,
    pub canary: u32,
    /// Disconnected since this evaluation.
    pub disconnect: u32,
    /// Reconnected, and compared with their replacement.
    pub reconnect: u32,
    pub reschedule_now: u32,
    pub reschedule_later: u32,
    /// Allocations of other jobs that are evicted for these instances.
    pub preemptions: u32,
}
