//! Decides which moves of a run have ended, and which start now. It is a pure function of the state and the time.

use std::collections::{BTreeMap, BTreeSet};

use crate::View;
use crate::downloads::moves;
use crate::drains::{MigrationLimit, healthy_from};
use pannier_model::download::{Download, DownloadStatus};
use pannier_model::policy::MigrateStrategy;
use pannier_model::rebalance::{Move, Rebalance, Skip, Stage};
use pannier_model::{AllocClientStatus, AllocId, Allocation, EvalStatus};
use pannier_scheduler::MoveCheck;
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// In the whole cluster. It limits the downloads of images, and the harm of a target that does not work.
const MAX_MOVING: usize = 16;

pub struct Step {
    pub run: Rebalance,
    /// Allocations to migrate now.
    pub leave: Vec<AllocId>,
    /// The downloads that further moves wait for.
    pub downloads: Vec<Download>,
    /// When something may change without a change of the state.
    pub next: Option<Timestamp>,
}

/// `awaits_downloads`: whether all servers know moves that wait for downloads.
pub fn step(state: &State, run: &Rebalance, awaits_downloads: bool, now: Timestamp) -> Step {
    let (mut run, mut times) = (run.clone(), Vec::new());
    let (mut moving, mut is_placing) = (0, false);
    for row in &mut run.moves {
        let Stage::Moving(since) = row.stage else { continue };
        let successor = state.allocations_of_job(&row.job).find(|other| other.history.previous == Some(row.alloc)).map(|other| &**other);
        // The scheduler chooses another node if the target was filled at the last moment.
        row.target = successor.map_or(row.target, |successor| successor.node_id);
        row.stage = progress(state, row, successor, since, now, &mut times);
        if matches!(row.stage, Stage::Moving(_)) {
            moving += 1;
            is_placing |= successor.is_none();
        }
    }
    if run.is_cancelled || run.has_failed() {
        run.stop();
    }
    // The room on a target is known only when earlier moves have taken theirs.
    let (leave, downloads) =
        if is_placing { Default::default() } else { start(state, &mut run, moving, awaits_downloads, now, &mut times) };
    Step { run, leave, downloads, next: times.into_iter().filter(|time| *time > now).min() }
}

/// `None` if the job no longer wants the group.
fn strategy(state: &State, row: &Move) -> Option<MigrateStrategy> {
    Some(state.job(&row.job).filter(|job| !job.stop)?.group(&row.group)?.migrate.clone().unwrap_or_default())
}

fn progress(
    state: &State,
    row: &Move,
    successor: Option<&Allocation>,
    since: Timestamp,
    now: Timestamp,
    times: &mut Vec<Timestamp>,
) -> Stage {
    let Some(migrate) = strategy(state, row) else { return Stage::Skipped(Skip::Outdated) };
    let old = state.allocation(row.alloc);
    let is_open = |status| matches!(status, EvalStatus::Pending | EvalStatus::Blocked);
    let healthy_at = match successor {
        // The leader has changed between the two writes of a start.
        None if old.is_some_and(|old| !old.is_terminal() && !old.desired_transition.migrate) => return Stage::Waiting,
        None if !state.evaluations_of_job(&row.job).any(|evaluation| is_open(evaluation.status)) => return Stage::Skipped(Skip::Outdated),
        None => None,
        Some(new) if matches!(new.client_status, AllocClientStatus::Failed | AllocClientStatus::Lost) => return Stage::Failed,
        Some(new) if new.is_server_terminal() => return Stage::Skipped(Skip::Outdated),
        Some(new) => healthy_from(state, new, &migrate, now),
    };
    let deadline = since + migrate.healthy_deadline;
    times.extend(healthy_at.into_iter().chain([deadline]));
    let is_healthy = healthy_at.is_some_and(|at| at <= now);
    // Later moves may need the room of the old instance.
    if is_healthy && (now >= deadline || old.is_none_or(|old| !old.occupies())) {
        Stage::Done
    } else if now >= deadline {
        Stage::Failed
    } else {
        Stage::Moving(since)
    }
}

/// Returns the allocations that leave now, and the downloads that others wait for. A move takes its turn from the start of its download.
fn start(
    state: &State,
    run: &mut Rebalance,
    moving: usize,
    awaits_downloads: bool,
    now: Timestamp,
    times: &mut Vec<Timestamp>,
) -> (Vec<AllocId>, Vec<Download>) {
    let view = View(state);
    let (mut check, mut limits, mut leave, mut downloads) = (None, BTreeMap::new(), Vec::new(), Vec::new());
    // Moves that cannot start now, each with the reason and the time until which it may wait.
    let mut stalled = Vec::new();
    for row in run.moves.iter_mut().filter(|row| row.stage == Stage::Waiting) {
        if moving + leave.len() + downloads.len() >= MAX_MOVING {
            break;
        }
        let old = state.allocation(row.alloc).filter(|old| !old.is_terminal() && !old.desired_transition.migrate);
        let Some((old, migrate)) = old.zip(strategy(state, row)) else {
            row.stage = Stage::Skipped(Skip::Outdated);
            continue;
        };
        let limit = limits.entry((row.job.clone(), row.group.clone())).or_insert_with(|| {
            let limit = MigrationLimit::of(state, &BTreeSet::new(), old, now);
            times.extend(limit.next);
            // A drain counts on the same limit, and goes first.
            let is_draining = |other: &Allocation| other.occupies() && state.node(other.node_id).is_some_and(|node| node.drain.is_some());
            if state.allocations_of_job(&row.job).any(|other| other.group == row.group && is_draining(other)) { 0 } else { limit.capacity }
        });
        if *limit == 0 || healthy_from(state, old, &migrate, now).is_none_or(|at| at > now) {
            stalled.push((row, Skip::Unhealthy, run.updated_at + migrate.healthy_deadline));
            continue;
        }
        let download = moves::for_rebalancing(state, old, row.target).filter(|_| awaits_downloads);
        if let Some(cause) = download.as_ref().and_then(Download::failure) {
            (row.stage, row.download_error) = (Stage::Skipped(Skip::DownloadFailed), cause.clone());
            continue;
        }
        match check.get_or_insert_with(|| MoveCheck::new(&view)).reserve(row) {
            Ok(()) => {
                *limit -= 1;
                if let Some(download) = download.filter(|download| download.status != DownloadStatus::Complete) {
                    downloads.push(download);
                } else {
                    row.stage = Stage::Moving(now);
                    leave.push(row.alloc);
                }
            }
            Err(Skip::NoRoom) => stalled.push((row, Skip::NoRoom, now)),
            Err(reason) => row.stage = Stage::Skipped(reason),
        }
    }
    if moving == 0 && leave.is_empty() && downloads.is_empty() {
        // A move that waits for health may still free the room that another one needs.
        match stalled.iter().map(|(.., until)| *until).max().filter(|until| *until > now) {
            Some(until) => times.push(until),
            None => stalled.into_iter().for_each(|(row, reason, _)| row.stage = Stage::Skipped(reason)),
        }
    }
    (leave, downloads)
}
