//! The restart of a job's instances, which the leader carries out. Each job has its latest one for each [`Cause`].

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::verdict::Failure;
use crate::{AllocId, Allocation, Job, JobKey, JobType, NodeId, Text};
use pannier_util::clock::Timestamp;

/// The format level that added stored restarts.
pub const SINCE: u32 = 17;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Restart {
    pub job: JobKey,
    pub cause: Cause,
    pub options: RestartOptions,
    pub status: RestartStatus,
    /// Empty for [`Cause::Template`].
    pub instances: Vec<RestartedInstance>,
    /// `None` while it only waits for instances that are starting.
    pub wait: Option<Wait>,
    /// The stages up to this position need no more approval or observation.
    pub approved_stage: u32,
    /// A user has let it pass over the windows.
    pub skips_windows: bool,
    /// The instances whose failure a user has accepted.
    pub tolerated: Vec<Slot>,
    /// When the last batch has ended. `None` if the next one needs no pause.
    pub batch_ended_at: Option<Timestamp>,
    /// It tells a restart from a later one of the same job.
    pub started_at: Timestamp,
    pub updated_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    Request,
    /// The nodes know which instances have a changed template. A restart for new addresses is stored only from its first [`Wait`] on.
    Template,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartOptions {
    /// Empty: all groups.
    pub groups: Vec<Text>,
    /// Empty: all running tasks.
    pub tasks: Vec<Text>,
    /// Tasks that have ended run again, too.
    pub all_tasks: bool,
    /// Other allocations replace the instances.
    pub reschedules: bool,
    pub no_shutdown_delay: bool,
    pub batch_size: BatchSize,
    pub batch_wait: Duration,
    /// A user confirms each further batch.
    pub asks: bool,
    /// All instances restart at once, despite failures, holds, stages and windows.
    pub is_forced: bool,
    /// The groups restart one after the other, in the order of `groups`. See also [`Restart::is_unobserved`].
    pub in_order: bool,
    /// Replaces the `kill_timeout` of the tasks for this restart.
    #[serde(default)]
    pub kill_timeout: Option<Duration>,
    /// Empty: all nodes. No hold, stage or window delays a restart on named nodes.
    #[serde(default)]
    pub nodes: Vec<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchSize {
    Count(u32),
    Percent(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartStatus {
    Running,
    Complete,
    Cancelled,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartedInstance {
    pub alloc: AllocId,
    pub slot: Slot,
    pub phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    Waiting,
    /// `start` is a checksum of the tasks' starts before the order.
    Ordered {
        at: Timestamp,
        start: Option<i64>,
    },
    /// The instance or its replacement is healthy.
    Done,
    /// The instance has been replaced for another reason, or is no longer wanted.
    Skipped,
    /// A user has let the restart go on without this instance.
    Failed,
}

/// What an instance has in common with its replacements.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Slot {
    pub group: Text,
    pub index: u32,
    /// Set if the job has an instance on each node.
    pub node: Option<NodeId>,
}

/// Why a restart does not go on. Each text continues a sentence about the restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Wait {
    #[error("has halted at allocation {}: {failure}", alloc.short())]
    Failure { alloc: AllocId, failure: Failure },
    #[error("waits until group {group:?} has all its instances again")]
    Vacancy { group: Text },
    #[error("waits for the approval of stage {stage:?}")]
    Approval { position: u32, stage: Text },
    /// `position` is that of the stage which waits.
    #[error("observes stage {stage:?} until {until}")]
    Observation { position: u32, stage: Text, until: Timestamp },
    #[error("waits for a node of stage {stage:?} that can try it first")]
    Pilot { position: u32, stage: Text },
    /// `opens_at` is `None` if the node has no known time zone.
    #[error("waits for the next window of node {node}")]
    Window { node: Text, opens_at: Option<Timestamp> },
    #[error("waits for the end of the hold on node {node}")]
    Hold { node: Text, until: Timestamp },
    #[error("waits for node {node}, which does not answer")]
    Node { node: Text },
    #[error("waits for the confirmation of its next batch")]
    Confirmation,
}

impl Restart {
    pub fn new(job: JobKey, cause: Cause, started_at: Timestamp) -> Self {
        Self {
            job,
            cause,
            options: RestartOptions::default(),
            status: RestartStatus::Running,
            instances: Vec::new(),
            wait: None,
            approved_stage: 0,
            skips_windows: false,
            tolerated: Vec::new(),
            batch_ended_at: None,
            started_at,
            updated_at: started_at,
            create_index: 0,
            modify_index: 0,
        }
    }

    /// Whether the group's instance restarts as a container does in Docker: nothing delays it, and it is done when it has started.
    /// That applies to a restart in order, if it has no other instance of the group. The leader also requires that the job has none.
    pub fn is_unobserved(&self, group: &Text) -> bool {
        self.options.in_order && self.instances.iter().filter(|instance| instance.slot.group == *group).count() == 1
    }

    pub fn is_running(&self) -> bool {
        self.status == RestartStatus::Running
    }
}

impl Default for BatchSize {
    fn default() -> Self {
        Self::Count(1)
    }
}

impl BatchSize {
    /// The size of a batch for this number of instances. A share is rounded up.
    pub fn of(self, instances: usize) -> usize {
        match self {
            Self::Count(count) => count.max(1) as usize,
            Self::Percent(percent) => (instances * usize::from(percent)).div_ceil(100).max(1),
        }
    }
}

impl Slot {
    pub fn of(job: &Job, allocation: &Allocation) -> Self {
        let is_per_node = matches!(job.job_type, JobType::System | JobType::SysBatch);
        Self { group: allocation.group.clone(), index: allocation.index, node: is_per_node.then_some(allocation.node_id) }
    }
}
