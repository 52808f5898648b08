//! Puts and deletes objects.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{AnyWrite, Listed, Object};
use crate::requests::{Operation, Request, Responder};
use crate::{Change, Command, Rejection, State};

/// A write of one object. It can be submitted alone, or with others in [`Command::WriteObjects`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Write<T: Object> {
    pub(super) action: Action<T, T::Key>,
    pub(super) check_index: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Action<T, Key> {
    Put(Box<T>),
    Delete(Key),
}

impl<T: Listed> Write<T> {
    /// Creates or replaces the object.
    pub fn put(object: T) -> Self {
        Self { action: Action::Put(Box::new(object)), check_index: None }
    }

    pub fn delete(key: T::Key) -> Self {
        Self { action: Action::Delete(key), check_index: None }
    }

    /// Check-and-set: writes only if the stored object has this `modify_index`. 0: only if there is none. `None`: always.
    pub fn if_index(self, check_index: Option<u64>) -> Self {
        Self { check_index, ..self }
    }

    /// A rejected write changes nothing.
    pub(crate) fn apply(&self, state: &mut State, index: u64) -> Result<Change, Rejection> {
        let key = match &self.action {
            Action::Put(object) => object.key(),
            Action::Delete(key) => key.clone(),
        };
        let before = state.object::<T>(&key).cloned();
        let (create_index, found) = before.as_deref().map_or((index, 0), T::indexes);
        if let Some(expected) = self.check_index.filter(|expected| *expected != found) {
            return Err(Rejection::ObjectConflict { noun: T::NOUN.into(), expected, found });
        }
        let after = match &self.action {
            Action::Put(object) => {
                object.check_put(state)?;
                let (create_index, modify_index) = object.indexes_after_put(state, index).unwrap_or((create_index, index));
                let after = Arc::new(object.with_indexes(create_index, modify_index));
                T::reindex(state, &key, true);
                T::rows_mut(&mut state.objects).insert(key, T::into_any(Arc::clone(&after)));
                Some(after)
            }
            Action::Delete(_) => {
                before.as_ref().ok_or_else(|| T::not_found(&key))?.check_delete(state)?;
                T::reindex(state, &key, false);
                T::rows_mut(&mut state.objects).remove(&key);
                None
            }
        };
        Ok(Change::Object { table: T::TABLE, before: before.map(T::into_any), after: after.map(T::into_any) })
    }

    /// The row, if the write requires that it does not exist yet.
    pub fn new_row(&self) -> Option<&T> {
        match &self.action {
            Action::Put(row) if self.check_index == Some(0) => Some(row),
            _ => None,
        }
    }
}

impl<T: Listed> From<Write<T>> for AnyWrite {
    fn from(write: Write<T>) -> Self {
        T::any_write(write)
    }
}

impl<T: Listed> From<Write<T>> for Command {
    fn from(write: Write<T>) -> Self {
        Self::WriteObjects { writes: vec![write.into()] }
    }
}

impl<T: Listed> Request for Write<T> {
    /// The index of the change.
    type Response = u64;

    fn into_operation(self, responder: Responder<'_, u64>) -> Operation<'_> {
        Command::from(self).into_operation(responder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::Volume;

    #[test]
    fn a_row_is_new_only_if_its_write_requires_that_there_is_none() {
        for (check_index, is_new) in [(Some(0), true), (Some(1), false), (None, false)] {
            assert_eq!(Write::put(Volume::sample()).if_index(check_index).new_row().is_some(), is_new, "{check_index:?}");
        }
    }
}
