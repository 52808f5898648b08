//! What must hold for the state after each of its changes.

use std::collections::BTreeSet;

use pannier_model::fit::Usage;
use pannier_model::volume::AccessMode;
use pannier_model::{AllocId, JobKey, JobType, NodeId, NodeStatus, Volume};
use pannier_state::Change;
use pannier_state::store::Publication;

use super::{Breach, Violation};

pub fn check(publication: &Publication) -> Result<(), Violation> {
    [allocations, volumes, steps].iter().try_for_each(|audit| audit(publication)).map_err(|text| Violation::new(Breach::InvalidState, text))
}

/// Checks the nodes and jobs that changed.
fn allocations(publication: &Publication) -> Result<(), String> {
    let state = &publication.state;
    let (mut nodes, mut jobs): (BTreeSet<NodeId>, BTreeSet<&JobKey>) = Default::default();
    for change in publication.changes.iter().flat_map(|entry| &entry.changes) {
        if let Change::Allocation { before, after: Some(row), .. } = change {
            nodes.insert(row.node_id);
            // Only new allocations are checked. One that comes back with its node may find its
            // name taken; one of the two is then stopped.
            if before.is_none() {
                jobs.insert(&row.job.key);
            }
        }
    }
    let changed = nodes.into_iter().filter_map(|id| state.node(id));
    for node in changed {
        let mut usage = Usage::default();
        for row in state.allocations_on_node(node.id).filter(|row| row.holds_capacity()) {
            if let Err(dimension) = usage.try_add(node, row) {
                return Err(format!("at index {} {} has more than it can hold: {dimension}", state.index(), node.name));
            }
        }
    }
    for key in jobs {
        let mut names = BTreeSet::new();
        // A disconnected allocation may have a successor already, and so may one that is moving. That may be replaced in turn.
        let live = || state.allocations_of_job(key).filter(|row| !row.is_terminal());
        let predecessor = |id: &AllocId| state.allocation(*id)?.history.previous;
        let succeeded: BTreeSet<AllocId> = live().flat_map(|row| std::iter::successors(row.history.previous, predecessor)).collect();
        let wanted = live().filter(|row| row.history.next.is_none() && !succeeded.contains(&row.id));
        let wanted = wanted.filter(|row| !row.desired_transition.migrate);
        // With `same_node`, replicas follow the first instance of their job before the drain has marked them.
        let is_drained = |node| state.node(node).is_some_and(|node| node.drain.is_some());
        let wanted = wanted.filter(|row| !(state.job(key).is_some_and(|job| job.keeps_on_its_node(&row.group)) && is_drained(row.node_id)));
        // The instances of a removed group all serve until its successor is deployed, also one that has returned beside its replacement.
        let wanted = wanted.filter(|row| state.job(key).is_none_or(|job| job.group(&row.group).is_some()));
        // A canary has the name of the instance that it will replace, and all instances of a system job have one name.
        let is_per_node = state.job(key).is_some_and(|job| matches!(job.job_type, JobType::System | JobType::SysBatch));
        if let Some(twice) = wanted
            .filter(|row| {
                !names.insert((&row.group, row.index, row.is_canary().then_some(row.deployment), is_per_node.then_some(row.node_id)))
            })
            .last()
        {
            return Err(format!("at index {} {} is wanted twice", state.index(), twice.name()));
        }
    }
    Ok(())
}

/// No volume disappears or gets a twin, and a new allocation is on the node of its volume, with its claim and without a second writer.
fn volumes(publication: &Publication) -> Result<(), String> {
    let state = &publication.state;
    let fail = |problem: String| Err(format!("at index {} {problem}", state.index()));
    for change in publication.changes.iter().flat_map(|entry| &entry.changes) {
        if let Some(change) = change.of_object::<Volume>() {
            let Some(volume) = change.after else { return fail("a volume has disappeared".to_owned()) };
            if state.volumes_named(&volume.namespace, &volume.name).count() > 1 {
                return fail(format!("there are two volumes named {}", volume.name));
            }
        }
        let Change::Allocation { before: None, after: Some(row), .. } = change else { continue };
        let is_ready = state.node(row.node_id).is_some_and(|node| node.status == NodeStatus::Ready);
        if !is_ready || state.allocation(row.id).is_none_or(|row| row.is_terminal()) {
            continue;
        }
        for request in state.volume_requests(row) {
            let volume = state.volume_named(&row.job.key.namespace, &request.source_of(row.index));
            let Some(volume) = volume.filter(|volume| volume.node == row.node_id) else {
                return fail(format!("{} is on a node without its volume", row.name()));
            };
            let writers = state.volume_users(volume).iter().filter(|user| !user.is_terminal()).count();
            if request.access() == AccessMode::SingleWriter && writers > 1 {
                return fail(format!("{} has {writers} writers", volume.name));
            }
            if request.sticky && !state.claims_of_volume(volume.id).any(|claim| claim.instance == row.index) {
                return fail(format!("{} has no claim", row.name()));
            }
        }
    }
    Ok(())
}

/// No step runs more instances than its limit. An instance and its replacement count once.
fn steps(publication: &Publication) -> Result<(), String> {
    let state = &publication.state;
    for job in state.jobs() {
        let group = &job.groups[0];
        let Some(step) = state.step(&job.key, &group.name) else { continue };
        let live = state.allocations_of_job(&job.key).filter(|row| !row.is_terminal() && step.awaits(group, row));
        let instances: BTreeSet<u32> = live.map(|row| row.index).collect();
        if group.max_running.is_some_and(|limit| instances.len() > limit as usize) {
            return Err(format!("at index {} {} runs the instances {instances:?}", state.index(), job.key));
        }
    }
    Ok(())
}
