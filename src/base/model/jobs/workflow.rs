//! Workflows: groups that wait for each other, and groups that run a limited number of instances at a time.
//!
//! If a job uses `depends_on`, `max_running` or `run_once`, each of its groups is a step. The state keeps a [`Step`] for each, and the
//! scheduler starts instances only of steps whose [`Gate`] is open. [`StepStatus`] is what users see.

mod condition;
mod graph;
mod index_set;
pub mod order;
pub mod outputs;
mod status;
mod step;
mod versions;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Allocation, Job, JobKey, JobType, TaskGroup, Text};

pub use condition::{Absence, Condition, Outcome, Progress, Verdict};
pub use graph::{StepGraph, find_cycle};
pub use index_set::IndexSet;
pub use outputs::Variables;
pub use status::{DependencyStatus, StepState, StepStatus};
pub use step::{Gate, Step, StepWork};
pub use versions::{VARIABLE_INDEX_KEY, steps_of_version};

/// A `depends_on` block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    pub group: Text,
    /// Another job of the namespace. `None`: the same job.
    pub job: Option<Text>,
    /// `None`: `succeeded` for a group that runs to its end, `healthy` for any other.
    pub condition: Option<Condition>,
    /// The step fails if the condition does not hold this long after the step began to wait.
    pub timeout: Option<Duration>,
    /// `required = false`: the wait also ends when the group fails.
    #[serde(default)]
    pub is_optional: bool,
}

impl Dependency {
    /// The other job that a block of `job` names.
    pub fn other_job(&self, job: &Job) -> Option<JobKey> {
        Some(JobKey { namespace: job.key.namespace.clone(), id: self.job.clone()? })
    }

    /// Whether the waiting group may start.
    pub fn check(&self, progress: &Progress) -> Verdict {
        if self.is_optional && (progress.is_failing || progress.outcome.is_some()) {
            return Verdict::Holds;
        }
        self.condition_for(progress).check(progress)
    }

    /// The condition that applies to a group with this progress.
    pub fn condition_for(&self, progress: &Progress) -> Condition {
        self.condition.unwrap_or(if progress.runs_to_end { Condition::Succeeded } else { Condition::Healthy })
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.group)?;
        self.job.iter().try_for_each(|job| write!(f, " of job {job:?}"))
    }
}

impl Allocation {
    /// Whether it has run to its end. A stopped allocation is complete, too.
    pub fn is_finished_work(&self) -> bool {
        self.ran_successfully() && !self.is_server_terminal()
    }
}

impl Job {
    /// Whether its groups are steps.
    pub fn has_steps(&self) -> bool {
        self.groups.iter().any(|group| group.run_once || group.max_running.is_some() || !group.depends_on.is_empty())
    }

    /// Whether its groups keep their order on each node by itself. The state has no [`Step`] for them.
    pub fn has_steps_per_node(&self) -> bool {
        self.job_type == JobType::System && self.has_steps()
    }

    /// Whether the group runs to its end once on each node.
    pub fn is_step_per_node(&self, group: &str) -> bool {
        self.job_type == JobType::System && self.group(group).is_some_and(|group| group.run_once)
    }

    /// Whether another of its groups depends on this one.
    pub fn has_dependents(&self, group: &str) -> bool {
        self.groups.iter().flat_map(|other| &other.depends_on).any(|block| block.job.is_none() && *block.group == *group)
    }

    /// Whether the instances of this group are meant to end.
    pub fn runs_to_end(&self, group: &TaskGroup) -> bool {
        self.job_type.is_batch() || group.run_once
    }

    /// The other jobs that its groups depend on. A job may be listed several times.
    pub fn awaited_jobs(&self) -> impl Iterator<Item = JobKey> {
        self.groups.iter().flat_map(|group| &group.depends_on).filter_map(|dependency| dependency.other_job(self))
    }

    /// How many of the jobs that it launches may run at a time.
    pub fn max_running_children(&self) -> Option<u32> {
        match &self.periodic {
            Some(periodic) => periodic.max_running.filter(|_| self.is_scheduled()),
            None => self.parameterized.as_ref().filter(|_| !self.dispatched)?.max_running,
        }
    }
}
