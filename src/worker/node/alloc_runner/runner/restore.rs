//! Creates the runner of an allocation: a new one, or one that is restored from the journal.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::{AllocRunner, random};
use crate::alloc_dir::AllocDir;
use crate::alloc_runner::checks::Checks;
use crate::alloc_runner::coordinator::Coordinator;
use crate::alloc_runner::handle::{AllocRunnerHandle, AllocView};
use crate::alloc_runner::health::HealthWatcher;
use crate::alloc_runner::tasks::{TaskSlot, Tasks};
use crate::journal::JournalledAllocation;
use crate::shared::Shared;
use crate::task_runner::{EventCause, KillReason, TaskInput, TaskMachine, TaskRecord};
use pannier_model::{AllocClientStatus, JobType};
use pannier_rpc::Assignment;
use pannier_runtime::shim::identity::boot_id;
use pannier_runtime::shim::record::{self, STATE_FILE, ShimState};
use pannier_util::clock::SteadyClock;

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

    /// A runner for a journalled allocation; finds out what became of its tasks.
    pub async fn restore(shared: Arc<Shared>, entry: JournalledAllocation) -> (Self, AllocRunnerHandle) {
        let (mut runner, handle) = Self::build(shared, entry);
        let events = runner.tasks.slots.values().flat_map(|slot| &slot.machine.state().events);
        if let Some(reason) = events.filter_map(EventCause::of).find_map(KillReason::of) {
            runner.stop = Some(reason);
        }
        runner.may_start = matches!(runner.assignment.job.job_type, JobType::System | JobType::SysBatch);
        let found = {
            let runtime = &runner.shared.runtime;
            let slots = runner.tasks.slots.iter();
            let lookups =
                slots.filter_map(|(name, slot)| Some((name.clone(), slot.run_dir()?.to_owned()))).map(|(name, run_dir)| async move {
                    let has_rebooted = is_of_earlier_boot(&run_dir);
                    (name, runtime.recover(&run_dir).await, has_rebooted)
                });
            join_all(lookups).await
        };
        let now = runner.clock.now();
        let mut exits = Vec::new();
        for (name, recovered, has_rebooted) in found {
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
        runner.describe_running();
        runner.resume_turn();
        // The agent's start removes the networks of those that are over.
        runner.are_networks_removed = runner.is_over();
        runner.publish();
        (runner, handle)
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
        let (view, view_receiver) = watch::channel(initial);
        let mut runner = Self {
            journalled_assignment: Some(assignment.clone()),
            clock,
            dirs,
            coordinator: empty,
            tasks: Tasks::default(),
            health: None,
            checks: Checks::default(),
            turn: None,
            has_aliases: None,
            are_networks_removed: false,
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
            journal_retry: None,
            health_due: None,
            releases: Vec::new(),
            work: JoinSet::new(),
            launches: JoinSet::new(),
            last_report: None,
            outputs: None,
            messages,
            sender: sender.clone(),
            view,
            shared,
            assignment,
        };
        if let Some(group) = runner.group().cloned() {
            runner.coordinator = Coordinator::new(&group);
            runner.health = HealthWatcher::new(&runner.assignment.allocation, &group, now);
            for task in &group.tasks {
                let policy = runner.policy(&runner.assignment.job, &group, task);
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
        (runner, AllocRunnerHandle { messages: sender, view: view_receiver })
    }
}

fn is_of_earlier_boot(run_dir: &Path) -> bool {
    matches!(record::read::<ShimState>(run_dir, STATE_FILE), Ok(Some(state)) if state.boot_id != boot_id())
}
