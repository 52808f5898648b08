//! Refuses a service whose data would stay on one node, while the cluster may place its instances on others.

use std::sync::Arc;

use pannier_model::attributes::resolve;
use pannier_model::{Job, JobType, Node, Operand, TaskGroup, Text};
use pannier_state::State;

const ONE_NODE: &str = "tie the group to one node with a `constraint` on `${node.unique.name}`";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NodeLocalData {
    #[error(
        "group {group:?} would start with an empty volume {name:?} on another node, because a volume in `config` stays on its node. \
         Use a `volume` block with `create = true` (`pannier volume import` fills it), or {ONE_NODE}"
    )]
    NamedVolume { group: Text, name: String },
    #[error(
        "group {group:?} would get other data on another node, because `sticky` has no effect on the `host_volume` {name:?}, which \
         several nodes have. Make the directories volumes with `pannier volume register`, or {ONE_NODE}. \
         If they are one share, remove `sticky`"
    )]
    StickyHostVolume { group: Text, name: Text },
}

pub(crate) fn check(state: &State, job: &Job) -> Result<(), NodeLocalData> {
    if job.job_type != JobType::Service || job.stop {
        return Ok(());
    }
    for group in job.groups.iter().filter(|group| !job.runs_to_end(group)) {
        let nodes = || state.nodes().filter(|node| !state.is_retired(node.id) && may_run_on(job, group, node));
        if let Some(name) = group.tasks.iter().flat_map(pannier_model::Task::node_local_volumes).next()
            && nodes().nth(1).is_some()
        {
            return Err(NodeLocalData::NamedVolume { group: group.name.clone(), name: name.to_owned() });
        }
        for request in group.volumes.values().filter(|request| request.sticky && request.writes() && !request.create) {
            // A volume of the cluster goes before the node's configuration, and can be claimed.
            let is_configured = |node: &&Arc<Node>| {
                let mut registered = state.volumes_named(&job.key.namespace, &request.source).filter(|volume| !volume.is_deleted());
                node.host_volumes.contains_key(&request.source) && registered.all(|volume| volume.node != node.id)
            };
            if nodes().filter(is_configured).nth(1).is_some() {
                return Err(NodeLocalData::StickyHostVolume { group: group.name.clone(), name: request.source.clone() });
            }
        }
    }
    Ok(())
}

/// Only the pool and the constraints that ask for one value are considered.
fn may_run_on(job: &Job, group: &TaskGroup, node: &Node) -> bool {
    let of_tasks = group.tasks.iter().flat_map(|task| &task.constraints);
    let constraints = job.constraints.iter().chain(&group.constraints).chain(of_tasks);
    let mut equations = constraints.filter(|constraint| constraint.operand == Operand::Equal);
    let is_in_pool = job.node_pool == node.pool || *job.node_pool == *pannier_model::node_pool::ALL;
    is_in_pool && equations.all(|constraint| resolve(node, &constraint.left) == resolve(node, &constraint.right))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::group::VolumeRequest;
    use pannier_model::{ConfigValue, Constraint, HostVolume, fixtures};
    use pannier_state::Command;
    use pannier_util::clock::Timestamp;

    /// Each node has the host volume `data`.
    fn cluster(nodes: u128) -> State {
        let mut state = State::default();
        for number in 1..=nodes {
            let mut node = fixtures::node(number);
            node.name = format!("node-{number}").into();
            node.host_volumes.insert("data".into(), HostVolume { path: "/srv/data".into(), read_only: false });
            state.must(Command::RegisterNode { node: node.into(), evaluations: Vec::new(), at: Timestamp(1) });
        }
        state
    }

    #[test]
    fn data_of_one_node_is_refused_only_if_the_service_could_leave_it() {
        let mut named = fixtures::job("db", JobType::Service, 1);
        let mount = ConfigValue::Map([("source".to_owned(), ConfigValue::String("data".to_owned()))].into());
        named.groups[0].tasks[0].config = ConfigValue::Map([("mount".to_owned(), mount)].into());
        let mut sticky = fixtures::job("db", JobType::Service, 1);
        sticky.groups[0].volumes.insert("data".into(), VolumeRequest { source: "data".into(), sticky: true, ..VolumeRequest::default() });
        assert!(matches!(check(&cluster(2), &named), Err(NodeLocalData::NamedVolume { .. })));
        assert!(matches!(check(&cluster(2), &sticky), Err(NodeLocalData::StickyHostVolume { .. })));
        for mut job in [named, sticky] {
            assert_eq!(check(&cluster(1), &job), Ok(()));
            job.constraints.push(Constraint { left: "${node.unique.name}".into(), operand: Operand::Equal, right: "node-2".into() });
            assert_eq!(check(&cluster(2), &job), Ok(()));
        }
    }
}
