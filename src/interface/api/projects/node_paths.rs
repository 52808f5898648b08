//! Refuses a new bind that no node would mount, before a container is stopped for it.

use std::collections::BTreeSet;

use crate::ApiError;
use pannier_model::{Task, TaskGroup};
use pannier_releases::{Deployed, Plan};
use pannier_state::State;

pub(super) fn require_node(state: &State, deployed: &Deployed, plan: &Plan) -> Result<(), ApiError> {
    let mounted: BTreeSet<&str> = deployed.services().flat_map(paths_without_grant).collect();
    for group in plan.jobs.iter().flat_map(|job| &job.groups) {
        let Some(path) = paths_without_grant(group).into_iter().find(|path| !mounted.contains(path)) else { continue };
        if may_allow_paths(state) {
            return Ok(());
        }
        return Err(ApiError::bad_request(format!(
            "service {:?} mounts {path}, a path of the node, which no node allows; use a named volume, run `pannier compose up` as root \
             on a single node, or give a node `volumes {{ enabled = true }}`: see `pannier docs containers`",
            &*group.name
        )));
    }
    Ok(())
}

/// The paths for which the containers of a service need `volumes.enabled`.
fn paths_without_grant(group: &TaskGroup) -> Vec<&str> {
    if group.count == 0 || group.tasks.iter().any(Task::mounts_operator_paths) {
        return Vec::new();
    }
    let sources = group.tasks.iter().flat_map(Task::node_mounts).map(|(source, _)| source);
    sources.filter(|source| source.starts_with('/')).collect()
}

/// Also true while the cluster has no node for containers.
fn may_allow_paths(state: &State) -> bool {
    let drivers: Vec<_> = state.nodes().filter_map(|node| node.drivers.get("docker")).filter(|driver| driver.healthy).collect();
    drivers.is_empty() || drivers.iter().any(|driver| driver.attributes.contains_key("driver.docker.volumes.enabled"))
}
