//! Rules for the block `backup`.

use super::Rules;
use pannier_model::group::VolumeRequest;
use pannier_model::{ConfigValue, Task, TaskGroup};

pub fn check(rules: &mut Rules<'_>, group: &TaskGroup, volume: &VolumeRequest) {
    let Some(policy) = &volume.backup else { return };
    // Without `create`, the name may be that of a host volume from a node's configuration, which has no backups.
    rules.reject_if(!volume.create, "backup", || {
        "needs `create = true`; for a volume from `pannier volume create`, the block can also be in its specification".to_owned()
    });
    let mut at = rules.inside("backup");
    for (name, problem) in policy.problems() {
        at.refuse(name, problem);
    }
    let has_action = |task: &Task| match task.other.get("Actions") {
        Some(ConfigValue::List(actions)) => actions.iter().any(|action| *action.text("Name") == *policy.action),
        _ => false,
    };
    at.reject_if(!policy.action.is_empty() && !group.tasks.iter().any(has_action), "action", || {
        format!("no task of the group has the block `action {:?}`", policy.action)
    });
}
