//! A job keeps its `memory_max` as it was written. Its tasks get that limit only while memory oversubscription is enabled.

use std::sync::Arc;

use crate::{State, Table};
use pannier_model::{Job, MebiBytes};

impl State {
    pub fn oversubscribes_memory_for(&self, job: &Job) -> bool {
        self.scheduler_config().oversubscribes_memory_in(self.node_pool(&job.node_pool).map(Arc::as_ref))
    }

    /// The index of the last change that may have enabled or disabled oversubscription.
    pub fn memory_limits_index(&self) -> u64 {
        self.table_index(Table::SchedulerConfig).max(self.table_index(Table::NodePools))
    }

    /// The job with the limits that its tasks get at their next start.
    pub fn with_memory_limits_in_force(&self, job: &Arc<Job>) -> Arc<Job> {
        let mut tasks = job.groups.iter().flat_map(|group| &group.tasks);
        if self.oversubscribes_memory_for(job) || tasks.all(|task| task.resources.memory_max <= task.resources.memory) {
            return Arc::clone(job);
        }
        let mut limited = Job::clone(job);
        for task in limited.groups.iter_mut().flat_map(|group| &mut group.tasks) {
            task.resources.memory_max = MebiBytes::ZERO;
        }
        Arc::new(limited)
    }
}
