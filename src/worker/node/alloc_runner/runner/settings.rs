//! Judges the versions of the variables that an allocation uses, and restarts its tasks when the node goes back to former ones. The rules
//! are in `offline_cache::versions`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;

use super::AllocRunner;
use crate::alloc_runner::handle::AllocMessage;
use crate::alloc_runner::health::HealthWatcher;
use crate::offline::offline_cache::{GivenUp, Instance, Terms};
use crate::offline::offline_revert::has_auto_revert;
use crate::task_runner::{RestartReason, TaskInput};
use pannier_model::settings::SettingsStatus;
use pannier_model::{LifecycleHook, StopReason, Task, TaskGroup, Text, event_kind};
use pannier_rpc::restart_turn::{GIVEN_UP_DETAIL, REASON_DETAIL};
use pannier_runtime::driver::LaunchEvent;
use pannier_util::clock::Timestamp;

/// The observation of a group without a `min_healthy_time`. Otherwise a value would count as good between the crashes that it causes.
const DEFAULT_OBSERVATION: Duration = Duration::from_secs(10);

/// The least time between two further tries of a value whose former one fails, too. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_secs(900);

/// What the runner of an allocation with versions has in memory.
pub(super) struct SettingsWatch {
    /// The version of the job that the cache knows.
    job_index: u64,
    /// The failed versions that need no further event.
    announced: Vec<GivenUp>,
    trial: Option<Trial>,
    /// When a revert was last undone, and the pause that follows it. Health ends the series.
    undone: Option<(Timestamp, Duration)>,
    /// Wakes the runner, because a launch or another allocation can change the versions.
    _waker: JoinSet<()>,
}

struct Trial {
    generation: u64,
    watcher: HealthWatcher,
    /// The restarts of the tasks that were failing before. Only their next failure counts.
    earlier_failures: BTreeMap<Text, u32>,
    due: Option<Timestamp>,
}

impl SettingsWatch {
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.trial.as_ref()?.due
    }
}

impl AllocRunner {
    pub(super) fn follow_settings(&mut self) {
        let Some(mut watch) = self.settings.take().or_else(|| self.watch_settings()) else { return };
        if watch.job_index != self.assignment.allocation.job.modify_index {
            watch.job_index = self.assignment.allocation.job.modify_index;
            self.keep_versions();
        }
        if self.stop.is_some() {
            return;
        }
        let is_tied = self.assignment.allocation.is_marked_tied();
        if self.read_versions(|instance| instance.is_tied) == Some(!is_tied) {
            self.shared.followed.cache().change_instance(self.id(), |instance| instance.is_tied = is_tied);
        }
        if self.read_versions(|instance| instance.is_release_on_trial) == Some(true) && self.keeps_job_version() {
            self.shared.followed.cache().change_instance(self.id(), |instance| instance.is_release_on_trial = false);
        }
        watch.trial = self.judge_settings(watch.trial.take(), &mut watch.undone);
        self.announce_reverts(&mut watch.announced);
        self.restart_reverted_tasks();
        if !self.is_over() {
            self.settings = Some(watch);
        }
    }

    /// Whether a failure would not bring back an earlier version of the job, which could judge a value in its place.
    fn keeps_job_version(&self) -> bool {
        let allocation = &self.assignment.allocation;
        let own_verdict = self.health.as_ref().and_then(HealthWatcher::report).map(|report| report.healthy);
        let has_been_healthy = [allocation.health(), own_verdict, self.shared.reverts.health(self.id())].contains(&Some(true));
        has_been_healthy || allocation.deployment.is_none() || self.assignment.job.is_automatic_revert()
    }

    /// Judges a task that has failed for good on trial, before that ends the allocation. Nothing would replace it on this node.
    pub(super) fn judge_final_failure(&mut self) {
        let has_failed = self.tasks.slots.values().any(|slot| slot.machine.is_dead() && slot.machine.state().failed);
        if has_failed && self.settings.is_some() {
            self.judge();
        }
    }

    /// `None` if the allocation gets the newest values at each start, as in Nomad.
    fn watch_settings(&self) -> Option<Box<SettingsWatch>> {
        let job = &self.assignment.job;
        let group = self.group()?;
        let reads_variables = group.tasks.iter().any(|task| !task.templates.is_empty() || !task.secret_blocks().is_empty());
        if !reads_variables || job.runs_to_end(group) || self.stop.is_some() || self.is_over() {
            return None;
        }
        let is_in_fleet = job.staging.is_some() || self.shared.node.load().site().is_some();
        if !is_in_fleet && self.read_versions(|_| ()).is_none() {
            return None;
        }
        self.keep_versions();
        let mut changes = self.shared.followed.cache().version_changes();
        let sender = self.sender.clone();
        let mut waker = JoinSet::new();
        waker.spawn(async move { while changes.changed().await.is_ok() && sender.send(AllocMessage::VersionsChanged).is_ok() {} });
        let job_index = self.assignment.allocation.job.modify_index;
        // A new allocation explains the former value that it starts with.
        let announced = if self.ran_since.is_some() { self.given_up() } else { Vec::new() };
        Some(Box::new(SettingsWatch { job_index, announced, trial: None, undone: None, _waker: waker }))
    }

    fn keep_versions(&self) {
        let job = &self.assignment.job;
        let is_scheduled = self.group().is_some_and(TaskGroup::has_node_schedule);
        let is_rollback = job.is_automatic_revert();
        let restores_variables = is_rollback && job.project().is_some();
        let terms = Terms { goes_back: has_auto_revert(job), is_scheduled, is_rollback, restores_variables };
        self.shared.followed.cache().keep_versions(&self.assignment.allocation, terms);
    }

    pub(in crate::alloc_runner) fn read_versions<T>(&self, read: impl FnOnce(&Instance) -> T) -> Option<T> {
        self.shared.followed.cache().read_instance(self.id(), read)
    }

    pub(in crate::alloc_runner) fn settings_status(&self) -> SettingsStatus {
        self.read_versions(Instance::status).unwrap_or_default()
    }

    fn given_up(&self) -> Vec<GivenUp> {
        self.read_versions(|instance| instance.given_up().cloned().collect()).unwrap_or_default()
    }

    /// Applies the verdict for a new version of a job to the variables. Returns the trial while it has no result.
    fn judge_settings(&self, open: Option<Trial>, undone: &mut Option<(Timestamp, Duration)>) -> Option<Trial> {
        let is_due = |instance: &Instance| self.may_start && instance.awaits_verdict() && instance.tasks_to_restart().is_empty();
        let generation = self.read_versions(|instance| is_due(instance).then_some(instance.generation)).flatten()?;
        let mut trial = open.filter(|trial| trial.generation == generation).or_else(|| self.begin_trial(generation))?;
        let group = self.group()?;
        let now = self.clock.now();
        let slots = &self.tasks.slots;
        let tasks = group.tasks.iter().filter_map(|task| Some((task, slots.get(&task.name)?.machine.state())));
        if tasks.clone().any(|(task, state)| state.is_retrying() && trial.earlier_failures.get(&task.name) == Some(&state.restarts)) {
            trial.due = None;
            return Some(trial);
        }
        if self.assignment.job.is_project_at_sites() {
            trial.watcher.count_crashes(tasks.clone(), self.shared.reverts.are_others_changing(&self.assignment.allocation));
        }
        trial.watcher.observe_check(self.fails_check_at_site(), now);
        trial.due = trial.watcher.step(tasks, self.checks_satisfied_since(), now);
        let Some(report) = trial.watcher.report() else { return Some(trial) };
        let cache = self.shared.followed.cache();
        if report.healthy {
            cache.change_instance(self.id(), |instance| instance.prove(generation));
            *undone = None;
            return None;
        }
        // An instance that has never started, as for lack of its image, says nothing about the values.
        if slots.values().all(|slot| slot.machine.state().started_at.is_none()) {
            cache.change_instance(self.id(), Instance::note_failure);
            return None;
        }
        let has_paused = undone.is_none_or(|(at, pause)| at + pause <= now);
        cache.change_versions(|versions| {
            if has_paused && versions.undo_revert(self.id(), generation) {
                *undone = Some((now, undone.map_or(FIRST_PAUSE, |(_, pause)| LONGEST_PAUSE.min(pause * 2))));
            } else {
                versions.fail(self.id(), generation);
            }
        });
        None
    }

    fn begin_trial(&self, generation: u64) -> Option<Trial> {
        let mut group = self.group()?.clone();
        let update = group.update.get_or_insert_default();
        if update.min_healthy_time.is_zero() {
            update.min_healthy_time = DEFAULT_OBSERVATION.min(update.healthy_deadline / 2);
        }
        let watcher = HealthWatcher::of_settings(&group, self.clock.now());
        let failing = self.tasks.slots.iter().filter(|(_, slot)| slot.machine.state().is_retrying());
        let earlier_failures = failing.map(|(name, slot)| (name.clone(), slot.machine.state().restarts)).collect();
        Some(Trial { generation, watcher, earlier_failures, due: None })
    }

    fn restart_reverted_tasks(&mut self) {
        let is_ending = self.tasks.slots.values().any(|slot| slot.machine.is_being_killed()) || self.has_begun_cleanup();
        for task in self.read_versions(Instance::tasks_to_restart).unwrap_or_default() {
            // A task that runs or starts stays marked until its next start, so that the next agent knows of it.
            let machine = self.tasks.slots.get(&task).map(|slot| &slot.machine);
            if machine.is_none_or(|machine| !machine.needs_network()) {
                self.shared.followed.cache().change_instance(self.id(), |instance| instance.note_ended(&task));
            }
            if !is_ending || self.tasks.slots.get(&task).is_some_and(|slot| !slot.machine.is_dead()) {
                self.feed(&task, TaskInput::Restart(RestartReason::Template));
            }
        }
    }

    /// Whether a poststop task has had its turn. It relies on the end of the other tasks.
    fn has_begun_cleanup(&self) -> bool {
        let is_cleanup = |task: &&Task| task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.hook == LifecycleHook::Poststop);
        let mut cleanups = self.group().into_iter().flat_map(|group| &group.tasks).filter(is_cleanup);
        cleanups.any(|task| self.tasks.slots.get(&task.name).is_some_and(|slot| !slot.machine.is_waiting()))
    }

    fn announce_reverts(&mut self, announced: &mut Vec<GivenUp>) {
        let given_up = self.given_up();
        for GivenUp { version, fault } in given_up.iter().filter(|failed| !announced.contains(failed)) {
            let message = format!("The node uses the former value of the variable {}, and not the new one: {fault}", version.path);
            let event = LaunchEvent::warning(event_kind::TEMPLATE, &message)
                .with_detail(GIVEN_UP_DETAIL, version.path.to_string())
                .with_detail(REASON_DETAIL, fault.to_string());
            let names: Vec<Text> = self.tasks.slots.keys().cloned().collect();
            for name in names {
                self.feed(&name, TaskInput::Progress(event.clone()));
            }
        }
        *announced = given_up;
    }

    /// A task that a user has restarted takes the newest versions. `None`: all tasks.
    pub(super) fn note_requested_restart(&self, named: Option<&str>) {
        // A scheduled run follows the other services, which must not try a failed value again for it.
        if self.group().is_some_and(TaskGroup::has_node_schedule) {
            return;
        }
        let alive = self.tasks.slots.iter().filter(|(_, slot)| !slot.machine.is_dead()).map(|(name, _)| name);
        for task in alive.filter(|task| named.is_none_or(|named| *named == ***task)) {
            self.shared.followed.cache().change_versions(|versions| versions.retry(self.id(), task));
        }
    }

    /// The versions outlast the allocation only if its successor may come to this node.
    pub(super) fn release_versions(&self) {
        let allocation = &self.assignment.allocation;
        let may_return = match StopReason::of(allocation) {
            Some(StopReason::NotNeeded | StopReason::Migrating | StopReason::NodeUnfit) => false,
            Some(StopReason::NodeLost | StopReason::DisconnectedTooLong) => self.read_versions(|instance| instance.is_tied) == Some(true),
            Some(_) => true,
            // A retirement and a preemption have no code.
            None => !allocation.is_server_terminal(),
        };
        if self.forget || self.assignment.job.stop || !may_return {
            self.shared.followed.cache().erase_versions(self.id());
        }
    }
}
