//! The tables of namespaces and of their deletions.

use std::sync::Arc;

use super::write::Action;
use super::{AnyWrite, Object};
use crate::{Command, Rejection, State};
use pannier_model::namespace::{DEFAULT, Namespace, NamespaceDeletion};
use pannier_model::quota::Quota;
use pannier_model::registry_login::{OF_NAMESPACE, registry_in};
use pannier_model::{Job, Text};
use pannier_util::clock::Timestamp;

/// What a command does to a namespace.
pub enum NamespaceWrite {
    Put { name: Text },
    Delete { name: Text, check_index: Option<u64> },
}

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
        if state.unfinished_jobs().any(|job| job.key.namespace == self.name) {
            return Err(in_use("non-terminal jobs"));
        }
        let mut logins = state.variables(OF_NAMESPACE).filter(|row| row.key.namespace == self.name);
        if let Some(registry) = logins.find_map(|row| registry_in(OF_NAMESPACE, &row.key.path)) {
            return Err(in_use(&format!("a registry login (`pannier registry logout -namespace {} {registry}` removes it)", self.name)));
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

impl Object for NamespaceDeletion {
    type Key = Text;

    const NOUN: &str = "namespace deletion";
    const SINCE: u32 = 17;

    fn key(&self) -> Text {
        self.name.clone()
    }

    #[cfg(test)]
    fn sample() -> Self {
        Self { name: "team".into(), at: Timestamp(1), create_index: 0, modify_index: 0 }
    }
}

impl Command {
    /// `None` unless the command is a single write of a namespace.
    pub fn namespace_write(&self) -> Option<NamespaceWrite> {
        let Self::WriteObjects { writes } = self else { return None };
        let [AnyWrite::Namespaces(_, write)] = writes.as_slice() else { return None };
        Some(match &write.action {
            Action::Put(namespace) => NamespaceWrite::Put { name: namespace.name.clone() },
            Action::Delete(name) => NamespaceWrite::Delete { name: name.clone(), check_index: write.check_index },
        })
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

    /// The index before which everything with this name belongs to an earlier namespace. It is 0 for a missing namespace.
    pub fn namespace_start_index(&self, name: &str) -> u64 {
        // `default` is older than its row.
        if name == DEFAULT { 0 } else { self.namespace(name).map_or(0, |row| row.create_index) }
    }

    /// When an earlier namespace with this name was deleted. `None` unless the name is in use again.
    pub fn end_of_earlier_namespace(&self, name: &str) -> Option<Timestamp> {
        let deletion = self.named::<NamespaceDeletion>(name)?;
        self.has_namespace(name).then_some(deletion.at)
    }

    /// What the rules of its namespace do not allow a job. See [`Namespace::problems`].
    pub fn namespace_problems(&self, job: &Job) -> Vec<String> {
        let Some(namespace) = self.namespace(&job.key.namespace) else { return Vec::new() };
        namespace.problems(job, self.job(&job.key).map(Arc::as_ref))
    }
}
