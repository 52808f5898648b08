//! Restarts tasks whose templates have changed, when the leader allows it.
//!
//! The allocation waits for a turn, restarts, and holds the turn until it is healthy again or `healthy_deadline` has passed. It does not
//! wait if it serves nobody anyway: the new data may be what all instances need to become healthy. A newer version of
//! a variable always needs a turn of its own, because only the servers know of holds and stages.
//!
//! At a site, and with stages or windows, a task gets newer values with its turn, a user's restart or a new job version, or at once if it
//! fails. A scheduled run gets those of the other services. Only `change_mode = "restart"` waits for a turn. Without the servers, a working
//! instance restarts only for new addresses, or for a token that expires.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::handle::AllocMessage;
use super::runner::AllocRunner;
use super::turn_requests::{TurnRequests, TurnResponse};
use crate::offline::offline_cache::Instance;
use crate::task_runner::{EventCause, RestartReason, TaskInput};
use crate::tasks::templates::Freshness;
use pannier_model::policy::{HealthCheck, UpdateStrategy};
use pannier_model::verdict::Observation;
use pannier_model::{JobType, Text, event_kind};
use pannier_rpc::restart_turn::SettingChange;
use pannier_runtime::driver::LaunchEvent;
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

/// While the servers do not respond, only instances with expired texts restart: the first `max_parallel` after this time, the next ones
/// after twice this time, and so on.
const SILENCE_STEP: Duration = Duration::from_secs(30);

/// A turn that the allocation waits for or holds. Dropping it releases the turn.
pub struct Turn {
    id: u64,
    phase: Phase,
    has_expired: bool,
    change: Option<SettingChange>,
    /// When the phase began.
    since: Timestamp,
    /// When the health has to be checked again.
    due: Option<Timestamp>,
    is_held: watch::Sender<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Waiting,
    Granted,
    Holding,
}

impl Turn {
    pub fn deadline(&self) -> Option<Timestamp> {
        self.due
    }

    /// Whether this is the turn that the allocation needs now.
    fn covers(&self, has_expired: bool, change: Option<SettingChange>) -> bool {
        match self.phase {
            Phase::Waiting => self.has_expired == has_expired && self.change == change,
            Phase::Granted => change.is_none() || self.change == change,
            Phase::Holding => change.is_none(),
        }
    }

    fn hold(&mut self, now: Timestamp) {
        (self.phase, self.since) = (Phase::Holding, now);
        self.is_held.send_replace(true);
    }
}

impl AllocRunner {
    /// Asks for a turn, restarts the outdated tasks, and releases the turn, each when it is due.
    pub(super) fn roll_restarts(&mut self) {
        let outdated = self.outdated_tasks();
        if outdated.is_empty() && self.turn.is_none() {
            return;
        }
        let change = self.setting_change();
        let Some(update) = self.rolling_update() else {
            self.turn = None;
            return self.restart(&outdated, change);
        };
        let now = self.clock.now();
        let has_expired = self.has_expired_text();
        let open = self.turn.take().filter(|turn| turn.covers(has_expired, change));
        if outdated.is_empty() && open.as_ref().is_none_or(|turn| turn.phase != Phase::Holding) {
            return;
        }
        let mut turn = open.unwrap_or_else(|| self.new_turn(&update, now));
        let is_down = turn.phase == Phase::Waiting && self.is_out_of_service(&update, turn.since);
        if turn.phase == Phase::Granted || (is_down && change.is_none()) {
            turn.hold(now);
        } else if is_down && self.read_versions(Instance::is_unproven) == Some(true) {
            // The next request is for a correction.
            self.shared.followed.cache().change_instance(self.id(), Instance::note_failure);
        }
        if turn.phase == Phase::Holding {
            // Further changes do not move the deadline, so data that changes all the time cannot hold up the others for ever.
            self.restart(&outdated, change);
            turn.due = self.hold_until(&update, turn.since, now);
            if turn.due.is_none() {
                return;
            }
        }
        self.turn = Some(turn);
    }

    /// Holds the turn again if an earlier agent restarted a task a short time ago.
    pub(super) fn resume_turn(&mut self) {
        let Some(update) = self.rolling_update().filter(|_| self.stop.is_none()) else { return };
        let events = self.tasks.slots.values().flat_map(|slot| &slot.machine.state().events);
        let restarted_at = events.filter(|event| EventCause::of(event) == Some(EventCause::TemplateChanged)).map(|event| event.time).max();
        let now = self.clock.now();
        if let Some(at) = restarted_at.filter(|at| now < *at + update.healthy_deadline) {
            let mut turn = self.new_turn(&update, now);
            turn.hold(at.min(now));
            self.turn = Some(turn);
        }
    }

    pub(super) fn on_turn_response(&mut self, id: u64, response: TurnResponse) {
        let Some(turn) = self.turn.as_mut().filter(|turn| turn.id == id && turn.phase == Phase::Waiting) else { return };
        match response {
            TurnResponse::Granted => turn.phase = Phase::Granted,
            TurnResponse::Delayed => {
                let message = "A template has changed; waiting for the turn to restart (`pannier job status` names a longer wait)";
                self.note(&self.outdated_tasks(), message);
            }
        }
    }

    fn outdated_tasks(&self) -> Vec<Text> {
        let outdated = self.tasks.slots.iter().filter(|(_, slot)| slot.freshness != Freshness::Current && slot.machine.is_running());
        outdated.map(|(name, _)| name.clone()).collect()
    }

    fn has_expired_text(&self) -> bool {
        self.tasks.slots.values().any(|slot| slot.freshness == Freshness::Expired && slot.machine.is_running())
    }

    /// The newer versions that the restart is for. `None`: it keeps the versions in use.
    fn setting_change(&self) -> Option<SettingChange> {
        let is_behind =
            |change| self.tasks.slots.values().any(|slot| slot.freshness == Freshness::Behind(change) && slot.machine.is_running());
        let change = [SettingChange::OwnSite, SettingChange::Shared].into_iter().find(|change| is_behind(*change))?;
        if self.has_expired_text() {
            return None;
        }
        Some(if self.read_versions(Instance::is_failing) == Some(true) { SettingChange::Correction } else { change })
    }

    /// The group's `update` block; `None`: the instance needs no turn.
    fn rolling_update(&self) -> Option<UpdateStrategy> {
        let group = self.group()?;
        let update = group.update.clone().filter(|update| update.max_parallel > 0)?;
        let is_limited = self.assignment.job.job_type == JobType::System || group.max_scaled_count() > update.max_parallel;
        // A hold, a stage or a window may delay even a single instance.
        (is_limited || !self.has_expired_text()).then_some(update)
    }

    fn new_turn(&mut self, update: &UpdateStrategy, now: Timestamp) -> Turn {
        let id = random_u128() as u64;
        let has_expired = self.has_expired_text();
        let change = self.setting_change();
        let requests = TurnRequests {
            link: Arc::clone(&self.shared.link),
            node: self.shared.node.load().id,
            allocation: self.id(),
            turn: id,
            has_expired,
            change,
            silence_limit: SILENCE_STEP.saturating_mul(self.assignment.allocation.index / update.max_parallel + 1),
        };
        let (is_held, receiver) = watch::channel(false);
        let sender = self.sender.clone();
        self.work.spawn(requests.run(receiver, move |response| drop(sender.send(AllocMessage::Turn { id, response }))));
        Turn { id, phase: Phase::Waiting, has_expired, change, since: now, due: None, is_held }
    }

    /// Only probes from `since` on count: an earlier one may be from before the task listened.
    fn is_out_of_service(&self, update: &UpdateStrategy, since: Timestamp) -> bool {
        let mut main = self.group().into_iter().flat_map(pannier_model::TaskGroup::main_tasks);
        let is_running = main.any(|task| self.tasks.slots.get(&task.name).is_some_and(|slot| slot.machine.is_running()));
        !is_running || (update.health_check != HealthCheck::TaskStates && self.checks.all_services_failed_after(since))
    }

    /// When to look again at an allocation that restarted at `since`; `None`: its turn is over.
    fn hold_until(&mut self, update: &UpdateStrategy, since: Timestamp, now: Timestamp) -> Option<Timestamp> {
        // A failed allocation keeps its turn, because a leader before level 17 would go on with the others.
        let has_failed = self.tasks.slots.values().any(|slot| slot.machine.state().failed);
        let healthy_at = self.healthy_at();
        if self.forget || (self.stop.is_some() && !has_failed) || healthy_at.is_some_and(|at| at <= now) {
            return None;
        }
        let deadline = since + update.healthy_deadline;
        if deadline <= now {
            let running = self.tasks.slots.iter().filter(|(_, slot)| slot.machine.is_running()).map(|(name, _)| name.clone());
            self.note(&running.collect::<Vec<_>>(), "Not healthy within healthy_deadline after the restart");
            return None;
        }
        Some(healthy_at.map_or(deadline, |at| at.min(deadline)))
    }

    /// When the allocation is healthy if nothing changes.
    fn healthy_at(&self) -> Option<Timestamp> {
        let group = self.group()?;
        let mut lasting = Vec::new();
        for task in group.tasks.iter().filter(|task| task.is_main() || task.is_sidecar()) {
            // The checks of a task begin when its environment is known.
            let slot = self.tasks.slots.get(&task.name).filter(|slot| slot.machine.is_running() && slot.environment.is_some())?;
            lasting.push(slot.machine.state());
        }
        Observation::of_restart(group).healthy_at(lasting, self.checks_satisfied_since())
    }

    fn restart(&mut self, tasks: &[Text], change: Option<SettingChange>) {
        for task in tasks {
            if let Some(change) = change {
                self.shared.followed.cache().change_instance(self.id(), |instance| instance.allow(task, change));
            }
            self.feed(task, TaskInput::Restart(RestartReason::Template));
        }
    }

    fn note(&mut self, tasks: &[Text], message: &str) {
        let event = LaunchEvent::new(event_kind::TEMPLATE, message.to_owned());
        tasks.iter().for_each(|task| self.feed(task, TaskInput::Progress(event.clone())));
    }
}
