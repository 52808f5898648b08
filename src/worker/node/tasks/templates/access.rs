//! Decides which variables a task may read. For the task's own paths, the servers only decide for the whole node, which also runs the tasks
//! of other jobs. For other paths, they decide by the policies that are attached to the task.

use pannier_model::{Job, Task, Text};
use pannier_rpc::node_data::{Reader, Subject};

/// The rights of one task.
pub struct Access {
    pub namespace: Text,
    /// For a launched job, the id of its parent.
    job: Text,
    group: Text,
    task: Text,
    has_vault_block: bool,
}

impl Access {
    pub fn of(job: &Job, group: &str, task: &Task) -> Self {
        Self {
            namespace: job.key.namespace.clone(),
            job: job.parent_id.as_ref().unwrap_or(&job.key.id).clone(),
            group: group.into(),
            task: task.name.clone(),
            has_vault_block: task.vault().is_some(),
        }
    }

    /// Whether the variable is `nomad/jobs`, or that of the job, the group or the task.
    pub fn owns(&self, namespace: &str, path: &str) -> bool {
        let parts = ["nomad/jobs", &*self.job, &*self.group, &*self.task];
        *self.namespace == *namespace && (1..=parts.len()).any(|depth| parts[..depth].join("/") == path)
    }

    /// The subject with which the task asks for a variable.
    pub fn variable(&self, namespace: &str, path: &str) -> Subject {
        let namespace = if self.owns(namespace, path) { self.namespace.clone() } else { self.reader().qualify(namespace) };
        Subject::Variable { namespace, path: path.into() }
    }

    /// The subject for the variables with a prefix that the task's policies let it read.
    pub fn granted_variables(&self, namespace: &str, prefix: &str) -> Subject {
        Subject::Variables { namespace: self.reader().qualify(namespace), prefix: prefix.into() }
    }

    /// Why a template of the task may not read the subject; `None`: the servers decide. The node's lists of variables are filtered with
    /// [`Self::owns`].
    pub fn rejection(&self, subject: &Subject) -> Option<String> {
        match subject {
            Subject::Secret { path, .. } if !self.has_vault_block => {
                Some(format!("{path:?} may only be read by tasks with a `vault` block"))
            }
            _ => None,
        }
    }

    fn reader(&self) -> Reader<'_> {
        Reader { namespace: &self.namespace, job: &self.job, group: &self.group, task: &self.task }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::testing;
    use pannier_model::ConfigValue;

    fn access(task: &Task) -> Access {
        let launched = Job { parent_id: Some("shop".into()), ..testing::service_job("shop/dispatch-1") };
        Access::of(&launched, "web", task)
    }

    #[test]
    fn a_task_asks_with_the_rights_of_its_node_only_for_its_own_variables() {
        let access = access(&testing::task("app"));
        let reader = Reader { namespace: "default", job: "shop", group: "web", task: "app" };
        for (namespace, path, is_own) in [
            ("default", "nomad/jobs", true),
            ("default", "nomad/jobs/shop", true),
            ("default", "nomad/jobs/shop/web", true),
            ("default", "nomad/jobs/shop/web/app", true),
            ("default", "nomad/jobs/shop/web/other", false),
            ("default", "nomad/jobs/shopping", false),
            ("default", "nomad", false),
            ("other", "nomad/jobs/shop", false),
        ] {
            assert_eq!(access.owns(namespace, path), is_own, "{namespace} {path}");
            let asked = if is_own { namespace.into() } else { reader.qualify(namespace) };
            assert_eq!(access.variable(namespace, path), Subject::Variable { namespace: asked, path: path.into() });
        }
    }

    #[test]
    fn only_a_task_with_a_vault_block_reads_secrets() {
        let secret = Subject::Secret { namespace: "default".into(), path: "db".into() };
        let mut task = testing::task("app");
        assert!(access(&task).rejection(&secret).unwrap().contains("`vault` block"));
        assert_eq!(access(&task).rejection(&Subject::ServiceNames { namespace: None }), None);
        task.other.insert("Vault".into(), ConfigValue::Map(BTreeMap::new()));
        assert_eq!(access(&task).rejection(&secret), None);
    }
}
