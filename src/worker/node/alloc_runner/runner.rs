//! The async loop that runs one allocation.
//!
//! Every event arrives as an [`AllocMessage`], and is an input for the state machines of the tasks. Their effects are carried out in this
//! order: stops and signals, which need no journal; then the result of a run is synced, and the changed records are written to the journal;
//! then tasks are launched, handles are released, and the servers get a report. So after a crash at any point, the journal knows of every
//! task that was launched. If the journal cannot be written or hangs, the servers get the report all the same. Only the directories of a
//! new allocation may be created during the write.

mod ended;
mod halt;
mod journal;
mod messages;
mod removal;
mod report;
mod restore;
mod revert;
mod settings;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::pending;
use tokio::sync::{OnceCell, mpsc, oneshot, watch};
use tokio::task::JoinSet;

pub use self::ended::EndedAllocation;
use super::checks::Checks;
use super::coordinator::{Coordinator, Decision};
use super::effects::JournalWrite;
use super::handle::{AllocMessage, AllocView};
use super::health::HealthWatcher;
use super::rolling_restart::Turn;
use super::schedule::ScheduleTimer;
use super::tasks::Tasks;
use crate::allocations::journal::JournalError;
use crate::network::alloc_network::NetworkPlan;
use crate::network::connect::Proxies;
use crate::network::network_fields;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::anonymous_volumes::Predecessors;
use crate::task_runner::{KillReason, TaskInput};
use crate::tasks::secrets_dir;
use pannier_model::workflow::outputs::{OutputError, Variables};
use pannier_model::{AllocId, AllocationUpdate, MebiBytes, Task, TaskGroup, Text};
use pannier_network::NetworkRequest;
use pannier_rpc::Assignment;
use pannier_runtime::driver::TaskHandle;
use pannier_util::blocking;
use pannier_util::clock::{SteadyClock, Timestamp};
use pannier_util::random::random_u128;

/// Time for the servers to answer after the agent's start.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before a failed write to the journal is repeated. Until then, no task starts.
const JOURNAL_RETRY: Duration = Duration::from_secs(1);

/// Why [`AllocRunner::run`] has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunnerExit {
    /// The allocation has ended, and the runner has nothing to do until the next message.
    Idle,
    /// The allocation was removed, or the runner was detached.
    Done,
}

/// Owns one allocation on this node.
pub struct AllocRunner {
    pub(super) shared: Arc<Shared>,
    /// Its own, because the wall clock may have been corrected since the agent started.
    pub(super) clock: SteadyClock,
    pub(super) assignment: Assignment,
    /// The assignment in the journal. It differs from `assignment` until the newest one has been written.
    journalled_assignment: Option<Assignment>,
    pub(super) dirs: AllocDir,
    coordinator: Coordinator,
    pub(super) tasks: Tasks,
    health: Option<HealthWatcher>,
    /// See [`Self::judge_trial`].
    trial: Option<Box<HealthWatcher>>,
    /// `None` unless the node keeps versions of the allocation's variables.
    settings: Option<Box<settings::SettingsWatch>>,
    pub(super) checks: Checks,
    pub(super) schedule: ScheduleTimer,
    /// The turn to restart for a changed template.
    pub(super) turn: Option<Turn>,
    /// How the aliases of its group lead to it. `None`: as an earlier agent has left them.
    pub(super) readiness: Option<pannier_network::Readiness>,
    /// What the networks were last told; see [`Self::update_connection`].
    pub(super) is_connected: Option<bool>,
    /// The networks are removed as soon as all tasks have ended.
    are_networks_removed: bool,
    /// See [`AllocRunnerHandle::released`](super::handle::AllocRunnerHandle::released).
    network_removal: Arc<tokio::sync::Mutex<()>>,
    is_disk_exceeded: bool,
    disk_used: Option<MebiBytes>,
    /// See [`LaunchRequest`](crate::task_runner::launch::LaunchRequest).
    pub(super) inherited: Arc<OnceCell<()>>,
    pub(super) proxies: Arc<OnceCell<Proxies>>,
    pub(super) predecessors: Predecessors,
    /// Each search for the facts of an adopted task holds a reference.
    pub(super) describing: Arc<()>,
    pub(super) stop: Option<KillReason>,
    /// The machine goes down, so nothing more is journalled, reported or released.
    is_halted: bool,
    /// See [`AllocMessage::Suspended`].
    pub(super) is_suspended: bool,
    /// When its first task started.
    ran_since: Option<Timestamp>,
    may_start: bool,
    pub(super) forget: bool,
    are_files_removed: bool,
    journal_retry: Option<Timestamp>,
    /// When the health of its tasks has to be checked again.
    health_due: Option<Timestamp>,
    pub(super) releases: Vec<(Text, Arc<dyn TaskHandle>)>,
    pub(super) work: JoinSet<()>,
    /// Launches in progress. They are separate from `work` because a stopping agent waits for them.
    pub(super) launches: JoinSet<()>,
    /// Launches that wait for the result of the first write to the journal.
    pub(super) held_launches: Vec<oneshot::Sender<Result<(), JournalError>>>,
    pub(super) last_report: Option<AllocationUpdate>,
    /// Of a step, once its tasks have succeeded.
    outputs: Option<Result<Variables, OutputError>>,
    messages: mpsc::UnboundedReceiver<AllocMessage>,
    pub(super) sender: mpsc::UnboundedSender<AllocMessage>,
    view: watch::Sender<Arc<AllocView>>,
}

impl AllocRunner {
    pub fn id(&self) -> AllocId {
        self.assignment.allocation.id
    }

    pub fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    /// Can be called again after [`RunnerExit::Idle`].
    pub async fn run(&mut self) -> RunnerExit {
        loop {
            // All waiting messages share one write to the journal.
            while let Ok(message) = self.messages.try_recv() {
                if matches!(message, AllocMessage::Detach) {
                    return self.detach().await;
                }
                self.handle(message);
            }
            self.settle().await;
            if self.forget && self.is_over() && self.remove().await {
                return RunnerExit::Done;
            }
            if self.is_idle() {
                return RunnerExit::Idle;
            }
            let alarm = self.next_deadline();
            let message = tokio::select! {
                message = self.messages.recv() => message,
                () = sleep(alarm) => None,
                Some(_) = self.work.join_next(), if !self.work.is_empty() => continue,
                Some(_) = self.launches.join_next(), if !self.launches.is_empty() => continue,
            };
            match message {
                Some(AllocMessage::Detach) => return self.detach().await,
                Some(message) => self.handle(message),
                None => self.tick(),
            }
        }
    }

    /// Cancels preparations, and waits for launches in progress. The next agent finds their tasks by the run directories.
    async fn detach(&mut self) -> RunnerExit {
        for slot in self.tasks.slots.values_mut() {
            slot.cancel = None;
        }
        while self.launches.join_next().await.is_some() {}
        RunnerExit::Done
    }

    pub(super) fn group(&self) -> Option<&TaskGroup> {
        self.assignment.job.group(&self.assignment.allocation.group)
    }

    /// When the allocation must stop if there is no contact with the servers before (`disconnect.stop_on_client_after`). After this time,
    /// the servers assume that it has stopped, and place another one.
    fn disconnect_deadline(&self) -> Option<Timestamp> {
        let after = self.group().filter(|_| self.stop.is_none() && !self.is_over())?.disconnect.stop_on_client_after?;
        // After a start, the servers are asked first, because they may not have replaced the allocation yet.
        let deadline = (self.shared.heard_at() + after.max(self.shared.ttl())).max(self.shared.started_at + FIRST_CONTACT_TIMEOUT);
        Some(self.clock.now() + deadline.since(self.shared.now()))
    }

    /// When the allocation must stop because of `max_run_duration`.
    fn run_deadline(&self) -> Option<Timestamp> {
        let most = self.group().filter(|_| self.stop.is_none() && !self.is_over())?.max_run_duration?;
        Some(self.ran_since? + most)
    }

    fn tick(&mut self) {
        if self.run_deadline().is_some_and(|at| at <= self.clock.now()) {
            self.stop = Some(KillReason::RanTooLong);
        }
        if self.disconnect_deadline().is_some_and(|at| at <= self.clock.now()) {
            tracing::warn!(alloc = %self.id(), "the servers have been unreachable for longer than stop_on_client_after; stopping the allocation");
            self.stop = Some(KillReason::DisconnectedTooLong);
        }
        let names: Vec<Text> = self.tasks.slots.keys().cloned().collect();
        for name in names {
            self.feed(&name, TaskInput::Tick);
        }
    }

    pub(super) fn feed(&mut self, name: &Text, input: TaskInput) {
        let now = self.clock.now();
        if let Some(slot) = self.tasks.slots.get_mut(name) {
            let restarts = slot.machine.state().restarts;
            let effects = slot.machine.step(input, now, random());
            if slot.machine.state().restarts > restarts {
                self.log_crashes(name);
            }
            self.execute(name, effects);
        }
    }

    /// Logs the second failure of a task in a row, then the fourth, the eighth, and so on.
    fn log_crashes(&self, name: &Text) {
        let Some(state) = self.tasks.slots.get(name).map(|slot| slot.machine.state()) else { return };
        let failures = state.failures_in_a_row().unwrap_or(0);
        if failures > 1 && failures.is_power_of_two() {
            let cause =
                state.events.iter().rfind(|event| !pannier_model::event_kind::is_routine(&event.kind)).map_or("", |event| &event.message);
            let job = &self.assignment.job.key.id;
            tracing::warn!(%job, task = %name, alloc = %self.id().short(), failures, cause, "a task keeps failing");
        }
    }

    /// Makes all decisions that are due, and carries them out in the order that the module's documentation describes.
    async fn settle(&mut self) {
        self.ran_since = self.ran_since.or_else(|| self.tasks.slots.values().filter_map(|slot| slot.machine.state().started_at).min());
        // The journal may have a time from a clock that was ahead.
        self.ran_since = self.ran_since.map(|since| since.min(self.clock.now()));
        if self.stop.is_none() && self.is_drained_single_attempt() && !self.is_over() {
            self.stop = Some(KillReason::Drained);
        }
        self.judge_final_failure();
        self.decide();
        self.follow_schedule();
        self.record_suspension();
        self.follow_checks();
        self.judge();
        self.roll_restarts();
        Box::pin(self.update_connection()).await;
        Box::pin(self.update_aliases()).await;
        if self.may_set_up_during_write() {
            self.launch_wanted(JournalWrite::Pending);
        }
        if let Err(error) = self.journal().await {
            tracing::error!(alloc = %self.id(), %error, "cannot journal; nothing of this allocation starts until that works");
            self.journal_retry = Some(self.clock.now() + JOURNAL_RETRY);
            self.fail_launches(&error);
            // The servers must learn of ended tasks all the same. Removing their allocations frees a full disk.
            self.report();
            self.start_drains();
            return;
        }
        self.journal_retry = None;
        self.release_ended();
        self.resume_launches();
        self.launch_wanted(JournalWrite::Done);
        self.release_when_over();
        self.report();
        self.start_drains();
    }

    fn is_drained_single_attempt(&self) -> bool {
        let Assignment { allocation, job } = &self.assignment;
        self.ran_since.is_some() && allocation.is_drained_single_attempt(job, &self.shared.node.load())
    }

    fn decide(&mut self) {
        loop {
            let views = self.tasks.views();
            // Tasks that start over start together, after all of them have ended.
            let may_start = self.may_start && !self.tasks.slots.values().any(|slot| slot.machine.ends_to_start_over());
            let decisions = self.coordinator.decide(|name| views.get(name), self.stop.as_ref(), may_start);
            if decisions.is_empty() {
                break;
            }
            for decision in decisions {
                match decision {
                    Decision::Start(name) => self.feed(&name, TaskInput::Start),
                    Decision::Kill(name, reason) => self.kill(&name, reason),
                }
            }
        }
    }

    /// The settings come last: going back from one restarts a task, which would hide its failure from a deployment.
    fn judge(&mut self) {
        self.judge_health();
        self.judge_trial();
        self.follow_settings();
    }

    fn judge_health(&mut self) {
        if self.assignment.job.is_project_at_sites() {
            self.shared.reverts.set_changing(&self.assignment.allocation, self.is_changing());
        }
        let now = self.clock.now();
        // Tasks that are being stopped are not unhealthy, nor are those that a reboot ended and that may not start again yet.
        let is_wanted = self.stop.is_none() && self.may_start;
        let passing_since = self.checks_satisfied_since();
        let fails_check = self.fails_check_at_site();
        self.health_due = match (&mut self.health, self.assignment.job.group(&self.assignment.allocation.group)) {
            (Some(health), Some(group)) if is_wanted => {
                let slots = &self.tasks.slots;
                let tasks = group.tasks.iter().filter_map(|task| Some((task, slots.get(&task.name)?.machine.state())));
                if self.assignment.job.is_project_at_sites() {
                    health.count_crashes(tasks.clone(), self.shared.reverts.are_others_changing(&self.assignment.allocation));
                }
                health.observe_check(fails_check, now);
                health.step(tasks, passing_since, now)
            }
            _ => None,
        };
    }

    /// Whether a deployment or a trial is watching the allocation, and has no result yet.
    pub(super) fn awaits_verdict(&self) -> bool {
        let is_deployed = self.may_start && self.health.as_ref().is_some_and(|health| health.report().is_none());
        is_deployed || (self.trial.is_some() && self.shared.reverts.health(self.id()).is_none())
    }

    fn kill(&mut self, name: &Text, reason: KillReason) {
        let skip_shutdown_delay = self.assignment.allocation.desired_transition.no_shutdown_delay;
        self.feed(name, TaskInput::Kill { reason, skip_shutdown_delay });
    }

    fn is_over(&self) -> bool {
        let views = self.tasks.views();
        self.coordinator.is_over(|name| views.get(name))
    }

    /// Tells the node which ports the job protects now. A route can get or lose its password while the tasks run.
    fn protect_ports(&self) {
        if self.assignment.allocation.ports.is_empty() {
            return;
        }
        let ports = self.group().map(|group| crate::network::protected_ports::of(&self.assignment.allocation, group));
        self.shared.networks.protected.set(self.id(), &ports.filter(|ports| !ports.is_empty() && !self.is_over()).unwrap_or_default());
    }

    /// The networks that its tasks need. None if the allocation has ended.
    pub fn networks(&self) -> Vec<NetworkRequest> {
        if self.is_over() { Vec::new() } else { self.all_networks() }
    }

    fn all_networks(&self) -> Vec<NetworkRequest> {
        let Some(group) = self.group() else { return Vec::new() };
        let group = &*network_fields::resolve(&self.shared, &self.assignment, group);
        let plan = |task: &Task| {
            let driver = self.shared.runtime.driver(&task.driver);
            NetworkPlan::of(&self.assignment.allocation, group, task, driver.as_deref()).ok().flatten()
        };
        let mut requests: Vec<NetworkRequest> = group.tasks.iter().filter_map(plan).map(|plan| plan.request).collect();
        requests.sort_by(|a, b| a.alloc.cmp(&b.alloc));
        requests.dedup_by(|a, b| a.alloc == b.alloc);
        requests
    }

    /// Removes the networks and the secrets of an allocation that has ended.
    fn release_when_over(&mut self) {
        if self.are_networks_removed || self.is_halted || !self.is_over() {
            return;
        }
        self.are_networks_removed = true;
        self.proxies = Arc::default();
        self.shared.logs.note_end(self.id());
        self.shared.reverts.note_end(self.id());
        self.release_cache();
        let dirs = self.dirs.clone();
        self.work.spawn(async { drop(blocking::run(move || secrets_dir::unmount(dirs.root())).await) });
        let names: BTreeSet<String> = self.all_networks().into_iter().map(|request| request.alloc).collect();
        if !names.is_empty() {
            let shared = Arc::clone(&self.shared);
            // The lock is free, because the end has not been published yet.
            let removal = Arc::clone(&self.network_removal).try_lock_owned();
            self.work.spawn(async move {
                shared.networks.remove(&names).await;
                drop(removal);
            });
        }
    }

    /// Deletes the cached variables of an ended allocation, unless it may run again.
    fn release_cache(&self) {
        if !self.may_run_again() {
            self.revoke_vault_tokens();
            self.release_versions();
            self.shared.followed.cache().remove_allocation(self.id());
        }
    }

    /// Whether the node may start an ended allocation again without the servers.
    fn may_run_again(&self) -> bool {
        (!self.forget && crate::offline::offline_restart::may_run_again(&self.publish())) || self.shared.reverts.keeps(self.id())
    }

    fn revoke_vault_tokens(&self) {
        if let Some((vault, group)) = self.shared.vault.as_ref().zip(self.group()) {
            vault.end(&self.shared, self.id(), group);
        }
    }

    /// The time until the next deadline.
    fn next_deadline(&self) -> Option<Duration> {
        let now = self.clock.now();
        let deadlines = [
            self.tasks.deadline(),
            self.checks.deadline(),
            self.schedule.deadline(),
            self.turn.as_ref().and_then(Turn::deadline),
            self.journal_retry,
            self.health_due,
            self.settings.as_deref().and_then(settings::SettingsWatch::deadline),
            self.disconnect_deadline(),
            self.run_deadline(),
        ];
        deadlines.into_iter().flatten().min().map(|deadline| deadline.since(now))
    }
}

/// Whether two assignments mean the same for this node. The allocation also changes with the node's own reports, which need no write to the
/// journal.
fn same_orders(a: &Assignment, b: &Assignment) -> bool {
    let (left, right) = (&a.allocation, &b.allocation);
    left.alloc_modify_index == right.alloc_modify_index
        && left.desired_status == right.desired_status
        && left.desired_transition == right.desired_transition
        && left.deployment == right.deployment
        && left.is_marked_tied() == right.is_marked_tied()
        // A restart without the servers depends on whether they know of the failure.
        && (!left.is_marked_tied() || left.is_client_terminal() == right.is_client_terminal())
        && a.job.reference() == b.job.reference()
}

/// Sleeps forever if there is no duration.
async fn sleep(duration: Option<Duration>) {
    match duration {
        Some(duration) => tokio::time::sleep(duration).await,
        None => pending().await,
    }
}

/// For the jitter of restarts.
fn random() -> u64 {
    random_u128() as u64
}
