//! Warns about the `volume` blocks of a submitted job.

use std::collections::BTreeSet;
use std::path::Path;

use pannier_model::backup_policy::BackupTarget;
use pannier_model::group::VolumeRequest;
use pannier_model::standby::{FailoverMode, LEASE, StandbyPolicy, btrfs_problem};
use pannier_model::{Job, Task, TaskGroup};
use pannier_state::State;
use pannier_util::go_duration;

pub(crate) fn job_warnings(state: &State, job: &Job, servers: usize) -> BTreeSet<String> {
    let namespace = &job.key.namespace;
    let exists = |request: &VolumeRequest| state.volumes_for(namespace, request).next().is_some();
    let mut warnings = crate::backups::job_warnings(state, job);
    warnings.extend(super::sticky_disks::left_behind(state, job, &[]));
    warnings.extend(super::sticky_disks::canary_warnings(job));
    for group in &job.groups {
        let current = state.job(&job.key).and_then(|current| current.groups.iter().find(|other| other.name == group.name));
        for (label, request) in &group.volumes {
            if let Some(old) = current.and_then(|current| current.volumes.get(label))
                && old.source != request.source
                && request.create
                && !exists(request)
                // `renames` reports the volumes that the cluster manages.
                && !(old.writes() && exists(old))
            {
                warnings.insert(format!("volume {label:?}: creates the empty volume {}; {} is no longer used", request.source, old.source));
            }
            if (request.backup.is_some() || request.standby.is_some()) && lacks_guest_data(group, label) {
                warnings.insert(format!(
                    "volume {label:?}: has no disk of the guest, so a backup or standby saves nothing that the guest writes: \
                     set `boot_disk` or `disks` to a file in it"
                ));
            }
            if let Some(policy) = request.standby {
                let is_new = current.and_then(|current| current.volumes.get(label)).is_none_or(|old| old.standby != request.standby);
                warnings.extend(standby_warnings(state, job, request, policy, is_new, servers));
            }
            if let Some(policy) = &request.backup
                && state.variable(namespace, &policy.variable).is_none()
                && (matches!(policy.target, BackupTarget::S3(_)) || state.variable(namespace, &policy.generated_variable()).is_none())
            {
                let credentials =
                    if matches!(policy.target, BackupTarget::S3(_)) { ", `access_key_id` and `secret_access_key`" } else { "" };
                warnings.insert(format!(
                    "volume {label:?}: backups fail until the variable {:?} has `password`{credentials}: see `pannier var put`",
                    policy.variable
                ));
            }
        }
    }
    for group in state.job(&job.key).into_iter().flat_map(|current| &current.groups) {
        // A volume that no job names keeps its standby.
        let loses_standby = |old: &VolumeRequest| {
            let mut same = job.groups.iter().flat_map(|group| group.volumes.values()).filter(|new| new.source == old.source).peekable();
            same.peek().is_some() && same.all(|new| new.standby.is_none())
        };
        for old in group.volumes.values().filter(|old| old.standby.is_some_and(|policy| policy.copies > 0) && loses_standby(old)) {
            warnings.insert(format!("the volume {} loses its standby copies: its `standby` block was removed", old.source));
        }
        for old in group.volumes.values().filter(|old| old.standby.is_some() && loses_standby(old)) {
            if state.volumes_for(namespace, old).any(|volume| !volume.is_deleted() && volume.is_in_image() == Some(true)) {
                warnings.insert(format!(
                    "the volume {} will be copied back into a plain directory, unless another `standby` block covers it. That needs its \
                     size again on its disk, and restarts its tasks once",
                    old.source
                ));
            }
        }
    }
    warnings
}

/// Whether the group has a disposable guest, and none of its tasks stores data in the volume.
fn lacks_guest_data(group: &TaskGroup, label: &str) -> bool {
    let stores_data =
        |task: &Task| task.volume_mounts.iter().any(|mount| &*mount.volume == label && may_store_in(task, &mount.destination));
    group.tasks.iter().any(Task::is_disposable_guest) && !group.tasks.iter().any(stores_data)
}

/// A disposable guest reaches a mount only through `disk`, `disks` or `args`. Only the node can resolve references.
fn may_store_in(task: &Task, destination: &str) -> bool {
    if !task.is_disposable_guest() || task.config.texts("args").any(|argument| argument.contains(destination)) {
        return true;
    }
    let root = Path::new("/");
    let declared = task.declared_disks();
    task.config
        .texts("disks")
        .chain(declared.iter().map(|disk| disk.path))
        .any(|disk| disk.contains("${") || destination.contains("${") || root.join(disk).starts_with(root.join(destination)))
}

/// What the user accepts with a new block, and what keeps any block from working.
fn standby_warnings(state: &State, job: &Job, request: &VolumeRequest, policy: StandbyPolicy, is_new: bool, servers: usize) -> Vec<String> {
    let (name, mut warnings) = (&request.source, Vec::new());
    let [after, interval, max_lag] = [policy.failover_after, policy.interval, policy.max_lag].map(go_duration::format);
    if is_new && policy.copies > 0 {
        warnings.push(match policy.failover {
            FailoverMode::Auto => format!(
                "if the node of the volume {name} is away for {after}, a standby takes over. That loses the writes of about {interval}, and at \
                 most of {max_lag}. A machine that is only cut off writes for {} more. {}A standby is no backup",
                go_duration::format(LEASE),
                quorum_caveat(servers)
            ),
            FailoverMode::Manual => format!(
                "`pannier volume failover -force {name}` loses the writes of about {interval}, and all later ones of a machine that is only \
                 cut off. A standby is no backup"
            ),
        });
    }
    if state.volumes_for(&job.key.namespace, request).any(|volume| !volume.is_deleted() && volume.is_in_image() == Some(false)) {
        warnings.push(format!(
            "the volume {name} will be copied into a Btrfs image. That needs its size again on its disk, and restarts its tasks"
        ));
    }
    if is_new && request.capacity > 0 {
        warnings.push(format!("the capacity of the volume {name} is not enforced in its Btrfs image"));
    }
    let nodes = || state.nodes().filter(|node| node.is_placeable());
    if let Some((node, problem)) = nodes().find_map(|node| Some((node, btrfs_problem(node)?))) {
        warnings.push(format!("volumes on the node {} get no snapshots, and it cannot be a standby: {problem}", node.name));
    } else if nodes().count() <= policy.copies as usize {
        warnings.push(format!("the cluster has too few nodes for the standby copies of the volume {name}"));
    }
    warnings
}

fn quorum_caveat(servers: usize) -> &'static str {
    if servers < 3 { "A standby on one of fewer than three servers needs `volume failover -force`. " } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::task::VolumeMount;
    use pannier_model::{ConfigValue, JobType, fixtures};

    #[test]
    fn a_volume_without_a_disk_has_no_data_of_a_guest() {
        let text = |value: &str| ConfigValue::String(value.to_owned());
        let list = |value: &str| ConfigValue::List(vec![text(value)]);
        for (driver, key, value, expected) in [
            ("qemu", "disks", ConfigValue::Null, true),
            ("qemu", "disks", list("/database/disk"), true),
            ("qemu", "disks", list("/data/disk"), false),
            ("qemu", "args", list("file=/data/disk"), false),
            ("qemu", "boot_disk", text("/data/disk"), false),
            ("exec", "command", text("true"), false),
        ] {
            let mut group = fixtures::group("g", JobType::Service, 1);
            let task = &mut group.tasks[0];
            task.driver = driver.into();
            task.config = ConfigValue::Map([("image_path".to_owned(), text("/image")), (key.to_owned(), value)].into());
            task.volume_mounts.push(VolumeMount {
                volume: "v".into(),
                destination: "/data".into(),
                read_only: false,
                propagation_mode: "".into(),
            });
            assert_eq!(lacks_guest_data(&group, "v"), expected, "{:?}", group.tasks[0].config);
        }
    }

    #[test]
    fn only_a_cluster_with_fewer_than_three_servers_is_told_to_force_a_failover() {
        let job = fixtures::job("db", JobType::Service, 1);
        let mentions_force = |servers| {
            let warnings = standby_warnings(&State::default(), &job, &VolumeRequest::default(), StandbyPolicy::default(), true, servers);
            warnings[0].contains("-force")
        };
        assert_eq!([1, 2, 3].map(mentions_force), [true, true, false]);
    }
}
