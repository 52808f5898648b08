//! Applies the rule of [`pannier_model::verdict`] to the stored allocations.

use super::State;
use pannier_model::Allocation;
use pannier_model::verdict::{Circumstances, Health, Observation};
use pannier_util::clock::Timestamp;

impl State {
    pub fn health_of(&self, allocation: &Allocation, now: Timestamp) -> Health {
        allocation.judge(self.circumstances_of(allocation), now)
    }

    /// The same, with the observation time of the group's `migrate` block.
    pub fn health_after_move(&self, allocation: &Allocation, now: Timestamp) -> Health {
        let circumstances = self.circumstances_of(allocation);
        let group = circumstances.job.and_then(|job| job.group(&allocation.group));
        allocation.judge(Circumstances { observation: group.map(Observation::of_move), ..circumstances }, now)
    }

    fn circumstances_of(&self, allocation: &Allocation) -> Circumstances<'_> {
        let deployment = allocation.deployment.and_then(|id| self.deployment(id));
        Circumstances {
            job: self.specification(&allocation.job).map(|job| &**job),
            node: self.node(allocation.node_id).map(|node| &**node),
            is_being_deployed: deployment.is_some_and(|deployment| deployment.status.is_active()),
            observation: None,
        }
    }
}
