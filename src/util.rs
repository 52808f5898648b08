//! The crate `util`, with the modules that earlier releases had in it.

pub use pannier_files::{file_stream, removal};
pub use pannier_helper::{line_process, privileges};
pub use pannier_util::*;

pub mod sort {
    /// Other names for the standard sort.
    pub trait CompactSort<T> {
        fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> std::cmp::Ordering);

        fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
            self.compact_sort_by(|one, other| key(one).cmp(&key(other)));
        }

        fn compact_sort(&mut self)
        where
            T: Ord,
        {
            self.compact_sort_by(T::cmp);
        }
    }

    impl<T> CompactSort<T> for [T] {
        fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> std::cmp::Ordering) {
            self.sort_by(compare);
        }
    }
}

pub mod tree {
    use std::collections::{BTreeMap, BTreeSet};

    /// Another name for `collect`.
    pub trait CollectTree: Iterator + Sized {
        fn collect_tree<T: Tree<Self::Item>>(self) -> T {
            let mut tree = T::default();
            self.for_each(|item| tree.add(item));
            tree
        }
    }

    impl<I: Iterator> CollectTree for I {}

    pub trait Tree<Item>: Default {
        fn add(&mut self, item: Item);
    }

    impl<K: Ord, V> Tree<(K, V)> for BTreeMap<K, V> {
        fn add(&mut self, (key, value): (K, V)) {
            self.insert(key, value);
        }
    }

    impl<T: Ord> Tree<T> for BTreeSet<T> {
        fn add(&mut self, item: T) {
            self.replace(item);
        }
    }
}
