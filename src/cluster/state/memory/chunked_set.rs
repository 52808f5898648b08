//! A persistent sorted set for the indexes that have an item for each allocation.
//!
//! The leaves of a B-tree have a fixed size, and ascending items leave them half empty. A chunk takes only the memory that it needs.

use std::sync::Arc;

/// A chunk with more items is split in halves.
const MAX_CHUNK: usize = 128;

/// A chunk has room for at most this many further items.
const SPARE: usize = 8;

/// The chunks are in ascending order, and none is empty. The first change after a clone copies their list and one chunk.
#[derive(Clone)]
pub(crate) struct ChunkedSet<T>(Arc<Vec<Arc<Vec<T>>>>);

impl<T> Default for ChunkedSet<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

/// The bounds of the chunks depend on the order of the changes, so they are not compared.
impl<T: Copy + Ord> PartialEq for ChunkedSet<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Copy + Ord> Extend<T> for ChunkedSet<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        for item in items {
            self.insert(item);
        }
    }
}

impl<T: Copy + Ord> ChunkedSet<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flat_map(|chunk| chunk.as_slice())
    }

    /// The items that are not less than `first`.
    pub(crate) fn iter_from(&self, first: T) -> impl Iterator<Item = &T> {
        let chunks = &self.0[self.chunks_below(first)..];
        let skipped = chunks.first().map_or(0, |chunk| chunk.partition_point(|item| *item < first));
        chunks.iter().flat_map(|chunk| chunk.as_slice()).skip(skipped)
    }

    pub(crate) fn insert(&mut self, item: T) {
        let Some(last) = self.0.len().checked_sub(1) else {
            let mut chunk = Vec::with_capacity(SPARE);
            chunk.push(item);
            Arc::make_mut(&mut self.0).push(Arc::new(chunk));
            return;
        };
        let number = self.chunks_below(item).min(last);
        let Err(position) = self.0[number].binary_search(&item) else { return };
        let chunks = Arc::make_mut(&mut self.0);
        let chunk = Arc::make_mut(&mut chunks[number]);
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(SPARE);
        }
        chunk.insert(position, item);
        if chunk.len() > MAX_CHUNK {
            let upper = chunk.split_off(MAX_CHUNK / 2);
            chunk.shrink_to_fit();
            chunks.insert(number + 1, Arc::new(upper));
        }
    }

    pub(crate) fn remove(&mut self, item: T) {
        let number = self.chunks_below(item);
        let Some(position) = self.0.get(number).and_then(|chunk| chunk.binary_search(&item).ok()) else { return };
        let chunks = Arc::make_mut(&mut self.0);
        let chunk = Arc::make_mut(&mut chunks[number]);
        chunk.remove(position);
        if chunk.is_empty() {
            chunks.remove(number);
        } else if chunk.capacity() > chunk.len() + SPARE {
            chunk.shrink_to_fit();
        }
    }

    /// The number of chunks in which all items are less than `item`.
    fn chunks_below(&self, item: T) -> usize {
        self.0.partition_point(|chunk| chunk.last().is_some_and(|last| *last < item))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::{ChunkedSet, MAX_CHUNK};

    proptest! {
        #[test]
        fn it_behaves_like_a_set(steps in vec((0..1_000_u32, 1..200_u32, any::<bool>()), 0..16), first in 0..1_300_u32) {
            let mut set = ChunkedSet::<u32>::default();
            let mut model = BTreeSet::new();
            let mut versions = Vec::new();
            for (start, count, is_added) in steps {
                for item in start..start + count {
                    if is_added {
                        set.insert(item);
                        model.insert(item);
                    } else {
                        set.remove(item);
                        model.remove(&item);
                    }
                }
                versions.push((set.clone(), model.clone()));
            }
            for (set, model) in versions {
                assert_eq!(set.is_empty(), model.is_empty());
                assert!(set.iter().eq(model.iter()));
                assert!(set.iter_from(first).eq(model.range(first..)));
                let mut rebuilt = ChunkedSet::<u32>::default();
                rebuilt.extend(model.iter().rev().copied());
                assert!(rebuilt == set, "the order of the changes leaves no trace");
            }
        }
    }

    #[test]
    fn ascending_items_leave_little_room_unused() {
        let mut set = ChunkedSet::<u32>::default();
        set.extend(0..10_000_u32);
        let capacity: usize = set.0.iter().map(|chunk| chunk.capacity()).sum();
        assert!(capacity < 10_000 + MAX_CHUNK, "{capacity}");
    }
}
