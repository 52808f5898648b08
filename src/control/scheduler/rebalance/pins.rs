//! What keeps the instances of a group on their nodes.

use crate::StateView;
use crate::quota::Ledger;
use pannier_model::rebalance::Pin;
use pannier_model::{Allocation, ConfigValue, Job, Task, TaskGroup, neighbours};

/// `row` is any instance of the group. `is_referenced`: a constraint or affinity of some job is about this job.
pub fn of_group(
    view: &dyn StateView,
    ledger: &mut Ledger,
    job: &Job,
    group: &TaskGroup,
    row: &Allocation,
    is_referenced: bool,
) -> Option<Pin> {
    let mut budget = ledger.budget(view, &job.key);
    budget.release(row);
    let reasons = [
        (!group.volumes.is_empty() || group.tasks.iter().any(mounts_data_of_the_node), Pin::Volume),
        (group.ephemeral_disk.sticky || group.ephemeral_disk.migrate, Pin::StickyDisk),
        (job.same_node, Pin::SameNode),
        (is_referenced || neighbours::has_any(job), Pin::Neighbours),
        (!row.cores.is_empty() || !row.devices.is_empty(), Pin::CoresOrDevices),
        (view.latest_deployment(&job.key).is_some_and(|deployment| deployment.status.is_active()), Pin::Deployment),
        // The old instance would stop, and the new one would not start.
        (budget.is_limited() && budget.room(&budget.cost(job, group, row.requested, None)) == 0, Pin::OverQuota),
    ];
    reasons.into_iter().find(|(holds, _)| *holds).map(|(_, pin)| pin)
}

/// Whether the options of a container mount something other than the allocation's own directories.
fn mounts_data_of_the_node(task: &Task) -> bool {
    !mounts_of_the_node(task).is_empty()
}

/// For each mount of a container from outside its allocation, whether it is read-only.
pub fn mounts_of_the_node(task: &Task) -> Vec<bool> {
    let is_own = |source: &str| {
        let first = source.trim_start_matches("./").split(['/', ':']).next().unwrap_or_default();
        ["local", "secrets", "tmp", "..", "alloc"].contains(&first)
    };
    let items = |key: &str| match task.config.get(key) {
        Some(ConfigValue::List(items)) => items.as_slice(),
        other => other.map(std::slice::from_ref).unwrap_or_default(),
    };
    let is_data = |mount: &ConfigValue| match mount.text("type") {
        "tmpfs" => false,
        "bind" => !is_own(mount.text("source")),
        _ => true,
    };
    let volumes = items("volumes").iter().filter_map(ConfigValue::as_str).filter(|volume| !is_own(volume));
    let mounts = items("mount").iter().chain(items("mounts")).filter(|mount| is_data(mount));
    let is_read_only =
        |mount: &ConfigValue| matches!(mount, ConfigValue::Map(fields) if fields.get("readonly") == Some(&ConfigValue::Bool(true)));
    volumes.map(|volume| volume.split([':', ',']).skip(2).any(|option| option == "ro")).chain(mounts.map(is_read_only)).collect()
}
