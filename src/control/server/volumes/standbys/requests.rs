//! Decides what users, maintenances and nodes that shut down ask for. `None` means that the request needs no write.

use std::time::Duration;

use super::set::Situation;
use super::{promotion, switch, takeover};
use pannier_model::standby::{FailoverMode, Switch, SwitchCause, SwitchPhase, TakeoverKind, has_keeper};
use pannier_model::volume::VolumeStatus;
use pannier_model::{NodeId, Text};
use pannier_state::Command;
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

/// `-force` replaces a planned takeover that has lasted this long.
const STUCK_AFTER: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the volume has no standby: add the block `standby` to it, and wait until `pannier volume status` shows one")]
    NoBlock,
    #[error("that node is no standby of the volume; `pannier volume move` moves it to any node")]
    NoStandby,
    #[error("no standby has a copy of the volume {0} yet: see `pannier volume status`")]
    NotCopied(Text),
    #[error("no standby that answers has a complete copy: see `pannier volume status`")]
    NoCopy,
    #[error("the standby {0}; see `pannier volume status`")]
    Unready(String),
    #[error("{0}")]
    Busy(String),
    #[error("a failover to {0} is in progress; try again after it")]
    InProgress(Text),
    #[error("the agent of {0} does not answer, so it cannot stop the tasks, but its machine still works. Start the agent, or use -force")]
    AgentIsAway(Text),
    #[error(
        "the volume's node cannot send its last changes. The copy on {standby} is from {copied_at}, and lacks up to {lag} of writes; -force accepts that"
    )]
    WouldLose { standby: Text, copied_at: String, lag: String },
    #[error(
        "{primary} does not answer, and may still run the tasks. The copy on {standby} is from {copied_at}, and lacks all later writes. Make sure that {primary} is off, and use -force"
    )]
    MayStillWrite { primary: Text, standby: Text, copied_at: String },
    #[error("the volume is on another node, or a standby is taking it over")]
    NotPrimary,
    #[error("its failover is manual")]
    Manual,
    #[error("its switch has failed, or was cancelled")]
    HasFailed,
    #[error("no switch of the volume is in progress")]
    NoSwitch,
    #[error("the volume is on {0} already, so the switch can no longer be cancelled")]
    TooLate(Text),
}

pub(super) type Decision = Result<Option<Command>, Refusal>;

/// The standby to which the volumes are going.
fn destination(situation: &Situation<'_>) -> Option<NodeId> {
    let standby = situation.set.standby;
    let catching_up = standby.active_switch().filter(|switch| switch.phase == SwitchPhase::CatchingUp);
    standby.takeover.map(|takeover| takeover.node).or(catching_up.map(|switch| switch.to))
}

fn can_send(situation: &Situation<'_>) -> bool {
    let Situation { set, seen, .. } = *situation;
    let answers = if set.standby.shut_down_at.is_some() { seen.is_leaving } else { seen.is_asking || seen.is_leaving };
    answers && set.volumes.iter().all(|volume| matches!(volume.status, VolumeStatus::Ready { .. }))
}

/// The standbys that the request may use, the best one first. The result is never empty.
fn candidates(situation: &Situation<'_>, target: Option<NodeId>, cause: SwitchCause) -> Result<Vec<NodeId>, Refusal> {
    let Situation { set, seen, .. } = *situation;
    if let Some(obstacle) = situation.obstacle() {
        return Err(Refusal::Busy(obstacle));
    }
    if target.is_some_and(|target| set.standby_ids().all(|node| node != target)) {
        return Err(Refusal::NoStandby);
    }
    let mut nodes = situation.ranked();
    nodes.retain(|node| target.is_none_or(|target| target == *node));
    // A maintenance waits for a first copy, because a move would have to send the same data.
    if cause != SwitchCause::Maintenance {
        nodes.retain(|node| situation.complete_copy(*node).is_some());
    }
    if !nodes.is_empty() {
        return Ok(nodes);
    }
    match set.volumes.iter().find(|volume| seen.standbys.values().all(|standby| !standby.copy.has(volume))) {
        Some(volume) if !seen.standbys.is_empty() => Err(Refusal::NotCopied(volume.name.clone())),
        _ => Err(Refusal::NoCopy),
    }
}

/// Starts a switch that loses nothing.
pub(super) fn switch(situation: &Situation<'_>, target: Option<NodeId>, cause: SwitchCause) -> Decision {
    match destination(situation) {
        Some(node) if target.is_none_or(|target| target == node) => return Ok(None),
        Some(node) => return Err(Refusal::InProgress(situation.name_of(node))),
        None => {}
    }
    let nodes = candidates(situation, target, cause)?;
    if !can_send(situation) {
        return Err(without_primary(situation, nodes[0]));
    }
    let node = nodes.iter().copied().find(|node| switch::obstacle(situation, *node).is_none()).unwrap_or(nodes[0]);
    match switch::obstacle(situation, node) {
        Some(obstacle) => Err(Refusal::Unready(obstacle)),
        None => Ok(Some(switch::begin(situation, node, cause).1)),
    }
}

fn without_primary(situation: &Situation<'_>, standby: NodeId) -> Refusal {
    if situation.seen.is_alive() && !situation.seen.is_asking {
        return Refusal::AgentIsAway(situation.name_of(situation.set.primary()));
    }
    let Some(copy) = situation.complete_copy(standby) else { return Refusal::NoCopy };
    let copied_at = Timestamp((situation.now - copy.age).seconds() * 1_000_000_000).rfc3339();
    let loss = promotion::loss(situation, copy);
    if !situation.seen.is_asking && loss.is_some_and(|loss| loss.until().is_none()) {
        let primary = situation.name_of(situation.set.primary());
        return Refusal::MayStillWrite { primary, standby: situation.name_of(standby), copied_at };
    }
    let lost = loss.map_or(Duration::ZERO, |loss| loss.until().unwrap_or(situation.now).since(loss.copied_at));
    Refusal::WouldLose {
        standby: situation.name_of(standby),
        copied_at,
        lag: go_duration::format(Duration::from_secs(lost.as_secs_f64().ceil() as u64)),
    }
}

/// Makes any standby with a complete copy take over. A primary that seems to work first gets the chance to send its last changes.
pub(super) fn force(situation: &Situation<'_>, target: Option<NodeId>) -> Decision {
    let standby = situation.set.standby;
    let is_wanted = |node: NodeId| target.is_none_or(|target| target == node);
    if standby.takeover.is_some_and(|current| current.kind == TakeoverKind::Forced && is_wanted(current.node)) {
        return Ok(None);
    }
    let node = candidates(situation, target, SwitchCause::Forced)?[0];
    let is_stuck = standby.takeover.is_some_and(|current| current.kind != TakeoverKind::Planned || situation.seen.phase_for >= STUCK_AFTER);
    if is_stuck || !can_send(situation) {
        return Ok(Some(takeover::force(situation, node)));
    }
    if standby.active_switch().is_some_and(|switch| switch.cause == SwitchCause::Forced) && destination(situation).is_some_and(is_wanted) {
        return Ok(None);
    }
    Ok(Some(switch::begin(situation, node, SwitchCause::Forced).1))
}

pub(super) fn cancel(situation: &Situation<'_>) -> Decision {
    let standby = situation.set.standby;
    match standby.active_switch() {
        Some(switch) if matches!(switch.phase, SwitchPhase::CatchingUp | SwitchPhase::Stopping) => {
            Ok(Some(situation.store(None, Some(switch.in_phase(SwitchPhase::Cancelled, situation.now)))))
        }
        Some(switch) => Err(Refusal::TooLate(situation.name_of(switch.to))),
        None => match standby.takeover {
            Some(takeover) if takeover.kind == TakeoverKind::Planned => Ok(Some(situation.store(None, None))),
            None if standby.switch.as_ref().is_some_and(|switch| switch.phase == SwitchPhase::Cancelled) => Ok(None),
            _ => Err(Refusal::NoSwitch),
        },
    }
}

/// Records the primary's shutdown. A node without a keeper asks for leases until it is off, which would remove the record again.
pub(super) fn note_shutdown(situation: &Situation<'_>) -> Option<Command> {
    let is_due = situation.set.standby.shut_down_at.is_none() && situation.primary().is_some_and(has_keeper);
    is_due.then(|| situation.write(|_, standby| standby.shut_down_at = Some(situation.now)))
}

/// Starts the switch for a primary that shuts down, or lets the one in progress go on without catching up.
pub(super) fn hand_over(situation: &Situation<'_>) -> Decision {
    let standby = situation.set.standby;
    if let Some(current) = standby.active_switch()
        && current.phase == SwitchPhase::CatchingUp
        && current.cause != SwitchCause::Shutdown
    {
        return Ok(Some(situation.store(None, Some(Switch { cause: SwitchCause::Shutdown, ..current.clone() }))));
    }
    if destination(situation).is_some() {
        Ok(None)
    } else if standby.policy.failover == FailoverMode::Manual {
        Err(Refusal::Manual)
    } else if situation.seen.has_just_failed {
        Err(Refusal::HasFailed)
    } else {
        switch(situation, None, SwitchCause::Shutdown)
    }
}
