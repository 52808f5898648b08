//! The table of namespaces.

use std::sync::Arc;

use super::Object;
use crate::{Rejection, State};
use pannier_model::namespace::{DEFAULT, Namespace};
use pannier_model::quota::Quota;
use pannier_model::{JobStatus, Text};

impl Object for Namespace {
    type Key = Text;

    const NOUN: &str = "namespace";
    const SINCE: u32 = 2;

    fn key(&self) -> Text {
        self.name.clone()
    }

    fn check_put(&self, state: &State) -> Result<(), Rejection> {
        let Some(quota) = self.quota.as_ref().filter(|quota| state.named::<Quota>(quota).is_none()) else { return Ok(()) };
        Err(Rejection::ObjectCheckFailed(format!("quota {quota:?} does not exist; `pannier quota apply` creates one").into()))
    }

    /// Rejected while the namespace has variables, volumes, or a job that is not dead.
    fn check_delete(&self, state: &State) -> Result<(), Rejection> {
        let in_use = |what: &str| Rejection::NamespaceInUse { name: self.name.clone(), what: what.into() };
        if *self.name == *DEFAULT {
            return Err(Rejection::NamespaceBuiltIn);
        }
        if state.jobs().any(|job| job.key.namespace == self.name && job.status != JobStatus::Dead) {
            return Err(in_use("non-terminal jobs"));
        }
        if state.variables("").any(|row| row.key.namespace == self.name) {
            return Err(in_use("variables"));
        }
        if state.volumes_with_prefix(&self.name, "").next().is_some() {
            return Err(in_use("volumes, or deleted volumes that can still be recovered"));
        }
        Ok(())
    }

    fn not_found(name: &Text) -> Rejection {
        if **name == *DEFAULT { Rejection::NamespaceBuiltIn } else { Rejection::NamespaceNotFound }
    }

    #[cfg(test)]
    fn sample() -> Self {
        Self { name: "team".into(), ..Self::default() }
    }
}

impl State {
    /// The namespace with this name, if it was created explicitly.
    pub fn namespace(&self, name: &str) -> Option<&Arc<Namespace>> {
        self.named(name)
    }

    pub fn has_namespace(&self, name: &str) -> bool {
        name == DEFAULT || self.namespace(name).is_some()
    }
}
