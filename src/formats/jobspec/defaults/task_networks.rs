//! Converts networks of tasks (`resources { network {} }`), which jobspecs used before Nomad 0.12. They become the network of the group, if
//! it has none.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::json::types::{ApiNetwork, ApiPort, ApiTask, ApiTaskGroup};
use crate::validate::Problem;

/// Moves the ports of tasks to their group. Adds a warning for each task.
pub fn lift(group: &mut ApiTaskGroup, problems: &mut Vec<Problem>) {
    if group.networks.as_ref().is_some_and(|networks| !networks.is_empty()) {
        return;
    }
    let shared = shared_labels(group);
    let mut lifted: Option<ApiNetwork> = None;
    for task in group.tasks.iter_mut().flatten() {
        let networks = task.resources.as_mut().and_then(|resources| resources.networks.take()).unwrap_or_default();
        if networks.is_empty() {
            continue;
        }
        let names = (group.name.as_deref().unwrap_or_default(), task.name.as_deref().unwrap_or_default());
        let path = format!("job.group[{}].task[{}].resources.network[0]", names.0, names.1);
        problems.push(
            Problem::warning(path, "a network of a task is obsolete: its ports are given to the group")
                .with_help(Some("write `network { ... }` into the group".to_owned())),
        );
        for mut network in networks {
            name_apart(task, &mut network, &shared);
            let Some(first) = &mut lifted else {
                lifted = Some(network);
                continue;
            };
            for (own, others) in [(&mut first.reserved_ports, network.reserved_ports), (&mut first.dynamic_ports, network.dynamic_ports)] {
                own.get_or_insert_default().extend(others.into_iter().flatten());
            }
        }
    }
    group.networks = lifted.map(|network| vec![network]);
}

fn ports(network: &mut ApiNetwork) -> impl Iterator<Item = &mut ApiPort> {
    network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports).flatten()
}

/// Port labels that more than one task uses.
fn shared_labels(group: &mut ApiTaskGroup) -> BTreeSet<String> {
    let (mut seen, mut shared) = (BTreeSet::new(), BTreeSet::new());
    for task in group.tasks.iter_mut().flatten() {
        let networks = task.resources.iter_mut().flat_map(|resources| resources.networks.iter_mut().flatten());
        let own: BTreeSet<String> = networks.flat_map(ports).filter_map(|port| port.label.clone()).collect();
        shared.extend(own.intersection(&seen).cloned());
        seen.extend(own);
    }
    shared
}

/// Labels used to be local to a task. If several tasks use a label, it becomes `<task>_<label>`, also in the task's references. The task's
/// environment variables keep the plain label.
fn name_apart(task: &mut ApiTask, network: &mut ApiNetwork, shared: &BTreeSet<String>) {
    let task_name = task.name.clone().unwrap_or_default();
    let renamed = |label: &str| shared.contains(label).then(|| format!("{task_name}_{label}"));
    let rename = |label: &mut Option<String>| {
        if let Some(new) = label.as_deref().and_then(renamed) {
            *label = Some(new);
        }
    };
    ports(network).for_each(|port| rename(&mut port.label));
    for service in task.services.iter_mut().flatten() {
        rename(&mut service.port_label);
        service.checks.iter_mut().flatten().for_each(|check| rename(&mut check.port_label));
    }
    let Some(config) = task.config.as_mut() else { return };
    for label in config.get_mut("ports").and_then(Json::as_array_mut).into_iter().flatten() {
        if let Some(new) = label.as_str().and_then(renamed) {
            *label = new.into();
        }
    }
    let maps = match config.get_mut("port_map") {
        Some(Json::Array(blocks)) => blocks.iter_mut().collect(),
        Some(map) => vec![map],
        None => Vec::new(),
    };
    for map in maps.into_iter().filter_map(Json::as_object_mut) {
        *map = std::mem::take(map).into_iter().map(|(label, port)| (renamed(&label).unwrap_or(label), port)).collect();
    }
}
