//! A part of a row that many rows have in common, such as the groups of all runs of a job.

use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::compact::StaticDefault;

/// A value that its clones share until one of them is written. It is read, written, compared and encoded like the value itself.
#[derive(Clone, Default)]
pub struct CopyOnWrite<T>(Option<Arc<T>>);

impl<T> CopyOnWrite<T> {
    /// Whether both use the same memory.
    pub fn is_shared_with(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

impl<T: StaticDefault> From<T> for CopyOnWrite<T> {
    fn from(value: T) -> Self {
        Self((value != *T::static_default()).then(|| Arc::new(value)))
    }
}

impl<T: StaticDefault> Deref for CopyOnWrite<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or_else(|| T::static_default())
    }
}

impl<T: StaticDefault + Clone> DerefMut for CopyOnWrite<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(self.0.get_or_insert_default())
    }
}

impl<'a, T: PartialEq + 'static> IntoIterator for &'a CopyOnWrite<Vec<T>> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K: Ord + 'static, V: PartialEq + 'static> IntoIterator for &'a CopyOnWrite<BTreeMap<K, V>> {
    type Item = (&'a K, &'a V);
    type IntoIter = btree_map::Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: StaticDefault> PartialEq for CopyOnWrite<T> {
    fn eq(&self, other: &Self) -> bool {
        self.is_shared_with(other) || self.deref() == other.deref()
    }
}

impl<T: StaticDefault + Eq> Eq for CopyOnWrite<T> {}

impl<T: StaticDefault + fmt::Debug> fmt::Debug for CopyOnWrite<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.deref().fmt(f)
    }
}

impl<T: StaticDefault + Serialize> Serialize for CopyOnWrite<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.deref().serialize(serializer)
    }
}

impl<'de, T: StaticDefault + Deserialize<'de>> Deserialize<'de> for CopyOnWrite<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_changes_only_one_of_the_clones() {
        let original = CopyOnWrite::from(vec![1]);
        let mut clone = original.clone();
        assert!(clone.is_shared_with(&original));
        clone.push(2);
        assert_eq!((original.as_slice(), clone.as_slice()), ([1].as_slice(), [1, 2].as_slice()));
        clone.clear();
        assert_eq!(clone, CopyOnWrite::default());
    }
}
