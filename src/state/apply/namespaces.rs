//! Creates, changes and deletes namespaces.

use std::sync::Arc;

use super::{Change, Transaction};
use crate::Rejection;
use pannier_model::namespace::{DEFAULT, Namespace};
use pannier_model::{JobStatus, Text};

impl Transaction<'_> {
    pub(super) fn upsert_namespace(&mut self, namespace: &Namespace) {
        let before = self.state.namespaces.get(&namespace.name).cloned();
        let create_index = before.as_ref().map_or(self.index, |before| before.create_index);
        let row = Arc::new(Namespace { create_index, modify_index: self.index, ..namespace.clone() });
        self.state.namespaces.insert(row.name.clone(), Arc::clone(&row));
        self.changes.push(Change::Namespace { before, after: Some(row) });
    }

    /// Refused while the namespace has variables, or a job that is not dead.
    pub(super) fn delete_namespace(&mut self, name: &Text) -> Result<(), Rejection> {
        let in_use = |what: &str| Rejection::NamespaceInUse { name: name.clone(), what: what.into() };
        if **name == *DEFAULT {
            return Err(Rejection::NamespaceBuiltIn);
        }
        if !self.state.namespaces.contains_key(name) {
            return Err(Rejection::NamespaceNotFound);
        }
        if self.state.jobs().any(|job| job.key.namespace == *name && job.status != JobStatus::Dead) {
            return Err(in_use("non-terminal jobs"));
        }
        if self.state.variables("").any(|row| row.key.namespace == *name) {
            return Err(in_use("variables"));
        }
        let before = self.state.namespaces.remove(name);
        self.changes.push(Change::Namespace { before, after: None });
        Ok(())
    }
}
