//! The ids of a job's allocations.

use crate::memory::chunked_set::ChunkedSet;
use pannier_model::AllocId;

/// Never empty. A dispatched run has one allocation, and the smallest set takes the memory of fifteen ids.
#[derive(Clone, PartialEq)]
pub(crate) enum AllocationIds {
    One(AllocId),
    /// At least two, so that equal sets compare as equal.
    Many(ChunkedSet<AllocId>),
}

impl AllocationIds {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &AllocId> {
        let (one, many) = match self {
            Self::One(id) => (Some(id), None),
            Self::Many(ids) => (None, Some(ids)),
        };
        one.into_iter().chain(many.into_iter().flat_map(ChunkedSet::iter))
    }

    pub(crate) fn insert(&mut self, id: AllocId) {
        match self {
            Self::One(only) if *only == id => {}
            Self::One(only) => {
                let mut ids = ChunkedSet::<AllocId>::default();
                ids.extend([*only, id]);
                *self = Self::Many(ids);
            }
            Self::Many(ids) => ids.insert(id),
        }
    }

    /// Returns whether `id` is the last one. The caller then drops the whole value.
    pub(crate) fn remove(&mut self, id: AllocId) -> bool {
        match self {
            Self::One(only) => *only == id,
            Self::Many(ids) => {
                ids.remove(id);
                let first = ids.iter().next().copied();
                let has_several = ids.iter().nth(1).is_some();
                if let Some(only) = first.filter(|_| !has_several) {
                    *self = Self::One(only);
                }
                false
            }
        }
    }
}
