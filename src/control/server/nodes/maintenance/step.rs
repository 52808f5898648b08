//! The next step of a maintenance, as a function of the state and the time.

use std::sync::Arc;
use std::time::Duration;

use crate::ServerError;
use pannier_model::maintenance::{Departure, DepartureError, DepartureFailure, Maintenance, MaintenancePhase};
use pannier_model::standby::SwitchPhase;
use pannier_model::volume::VolumeOperation;
use pannier_model::volume_move::{MovePhase, TrialStatus, VolumeMove};
use pannier_model::{Node, NodeId, Volume, VolumeId};
use pannier_state::State;
use pannier_state::requests::maintenance::{Finding, MaintenanceReport};
use pannier_util::clock::Timestamp;

/// How long a failed maintenance can be seen.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// A successor that does not lead this long after a transfer has lost the election.
pub(super) const ELECTION_WAIT: Duration = Duration::from_secs(10);

pub(super) const MAX_TRANSFERS: u32 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait(Wait),
    MoveAway(VolumeId),
    /// Records a departure that a user, the drain or an interrupted leader has started.
    Adopt(Departure),
    Drain,
    Enter(MaintenancePhase),
    Delete,
}

/// Why a maintenance takes no step now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Wait {
    #[error("it has ended")]
    Ended,
    #[error("another server has to win the election")]
    Election,
    #[error("volume {0} is leaving the node")]
    Departure(VolumeId),
    #[error("the tasks of volume {0} have to work on its next node")]
    Switch(VolumeId),
    /// With the first obstacle of the report.
    #[error("{}", .0.text)]
    Obstacle(Finding),
    /// With the first thing that the report lists as pending.
    #[error("{}", .0.text)]
    Pending(Finding),
}

/// Decides what is due. `assess` runs the scheduler, so it is called only if the decision depends on it.
pub(super) fn step(
    state: &State,
    maintenance: &Maintenance,
    now: Timestamp,
    assess: impl FnOnce(&Node) -> Result<MaintenanceReport, ServerError>,
) -> Result<Step, ServerError> {
    let Some(node) = state.node(maintenance.node) else { return Ok(Step::Delete) };
    let has_drain_begun = maintenance.drain.is_none() && state.maintenance_since(node).is_some();
    let waited = now.waited_since(maintenance.updated_at);
    match maintenance.phase {
        MaintenancePhase::Failed(_) => return Ok(if waited >= KEPT_FOR { Step::Delete } else { Step::Wait(Wait::Ended) }),
        MaintenancePhase::MovingVolumes if has_drain_begun => return Ok(Step::Enter(MaintenancePhase::Draining)),
        // Another drain, or another machine, has replaced that of the maintenance.
        MaintenancePhase::Draining | MaintenancePhase::HandingOver { .. } | MaintenancePhase::Ready if !has_drain_begun => {
            return Ok(Step::Delete);
        }
        MaintenancePhase::Ready => return Ok(Step::Wait(Wait::Ended)),
        MaintenancePhase::HandingOver { attempts } => {
            let is_leader = assess(node)?.is_leader;
            return Ok(if is_leader && waited < ELECTION_WAIT { Step::Wait(Wait::Election) } else { finish(is_leader, attempts) });
        }
        MaintenancePhase::MovingVolumes | MaintenancePhase::Draining => {}
    }
    if let Some(failure) = failed_departure(state, maintenance) {
        return Ok(Step::Enter(MaintenancePhase::Failed(failure)));
    }
    // The node stays eligible until the tasks work on the next one, so that the volume can come back.
    if let Some(moved) = state.objects::<VolumeMove>().find(|moved| moved.source == node.id && moved.is_on_trial()) {
        return Ok(Step::Wait(Wait::Switch(moved.volumes[0].id)));
    }
    let in_progress: Vec<Departure> = state.volumes_of_node(node.id).filter_map(|volume| departure_of(state, volume)).collect();
    if let Some(first) = in_progress.first() {
        let is_recorded = maintenance.departures.last().is_some_and(|last| in_progress.contains(last));
        return Ok(if is_recorded { Step::Wait(Wait::Departure(first.volume)) } else { Step::Adopt(first.clone()) });
    }
    if let Some(volume) = state.standby_volumes(node.id).find(|volume| volume.active_switch().is_some_and(|switch| switch.from == node.id))
    {
        return Ok(Step::Wait(Wait::Switch(volume.id)));
    }
    if maintenance.drain.is_some() {
        return Ok(remaining_volumes(state, node.id).next().map_or(Step::Drain, |volume| move_if_permitted(maintenance, volume)));
    }
    Ok(after_report(maintenance, &assess(node)?))
}

/// The volumes that have to move before a user's drain starts.
pub(super) fn remaining_volumes(state: &State, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
    state.volumes_of_node(node).filter(|volume| !volume.is_deleted() && !volume.is_per_node())
}

fn move_if_permitted(maintenance: &Maintenance, volume: &Volume) -> Step {
    if maintenance.permissions.namespaces.contains(&volume.namespace) {
        Step::MoveAway(volume.id)
    } else {
        Step::Enter(MaintenancePhase::Failed(failure_of(volume, DepartureError::Denied)))
    }
}

fn after_report(maintenance: &Maintenance, report: &MaintenanceReport) -> Step {
    let is_draining = maintenance.phase == MaintenancePhase::Draining;
    // An obstacle that has appeared since the start often passes, as a backup or the restart of a server does.
    if !is_draining && let Some(obstacle) = report.obstacles.first() {
        return Step::Wait(Wait::Obstacle(obstacle.clone()));
    }
    if let Some(volume) = report.volumes.first() {
        return move_if_permitted(maintenance, volume);
    }
    if !is_draining {
        return Step::Drain;
    }
    if let Some(obstacle) = report.obstacles.first() {
        return Step::Wait(Wait::Obstacle(obstacle.clone()));
    }
    if let Some(pending) = report.pending.first() {
        return Step::Wait(Wait::Pending(pending.clone()));
    }
    // A leader hands over its role only if the maintenance's token may ask for that.
    finish(report.is_leader && maintenance.permissions.may_hand_over, 0)
}

/// Ends the maintenance also if no transfer succeeds: the other servers then hold an election when the machine stops.
fn finish(has_to_hand_over: bool, attempts: u32) -> Step {
    if has_to_hand_over && attempts < MAX_TRANSFERS {
        Step::Enter(MaintenancePhase::HandingOver { attempts: attempts + 1 })
    } else {
        Step::Enter(MaintenancePhase::Ready)
    }
}

fn is_switching_away(volume: &Volume) -> bool {
    volume.operation == Some(VolumeOperation::Failover) || volume.active_switch().is_some_and(|switch| switch.from == volume.node)
}

/// The move or the failover that is taking the volume off its node.
pub(super) fn departure_of(state: &State, volume: &Volume) -> Option<Departure> {
    let move_number = if is_switching_away(volume) {
        None
    } else {
        Some(state.moves_of_volume(volume.id).find(|moving| moving.is_active() && moving.target != volume.node)?.number)
    };
    Some(Departure { volume: volume.id, namespace: volume.namespace.clone(), move_number })
}

/// Why the last departure has ended with the volume still on the node, or with its tasks not working on the next one.
pub(super) fn failed_departure(state: &State, maintenance: &Maintenance) -> Option<DepartureFailure> {
    let departure = maintenance.departures.last()?;
    let volume = state.volume(departure.volume).filter(|volume| !volume.is_deleted())?;
    match departure.move_number.and_then(|number| state.object::<VolumeMove>(&number)?.trial_status()).cloned() {
        Some(TrialStatus::Returned { cause }) => return Some(failure_of(volume, DepartureError::Returned(cause))),
        Some(TrialStatus::CannotReturn { cause, obstacle }) => {
            return Some(failure_of(volume, DepartureError::CannotReturn { cause, obstacle }));
        }
        _ if volume.node != maintenance.node => return None,
        _ => {}
    }
    let cause = match departure.move_number {
        Some(number) => match &state.object::<VolumeMove>(&number)?.phase {
            MovePhase::Failed(reason) => DepartureError::MoveFailed(reason.clone()),
            MovePhase::Cancelled => DepartureError::MoveCancelled,
            _ => return None,
        },
        None if is_switching_away(volume) => return None,
        None => match volume.standby.as_ref().and_then(|standby| standby.switch.as_ref()) {
            Some(switch) if switch.phase == SwitchPhase::Cancelled => DepartureError::MoveCancelled,
            switch => switch.and_then(|switch| switch.reason.clone()).map_or(DepartureError::FailoverAbandoned, DepartureError::MoveFailed),
        },
    };
    Some(failure_of(volume, cause))
}

pub(super) fn failure_of(volume: &Volume, cause: DepartureError) -> DepartureFailure {
    DepartureFailure { namespace: volume.namespace.clone(), name: volume.name.clone(), cause }
}
