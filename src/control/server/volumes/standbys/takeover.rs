//! The steps of a takeover, as functions of the state and of what the leader has seen.
//!
//! The first write holds the volumes and names the standby. The second one makes that standby their node, or gives the takeover up.

use std::time::Duration;

use super::observed::SeenStandby;
use super::readiness::{DOWNLOAD_VERDICT, FAILING_AFTER};
use super::set::Situation;
use super::{promotion, switch};
use pannier_model::standby::{
    BOOT_TIME, CopyDefect, CopyStatus, FailoverMode, LEASE_WITH_MARGIN, Readiness, Switch, SwitchCause, SwitchPhase, Takeover,
    TakeoverKind, has_keeper,
};
use pannier_model::{NodeId, NodeStatus, Text};
use pannier_state::Command;

/// How long the users of a planned takeover may take to stop, and how long any other takeover may take.
const PLANNED_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const TIMEOUT: Duration = Duration::from_secs(90);

/// A takeover or a switch waits this long for a report of its standby.
pub(super) const STANDBY_TIMEOUT: Duration = Duration::from_secs(20);

/// A standby of an earlier release reports its wait for the end of the tasks as a failure, until the last copy is complete.
const FAILING_WITHOUT_KEEPER: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Begin(TakeoverKind),
    Promote,
    Abandon(Setback),
    /// Only the switch changes.
    Enter(SwitchPhase),
}

/// Why a takeover or a switch is given up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Setback {
    #[error("the volume's node is back")]
    PrimaryIsBack,
    #[error("the volume's node does not answer")]
    PrimaryIsSilent,
    #[error("the standby does not answer, or has no complete copy")]
    NoCopy,
    #[error("the standby's copy is damaged")]
    Damaged,
    #[error("the last copy has failed: {0}")]
    LastCopyFailed(Text),
    #[error("the nodes have newer data than the state")]
    Conflict,
    #[error("another operation has changed the volume")]
    Superseded,
    #[error("it took too long")]
    Timeout,
    #[error("the standby {0}")]
    Unready(String),
}

pub(super) fn next_step(situation: &Situation<'_>) -> Option<(Step, Command)> {
    match situation.set.standby.takeover {
        Some(takeover) => advance(situation, takeover),
        None => begin_automatic(situation).or_else(|| switch::next_step(situation)),
    }
}

fn begin_automatic(situation: &Situation<'_>) -> Option<(Step, Command)> {
    let Situation { set, seen, now, .. } = *situation;
    let is_silent = seen.silence >= set.standby.policy.failover_after && !seen.is_alive() && !seen.is_leaving;
    let is_automatic = set.standby.policy.failover == FailoverMode::Auto && !set.standby.is_unleased;
    if !is_silent || !is_automatic || situation.obstacle().is_some() {
        return None;
    }
    let node = situation.ranked().into_iter().find(|node| may_replace_silent_primary(situation, *node))?;
    let takeover = Takeover { node, started_at: now, kind: TakeoverKind::Automatic };
    let switch = match set.standby.active_switch() {
        // The switch stays active, so that a maintenance does not drain the node to which the volumes return.
        Some(switch) if switch.from == node => {
            let reason = format!("{} has stopped answering", situation.name_of(switch.to));
            Some(Switch { reason: Some(reason.into()), ..switch.in_phase(SwitchPhase::Returning, now) })
        }
        _ => failed_switch(situation, &Setback::PrimaryIsSilent),
    };
    Some((Step::Begin(takeover.kind), situation.store(Some(takeover), switch)))
}

/// Whether the primary is probably booting.
pub(super) fn awaits_boot(situation: &Situation<'_>) -> bool {
    (situation.set.standby.shut_down_at.is_some() || has_site_restarted(situation)) && situation.seen.silence < BOOT_TIME
}

/// Whether the leader and the standbys have all started after the primary was last heard of, as after a power failure of the whole site.
fn has_site_restarted(situation: &Situation<'_>) -> bool {
    let seen = situation.seen;
    // A keeper counts its start as a grant.
    let has_restarted = |(node, SeenStandby { copy, .. }): (&NodeId, &SeenStandby)| {
        // A standby without a received copy has no stored time of the last contact.
        let quiet_for = if seen.old_copy_on == Some(*node) { copy.age } else { copy.quiet_for };
        copy.since_grant.is_some_and(|time| time + promotion::REORDERING < quiet_for)
    };
    seen.since_own_grant.is_none() && !seen.standbys.is_empty() && seen.standbys.iter().all(has_restarted)
}

fn may_replace_silent_primary(situation: &Situation<'_>, node: NodeId) -> bool {
    let Some(copy) = situation.complete_copy(node) else { return false };
    let readiness = situation.readiness(node);
    if awaits_boot(situation) {
        return readiness == Readiness::Ready && promotion::is_last_copy(situation, copy) && !situation.is_downloading(node);
    }
    // The machine is probably dead. Then a slow download, or a disk that takes no further copy, is better than no service.
    let has_waited = situation.seen.standbys.get(&node).is_some_and(|standby| standby.downloading_for >= DOWNLOAD_VERDICT);
    matches!(readiness, Readiness::Ready | Readiness::NoRoom)
        && situation.lag(copy) <= situation.set.standby.policy.max_lag
        && (has_waited || !situation.is_downloading(node))
}

fn advance(situation: &Situation<'_>, takeover: Takeover) -> Option<(Step, Command)> {
    let Situation { state, set, seen, .. } = *situation;
    let is_damaged = situation.readiness(takeover.node) == Readiness::Damaged;
    let setback = if takeover.kind == TakeoverKind::Automatic && seen.is_alive() {
        Setback::PrimaryIsBack
    } else if set.volumes.iter().any(|volume| state.volume_conflict(volume).is_some()) {
        Setback::Conflict
    } else if is_damaged && takeover.kind != TakeoverKind::Forced {
        Setback::Damaged
    } else if let Some(copy) = situation.complete_copy(takeover.node).filter(|copy| may_promote(situation, takeover, copy)) {
        return Some((Step::Promote, promotion::write(situation, takeover, copy)));
    } else {
        delay(situation, takeover)?
    };
    if is_forced_switch(situation) && setback != Setback::Conflict && situation.complete_copy(takeover.node).is_some() {
        return Some((Step::Begin(TakeoverKind::Forced), force(situation, takeover.node)));
    }
    Some(abandon(situation, setback))
}

fn is_forced_switch(situation: &Situation<'_>) -> bool {
    situation.set.standby.active_switch().is_some_and(|switch| switch.cause == SwitchCause::Forced && switch.phase == SwitchPhase::Stopping)
}

fn may_promote(situation: &Situation<'_>, takeover: Takeover, copy: &CopyStatus) -> bool {
    let Situation { state, set, seen, .. } = *situation;
    let is_safe = match takeover.kind {
        TakeoverKind::Planned => set.is_wholly_in(copy),
        TakeoverKind::Automatic | TakeoverKind::Forced => seen.since_grant >= LEASE_WITH_MARGIN,
    };
    let is_reachable = situation.primary().is_some_and(|node| node.status == NodeStatus::Ready);
    let is_used = is_reachable && set.volumes.iter().flat_map(|volume| state.volume_users(volume)).any(|user| !user.is_terminal());
    copy.ready_for == Some(takeover.started_at) && is_safe && !is_used
}

/// Why a takeover that is not complete waits no longer.
fn delay(situation: &Situation<'_>, takeover: Takeover) -> Option<Setback> {
    let Situation { set, seen, .. } = *situation;
    if situation.complete_copy(takeover.node).is_none() && seen.phase_for >= STANDBY_TIMEOUT {
        return Some(Setback::NoCopy);
    }
    if takeover.kind != TakeoverKind::Planned {
        return (seen.phase_for >= TIMEOUT).then_some(Setback::Timeout);
    }
    let patience = if is_forced_switch(situation) { FAILING_AFTER } else { set.standby.policy.failover_after };
    if seen.agent_silence >= patience && !seen.is_leaving {
        return Some(Setback::PrimaryIsSilent);
    }
    let failure = last_copy_failure(situation, takeover.node).map(Setback::LastCopyFailed);
    failure.or((seen.phase_for >= PLANNED_TIMEOUT).then_some(Setback::Timeout))
}

fn last_copy_failure(situation: &Situation<'_>, node: NodeId) -> Option<Text> {
    let seen = situation.seen;
    let standby = seen.standbys.get(&node)?;
    let failure = standby.copy.failure.clone()?;
    // A node that shuts down does not report the end of its tasks.
    let possible_for = if seen.is_leaving { seen.phase_for } else { seen.unused_for };
    let patience = if has_keeper(situation.state.node(node)?) { FAILING_AFTER } else { FAILING_WITHOUT_KEEPER };
    let is_hopeless = standby.copy.defect == Some(CopyDefect::NoRoom) && !is_forced_switch(situation);
    (is_hopeless || standby.failing_for.min(possible_for) >= patience).then_some(failure)
}

/// Starts a takeover that does without the primary, in place of whatever is in progress.
pub(super) fn force(situation: &Situation<'_>, node: NodeId) -> Command {
    // The standby's wait for the end of the lease stays valid.
    let fenced = situation.set.standby.takeover.filter(|earlier| earlier.node == node && earlier.kind != TakeoverKind::Planned);
    let started_at = fenced.map_or(situation.now, |earlier| earlier.started_at);
    situation.store(Some(Takeover { node, started_at, kind: TakeoverKind::Forced }), None)
}

/// Ends the takeover and the switch. The volumes stay where they are.
pub(super) fn abandon(situation: &Situation<'_>, setback: Setback) -> (Step, Command) {
    let command = situation.store(None, failed_switch(situation, &setback));
    (Step::Abandon(setback), command)
}

/// The set's switch after a setback. A switch that has ended stays as it is.
fn failed_switch(situation: &Situation<'_>, setback: &Setback) -> Option<Switch> {
    let Some(switch) = situation.set.standby.active_switch() else { return situation.set.standby.switch.clone() };
    let reason = match &switch.reason {
        Some(first) => format!("{first}; the volume could not move back, because {setback}"),
        None => setback.to_string(),
    };
    Some(Switch { reason: Some(reason.into()), ..switch.in_phase(SwitchPhase::Failed, situation.now) })
}
