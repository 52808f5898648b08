//! The ids of a job's allocations.

use imbl::OrdSet;

use pannier_model::AllocId;

/// Never empty. A dispatched run has one allocation, and the smallest set takes the memory of twenty ids.
#[derive(Clone, PartialEq)]
pub(super) enum AllocationIds {
    One(AllocId),
    /// At least two, so that equal sets compare as equal.
    Many(OrdSet<AllocId>),
}

impl AllocationIds {
    pub(super) fn iter(&self) -> impl Iterator<Item = &AllocId> {
        let (one, many) = match self {
            Self::One(id) => (Some(id), None),
            Self::Many(ids) => (None, Some(ids)),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }

    pub(super) fn insert(&mut self, id: AllocId) {
        match self {
            Self::One(only) if *only == id => {}
            Self::One(only) => *self = Self::Many([*only, id].into_iter().collect()),
            Self::Many(ids) => _ = ids.insert(id),
        }
    }

    /// Returns whether `id` is the last one. The caller then drops the whole value.
    pub(super) fn remove(&mut self, id: AllocId) -> bool {
        match self {
            Self::One(only) => *only == id,
            Self::Many(ids) => {
                ids.remove(&id);
                if let Some(only) = ids.get_min().copied().filter(|_| ids.len() == 1) {
                    *self = Self::One(only);
                }
                false
            }
        }
    }
}
