//! Tells whether a service that lacks room will get it from batch runs.

use std::sync::Arc;

use crate::State;
use pannier_model::{Allocation, Job, fit};

impl State {
    /// Whether only batch runs keep the service from fitting on a node. It gets the room of the first ones that end.
    pub fn awaits_runs(&self, job: &Job, service: &str) -> bool {
        let Some(group) = job.group(service) else { return false };
        let is_tied = |row: &&Arc<Allocation>| !row.is_terminal() && job.keeps_on_its_node(service) && job.keeps_on_its_node(&row.group);
        let own_node = self.allocations_of_job(&job.key).find(is_tied).map(|row| row.node_id);
        let is_run = |row: &Allocation| self.specification(&row.job).is_some_and(|job| job.job_type.is_batch());
        let mut nodes = self.nodes().filter(|node| node.is_placeable() && own_node.is_none_or(|own| own == node.id));
        nodes.any(|node| {
            let fits = |used| fit::first_exhausted(node.resources.available(), used, group.requested()).is_none();
            let used = self.usage_of(node.id).map(|usage| usage.requested).unwrap_or_default();
            let runs = self.allocations_on_node(node.id).filter(|row| row.holds_capacity() && is_run(row));
            !fits(used) && fits(runs.map(|row| row.requested).fold(used, fit::subtract))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, MebiBytes, NodeId, fixtures};
    use pannier_util::clock::Timestamp;

    fn with_share_of_memory(id: &str, job_type: JobType, percent: u64) -> Job {
        let mut job = fixtures::job(id, job_type, 1);
        job.groups[0].tasks[0].resources.memory = MebiBytes(fixtures::node(1).resources.available().memory.0 * percent / 100);
        job
    }

    #[test]
    fn a_service_awaits_runs_only_if_their_end_makes_room_for_it() {
        let mut state = State::default();
        state.add_node(1, Timestamp(1));
        for (seed, id, job_type) in [(1, "run", JobType::Batch), (2, "other", JobType::Service)] {
            let job = state.register(with_share_of_memory(id, job_type, 40), Timestamp(1));
            state.execute(fixtures::placing(&job, NodeId(1), 0, 1, seed << 32));
        }
        for (percent, is_awaiting) in [(10, false), (50, true), (70, false)] {
            let job = with_share_of_memory("shop", JobType::Service, percent);
            assert_eq!(state.awaits_runs(&job, &job.groups[0].name), is_awaiting, "{percent} %");
        }
    }
}
