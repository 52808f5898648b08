//! Reads from the servers' assignments which allocations to keep, and when the revived ones have to end.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::decision::{has_auto_revert, is_same_instance, keeps_stopped};
use super::record::{Kept, Phase, Record};
use crate::alloc_runner::AllocView;
use crate::allocations::admission::collides;
use crate::allocations::runners::Runners;
use crate::shared::Shared;
use pannier_model::{AllocId, JobKey, Node, StopReason, TaskState};
use pannier_rpc::{Assignment, AssignmentBatch};
use pannier_runtime::drivers::docker::KeptImages;
use pannier_util::blocking;

/// Runs before a batch is applied. Takes from `batch` and `known` what would stop a revived allocation early, or remove a kept one.
/// Returns the revived allocations that are ending.
pub async fn intercept(shared: &Shared, runners: &Runners, batch: &mut AssignmentBatch, known: &mut BTreeSet<AllocId>) -> Vec<AllocId> {
    let mut last_batch = shared.reverts.last_batch.lock().await;
    let mut record = shared.reverts.get();
    keep_stopped(shared, runners, batch, &mut record).await;
    end_superseded(shared, runners, batch, known, &mut record);
    let mut ending = Vec::new();
    for kept in &record.kept {
        let is_purged = batch.complete && rows_of(batch, &kept.job).next().is_none();
        match kept.phase {
            Phase::Kept => {}
            Phase::Revived => batch.assignments.retain(|row| row.allocation.id != kept.id),
            Phase::Ending => ending.push(kept.id),
        }
        if !is_purged && find(batch, kept.id).is_none() {
            known.remove(&kept.id);
        }
    }
    shared.reverts.set(record).await;
    *last_batch = Some(Instant::now());
    ending
}

async fn keep_stopped(shared: &Shared, runners: &Runners, batch: &AssignmentBatch, record: &mut Record) {
    for stop in &batch.assignments {
        let row = &stop.allocation;
        if !row.is_server_terminal() {
            continue;
        }
        let Some(view) = runners.get(row.id).map(|runner| runner.view()) else { continue };
        if !view.assignment.allocation.is_marked_tied() || !was_healthy(shared, &view, stop) || !is_for_revertible_update(stop, batch) {
            continue;
        }
        // The earlier allocation stays the last healthy one until a whole update has succeeded.
        let is_earlier = |kept: &Kept| runners.view(kept.id).is_some_and(|old| is_same_instance(&old.assignment.allocation, row));
        if record.kept.iter().any(is_earlier) {
            continue;
        }
        let id = row.id;
        record.kept.push(Kept {
            id,
            job: row.job.key.clone(),
            phase: Phase::Kept,
            run_description: view.assignment.allocation.desired_description.clone(),
            stop_description: row.desired_description.clone(),
            digests: row.endpoints.digests.clone(),
            successor: None,
        });
        runners.keep_for_successor(id);
        let images = KeptImages::beside(&shared.config.run_root());
        let run_dirs = view.run_dirs;
        if let Err(error) = blocking::run(move || images.add(id, &run_dirs)).await.flatten() {
            tracing::warn!(alloc = %id, %error, "cannot protect the images of the last healthy version; a rollback may need the registry");
        }
    }
}

fn was_healthy(shared: &Shared, view: &AllocView, stop: &Assignment) -> bool {
    let is_active = view.has_started() && !view.over && !view.task_states.values().any(TaskState::is_stopped);
    let health = shared.reverts.health(stop.allocation.id).or(stop.allocation.health());
    is_active && health.unwrap_or(stop.job.stable)
}

fn is_for_revertible_update(stop: &Assignment, batch: &AssignmentBatch) -> bool {
    let newer = || rows_of(batch, &stop.job.key).filter(|row| row.job.version > stop.job.version && !row.allocation.is_terminal());
    match StopReason::of(&stop.allocation) {
        Some(StopReason::Updated) => keeps_stopped(&stop.job) || newer().any(|row| has_auto_revert(&row.job)),
        Some(StopReason::NotNeeded) => newer().any(|row| has_auto_revert(&row.job) && row.job.group(&stop.allocation.group).is_none()),
        _ => false,
    }
}

/// A revived allocation serves until the servers replace, stop or move its instance, or give its port or device to another.
fn end_superseded(shared: &Shared, runners: &Runners, batch: &AssignmentBatch, known: &BTreeSet<AllocId>, record: &mut Record) {
    let mut serving_jobs = BTreeSet::new();
    for kept in record.kept.iter_mut().filter(|kept| kept.phase == Phase::Revived) {
        let Some(view) = runners.view(kept.id) else { continue };
        let node = shared.node.load();
        let has_volumes = shared.volumes.has_all_of(&node, &view.assignment);
        if !has_volumes
            || is_in_the_way(&node, &view.assignment, batch, known)
            || !awaits_replacement(&view.assignment, kept.successor, batch, known)
        {
            kept.phase = Phase::Ending;
        } else if kept.successor.is_some() {
            serving_jobs.insert(kept.job.clone());
        }
    }
    // Only a successor tells what the servers want. An allocation without one follows the others of its job.
    for kept in record.kept.iter_mut().filter(|kept| kept.phase == Phase::Revived && !serving_jobs.contains(&kept.job)) {
        kept.phase = Phase::Ending;
    }
}

/// The servers take the revived allocation for ended, so they may give what it holds to a new one.
fn is_in_the_way(node: &Node, revived: &Assignment, batch: &AssignmentBatch, known: &BTreeSet<AllocId>) -> bool {
    let rows = batch.assignments.iter().map(|row| &row.allocation);
    collides(node, &revived.allocation, rows.filter(|row| !row.is_terminal() && !known.contains(&row.id)))
}

fn awaits_replacement(revived: &Assignment, successor: Option<AllocId>, batch: &AssignmentBatch, known: &BTreeSet<AllocId>) -> bool {
    let keeps_place = |Assignment { allocation, .. }: &Assignment| {
        allocation.history.next.is_none() && (!allocation.is_server_terminal() || allocation.is_reverted())
    };
    let is_wanted = successor.is_none_or(|id| find(batch, id).map_or(!batch.complete, keeps_place));
    let mut new = rows_of(batch, &revived.job.key).filter(|row| !row.allocation.is_terminal() && !known.contains(&row.allocation.id));
    // Servers that have not heard of its first end do not give its ports to a replacement.
    let holds_capacity = find(batch, revived.allocation.id).is_some_and(|row| row.allocation.holds_capacity());
    is_wanted && !holds_capacity && new.all(|row| can_run_beside(row, revived))
}

/// A step or a changed group may need the data or the ports of the revived allocation.
fn can_run_beside(new: &Assignment, revived: &Assignment) -> bool {
    let name = &new.allocation.group;
    let is_step = new.job.group(name).is_some_and(|group| group.run_once);
    !is_step && !is_same_instance(&new.allocation, &revived.allocation) && new.job.runs_group_like(&revived.job, name)
}

fn rows_of<'a>(batch: &'a AssignmentBatch, job: &'a JobKey) -> impl Iterator<Item = &'a Assignment> {
    batch.assignments.iter().filter(move |row| row.job.key == *job)
}

fn find(batch: &AssignmentBatch, id: AllocId) -> Option<&Assignment> {
    batch.assignments.iter().find(|row| row.allocation.id == id)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing;
    use pannier_model::{AllocDesiredStatus, AssignedPort};

    /// Whether instance 0 goes on after the stop of its successor, and the placement of the instance `placed`.
    fn serves(reason: StopReason, placed: Option<u32>) -> bool {
        let instance = |index: u32| {
            let mut assignment = testing::assignment("till");
            Arc::make_mut(&mut assignment.allocation).index = index;
            assignment
        };
        let mut successor = instance(0);
        let row = Arc::make_mut(&mut successor.allocation);
        row.desired_status = AllocDesiredStatus::Stop;
        row.desired_description = reason.code().into();
        let id = row.id;
        let assignments = placed.map(instance).into_iter().chain([successor]).collect();
        let batch =
            AssignmentBatch { site: None, index: 1, complete: true, assignments, volumes: None, cluster_network: false, downloads: None };
        awaits_replacement(&instance(0), Some(id), &batch, &BTreeSet::from([id]))
    }

    #[test]
    fn revived_allocation_serves_until_its_own_instance_is_replaced_or_stopped() {
        assert!(serves(StopReason::Reverted, None));
        assert!(serves(StopReason::Reverted, Some(1)));
        assert!(!serves(StopReason::Reverted, Some(0)));
        assert!(!serves(StopReason::NotNeeded, None));
    }

    #[test]
    fn revived_allocation_gives_way_to_a_new_one_that_has_its_port() {
        let listening = |job, value| {
            let mut assignment = testing::assignment(job);
            let port = AssignedPort { label: "http".into(), value, to: 0, host_ip: "127.0.0.1".into(), shared: false };
            Arc::make_mut(&mut assignment.allocation).ports = vec![port].into();
            assignment
        };
        let gives_way = |port| {
            let assignments = vec![listening("scale", port)];
            let batch = AssignmentBatch {
                site: None,
                index: 1,
                complete: true,
                assignments,
                volumes: None,
                cluster_network: false,
                downloads: None,
            };
            is_in_the_way(&testing::node(), &listening("till", 80), &batch, &BTreeSet::new())
        };
        assert!(gives_way(80));
        assert!(!gives_way(81));
    }
}
