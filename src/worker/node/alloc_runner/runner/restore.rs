//! Creates the runner of an allocation: a new one, or one that is restored from the journal or from the servers.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::{AllocRunner, random};
use crate::alloc_runner::checks::Checks;
use crate::alloc_runner::coordinator::Coordinator;
use crate::alloc_runner::handle::{AllocRunnerHandle, AllocView};
use crate::alloc_runner::health::HealthWatcher;
use crate::alloc_runner::schedule::ScheduleTimer;
use crate::alloc_runner::tasks::{TaskSlot, Tasks};
use crate::allocations::journal::JournalledAllocation;
use crate::machine::reboot::boot_record::Boot;
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use crate::task_runner::{EventCause, KillReason, TaskInput, TaskMachine, TaskRecord};
use pannier_model::{AllocClientStatus, TaskRunState, Text};
use pannier_rpc::Assignment;
use pannier_runtime::driver::Recovered;
use pannier_runtime::kept_root;
use pannier_runtime::shim::identity::boot_id;
use pannier_runtime::shim::record::{self, STATE_FILE, ShimState};
use pannier_util::clock::SteadyClock;
use pannier_util::errors::OrLog as _;

impl AllocRunner {
    /// Creates the runner of a new allocation. It starts no task until the allocation is admitted.
    pub fn new(shared: Arc<Shared>, assignment: Assignment) -> (Self, AllocRunnerHandle) {
        shared.followed.cache().add_allocation(assignment.allocation.id);
        let entry = JournalledAllocation { assignment, tasks: BTreeMap::new() };
        let (mut runner, handle) = Self::build(shared, entry);
        runner.journalled_assignment = None;
        runner.note_limited_kill_timeouts();
        runner.publish();
        (runner, handle)
    }

    /// Creates the runner of an allocation that has run on this node, but that the journal lacks. The servers' row has the states of its
    /// tasks. The agent's start has ended their processes, so they go on as after a reboot.
    pub(crate) fn from_servers(shared: Arc<Shared>, assignment: Assignment) -> (Self, AllocRunnerHandle) {
        let states = assignment.allocation.task_states.iter();
        let tasks = states.map(|(name, state)| (name.clone(), TaskRecord { state: state.clone(), ..TaskRecord::default() })).collect();
        let (mut runner, handle) = Self::build(shared, JournalledAllocation { assignment, tasks });
        runner.journalled_assignment = None;
        runner.restore_stop();
        let names: Vec<Text> = runner.tasks.slots.keys().cloned().collect();
        for name in names {
            runner.feed(&name, TaskInput::Lost);
        }
        runner.restart_lifecycle();
        runner.are_networks_removed = runner.is_over();
        if !runner.is_over() {
            runner.shared.followed.cache().add_allocation(runner.id());
        }
        runner.publish();
        (runner, handle)
    }

    /// Takes the reason for the allocation's stop from the events of its tasks.
    fn restore_stop(&mut self) {
        let events = self.tasks.slots.values().flat_map(|slot| &slot.machine.state().events);
        if let Some(reason) = events.filter_map(EventCause::of).find_map(KillReason::of) {
            self.stop = Some(reason);
        }
    }

    /// The recovery of a task may remove its run directory, so this comes first.
    fn rescue_volumes(&self) {
        if self.group().is_none_or(|group| self.assignment.job.runs_to_end(group)) {
            return;
        }
        for (task, slot) in &self.tasks.slots {
            if let Some(run_dir) = slot.run_dir()
                && let Err(error) = kept_root::rescue_volumes(run_dir, self.dirs.root(), task)
            {
                tracing::warn!(%task, ?run_dir, %error, "cannot keep the VOLUME of a container from before the upgrade");
            }
        }
    }

    /// A runner for a journalled allocation; finds out what became of its tasks.
    pub async fn restore(shared: Arc<Shared>, entry: JournalledAllocation, boot: Boot) -> (Self, AllocRunnerHandle) {
        let (mut runner, handle) = Self::build(shared, entry);
        runner.restore_stop();
        runner.rescue_volumes();
        let found = {
            let runtime = &runner.shared.runtime;
            let slots = runner.tasks.slots.iter();
            let lookups =
                slots.filter_map(|(name, slot)| Some((name.clone(), slot.run_dir()?.to_owned()))).map(|(name, run_dir)| async move {
                    let is_old = is_of_earlier_boot(&run_dir);
                    (name, runtime.recover(&run_dir).await, is_old)
                });
            join_all(lookups).await
        };
        let now = runner.clock.now();
        let mut exits = Vec::new();
        let has_rebooted = runner.has_rebooted(&found, boot);
        for (name, recovered, _) in found {
            if let Some(slot) = runner.tasks.slots.get_mut(&name) {
                let (effects, exit) = slot.recover(recovered, has_rebooted, now, random());
                match exit {
                    Some(exit) => exits.push((name.clone(), exit)),
                    None if slot.handle.is_some() && !slot.machine.is_waiting() => runner.watch(&name),
                    None => {}
                }
                runner.execute(&name, effects);
            }
        }
        if !exits.is_empty() {
            // What was being stopped is not judged by how it ended.
            runner.decide();
        }
        for (name, exit) in exits {
            runner.feed(&name, TaskInput::Exited(exit));
        }
        if has_rebooted {
            runner.restart_lifecycle();
        }
        if boot == Boot::New {
            // The runner repeats a failed write.
            runner.journal().await.or_log();
        }
        runner.may_start = crate::machine::reboot::start::starts_at_once(&runner.assignment);
        runner.is_suspended = !has_rebooted && runner.tasks.slots.values().any(|slot| slot.machine.state().is_suspended());
        runner.describe_running();
        runner.resume_turn();
        // The agent's start removes the networks of those that are over.
        runner.are_networks_removed = runner.is_over();
        if runner.is_over() && !runner.may_run_again() {
            runner.revoke_vault_tokens();
        }
        runner.publish();
        (runner, handle)
    }

    pub fn is_journalled(&self) -> bool {
        self.tasks.unjournalled().is_empty()
    }

    /// Decides whether the machine went down under the allocation. `found` has each task, its state, and whether an earlier boot started it.
    ///
    /// A task can also vanish without a reboot, so that counts only if the boot was not recorded.
    fn has_rebooted(&self, found: &[(Text, Recovered, bool)], boot: Boot) -> bool {
        let mut has_rebooted = boot == Boot::New;
        for (name, recovered, is_old) in found {
            let was_running = self.tasks.slots.get(name).is_some_and(|slot| slot.machine.state().state == TaskRunState::Running);
            match recovered {
                Recovered::Running(_) => return false,
                Recovered::Exited(..) => has_rebooted |= *is_old,
                Recovered::Gone => has_rebooted |= *is_old || (was_running && boot == Boot::Unrecorded),
            }
        }
        has_rebooted
    }

    /// Lets the tasks start in their order again, because a reboot may have undone what the hooks had prepared. Safe to repeat.
    fn restart_lifecycle(&mut self) {
        let mut unfinished = Vec::new();
        for (name, slot) in self.tasks.slots.iter_mut().filter(|(_, slot)| !slot.machine.is_dead()) {
            // An exit from before the reboot may have led to a restart without a delay.
            slot.withdraw_launch();
            unfinished.push(name.clone());
        }
        for name in unfinished {
            self.feed(&name, TaskInput::Rebooted);
        }
        let views = self.tasks.views();
        let hooks = self.coordinator.hooks_to_repeat(|name| views.get(name), self.stop.as_ref());
        for name in hooks {
            self.feed(&name, TaskInput::Rebooted);
        }
    }

    pub(super) fn build(shared: Arc<Shared>, entry: JournalledAllocation) -> (Self, AllocRunnerHandle) {
        let JournalledAllocation { assignment, mut tasks } = entry;
        let clock = SteadyClock::start();
        let now = clock.now();
        let (sender, messages) = mpsc::unbounded_channel();
        let dirs = AllocDir::new(&shared.config.alloc_root(), assignment.allocation.id);
        let empty = Coordinator::default();
        let initial = AllocView {
            assignment: assignment.clone(),
            client_status: AllocClientStatus::Pending,
            task_states: Default::default(),
            run_dirs: Vec::new(),
            usage_sources: Default::default(),
            passes_checks: false,
            over: false,
        };
        let (view, view_receiver) = watch::channel(Arc::new(initial));
        let mut runner = Self {
            journalled_assignment: Some(assignment.clone()),
            clock,
            dirs,
            coordinator: empty,
            tasks: Tasks::default(),
            health: None,
            trial: None,
            settings: None,
            checks: Checks::default(),
            schedule: ScheduleTimer::default(),
            turn: None,
            readiness: None,
            is_connected: None,
            are_networks_removed: false,
            network_removal: Arc::default(),
            is_disk_exceeded: false,
            disk_used: None,
            inherited: Arc::default(),
            proxies: Arc::default(),
            predecessors: Default::default(),
            describing: Arc::default(),
            stop: None,
            is_halted: false,
            ran_since: None,
            may_start: false,
            forget: false,
            are_files_removed: false,
            journal_retry: None,
            health_due: None,
            is_suspended: false,
            releases: Vec::new(),
            work: JoinSet::new(),
            launches: JoinSet::new(),
            held_launches: Vec::new(),
            last_report: None,
            outputs: None,
            messages,
            sender: sender.clone(),
            view,
            shared,
            assignment,
        };
        let job = Arc::clone(&runner.assignment.job);
        if let Some(group) = job.group(&runner.assignment.allocation.group) {
            runner.coordinator = Coordinator::new(group);
            runner.health = HealthWatcher::new(&runner.assignment.allocation, group, now);
            for task in &group.tasks {
                let policy = runner.policy(&job, group, task);
                let mut slot = match tasks.remove(&task.name) {
                    Some(record) => {
                        let TaskRecord { state, restarts, .. } = record.clone();
                        TaskSlot::restored(TaskMachine::restored(policy, state, restarts), record)
                    }
                    None => TaskSlot::new(TaskMachine::new(policy, now)),
                };
                if let Some(assigned) = runner.assignment.allocation.task_states.get(&task.name) {
                    slot.machine.inherit(assigned);
                }
                runner.tasks.slots.insert(task.name.clone(), slot);
            }
        }
        runner.note_desired();
        runner.protect_ports();
        let network_removal = Arc::clone(&runner.network_removal);
        (runner, AllocRunnerHandle { messages: sender, view: view_receiver, network_removal })
    }
}

fn is_of_earlier_boot(run_dir: &Path) -> bool {
    matches!(record::read::<ShimState>(run_dir, STATE_FILE), Ok(Some(state)) if state.boot_id != boot_id())
}
