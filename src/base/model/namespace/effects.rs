//! Compares a job with the rules of its namespace. The rules judge what a node will do, however the job spells it.

use std::collections::BTreeSet;

use super::Namespace;
use crate::network::NetworkMode;
use crate::{Job, Task, TaskGroup};

impl Namespace {
    /// One message for each driver, network mode and node pool that the job uses and this namespace does not allow.
    ///
    /// Older releases judged only the names in a job. So `job` may keep what its `registered` version uses without naming it.
    pub fn problems(&self, job: &Job, registered: Option<&Job>) -> Vec<String> {
        let mut problems = self.driver_problems(job, registered);
        problems.extend(self.network_problems(job, registered));
        if !self.node_pools.allows(&job.node_pool) {
            let default = self.node_pools.default_pool();
            problems.push(format!("{}; without node_pool, the job runs in {default:?}", self.refusal("node pool", &job.node_pool)));
        }
        problems
    }

    fn refusal(&self, what: &str, name: &str) -> String {
        format!("used {what} {name:?} is not allowed in namespace {:?}", &*self.name)
    }

    fn driver_problems(&self, job: &Job, registered: Option<&Job>) -> Vec<String> {
        let rules = &self.capabilities.drivers;
        let mut problems = Vec::new();
        for driver in drivers(job) {
            if !rules.allows(driver) {
                problems.push(self.refusal("task driver", driver));
            } else if let Some(alias) = alias_of(driver)
                && rules.enabled.is_empty()
                && !rules.allows(alias)
                && registered.is_none_or(|registered| !drivers(registered).contains(driver))
            {
                problems.push(format!("{}; it is another name for {alias:?}", self.refusal("task driver", driver)));
            }
        }
        problems
    }

    fn network_problems(&self, job: &Job, registered: Option<&Job>) -> Vec<String> {
        let mut problems = Vec::new();
        for mode in network_modes(job).iter().filter(|mode| !self.capabilities.network_modes.allows(mode)) {
            let refusal = self.refusal("group network mode", mode);
            let is_named = job.groups.iter().flat_map(|group| &group.networks).any(|network| network.mode.name() == *mode);
            if is_named {
                problems.push(refusal);
            } else if *mode == NetworkMode::Host.name() && job.groups.iter().any(has_lan_guest) {
                problems.push(format!("{refusal}; a virtual machine on the node's LAN needs it: remove `bridge` from its `config`"));
            } else if registered.is_none_or(|registered| !network_modes(registered).contains(mode)) {
                let advice = "give its group a `network` block with an allowed `mode`";
                problems.push(format!("{refusal}; a task can get it from its driver or its `network_mode`: {advice}"));
            }
        }
        problems
    }
}

fn drivers(job: &Job) -> BTreeSet<&str> {
    job.groups.iter().flat_map(|group| &group.tasks).map(|task| &*task.driver).collect()
}

/// The other name of the same driver.
fn alias_of(driver: &str) -> Option<&'static str> {
    match driver {
        "docker" => Some("podman"),
        "podman" => Some("docker"),
        "qemu" => Some("vm"),
        "vm" => Some("qemu"),
        _ => None,
    }
}

/// The names of the modes that the job's tasks can get. It must agree with the node's `NetworkPlan::of`.
fn network_modes(job: &Job) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for group in &job.groups {
        if has_lan_guest(group) {
            names.insert(NetworkMode::Host.name());
        }
        match group.networks.iter().find(|network| network.mode != NetworkMode::Host) {
            Some(shared) => {
                names.insert(shared.mode.name());
            }
            None => names.extend(group.tasks.iter().flat_map(|task| modes_of_task(group, task)).map(|mode| mode.name())),
        }
    }
    names
}

/// Whether a virtual machine is on the node's LAN. That counts as the host's network, whatever the group's mode is.
fn has_lan_guest(group: &TaskGroup) -> bool {
    group.tasks.iter().any(|task| task.lan_bridge().is_some())
}

/// The modes that a task can get if its group has no shared network.
fn modes_of_task(group: &TaskGroup, task: &Task) -> Vec<NetworkMode> {
    let is_container = |task: &Task| matches!(&*task.driver, "docker" | "podman");
    if !is_container(task) {
        return vec![NetworkMode::Host];
    }
    match task.config.text("network_mode") {
        "host" => vec![NetworkMode::Host],
        // A container may always do without a network.
        "none" => Vec::new(),
        // A borrowed network is judged at its owner.
        mode if mode.starts_with("group:") => Vec::new(),
        mode if mode.starts_with("container:") && group.tasks.iter().all(is_container) => Vec::new(),
        // The node computes the mode, so both must be allowed.
        mode if mode.contains("${") => vec![NetworkMode::Host, NetworkMode::Bridge],
        _ => vec![NetworkMode::Bridge],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Network;
    use crate::{ConfigValue, JobType, fixtures};

    fn job(driver: &str, of_group: Option<NetworkMode>, of_task: &str) -> Job {
        let mut job = fixtures::job("web", JobType::Service, 1);
        let group = &mut job.groups[0];
        group.networks = of_group.into_iter().map(|mode| Network { mode, ..Network::default() }).collect();
        group.tasks[0].driver = driver.into();
        group.tasks[0].config = ConfigValue::Map([("network_mode".to_owned(), ConfigValue::String(of_task.to_owned()))].into());
        job
    }

    fn with_only(mode: &str) -> Namespace {
        let mut namespace = Namespace::default();
        namespace.capabilities.network_modes.enabled = vec![mode.into()];
        namespace
    }

    #[test]
    fn network_rules_judge_the_network_that_a_task_gets() {
        for (driver, of_group, of_task, expected) in [
            ("docker", None, "", "bridge"),
            ("docker", None, "host", "host"),
            ("docker", None, "none", "none bridge host"),
            ("docker", None, "${NOMAD_META_mode}", ""),
            ("docker", Some(NetworkMode::Host), "", "bridge"),
            ("docker", Some(NetworkMode::None), "host", "none"),
            ("podman", None, "pasta", "bridge"),
            ("exec", None, "none", "host"),
            ("raw_exec", None, "", "host"),
            ("qemu", None, "user", "host"),
            ("java", Some(NetworkMode::Bridge), "", "bridge"),
        ] {
            let job = job(driver, of_group, of_task);
            let mut accepting = vec!["none", "bridge", "host"];
            accepting.retain(|mode| with_only(mode).problems(&job, None).is_empty());
            assert_eq!(accepting.join(" "), expected, "{driver} with {of_task:?}");
        }
    }

    #[test]
    fn a_registered_job_keeps_its_implied_network_and_gains_no_other() {
        let namespace = with_only("none");
        let registered = job("docker", None, "");
        assert!(namespace.problems(&registered, Some(&registered)).is_empty());
        assert_eq!(namespace.problems(&job("docker", None, "host"), Some(&registered)).len(), 1);
        let named = job("docker", Some(NetworkMode::Bridge), "");
        assert_eq!(namespace.problems(&named, Some(&named)).len(), 1);
    }

    #[test]
    fn a_guest_on_the_lan_needs_the_hosts_network() {
        let mut on_lan = job("qemu", Some(NetworkMode::Bridge), "");
        on_lan.groups[0].tasks[0].config = ConfigValue::Map([("bridge".to_owned(), ConfigValue::String("br0".to_owned()))].into());
        let registered = job("qemu", None, "");
        assert!(with_only("bridge").problems(&on_lan, Some(&registered))[0].contains("remove `bridge`"));
        on_lan.groups[0].networks.clear();
        assert!(with_only("host").problems(&on_lan, None).is_empty());
    }

    #[test]
    fn a_driver_is_disabled_under_both_of_its_names() {
        for (disabled, used) in [("docker", "podman"), ("podman", "docker"), ("qemu", "vm"), ("vm", "qemu")] {
            let mut namespace = Namespace::default();
            namespace.capabilities.drivers.disabled = vec![disabled.into()];
            let job = job(used, None, "");
            assert_eq!(namespace.problems(&job, None).len(), 1, "{used}");
            assert!(namespace.problems(&job, Some(&job)).is_empty(), "{used}");
            namespace.capabilities.drivers.enabled = vec![used.into()];
            assert!(namespace.problems(&job, None).is_empty(), "{used}");
        }
    }
}
