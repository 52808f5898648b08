//! Logs what happens to each job at the level `DEBUG`. The lines have names, states and times, but no command and no variable.

use tracing::debug;

use pannier_state::store::Publication;
use pannier_state::{Change, State};
use pannier_util::clock::Timestamp;

pub(super) fn write(publication: &Publication) {
    if pannier_util::errors::logs_debug() {
        publication.changes.iter().flat_map(|changes| &changes.changes).for_each(|change| log(&publication.state, change));
    }
}

fn log(state: &State, change: &Change) {
    let age = |created| Timestamp::now().since(created).as_millis() as u64;
    match change {
        Change::Job { key, after: None, .. } => debug!(job = %key.id, namespace = %key.namespace, "the job was removed"),
        Change::Job { key, before, after: Some(after), registered } => {
            let (job, namespace, version) = (&key.id, &key.namespace, after.version);
            if after.stop && before.as_ref().is_some_and(|before| !before.stop) {
                debug!(%job, %namespace, version, "the job was stopped");
            } else if *registered {
                debug!(%job, %namespace, version, "the job was submitted");
            } else if before.as_ref().is_none_or(|before| before.status != after.status) {
                debug!(%job, %namespace, status = ?after.status, "the job has a new status");
            }
        }
        Change::Evaluation { before, after: Some(after) } if before.as_ref().is_none_or(|before| before.status != after.status) => {
            let (job, eval, unplaced, age_ms) =
                (&after.job.id, after.id.short(), after.queued.values().sum::<u32>(), age(after.create_time));
            debug!(%job, %eval, trigger = ?after.trigger, status = ?after.status, unplaced, age_ms, "an evaluation has a new status");
            for (group, metrics) in after.failed_groups.iter() {
                let (exhausted, filtered) = (&metrics.dimension_exhausted, &metrics.constraint_filtered);
                debug!(%job, %eval, %group, ?exhausted, ?filtered, "no node fits");
            }
        }
        Change::Allocation { before, after: Some(after), .. } => {
            let (job, alloc, age_ms) = (&after.job.key.id, after.id.short(), age(after.create_time));
            let node = state.node(after.node_id).map_or("", |node| &node.name);
            let Some(before) = before else { return debug!(%job, %alloc, node, name = %after.name(), "an allocation was placed") };
            if after.is_server_terminal() && !before.is_server_terminal() {
                debug!(%job, %alloc, node, reason = %after.desired_description, age_ms, "an allocation must stop");
            }
            if (before.client_status, before.health()) != (after.client_status, after.health()) {
                debug!(%job, %alloc, node, status = ?after.client_status, healthy = after.health(), age_ms, "an allocation has a new status");
            }
        }
        Change::Deployment { before, after: Some(after) } if before.as_ref().is_none_or(|before| before.status != after.status) => {
            debug!(job = %after.job.key.id, deployment = %after.id.short(), status = ?after.status, "a deployment has a new status");
        }
        _ => {}
    }
}
