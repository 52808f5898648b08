//! Decides which variables a task may read. The servers only decide this for the whole node, which also runs the tasks of other jobs.

use pannier_model::{Job, Task, Text};
use pannier_rpc::node_data::Subject;

/// The rights of one task.
pub struct Access {
    pub namespace: Text,
    /// `nomad/jobs`, and the paths of the job, the group and the task.
    own: [String; 4],
    has_vault_block: bool,
}

impl Access {
    pub fn of(job: &Job, group: &str, task: &Task) -> Self {
        // Children of a periodic or parameterized job read the variables of their parent.
        let parts = ["nomad/jobs", job.parent_id.as_ref().unwrap_or(&job.key.id), group, &task.name];
        let own = std::array::from_fn(|depth| parts[..=depth].join("/"));
        Self { namespace: job.key.namespace.clone(), own, has_vault_block: task.vault().is_some() }
    }

    pub fn owns(&self, namespace: &str, path: &str) -> bool {
        *self.namespace == *namespace && self.own.iter().any(|own| own == path)
    }

    /// Why the task may not read the subject; `None`: it may. Lists of variables are filtered with [`Self::owns`].
    pub fn rejection(&self, subject: &Subject) -> Option<String> {
        match subject {
            Subject::Variable { namespace, path } if !self.owns(namespace, path) => Some(format!(
                "{path:?} may not be read by this task: it reads {} in the namespace {:?}",
                self.own.join(", "),
                self.namespace
            )),
            Subject::Secret { path, .. } if !self.has_vault_block => {
                Some(format!("{path:?} may only be read by tasks with a `vault` block"))
            }
            _ => None,
        }
    }
}
