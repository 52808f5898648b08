//! A state that contains only what one node knows. The API serves it as the local view when the servers cannot be reached.

use std::sync::Arc;

use crate::State;
use crate::jobs::job_status;
use pannier_model::{Allocation, Job, Node};

impl State {
    /// A state with `node`, its allocations and their jobs. The count of each group is its number of instances on this node, so that
    /// instances on other nodes do not appear to be missing.
    pub fn of_node(node: Node, allocations: Vec<(Allocation, Arc<Job>)>) -> Self {
        let mut state = Self::default();
        let id = node.id;
        state.nodes.insert(id, Arc::new(node));
        state.recount_usage(id);
        for (allocation, job) in allocations {
            state.specifications.insert((job.key.clone(), allocation.job.modify_index), Arc::clone(&job));
            if state.jobs.get(&job.key).is_none_or(|known| known.job_modify_index < job.job_modify_index) {
                state.jobs.insert(job.key.clone(), job);
            }
            let row = Arc::new(allocation);
            state.allocations.insert(Arc::clone(&row));
            state.index_new_allocations(&[row]);
        }
        for (key, job) in state.jobs.clone() {
            let mut job = Arc::unwrap_or_clone(job);
            for group in job.groups.iter_mut() {
                let instances = state.allocations_of_job(&key).filter(|row| row.group == group.name && !row.is_server_terminal());
                group.count = instances.count() as u32;
            }
            job.status = job_status::of(&state, &job);
            state.job_sample.index(None, Some(&job));
            state.jobs_by_feature.index(None, Some(&job));
            state.jobs.insert(key, Arc::new(job));
        }
        state
    }
}
