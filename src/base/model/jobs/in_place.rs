//! The changes of a job that leave its instances running.

use std::collections::BTreeMap;

use crate::group::VolumeRequest;
use crate::{ConfigValue, Job, Task, TaskGroup, Text};

/// Instances do not depend on the `backup` and `standby` blocks of their volumes.
fn mounted(group: &TaskGroup) -> impl Iterator<Item = (&Text, VolumeRequest)> {
    group.volumes.iter().map(|(label, request)| (label, VolumeRequest { backup: None, standby: None, ..request.clone() }))
}

/// These keys belong to the restart policy, which changes in place.
fn instance_meta(group: &TaskGroup) -> impl Iterator<Item = (&Text, &Text)> {
    group.meta.iter().filter(|(key, _)| ![TaskGroup::GIVES_UP_KEY, crate::interruption::AT_MOST_ONCE_KEY].contains(&&***key))
}

/// Whether an instance of the old specification could continue under the new one.
pub fn runs_alike(old_job: &Job, old: &TaskGroup, new_job: &Job, new: &TaskGroup) -> bool {
    old_job.instance_meta().eq(new_job.instance_meta())
        && old_job.payload == new_job.payload
        && instance_meta(old).eq(instance_meta(new))
        && old.ephemeral_disk == new.ephemeral_disk
        && mounted(old).eq(mounted(new))
        && old.max_run_duration == new.max_run_duration
        && kept_alike(&old.other, &new.other)
        && old.restart.render_templates == new.restart.render_templates
        && old.networks == new.networks
        // Replicas get their new nodes one at a time. A single instance can stay where it is.
        && (old.any_node == new.any_node || (new.any_node && old.count <= 1))
        && old.ports().all(|port| old.is_private_port(&port.label) == new.is_private_port(&port.label))
        && old.tasks.len() == new.tasks.len()
        && old.tasks.iter().all(|task| new.task(&task.name).is_some_and(|new_task| tasks_alike(task, new_task)))
}

fn tasks_alike(old: &Task, new: &Task) -> bool {
    let render = |task: &Task| task.restart.as_ref().is_some_and(|restart| restart.render_templates);
    old.driver == new.driver
        && configs_alike(&old.config, &new.config)
        && old.user == new.user
        && old.env == new.env
        && old.meta == new.meta
        && old.resources == new.resources
        && old.lifecycle == new.lifecycle
        && old.leader == new.leader
        && old.logs.disabled == new.logs.disabled
        && old.templates == new.templates
        && old.artifacts == new.artifacts
        && old.volume_mounts == new.volume_mounts
        && old.dispatch_payload_file == new.dispatch_payload_file
        && kept_alike(&old.other, &new.other)
        && render(old) == render(new)
}

/// Whether blocks that are stored as written have no difference that requires a running instance to be replaced.
fn kept_alike(old: &BTreeMap<Text, ConfigValue>, new: &BTreeMap<Text, ConfigValue>) -> bool {
    fn of_the_process(kept: &BTreeMap<Text, ConfigValue>) -> impl Iterator<Item = (&Text, &ConfigValue)> {
        kept.iter().filter(|(name, _)| !is_about_the_outside(name))
    }
    of_the_process(old).eq(of_the_process(new))
}

/// Whether a setting only concerns what others know about an instance or do with it. The sidecar and the
/// identity of a service are part of the instance.
fn is_about_the_outside(name: &str) -> bool {
    let is_in_the_instance = name.ends_with("].Connect") || name.ends_with("].Identity");
    matches!(name, "Actions" | "ScalingPolicies") || (name.starts_with("Services[") && !is_in_the_instance)
}

/// A missing `config` equals an empty one.
fn configs_alike(old: &ConfigValue, new: &ConfigValue) -> bool {
    let is_empty = |config: &ConfigValue| match config {
        ConfigValue::Null => true,
        ConfigValue::Map(map) => map.is_empty(),
        _ => false,
    };
    old == new || (is_empty(old) && is_empty(new))
}
