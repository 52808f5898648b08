//! The volumes of the simulated jobs, and what must hold for them.

use std::collections::BTreeSet;

use pannier_model::group::VolumeRequest;
use pannier_model::volume::{AccessMode, MKDIR_PLUGIN, plugin_attribute};
use pannier_model::{EvalStatus, Job, JobKey, Node, NodeId, NodeStatus, Volume, fixtures};
use pannier_server::Server;
use pannier_state::Change;
use pannier_state::store::Publication;

/// A node that can make volumes.
pub fn node(id: NodeId) -> Node {
    let mut node = fixtures::node(id.0);
    node.attributes.insert(plugin_attribute(MKDIR_PLUGIN).into(), "1".into());
    node
}

/// Gives some jobs a volume. `which` is the job's number among those of its user. The batch jobs of all users compete for theirs.
pub fn add_volume(job: &mut Job, which: usize) {
    let own = VolumeRequest { name: "data".into(), kind: "host".into(), source: job.key.id.clone(), create: true, ..Default::default() };
    let request = match which {
        // The first user keeps jobs without volumes.
        _ if job.key.id.starts_with("job-0-") && which != 2 => return,
        2 => VolumeRequest { source: "work".into(), per_alloc: true, ..own },
        3 => VolumeRequest { sticky: true, access_mode: AccessMode::MultiWriter.name().into(), ..own },
        _ => VolumeRequest { per_alloc: true, ..own },
    };
    job.groups[0].volumes.insert(request.name.clone(), request);
}

/// No volume disappears or gets a twin, and a new allocation is on the node of its volume, with its claim and without a second writer.
pub fn audit(publication: &Publication) -> Result<(), String> {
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

/// The jobs that cannot be complete because they stay with their data: its node is off or full, or another job writes to it.
pub fn waiting_jobs(server: &Server) -> BTreeSet<JobKey> {
    let state = server.store().load();
    let blocked = state.open_evaluations().filter(|row| row.status == EvalStatus::Blocked).filter_map(|row| state.job(&row.job));
    let waiting = blocked.filter(|job| !job.groups[0].volumes.is_empty() && !server.plan_job(job).failed.is_empty());
    waiting.map(|job| job.key.clone()).collect()
}
