//! Compact types for values that are usually empty. A row that exists a million times must not hold
//! 24 bytes for each list that it might need.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A list that is usually empty, and then takes only a pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThinVec<T>(
    /// Never empty.
    #[allow(clippy::box_collection, reason = "a boxed slice would take twice the room in the row")]
    Option<Box<Vec<T>>>,
);

impl<T> ThinVec<T> {
    pub fn push(&mut self, item: T) {
        self.0.get_or_insert_default().push(item);
    }
}

/// Equal to the hash of the list itself.
impl<T: Hash> Hash for ThinVec<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.deref().hash(state);
    }
}

impl<T> Default for ThinVec<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> From<Vec<T>> for ThinVec<T> {
    fn from(items: Vec<T>) -> Self {
        Self((!items.is_empty()).then(|| Box::new(items)))
    }
}

impl<T> FromIterator<T> for ThinVec<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Vec::from_iter(items).into()
    }
}

impl<T> Deref for ThinVec<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }
}

impl<'a, T> IntoIterator for &'a ThinVec<T> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: Serialize> Serialize for ThinVec<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.deref().serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for ThinVec<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from)
    }
}

/// A value that is usually its default, and then takes only a pointer. It is read like the value
/// itself, and written through [`DerefMut`].
#[derive(Clone, Debug, Default)]
pub struct BoxedDefault<T>(Option<Box<T>>);

/// A type whose default value has a static reference.
pub trait StaticDefault: Default + PartialEq + 'static {
    fn static_default() -> &'static Self;
}

impl<T: StaticDefault> From<T> for BoxedDefault<T> {
    fn from(value: T) -> Self {
        Self((value != *T::static_default()).then(|| Box::new(value)))
    }
}

impl<T: StaticDefault> Deref for BoxedDefault<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or_else(|| T::static_default())
    }
}

impl<T: StaticDefault> DerefMut for BoxedDefault<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<K: Ord + 'static, V: PartialEq + 'static> StaticDefault for BTreeMap<K, V> {
    fn static_default() -> &'static Self {
        const { &Self::new() }
    }
}

impl<T: PartialEq + 'static> StaticDefault for Vec<T> {
    fn static_default() -> &'static Self {
        const { &Self::new() }
    }
}

/// It makes no difference whether memory was allocated for the value.
impl<T: StaticDefault> PartialEq for BoxedDefault<T> {
    fn eq(&self, other: &Self) -> bool {
        self.deref() == other.deref()
    }
}

impl<T: StaticDefault + Eq> Eq for BoxedDefault<T> {}

/// Equal to the hash of the value itself.
impl<T: StaticDefault + Hash> Hash for BoxedDefault<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.deref().hash(state);
    }
}

impl<T: StaticDefault + Serialize> Serialize for BoxedDefault<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.deref().serialize(serializer)
    }
}

impl<'de, T: StaticDefault + Deserialize<'de>> Deserialize<'de> for BoxedDefault<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AllocId;
    use crate::allocation::History;

    #[test]
    fn nothing_costs_a_pointer_and_equals_nothing() {
        assert_eq!((size_of::<ThinVec<u128>>(), size_of::<BoxedDefault<History>>()), (8, 8));
        let mut few: ThinVec<u16> = Vec::new().into();
        assert_eq!(few, ThinVec::default());
        few.push(7);
        assert_eq!(few.iter().collect::<Vec<_>>(), [&7]);

        let mut history = BoxedDefault::<History>::default();
        assert_eq!(history.next, None);
        history.next = Some(AllocId(1));
        assert_ne!(history, BoxedDefault::default());
        history.next = None;
        assert_eq!(history, BoxedDefault::default(), "what became blank again is blank");
    }
}
