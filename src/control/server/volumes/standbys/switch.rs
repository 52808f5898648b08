//! The steps of a switch before and after its takeover: the standby catches up, and the tasks start there or the volumes go back.
//!
//! The volumes switch back after 30 seconds at the earliest, and only if the old node is ready and eligible. A shutdown skips the catching
//! up.

use std::time::Duration;

use super::readiness::FAILING_AFTER;
use super::set::Situation;
use super::takeover::{STANDBY_TIMEOUT, Setback, Step, abandon};
use crate::volumes::arrival::{self, Arrival, Outcome, START_TIMEOUT};
use pannier_model::standby::{FailoverMode, Readiness, Switch, SwitchCause, SwitchPhase, Takeover, TakeoverKind, has_keeper};
use pannier_model::volume::VolumeOperation;
use pannier_model::{Node, NodeId, Text};
use pannier_state::Command;

/// The standby reads its whole copy meanwhile, and the tasks run.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// How long a machine that shuts down waits for the standby's downloads.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a switch waits for the end of a backup, which it would interrupt.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The tasks are stopped only if their agent has asked for a lease within this time.
const MAX_SILENCE: Duration = Duration::from_secs(4);

/// The next step of a set that has no takeover.
pub(super) fn next_step(situation: &Situation<'_>) -> Option<(Step, Command)> {
    let Some(switch) = situation.set.standby.active_switch() else { return begin_for_drain(situation) };
    match switch.phase {
        SwitchPhase::CatchingUp if situation.set.primary() == switch.from => catch_up(situation, switch),
        SwitchPhase::Starting if situation.set.primary() == switch.to => watch_start(situation, switch),
        _ => Some(abandon(situation, Setback::Superseded)),
    }
}

/// Why no switch can go to this standby, as a sentence that begins with its name. A standby whose copies arrive may still catch up.
pub(super) fn obstacle(situation: &Situation<'_>, node: NodeId) -> Option<String> {
    if situation.state.node(node).is_some_and(|node| situation.state.is_in_maintenance(node)) {
        return Some(format!("{} is in maintenance", situation.name_of(node)));
    }
    let is_copying = situation.seen.standbys.get(&node).is_some_and(|standby| standby.failing_for < FAILING_AFTER);
    match situation.readiness(node) {
        Readiness::Behind | Readiness::NoCopy if is_copying => None,
        readiness => situation.explain(node, readiness),
    }
}

fn open_download(situation: &Situation<'_>, node: NodeId) -> Option<String> {
    situation.is_downloading(node).then(|| format!("{} is still downloading the images of the jobs", situation.name_of(node)))
}

pub(super) fn begin(situation: &Situation<'_>, to: NodeId, cause: SwitchCause) -> (Step, Command) {
    let switch = Switch::new(situation.set.primary(), to, cause, situation.now);
    if cause == SwitchCause::Forced || has_caught_up(situation, &switch) {
        return stop(situation, &switch);
    }
    enter(situation, switch)
}

fn enter(situation: &Situation<'_>, switch: Switch) -> (Step, Command) {
    (Step::Enter(switch.phase), situation.store(None, Some(switch)))
}

fn take_over(situation: &Situation<'_>, node: NodeId, switch: Switch) -> (Step, Command) {
    let takeover = Takeover { node, started_at: situation.now, kind: TakeoverKind::Planned };
    (Step::Begin(takeover.kind), situation.store(Some(takeover), Some(switch)))
}

fn begin_for_drain(situation: &Situation<'_>) -> Option<(Step, Command)> {
    let Situation { set, seen, .. } = *situation;
    situation.primary()?.drain.as_ref()?;
    let is_due = set.standby.policy.failover == FailoverMode::Auto && seen.is_asking && !seen.has_just_failed;
    if !is_due || set.standby.shut_down_at.is_some() || final_for_drain(situation).is_some() || situation.obstacle().is_some() {
        return None;
    }
    let node = situation.ranked().into_iter().find(|node| obstacle(situation, *node).is_none())?;
    Some(begin(situation, node, SwitchCause::Drain))
}

/// The switch after which the primary's drain starts no other: it was cancelled, or has stopped working tasks in vain.
pub(super) fn final_for_drain<'a>(situation: &Situation<'a>) -> Option<&'a Switch> {
    let drain = situation.primary()?.drain.as_ref()?;
    let switch = situation.set.standby.switch.as_ref()?;
    let is_final = switch.phase == SwitchPhase::Cancelled || (switch.phase == SwitchPhase::Failed && !switch.awaited.is_empty());
    (is_final && switch.from == situation.set.primary() && switch.phase_since >= drain.started_at).then_some(switch)
}

fn catch_up(situation: &Situation<'_>, switch: &Switch) -> Option<(Step, Command)> {
    let Situation { state, set, seen, now, .. } = *situation;
    let is_withdrawn = match switch.cause {
        SwitchCause::Drain => situation.primary().is_some_and(Node::is_placeable),
        SwitchCause::Maintenance => state.active_maintenance(switch.from).is_none(),
        SwitchCause::Request | SwitchCause::Forced | SwitchCause::Shutdown => false,
    };
    if is_withdrawn {
        return Some(enter(situation, switch.in_phase(SwitchPhase::Cancelled, now)));
    }
    let timeout = if switch.cause == SwitchCause::Shutdown { SHUTDOWN_TIMEOUT } else { CATCH_UP_TIMEOUT };
    let setback = if situation.obstacle().is_some() {
        Setback::Superseded
    } else if seen.agent_silence >= set.standby.policy.failover_after && !seen.is_leaving {
        Setback::PrimaryIsSilent
    } else if !seen.standbys.contains_key(&switch.to) && seen.phase_for < STANDBY_TIMEOUT {
        return None;
    } else if let Some(obstacle) = obstacle(situation, switch.to) {
        Setback::Unready(obstacle)
    } else if has_caught_up(situation, switch) {
        return Some(stop(situation, switch));
    } else if seen.phase_for >= timeout {
        open_download(situation, switch.to).map_or(Setback::Timeout, Setback::Unready)
    } else {
        return None;
    };
    Some(abandon(situation, setback))
}

fn has_caught_up(situation: &Situation<'_>, switch: &Switch) -> bool {
    let Situation { state, set, seen, .. } = *situation;
    let Some(copy) = situation.complete_copy(switch.to) else { return false };
    if situation.is_downloading(switch.to) {
        return false;
    }
    if switch.cause == SwitchCause::Shutdown {
        return seen.is_leaving;
    }
    // Only a stored switch passes the gate.
    if set.standby.active_switch() != Some(switch) {
        return false;
    }
    if seen.phase_for < BACKUP_TIMEOUT && set.volumes.iter().any(|volume| volume.operation == Some(VolumeOperation::Backup)) {
        return false;
    }
    let is_renewed = match state.node(switch.to).is_some_and(|node| has_keeper(node)) {
        true => copy.caught_up_for == Some(switch.requested_at),
        false => situation.readiness(switch.to) == Readiness::Ready,
    };
    is_renewed && copy.failure.is_none() && set.is_wholly_in(copy) && seen.is_asking && seen.agent_silence < MAX_SILENCE
}

/// Starts the takeover, and notes the groups that have to work after it.
fn stop(situation: &Situation<'_>, switch: &Switch) -> (Step, Command) {
    let Situation { state, set, now, .. } = *situation;
    let mut stopping = switch.in_phase(SwitchPhase::Stopping, now);
    stopping.awaited = match switch.cause {
        SwitchCause::Forced => Vec::new(),
        // The tasks have ended, so their health says nothing.
        SwitchCause::Shutdown => {
            arrival::groups(state, &set.volumes, |follower| follower.instances_on(state, switch.from).next().is_some())
        }
        SwitchCause::Request | SwitchCause::Drain | SwitchCause::Maintenance => {
            arrival::working_groups(state, &set.volumes, switch.from, now)
        }
    };
    take_over(situation, switch.to, stopping)
}

fn watch_start(situation: &Situation<'_>, switch: &Switch) -> Option<(Step, Command)> {
    let Situation { state, set, seen, now, .. } = *situation;
    let arrival = Arrival { state, from: switch.from, to: switch.to, since: switch.phase_since, waited: seen.phase_for, now };
    match arrival.outcome(&set.volumes, &switch.awaited) {
        Outcome::Starting => None,
        Outcome::Working => Some(enter(situation, Switch { reason: None, ..switch.in_phase(SwitchPhase::Done, now) })),
        Outcome::Failed(reason) => go_back(situation, switch, reason),
    }
}

/// Returns the volumes as soon as the old node can take them. After a shutdown or a drain, that may take any time.
fn go_back(situation: &Situation<'_>, switch: &Switch, reason: Text) -> Option<(Step, Command)> {
    let Situation { set, seen, now, .. } = *situation;
    let explained = Switch { reason: Some(reason), ..switch.clone() };
    // The old node has run the jobs, so a download that fails there is no reason to leave them down.
    let is_ready = matches!(situation.readiness(switch.from), Readiness::Ready | Readiness::LacksImages);
    if is_ready && situation.complete_copy(switch.from).is_some() && seen.is_asking && situation.obstacle().is_none() {
        return Some(take_over(situation, switch.from, explained.in_phase(SwitchPhase::Returning, now)));
    }
    let may_wait = matches!(switch.cause, SwitchCause::Shutdown | SwitchCause::Drain) || seen.phase_for < START_TIMEOUT;
    if !may_wait || set.standby_ids().all(|node| node != switch.from) {
        return Some(enter(situation, explained.in_phase(SwitchPhase::Failed, now)));
    }
    switch.reason.is_none().then(|| enter(situation, explained))
}
