//! Checks the settings of containers. Warns about those that work differently without a Docker daemon, or not as their names suggest.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::{Problem, Rules};
use pannier_model::{ConfigValue, Job, NetworkMode, Task, TaskGroup};

const SOCKETS: [&str; 2] = ["docker.sock", "podman.sock"];

/// Limits the time for a group with very many tasks.
const MAX_CYCLE_LENGTH: usize = 32;

/// The keys of [`WITHOUT_EFFECT`] that would protect the node. They are refused.
const PROTECTING: [&str; 3] = ["apparmor_profile", "selinux_opts", "userns"];

/// Keys without an effect, with the reason.
const WITHOUT_EFFECT: [(&str, &str); 9] = [
    ("apparmor_profile", "containers get pannier's profile, unless `security_opt` has `apparmor=unconfined`"),
    ("init_path", "`init = true` runs pannier's own init"),
    ("labels", "no Docker daemon shows them to other programs; use `tags` of a `service`"),
    ("memory_reservation", "`memory` in `resources` reserves memory"),
    ("memory_swap", "`resources` limits the memory"),
    ("memory_swappiness", "`resources` limits the memory"),
    ("selinux_opts", "containers have no SELinux labels"),
    ("socket", "no podman service is used"),
    ("userns", "containers have no user namespaces, so their user ids are those of the node"),
];

pub(super) fn check(rules: &mut Rules<'_>) {
    for group in &rules.job.groups {
        let owners = network_owners(group);
        for task in group.tasks.iter().filter(|task| is_container(task)) {
            let mut here = rules.inside(&format!("group[{}].task[{}]", group.name, task.name));
            container(&mut here, task);
            here.reject_if(is_in_cycle(&owners, &task.name), "config.network_mode", || {
                "leads back to this task: give one of the tasks in the cycle a network of its own".to_owned()
            });
        }
    }
}

/// For each container that shares a network, the task that it names. A network of the group replaces these settings.
fn network_owners(group: &TaskGroup) -> BTreeMap<&str, &str> {
    if group.networks.iter().any(|network| network.mode != NetworkMode::Host) {
        return BTreeMap::new();
    }
    let owners = group.tasks.iter().filter(|task| is_container(task)).filter_map(|task| {
        let container = task.config.text("network_mode").strip_prefix("container:")?;
        Some((&*task.name, container.strip_suffix("-${NOMAD_ALLOC_ID}").unwrap_or(container)))
    });
    owners.collect()
}

/// The node refuses the cycles that are not found here.
fn is_in_cycle(owners: &BTreeMap<&str, &str>, task: &str) -> bool {
    std::iter::successors(owners.get(task), |owner| owners.get(**owner)).take(MAX_CYCLE_LENGTH).any(|owner| *owner == task)
}

fn is_container(task: &Task) -> bool {
    matches!(&*task.driver, "docker" | "podman")
}

fn container(rules: &mut Rules<'_>, task: &Task) {
    for (key, reason) in WITHOUT_EFFECT {
        let is_set =
            texts(task, key).iter().any(|text| !matches!((key, *text), (_, "") | ("userns", "host") | ("selinux_opts", "disable")))
                || matches!(task.config.get(key), Some(ConfigValue::Int(_)));
        if PROTECTING.contains(&key) && !matches!(task.config.text(key), "unconfined") {
            rules.reject_if(is_set, &format!("config.{key}"), || format!("cannot be obeyed, so remove it: {reason}"));
        } else {
            rules.warn_if(is_set, &format!("config.{key}"), || format!("has no effect: {reason}"));
        }
    }
    let is_label = |option: &&str| option.split_once(['=', ':']).is_some_and(|(name, value)| name == "label" && value != "disable");
    if let Some(option) = texts(task, "security_opt").into_iter().find(is_label) {
        rules.warn_if(true, "config.security_opt", || format!("{option:?} has no effect: containers have no SELinux labels"));
    }
    let of_config = ["volumes", "mount", "mounts"].map(|key| (format!("config.{key}"), texts(task, key)));
    let of_volumes =
        task.volume_mounts.iter().enumerate().map(|(index, mount)| (format!("volume_mount[{index}]"), vec![&*mount.destination]));
    for (name, paths) in of_config.into_iter().chain(of_volumes) {
        let is_mounted = |socket: &&str| paths.iter().flat_map(|path| path.split([':', '/'])).any(|part| part == *socket);
        if let Some(socket) = SOCKETS.into_iter().find(is_mounted) {
            let message =
                format!("a mount of {socket} has no effect for pannier's containers: no daemon runs them, so none is listed there");
            let help = "let the program discover services instead, as Traefik and Prometheus can: see `pannier docs networking`";
            rules.problems.push(Problem::warning(format!("{}.{name}", rules.path), message).with_help(Some(help.to_owned())));
        }
    }
}

/// All texts in the value of a key, at any depth.
fn texts<'a>(task: &'a Task, key: &str) -> Vec<&'a str> {
    let mut rest: Vec<&ConfigValue> = task.config.get(key).into_iter().collect();
    let mut texts = Vec::new();
    while let Some(value) = rest.pop() {
        match value {
            ConfigValue::String(text) => texts.push(text.as_str()),
            ConfigValue::List(items) => rest.extend(items),
            ConfigValue::Map(items) => rest.extend(items.values()),
            ConfigValue::Null | ConfigValue::Bool(_) | ConfigValue::Int(_) | ConfigValue::Float(_) => {}
        }
    }
    texts
}

/// Warns about `network { mode = "host" }` with containers that are on the bridge anyway. `written` is the job in the API's form without
/// defaults: in `job`, a network without a mode has this one, too.
pub fn host_mode_hints(written: &Json, job: &Job) -> Vec<Problem> {
    let mut hints = Vec::new();
    for (_, group) in job.groups.iter().enumerate().filter(|(index, _)| written["TaskGroups"][*index]["Networks"][0]["Mode"] == "host") {
        for task in group.tasks.iter().filter(|task| is_container(task) && texts(task, "network_mode").concat().is_empty()) {
            let message =
                format!("\"host\" has no effect on the container of task {:?}: as in Nomad, it gets a network of its own", task.name);
            let help = "for the node's network, write `network_mode = \"host\"` into the task's `config`; otherwise, remove `mode`";
            hints.push(Problem::warning(format!("job.group[{}].network[0].mode", group.name), message).with_help(Some(help.to_owned())));
        }
    }
    hints
}

#[cfg(test)]
mod tests {
    use crate::{VariableSources, parse_hcl, validate};

    fn warnings(driver: &str, group: &str, config: &str) -> Vec<String> {
        let task = format!("task \"t\" {{\n driver = \"{driver}\"\n config {{\n image = \"redis\"\n {config}\n }}\n }}");
        let text = format!("job \"j\" {{\n group \"g\" {{\n {group}\n {task}\n }}\n}}");
        let parsed = parse_hcl(&text, "j.nomad.hcl", &VariableSources::default()).unwrap();
        let found = parsed.locate(&validate(&parsed.job));
        parsed.warnings.iter().chain(&found).map(|warning| warning.render(false)).collect()
    }

    #[test]
    fn settings_without_effect_are_named() {
        for (driver, group, config, expected) in [
            ("docker", "", "volumes = [\"/var/run/docker.sock:/tmp/socket:ro\"]", "docker.sock"),
            ("docker", "", "mount {\n type = \"bind\"\n source = \"/run/podman/podman.sock\"\n target = \"/s\"\n }", "podman.sock"),
            ("docker", "", "labels {\n team = \"a\"\n }", "config.labels"),
            ("docker", "", "security_opt = [\"label=type:spc_t\"]", "SELinux"),
            ("podman", "", "userns = \"keep-id\"", "user namespaces"),
            ("docker", "network {\n mode = \"host\"\n }", "", "network_mode = \"host\""),
        ] {
            let found = warnings(driver, group, config);
            assert!(found.len() == 1 && found[0].contains(expected), "{config}: {found:?}");
        }
    }

    #[test]
    fn a_cycle_of_shared_networks_is_refused() {
        let other =
            |mode: &str| format!("task \"u\" {{\n driver = \"docker\"\n config {{\n image = \"redis\"\n network_mode = {mode:?}\n }}\n }}");
        let found = warnings("docker", &other("container:t-${NOMAD_ALLOC_ID}"), "network_mode = \"container:u\"");
        assert!(found.len() == 2 && found[0].contains("cycle"), "{found:?}");
        assert_eq!(warnings("docker", &other("bridge"), "network_mode = \"container:u\""), [""; 0]);
    }

    #[test]
    fn settings_that_work_are_not_questioned() {
        let config = "network_mode = \"host\"\n security_opt = [\"label=disable\"]\n volumes = [\"local/docker.socks:/x\"]";
        assert_eq!(warnings("docker", "network {\n mode = \"host\"\n }", config), [""; 0]);
        assert_eq!(warnings("docker", "network {\n port \"db\" {}\n }", "ports = [\"db\"]"), [""; 0]);
    }
}
