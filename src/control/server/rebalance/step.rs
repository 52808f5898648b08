//! Decides which moves of a run have ended, and which start now. It is a pure function of the state and the time.

use std::collections::{BTreeMap, BTreeSet};

use crate::View;
use crate::downloads::moves;
use crate::gate::MoveBudgets;
use pannier_model::download::{Download, DownloadStatus};
use pannier_model::policy::MigrateStrategy;
use pannier_model::rebalance::{Move, Rebalance, Skip, Stage};
use pannier_model::{AllocClientStatus, AllocId, Allocation, EvalStatus};
use pannier_scheduler::MoveCheck;
use pannier_scheduler::budget::{Obstacle, Permits};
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
    /// For the moves that were examined and cannot start now.
    pub waits: BTreeMap<AllocId, Wait>,
}

/// Why a move does not start now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wait {
    #[error("earlier moves have to get their places")]
    Placement,
    #[error("{MAX_MOVING} moves are in progress")]
    Limit,
    #[error("{0}")]
    Budget(Obstacle),
    #[error("a drain moves instances of the group first")]
    Drain,
    #[error("the instance is not healthy")]
    Unhealthy,
    #[error("the target has no capacity")]
    NoRoom,
    #[error("the target has to download first")]
    Download,
}

/// What becomes of the moves that have not started.
#[derive(Default)]
struct Starts {
    leave: Vec<AllocId>,
    downloads: Vec<Download>,
    waits: BTreeMap<AllocId, Wait>,
}

pub fn step(state: &State, run: &Rebalance, permits: &Permits, now: Timestamp) -> Step {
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
    let Starts { leave, downloads, waits } = if is_placing {
        let first = run.moves.iter().find(|row| row.stage == Stage::Waiting);
        Starts { waits: first.map(|row| (row.alloc, Wait::Placement)).into_iter().collect(), ..Starts::default() }
    } else {
        start(state, &mut run, permits, moving, now, &mut times)
    };
    Step { run, leave, downloads, waits, next: times.into_iter().filter(|time| *time > now).min() }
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
    let health = match successor {
        // The leader has changed between the two writes of a start.
        None if old.is_some_and(|old| !old.is_terminal() && !old.desired_transition.migrate) => return Stage::Waiting,
        None if !state.evaluations_of_job(&row.job).any(|evaluation| is_open(evaluation.status)) => return Stage::Skipped(Skip::Outdated),
        None => None,
        Some(new) if new.has_failed() || new.client_status == AllocClientStatus::Lost => return Stage::Failed,
        Some(new) if new.is_server_terminal() => return Stage::Skipped(Skip::Outdated),
        Some(new) => Some(state.health_after_move(new, now)),
    };
    let deadline = since + migrate.healthy_deadline;
    times.extend(health.iter().filter_map(|health| health.changes_at).chain([deadline]));
    let is_healthy = health.is_some_and(|health| health.is_healthy());
    // Later moves may need the room of the old instance.
    if is_healthy && (now >= deadline || old.is_none_or(|old| !old.occupies())) {
        Stage::Done
    } else if now >= deadline {
        Stage::Failed
    } else {
        Stage::Moving(since)
    }
}

/// Starts the moves whose turn has come. A move takes its turn from the start of its download.
fn start(state: &State, run: &mut Rebalance, permits: &Permits, moving: usize, now: Timestamp, times: &mut Vec<Timestamp>) -> Starts {
    let view = View(state);
    let mut check = None;
    let mut budgets = MoveBudgets::new(state, permits, now);
    let mut leave = Vec::new();
    let mut downloads = Vec::new();
    let mut waits = BTreeMap::new();
    // A drain needs the same budget, and goes first.
    let on_draining = state.nodes().filter(|node| node.drain.is_some()).flat_map(|node| state.allocations_on_node(node.id));
    let drained: BTreeSet<_> = on_draining.filter(|other| other.occupies()).map(|other| (&other.job.key, &other.group)).collect();
    // Moves that cannot start now, each with the reason and the time until which it may wait.
    let mut stalled = Vec::new();
    for row in run.moves.iter_mut().filter(|row| row.stage == Stage::Waiting) {
        if moving + leave.len() + downloads.len() >= MAX_MOVING {
            waits.insert(row.alloc, Wait::Limit);
            break;
        }
        let old = state.allocation(row.alloc).filter(|old| !old.is_terminal() && !old.desired_transition.migrate);
        let Some((old, migrate)) = old.zip(strategy(state, row)) else {
            row.stage = Stage::Skipped(Skip::Outdated);
            continue;
        };
        let refusal = match budgets.obstacle(old) {
            Some(obstacle) => Some(Wait::Budget(obstacle)),
            None if drained.contains(&(&old.job.key, &old.group)) => Some(Wait::Drain),
            None if !state.health_after_move(old, now).is_healthy() => Some(Wait::Unhealthy),
            None => None,
        };
        if let Some(wait) = refusal {
            waits.insert(row.alloc, wait);
            stalled.push((row, Skip::Unhealthy, run.updated_at + migrate.healthy_deadline));
            continue;
        }
        let download = moves::for_rebalancing(state, old, row.target);
        if let Some(cause) = download.as_ref().and_then(Download::failure) {
            (row.stage, row.download_error) = (Stage::Skipped(Skip::DownloadFailed), cause.clone());
            continue;
        }
        match check.get_or_insert_with(|| MoveCheck::new(&view)).reserve(row) {
            Ok(()) => {
                budgets.take(old);
                if let Some(download) = download.filter(|download| download.status != DownloadStatus::Complete) {
                    waits.insert(row.alloc, Wait::Download);
                    downloads.push(download);
                } else {
                    row.stage = Stage::Moving(now);
                    leave.push(row.alloc);
                }
            }
            Err(Skip::NoRoom) => {
                waits.insert(row.alloc, Wait::NoRoom);
                stalled.push((row, Skip::NoRoom, now));
            }
            Err(reason) => row.stage = Stage::Skipped(reason),
        }
    }
    times.extend(budgets.changes_at());
    if moving == 0 && leave.is_empty() && downloads.is_empty() {
        // A move that waits for health may still free the room that another one needs.
        match stalled.iter().map(|(.., until)| *until).max().filter(|until| *until > now) {
            Some(until) => times.push(until),
            None => {
                for (row, reason, _) in stalled {
                    waits.remove(&row.alloc);
                    row.stage = Stage::Skipped(reason);
                }
            }
        }
    }
    Starts { leave, downloads, waits }
}
