//! The steps of a switch before and after its takeover: the standby catches up, and the tasks start there or the volumes go back.

use std::collections::BTreeMap;
use std::time::Duration;

use super::readiness::FAILING_AFTER;
use super::set::Situation;
use super::takeover::{STANDBY_TIMEOUT, Setback, Step, abandon};
use crate::evaluate::failed_allocations;
use crate::evaluation_of;
use crate::volumes::followers::Follower;
use pannier_model::allocation::DesiredTransition;
use pannier_model::standby::{FailoverMode, Readiness, Switch, SwitchCause, SwitchPhase, Takeover, TakeoverKind, has_keeper};
use pannier_model::verdict::{Failure, Verdict};
use pannier_model::volume::VolumeOperation;
use pannier_model::{AllocClientStatus, EvalStatus, EvalTrigger, Node, NodeId, Text};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// The standby reads its whole copy meanwhile, and the tasks run.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// How long a machine that shuts down waits for the standby's downloads.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a switch waits for the end of a backup, which it would interrupt.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A switch is not done before the tasks have run this long, even if their group has no observation time.
const MIN_RUN_TIME: Duration = Duration::from_secs(2);

/// No switch goes back earlier. A task often fails once, because its database is not up yet.
const START_GRACE: Duration = Duration::from_secs(30);

/// How long a switch waits for an instance to be placed, and a command for the old node to take the volumes back.
const START_TIMEOUT: Duration = Duration::from_secs(10 * 60);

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
    for follower in Follower::all(state, &set.volumes).into_iter().filter(|follower| follower.should_run()) {
        let is_awaited = match switch.cause {
            SwitchCause::Forced => false,
            // The tasks have ended, so their health says nothing.
            SwitchCause::Shutdown => follower.instances_on(state, switch.from).next().is_some(),
            SwitchCause::Request | SwitchCause::Drain | SwitchCause::Maintenance => {
                follower.live_on(state, switch.from).any(|instance| state.health_after_move(instance, now).works())
            }
        };
        if is_awaited {
            stopping.awaited.push((follower.job.key.clone(), follower.group.name.clone()));
        }
    }
    take_over(situation, switch.to, stopping)
}

fn watch_start(situation: &Situation<'_>, switch: &Switch) -> Option<(Step, Command)> {
    let mut is_done = true;
    for follower in Follower::all(situation.state, &situation.set.volumes) {
        let Follower { job, group } = follower;
        if !follower.is_wanted() || !switch.awaited.contains(&(job.key.clone(), group.name.clone())) {
            continue;
        }
        match verdict_of(situation, follower, switch) {
            Verdict::Healthy | Verdict::Stopped => {}
            Verdict::Failed(failure) if situation.seen.phase_for >= START_GRACE => {
                let reason = format!("{}.{} has not started on {}: {failure}", job.key.id, group.name, situation.name_of(switch.to));
                return go_back(situation, switch, reason.into());
            }
            Verdict::Starting | Verdict::Failed(_) => is_done = false,
        }
    }
    is_done.then(|| enter(situation, Switch { reason: None, ..switch.in_phase(SwitchPhase::Done, situation.now) }))
}

/// The worst verdict of a group's instances on the new node.
fn verdict_of(situation: &Situation<'_>, follower: Follower<'_>, switch: &Switch) -> Verdict {
    let Situation { state, seen, now, .. } = *situation;
    if follower.live_on(state, switch.to).next().is_none() {
        return verdict_without_instance(situation, follower, switch);
    }
    let mut worst = Verdict::Healthy;
    for instance in follower.live_on(state, switch.to) {
        let health = state.health_after_move(instance, now);
        match &health.verdict {
            Verdict::Healthy if now.waited_since(instance.last_start()) < MIN_RUN_TIME => worst = Verdict::Starting,
            Verdict::Healthy | Verdict::Stopped => {}
            // These say nothing about whether the tasks can run there.
            Verdict::Failed(Failure::NodeUnreachable | Failure::Suspended(_)) => worst = Verdict::Starting,
            Verdict::Failed(failure) if !health.works() => return Verdict::Failed(failure.clone()),
            // Its deployment may wait for an operator.
            Verdict::Starting if health.works() && seen.phase_for >= START_TIMEOUT => {}
            Verdict::Starting | Verdict::Failed(_) => worst = Verdict::Starting,
        }
    }
    worst
}

fn verdict_without_instance(situation: &Situation<'_>, follower: Follower<'_>, switch: &Switch) -> Verdict {
    let state = situation.state;
    let elsewhere = follower.instances(state).filter(|instance| !instance.is_terminal() && instance.node_id != switch.from).count();
    let mut attempts = follower.instances_on(state, switch.to).filter(|instance| instance.create_time >= switch.phase_since);
    let is_blocked = state.evaluations_of_job(&follower.job.key).any(|evaluation| evaluation.status == EvalStatus::Blocked);
    if elsewhere >= follower.group.count as usize {
        // The group uses other volumes of the same name.
        Verdict::Stopped
    } else if attempts.any(|instance| instance.client_status == AllocClientStatus::Failed) {
        Verdict::Failed(Failure::Ended)
    } else if is_blocked && follower.group.depends_on.is_empty() {
        Verdict::Failed(Failure::NotReplaced)
    } else if situation.seen.phase_for >= START_TIMEOUT {
        Verdict::Failed(Failure::Overdue)
    } else {
        Verdict::Starting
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

/// Replaces the instances that have failed on the new node, after the volumes have gone back. Their policy may wait long, or give up.
pub(super) fn retry_failed(state: &State, switch: &Switch, now: Timestamp) -> Option<Command> {
    let retry = DesiredTransition { force_reschedule: true, ..DesiredTransition::default() };
    let mut transitions = Vec::new();
    let mut jobs = BTreeMap::new();
    for (key, group) in &switch.awaited {
        let Some(job) = state.job(key) else { continue };
        for failed in failed_allocations(state, job).filter(|failed| failed.node_id == switch.to && failed.group == *group) {
            transitions.push((failed.id, retry));
            jobs.insert(key, job);
        }
    }
    let evaluations = jobs.into_values().map(|job| evaluation_of(job, EvalTrigger::AllocReschedule, now)).collect();
    (!transitions.is_empty()).then_some(Command::SetDesiredTransitions { transitions, evaluations, at: now })
}
