//! The marks with which root gives a container paths or privileges of a node that allows them to no other job.

use crate::{ConfigValue, Job, Task, TaskGroup};

/// The key in a container's `config`.
pub const KEY: &str = "operator_paths";

/// The attribute of a node that accepts the mark.
pub const ATTRIBUTE: &str = "driver.docker.volumes.operator_paths";

/// The key for capabilities, `privileged`, the node's namespaces, disks and seccomp profiles. It counts only beside [`KEY`], which may be
/// `false`: servers of earlier releases reserve only that key for root.
pub const PRIVILEGES_KEY: &str = "operator_privileges";

/// The attribute of a node that accepts [`PRIVILEGES_KEY`].
pub const PRIVILEGES_ATTRIBUTE: &str = "driver.docker.operator_privileges";

/// The attribute with the capabilities that a node allows to all jobs, separated by commas. Nodes before 0.18 lack it.
pub const CAPABILITIES_ATTRIBUTE: &str = "driver.docker.allow_caps";

/// The attribute of a node that allows seccomp profiles to all jobs.
pub const SECCOMP_PROFILES_ATTRIBUTE: &str = "driver.docker.seccomp_profiles.enabled";

impl Task {
    /// Every value counts, because it may be computed. The node refuses a computed key.
    pub fn has_operator_paths(&self) -> bool {
        self.config.get(KEY).is_some()
    }

    /// Every value counts here, too.
    pub fn has_operator_privileges(&self) -> bool {
        self.has_operator_paths() && self.config.get(PRIVILEGES_KEY).is_some()
    }

    /// Whether the mark may give the task paths. It can also stand for the privileges alone.
    pub fn mounts_operator_paths(&self) -> bool {
        self.config.get(KEY).is_some_and(|value| *value != ConfigValue::Bool(false))
    }
}

impl TaskGroup {
    pub fn has_operator_paths(&self) -> bool {
        self.tasks.iter().any(Task::has_operator_paths)
    }

    pub fn has_operator_privileges(&self) -> bool {
        self.tasks.iter().any(Task::has_operator_privileges)
    }

    /// Whether `count` would add containers with the privileges of root.
    pub fn adds_privileged_instances(&self, count: u32) -> bool {
        count > self.count && self.has_operator_privileges()
    }
}

impl Job {
    /// A group with the mark that differs from the `current` version in what it runs, or where.
    pub fn changed_operator_group(&self, current: Option<&Job>) -> Option<&TaskGroup> {
        let mut marked = self.groups.iter().filter(|group| group.has_operator_paths());
        marked.find(|group| !current.is_some_and(|current| self.keeps_group_of(current, group)))
    }

    fn keeps_group_of(&self, current: &Job, group: &TaskGroup) -> bool {
        let Some(former) = current.group(&group.name) else { return false };
        let unscaled = TaskGroup { count: former.count, ..group.clone() };
        let keeps_nodes =
            self.constraints == current.constraints && self.datacenters == current.datacenters && self.node_pool == current.node_pool;
        let keeps_inputs = self.instance_meta().eq(current.instance_meta()) && self.parameterized == current.parameterized;
        let keeps_instances = self.job_type == current.job_type && !former.adds_privileged_instances(group.count);
        unscaled == *former && keeps_nodes && keeps_inputs && keeps_instances
    }
}
