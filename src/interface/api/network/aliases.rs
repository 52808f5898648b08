//! Whether the containers of a submitted job can reach the others in their networks on other nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::jobs::ENABLE;
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::{AllocClientStatus, Allocation, Job, JobKey, JobType, NodeId, TaskGroup};
use pannier_state::State;

/// A running instance with aliases that other nodes do not reach.
fn instance_on_bridge<'a>(state: &'a State, job: &Job) -> Option<&'a Allocation> {
    let has_aliases = |row: &Allocation| job.group(&row.group).is_some_and(|group| group.aliases().next().is_some());
    let is_outside = |row: &&Allocation| {
        row.client_status == AllocClientStatus::Running
            && !row.is_terminal()
            && row.endpoints.cluster_addresses.is_empty()
            && has_aliases(row)
    };
    state.allocations_of_job(&job.key).map(|row| &**row).find(is_outside)
}

/// Whether a running container still lacks the cluster address that it gets without a restart. [`check`] refuses to spread its job.
pub(super) fn has_joining_containers(state: &State) -> bool {
    let has_separate_networks = |job: &Job| job.groups.iter().any(|group| group.container_networks().next().is_some());
    state.jobs().any(|job| has_separate_networks(job) && instance_on_bridge(state, job).is_some())
}

pub(super) fn check(state: &State, job: &Job, is_on: bool) -> Result<(), String> {
    let current = state.job(&job.key).filter(|current| !current.stop);
    if !job.spreads_aliases() || job.stop || current.is_some_and(|current| current.spreads_aliases() && is_on) {
        return Ok(());
    }
    let subject = "services on several nodes (`spread`, `any_node`) need";
    if !is_on {
        return Err(format!("{subject} the cluster network: {ENABLE}"));
    }
    match current.and_then(|current| instance_on_bridge(state, current)) {
        Some(row) => Err(format!(
            "{subject} addresses in the cluster network, and {:?} has none: repeat this when `pannier network status` shows {} as ready; \
             a job without separate networks must first be stopped",
            &*row.group, row.node_name
        )),
        None => Ok(()),
    }
}

/// The jobs that have a network in common with containers on another node.
pub(super) fn joined_across_nodes(state: &State) -> BTreeSet<&JobKey> {
    let mut members: BTreeMap<_, (BTreeSet<NodeId>, Vec<&JobKey>)> = BTreeMap::new();
    for job in state.jobs().filter(|job| !job.stop && job.job_type != JobType::System) {
        for network in job.groups.iter().flat_map(TaskGroup::container_networks) {
            let (nodes, jobs) = members.entry((&*job.key.namespace, network.name)).or_default();
            if jobs.last() != Some(&&job.key) {
                nodes.extend(state.allocations_of_job(&job.key).filter(|row| !row.is_terminal()).map(|row| row.node_id));
                jobs.push(&job.key);
            }
        }
    }
    members.into_values().filter(|(nodes, jobs)| nodes.len() > 1 && jobs.len() > 1).flat_map(|(_, jobs)| jobs).collect()
}

/// Names the earlier jobs in the job's networks that it reaches only on their own node.
pub(super) fn warnings(principal: &Principal, state: &State, job: &Job, is_on: bool) -> Vec<String> {
    let networks = |job: &Job| -> Vec<String> {
        job.groups.iter().flat_map(TaskGroup::container_networks).map(|network| network.name.to_owned()).collect()
    };
    let (own, namespace) = (networks(job), &job.key.namespace);
    let chooses_node = !job.constraints.is_empty() || !job.affinities.is_empty() || job.one_off_of().is_some();
    if own.is_empty()
        || chooses_node
        || state.nodes().nth(1).is_none()
        || !authorize(principal, Capability::ReadJob, Resource::Namespace(namespace))
    {
        return Vec::new();
    }
    let created = state.job(&job.key).map_or(u64::MAX, |current| current.create_index);
    let earlier = state.jobs().filter(|other| other.key.namespace == *namespace && other.create_index < created && other.same_node);
    let warning = |other: &Job| {
        let network = networks(other).into_iter().find(|name| own.contains(name))?;
        let node = &state.node(instance_on_bridge(state, other)?.node_id)?.name;
        let remedy = if is_on { "`pannier network status` says why that node is outside the cluster network" } else { ENABLE };
        Some(format!("job: only containers on {node} reach the job {:?} in the network {network:?}: {remedy}", &*other.key.id))
    };
    earlier.filter_map(|other| warning(other)).collect()
}
