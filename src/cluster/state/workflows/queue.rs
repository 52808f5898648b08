//! Runs of a periodic or parameterized job that wait because `max_running` others run.

use imbl::OrdSet;

use crate::State;
use pannier_model::{Job, JobKey};

#[derive(Clone, Default, PartialEq)]
pub(crate) struct RunQueue {
    /// The parent's `max_running`. It is kept here, because runs go on after their parent is purged.
    pub limit: u32,
    /// By `create_index`.
    pub waiting: OrdSet<(u64, JobKey)>,
}

impl State {
    /// Whether the job waits until earlier runs of its parent have ended.
    pub fn is_queued(&self, job: &Job) -> bool {
        if self.workflows.queues.is_empty() {
            return false;
        }
        let queue = job.parent().and_then(|parent| self.workflows.queues.get(&parent));
        queue.is_some_and(|queue| queue.waiting.contains(&(job.create_index, job.key.clone())))
    }

    /// Number of the parent's runs that have not ended and are not queued.
    pub(crate) fn running_children(&self, parent: &JobKey) -> u32 {
        let counts = self.child_counts(parent);
        let queued = self.workflows.queues.get(parent).map_or(0, |queue| queue.waiting.len());
        (counts.pending + counts.running).saturating_sub(u32::try_from(queued).unwrap_or(u32::MAX))
    }
}
