//! The arguments that CNI plugins get for a group's network: those of its `cni` block, and those that name the allocation.

use super::interpolate::Interpolation;
use crate::model::{ConfigValue, TaskGroup};

/// A group has at most one network.
const BLOCK: &str = "Networks[0].CNI";

const ARGS: &str = "Args";

/// The task's variables that plugins also get, as in Nomad.
const OF_ALLOCATION: [&str; 5] = ["NOMAD_REGION", "NOMAD_NAMESPACE", "NOMAD_JOB_ID", "NOMAD_GROUP_NAME", "NOMAD_ALLOC_ID"];

/// The group's arguments as they are written.
pub fn of(group: &TaskGroup) -> Vec<(String, String)> {
    let Some(ConfigValue::Map(args)) = group.other.get(BLOCK).and_then(|block| block.get(ARGS)) else { return Vec::new() };
    args.iter().map(|(name, value)| (name.clone(), value.as_str().unwrap_or_default().to_owned())).collect()
}

/// Resolves the references in the group's arguments, and adds those that name the allocation.
pub fn resolve(group: &mut TaskGroup, interpolation: &Interpolation<'_>) {
    let written = of(group).into_iter().map(|(name, value)| (interpolation.text(&name), interpolation.text(&value)));
    // A job's id may contain the separator of the arguments.
    let variable = |name: &str| Some((name.to_owned(), interpolation.env.get(name).filter(|value| !value.contains(';'))?.clone()));
    // Plugins may base a policy on these, so a job cannot set them.
    let written = written.filter(|(name, _)| !OF_ALLOCATION.contains(&name.as_str()));
    let args = written.chain(OF_ALLOCATION.into_iter().filter_map(variable)).map(|(name, value)| (name, ConfigValue::String(value)));
    let block = ConfigValue::Map([(ARGS.to_owned(), ConfigValue::Map(args.collect()))].into());
    group.other.insert(BLOCK.into(), block);
}
