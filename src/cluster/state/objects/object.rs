//! What a type must define to be stored, and how stored objects are read.

use std::borrow::Borrow;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::sync::Arc;

use imbl::OrdMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use super::{AnyObject, AnyWrite, Objects, Table, Write};
use crate::{Change, Rejection, State, visits};

/// A stored object. It is a struct with the fields `create_index` and `modify_index`, which the state sets.
///
/// The checks are part of `apply`: they are deterministic, and must give the same result in every release. A check that does not need the
/// state belongs in the API.
pub trait Object: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// A name, an id, or a pair such as namespace and name.
    type Key: Clone + Debug + Ord + Serialize + DeserializeOwned + Send + Sync;

    /// The name of the type in messages, in lower case.
    const NOUN: &str;

    /// The format level that added the type. Writes are rejected until all servers know this level.
    const SINCE: u32;

    /// `false` if the objects belong to the running cluster, as tokens do. Backups then leave them out, and a restore keeps them.
    const IN_BACKUPS: bool = true;

    fn key(&self) -> Self::Key;

    /// Whether this object may be stored. The state still has the object that it replaces.
    fn check_put(&self, _state: &State) -> Result<(), Rejection> {
        Ok(())
    }

    /// The `create_index` and `modify_index` that a put at `index` stores. `None`: those of a usual change.
    fn indexes_after_put(&self, _state: &State, _index: u64) -> Option<(u64, u64)> {
        None
    }

    /// Whether this stored object may be deleted.
    fn check_delete(&self, _state: &State) -> Result<(), Rejection> {
        Ok(())
    }

    /// Updates the indexes of the type, when an object is stored or deleted.
    fn reindex(_state: &mut State, _key: &Self::Key, _is_stored: bool) {}

    /// The rejection of a delete of a key without an object.
    fn not_found(_key: &Self::Key) -> Rejection {
        Rejection::ObjectNotFound { noun: Self::NOUN.into() }
    }

    /// An object that an empty state accepts. Its bytes are kept in `tests/golden/`, so it never changes.
    #[cfg(test)]
    fn sample() -> Self;
}

/// A table. Its values do not name their type, so that tables with the same key share 15 kB of machine code.
pub type Rows<Key> = OrdMap<Key, AnyObject>;

/// An object in the list of tables. Only the macro of that list implements this.
pub trait Listed: Object {
    const TABLE: Table;

    fn rows(objects: &Objects) -> &Rows<Self::Key>;

    fn rows_mut(objects: &mut Objects) -> &mut Rows<Self::Key>;

    /// `create_index` and `modify_index`.
    fn indexes(&self) -> (u64, u64);

    fn with_indexes(&self, create_index: u64, modify_index: u64) -> Self;

    fn into_any(object: Arc<Self>) -> AnyObject;

    fn from_any(object: &AnyObject) -> Option<&Arc<Self>>;

    fn any_write(write: Write<Self>) -> AnyWrite;
}

impl State {
    pub fn object<T: Listed>(&self, key: &T::Key) -> Option<&Arc<T>> {
        T::rows(&self.objects).get(key).and_then(T::from_any)
    }

    /// As [`Self::object`], for types whose key is a name.
    pub fn named<T: Listed<Key: Borrow<str>>>(&self, name: &str) -> Option<&Arc<T>> {
        T::rows(&self.objects).get(name).and_then(T::from_any)
    }

    /// All objects of a type, by key.
    pub fn objects<T: Listed>(&self) -> impl DoubleEndedIterator<Item = &Arc<T>> {
        T::rows(&self.objects).values().inspect(visits::note).filter_map(T::from_any)
    }
}

/// One object before and after a change. A new object has no `before`, a deleted one has no `after`.
pub struct ObjectChange<'a, T> {
    pub before: Option<&'a Arc<T>>,
    pub after: Option<&'a Arc<T>>,
}

impl Change {
    /// `None` if the change is not about an object of this type.
    pub fn of_object<T: Listed>(&self) -> Option<ObjectChange<'_, T>> {
        let Self::Object { table, before, after } = self else { return None };
        (*table == T::TABLE)
            .then(|| ObjectChange { before: before.as_ref().and_then(T::from_any), after: after.as_ref().and_then(T::from_any) })
    }
}

/// Gives the value that contains it the format level of `T`. It is encoded without bytes.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(bound = "")]
pub struct Since<T>(PhantomData<T>);

impl<T> Default for Since<T> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Object> Serialize for Since<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        pannier_codec::require_level(serializer, T::SINCE, T::NOUN)
    }
}
