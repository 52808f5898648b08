//! The table with the latest restarts of each job.

use super::Object;
use pannier_model::JobKey;
use pannier_model::restart::{self, Cause, Restart};

impl Object for Restart {
    type Key = (JobKey, Cause);

    const NOUN: &str = "restart";
    const SINCE: u32 = restart::SINCE;
    /// The restore of a backup must not restart instances.
    const IN_BACKUPS: bool = false;

    fn key(&self) -> Self::Key {
        (self.job.clone(), self.cause)
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::restart::{Phase, RestartedInstance, Slot, Wait};
        use pannier_model::verdict::Failure;
        use pannier_model::{AllocId, NodeId};
        use pannier_util::clock::Timestamp;
        let slot = Slot { group: "g".into(), index: 2, node: Some(NodeId(3)) };
        let phase = Phase::Ordered { at: Timestamp(4), start: Some(5) };
        Self {
            instances: vec![RestartedInstance { alloc: AllocId(1), slot, phase }],
            wait: Some(Wait::Failure { alloc: AllocId(1), failure: Failure::NotReplaced }),
            ..Self::new(JobKey::new("default", "web"), Cause::Request, Timestamp(6))
        }
    }
}
