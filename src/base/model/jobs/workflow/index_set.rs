//! A set of instance indexes. Instances end roughly in their order, so a few ranges hold thousands of them.

use std::ops::Range;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexSet(
    /// The first index and the end of each range. They are sorted, not empty, and do not touch.
    Vec<(u32, u32)>,
);

impl From<Range<u32>> for IndexSet {
    fn from(range: Range<u32>) -> Self {
        Self(if range.is_empty() { Vec::new() } else { vec![(range.start, range.end)] })
    }
}

impl IndexSet {
    pub fn count(&self) -> u32 {
        self.0.iter().map(|(first, end)| end - first).sum()
    }

    pub fn contains(&self, index: u32) -> bool {
        self.0.get(self.0.partition_point(|(_, end)| *end <= index)).is_some_and(|(first, _)| *first <= index)
    }

    pub fn insert(&mut self, index: u32) {
        let (mut first, mut end) = (index, index.saturating_add(1));
        let touched = self.0.partition_point(|range| range.1 < first)..self.0.partition_point(|range| range.0 <= end);
        for range in self.0.drain(touched.clone()) {
            (first, end) = (first.min(range.0), end.max(range.1));
        }
        self.0.insert(touched.start, (first, end));
    }

    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = Vec::new();
        for &(mut first, end) in &self.0 {
            let later = &other.0[other.0.partition_point(|range| range.1 <= first)..];
            for &(from, to) in later.iter().take_while(|range| range.0 < end) {
                if first < from {
                    rest.push((first, from));
                }
                first = to;
            }
            if first < end {
                rest.push((first, end));
            }
        }
        Self(rest)
    }

    pub fn ranges(&self) -> impl Iterator<Item = Range<u32>> {
        self.0.iter().map(|(first, end)| *first..*end)
    }
}

#[cfg(test)]
mod tests {
    use crate::workflow::index_set::IndexSet;

    #[test]
    fn behaves_like_a_set_of_bits() {
        let set = |bits: u32| {
            let mut set = IndexSet::default();
            [3, 0, 5, 1, 4, 2, 3].into_iter().filter(|index| (bits >> index) & 1 == 1).for_each(|index| set.insert(index));
            set
        };
        assert_eq!(set(0b11_1111), IndexSet::from(0..6));
        for one in 0..64 {
            assert_eq!(set(one).count(), one.count_ones());
            assert!((0..7).all(|index| set(one).contains(index) == ((one >> index) & 1 == 1)));
            assert!((0..64).all(|other| set(one).without(&set(other)) == set(one & !other)));
        }
    }
}
