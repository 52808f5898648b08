//! Why the scheduler stops allocations, and how that is stored.
//!
//! An allocation stores the [`StopReason::code`] in `desired_description`. The codes are sentences because earlier releases show them as
//! they are. Leaders of all releases decide by them, so they never change. Users see `StopReason::text`, which can be reworded.

use crate::Allocation;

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
    /// Its volume is held for a move, a backup or a restore, or is no longer on its node.
    VolumeTaken,
    /// Its node has lost the address at which its ports are published.
    AddressChanged,
    /// Its version has failed on its node, which goes back to its last healthy one.
    Reverted,
}

impl StopReason {
    const ALL: [Self; 12] = [
        Self::NotNeeded,
        Self::NodeLost,
        Self::DisconnectedTooLong,
        Self::Migrating,
        Self::Updated,
        Self::Rescheduled,
        Self::Duplicate,
        Self::CanaryOver,
        Self::NodeUnfit,
        Self::VolumeTaken,
        Self::AddressChanged,
        Self::Reverted,
    ];

    /// The text for users.
    fn text(self) -> &'static str {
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
            Self::VolumeTaken => "alloc stopped for an operation on its volume",
            Self::AddressChanged => "alloc is replaced since its node has another address",
            Self::Reverted => "alloc stopped since its node rolls back to its last healthy version",
        }
    }

    /// The stored form. It never changes.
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
            Self::VolumeTaken => "alloc stopped for an operation on its volume",
            Self::AddressChanged => "alloc is replaced since its node has another address",
            Self::Reverted => "alloc stopped since its node goes back to its last healthy version",
        }
    }

    /// `None` if the allocation was not stopped by reconciliation, or for a reason that only a newer release knows.
    pub fn of(allocation: &Allocation) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| *reason.code() == *allocation.desired_description)
    }

    /// Why the servers stopped the allocation, as text for users. Descriptions that are not codes are shown as they are.
    pub fn describe(allocation: &Allocation) -> &str {
        Self::of(allocation).map_or(&*allocation.desired_description, |reason| reason.text())
    }
}

#[cfg(test)]
mod tests {
    use crate::stop_reason::*;
    use crate::{JobType, NodeId, fixtures};

    fn stopped(description: &str) -> Allocation {
        let mut row = fixtures::allocation(&fixtures::job("web", JobType::Service, 1), 0, NodeId(1));
        row.desired_description = description.into();
        row
    }

    /// Released programs read and write these codes. To change what users see, edit `StopReason::text`.
    #[test]
    fn codes_never_change() {
        let released: [_; StopReason::ALL.len()] = [
            ("alloc not needed by the job", StopReason::NotNeeded),
            ("alloc is lost since its node is down", StopReason::NodeLost),
            ("alloc is lost since its node stayed disconnected", StopReason::DisconnectedTooLong),
            ("alloc is being migrated", StopReason::Migrating),
            ("alloc is being updated due to job update", StopReason::Updated),
            ("alloc was rescheduled because it failed", StopReason::Rescheduled),
            ("alloc stopped since another instance of its name runs", StopReason::Duplicate),
            ("alloc not needed as its deployment is over", StopReason::CanaryOver),
            ("alloc stopped since its node no longer fits the job", StopReason::NodeUnfit),
            ("alloc stopped for an operation on its volume", StopReason::VolumeTaken),
            ("alloc is replaced since its node has another address", StopReason::AddressChanged),
            ("alloc stopped since its node goes back to its last healthy version", StopReason::Reverted),
        ];
        for (code, reason) in released {
            assert_eq!(reason.code(), code);
            assert_eq!(StopReason::of(&stopped(code)), Some(reason));
            assert_eq!(StopReason::describe(&stopped(code)), reason.text());
        }
    }

    #[test]
    fn other_descriptions_are_shown_as_they_are() {
        for description in ["", "Preempted by alloc ID 1"] {
            let row = stopped(description);
            assert_eq!((StopReason::of(&row), StopReason::describe(&row)), (None, description));
        }
    }
}
