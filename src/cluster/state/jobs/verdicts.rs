//! Applies the rule of [`pannier_model::verdict`] to the stored allocations.

use std::time::Duration;

use crate::State;
use pannier_model::verdict::{Circumstances, Health, Observation, Verdict};
use pannier_model::{Allocation, Job};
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

    /// Whether the instances that no deployment judges are healthy after this observation time. Their groups have none of their own,
    /// because a job keeps no `update` block with `max_parallel = 0`.
    pub fn is_healthy_without_deployment(&self, job: &Job, min_healthy_time: Duration, now: Timestamp) -> bool {
        self.allocations_of_job(&job.key).filter(|allocation| !allocation.is_terminal()).all(|allocation| {
            let Some(group) = job.group(&allocation.group) else { return true };
            if group.run_once || group.update.is_some() {
                return true;
            }
            let observation = Some(Observation { min_healthy_time, ..Observation::of_update(group) });
            let health = allocation.judge(Circumstances { observation, ..self.circumstances_of(allocation) }, now);
            matches!(health.verdict, Verdict::Healthy | Verdict::Stopped)
        })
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
