//! Why allocations stop, and how that is stored.
//!
//! An allocation stores its reason in `desired_description`. The texts are codes of the stored format, which every release reads, so they
//! never change. Only this file knows them; decisions use [`StopReason`].

use pannier_model::Allocation;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    NotNeeded,
    NodeLost,
    DisconnectedTooLong,
    Migrating,
    /// The job changed.
    Updated,
    Rescheduled,
    /// Another instance with the same name runs.
    Duplicate,
    /// Its deployment is over.
    CanaryOver,
    NodeUnfit,
}

impl StopReason {
    const ALL: [Self; 9] = [
        Self::NotNeeded,
        Self::NodeLost,
        Self::DisconnectedTooLong,
        Self::Migrating,
        Self::Updated,
        Self::Rescheduled,
        Self::Duplicate,
        Self::CanaryOver,
        Self::NodeUnfit,
    ];

    /// The stored form. `DesiredDescription` shows it.
    pub fn code(self) -> &'static str {
        match self {
            Self::NotNeeded => "alloc not needed by the job",
            Self::NodeLost => "alloc is lost since its node is down",
            Self::DisconnectedTooLong => "alloc is lost since its node stayed disconnected",
            Self::Migrating => "alloc is being migrated",
            Self::Updated => "alloc is being updated due to job update",
            Self::Rescheduled => "alloc was rescheduled because it failed",
            Self::Duplicate => "alloc stopped since another instance of its name runs",
            Self::CanaryOver => "alloc not needed as its deployment is over",
            Self::NodeUnfit => "alloc stopped since its node no longer fits the job",
        }
    }

    /// `None` if the allocation was not stopped by reconciliation, or for a reason that only a newer release knows.
    pub fn of(allocation: &Allocation) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| *reason.code() == *allocation.desired_description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{allocation, job};

    #[test]
    fn reasons_that_earlier_releases_stored_are_decoded() {
        for (stored, reason) in [
            ("alloc is being updated due to job update", Some(StopReason::Updated)),
            ("alloc stopped since another instance of its name runs", Some(StopReason::Duplicate)),
            ("", None),
        ] {
            let row = Allocation { desired_description: stored.into(), ..allocation(&job("j", 1), 0, 1) };
            assert_eq!(StopReason::of(&row), reason);
        }
    }
}
