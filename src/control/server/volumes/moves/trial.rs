//! The steps after a move: its services work on the target, or the volumes go back. They are functions of the state and the time.
//!
//! The services that worked before must become healthy by their `migrate` block, and get 30 seconds for restarts. A move back stops batch
//! work that has begun meanwhile. Volumes do not return to a node that is ineligible or drains. If that node lacks the disk space for a
//! volume beside its old copy, that copy is brought up to date instead.

use std::sync::Arc;

use super::decision::{volumes, writes_of};
use super::start::new_move;
use crate::volumes::arrival::{Arrival, Outcome, START_TIMEOUT, retry_failed};
use pannier_model::volume_move::{MovePhase, Trial, TrialStatus, VolumeMove};
use pannier_model::{Eligibility, Text, Volume};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// The commands that are due, in their order.
pub(super) fn step(state: &State, row: &VolumeMove, now: Timestamp) -> Vec<Command> {
    let Some(trial) = row.trial.as_ref().filter(|_| row.is_on_trial()) else { return Vec::new() };
    let mut commands = Vec::new();
    let mut writes = Vec::new();
    let status = match &trial.status {
        TrialStatus::Returning { cause, number } => {
            let cause = cause.clone();
            match state.object::<VolumeMove>(number).map(|back| &back.phase) {
                Some(MovePhase::Copying | MovePhase::Stopping | MovePhase::Finishing) => return Vec::new(),
                Some(MovePhase::Done) => {
                    commands.extend(retry_failed(state, &trial.awaited, row.target, now));
                    TrialStatus::Returned { cause }
                }
                Some(MovePhase::Failed(obstacle)) => TrialStatus::CannotReturn { cause, obstacle: obstacle.clone() },
                Some(MovePhase::Cancelled) | None => TrialStatus::CannotReturn { cause, obstacle: "that move was cancelled".into() },
            }
        }
        _ => match judge(state, row, trial, now) {
            Judgement::Wait => return Vec::new(),
            Judgement::End(status) => status,
            Judgement::GoBack(cause, back) => {
                writes = writes_of(state, &back);
                TrialStatus::Returning { cause, number: back.number }
            }
        },
    };
    writes.extend(writes_of(state, &VolumeMove { trial: Some(Trial { status, ..trial.clone() }), ..row.clone() }));
    commands.push(Command::WriteObjects { writes });
    commands
}

enum Judgement {
    Wait,
    End(TrialStatus),
    /// That move has no trial, so volumes never go back and forth.
    GoBack(Text, Box<VolumeMove>),
}

fn judge(state: &State, row: &VolumeMove, trial: &Trial, now: Timestamp) -> Judgement {
    let is_as_moved = |volume: &&Arc<Volume>| {
        let is_last_move = state.moves_of_volume(volume.id).next().is_some_and(|last| last.number == row.number);
        is_last_move && volume.node == row.target && !volume.is_deleted()
    };
    let moved: Vec<&Arc<Volume>> = volumes(state, row).filter(is_as_moved).collect();
    let waited = now.waited_since(row.updated_at);
    let arrival = Arrival { state, from: row.source, to: row.target, since: row.updated_at, waited, now };
    let cause = match arrival.outcome(&moved, &trial.awaited) {
        Outcome::Starting => return Judgement::Wait,
        Outcome::Working => return Judgement::End(TrialStatus::Passed),
        Outcome::Failed(cause) => cause,
    };
    if let Some(source) = state.node(row.source).filter(|node| node.eligibility == Eligibility::Ineligible) {
        let obstacle = format!("node {:?} is ineligible; make it eligible, and move the volume back", source.name).into();
        return Judgement::End(TrialStatus::CannotReturn { cause, obstacle });
    }
    match new_move(state, moved[0], Some(row.source), now) {
        Ok(back) => Judgement::GoBack(cause, Box::new(back)),
        // A backup may be running, or the source's agent may be restarting.
        Err(_) if waited < START_TIMEOUT => Judgement::Wait,
        Err(obstacle) => Judgement::End(TrialStatus::CannotReturn { cause, obstacle: obstacle.into() }),
    }
}
