//! Batch work whose job allows no rescheduling is not repeated by a drain: when it has to leave its node, the node ends it as failed.

use crate::{Allocation, Job, Node};

/// The attribute of nodes that end such work. Those of release 0.18 lack it, and would never finish their drain.
pub const ATTRIBUTE: &str = "pannier.ends_single_attempts";

impl Allocation {
    /// Whether a drain wants it gone, and its work must not begin again if it has begun. Runs promise another start after a drain.
    pub fn is_drained_single_attempt(&self, job: &Job, node: &Node) -> bool {
        self.desired_transition.migrate
            && !self.desired_transition.reschedule
            && job.job_type == crate::JobType::Batch
            && !job.is_of_runs_api()
            && job.group(&self.group).is_some_and(|group| group.reschedule.is_off())
            && node.attributes.contains_key(ATTRIBUTE)
    }
}
