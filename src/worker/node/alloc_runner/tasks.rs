//! The tasks of one allocation: each task's state machine, and what its effects need (handle, run directory, launch in progress).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::signal::Signal;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::coordinator::{Stage, TaskView};
use super::healing::Healing;
use crate::network::alloc_network::AttachedNetwork;
use crate::task_runner::event;
use crate::task_runner::{TaskEffect, TaskInput, TaskMachine, TaskRecord};
use crate::tasks::templates::Freshness;
use pannier_model::{TaskRunState, TaskState, Text};
use pannier_runtime::driver::{ExitRecord, Recovered, TaskHandle};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

/// The inputs for the addresses and names of a task's services.
pub struct TaskEnvironment {
    pub env: BTreeMap<String, String>,
    /// `None`: the task uses the host's network.
    pub network: Option<AttachedNetwork>,
}

/// A task and what belongs to its current start.
pub struct TaskSlot {
    pub machine: TaskMachine,
    pub handle: Option<Arc<dyn TaskHandle>>,
    /// Present while a launch is in progress; dropping it cancels the launch.
    pub cancel: Option<oneshot::Sender<()>>,
    /// Set while the task runs, for the addresses of its services.
    pub environment: Option<TaskEnvironment>,
    /// What the tag of the task's image stood for at the last start.
    pub digest: Option<Text>,
    /// Background work for the running task: templates, tokens and its API socket. Dropping the set ends the work.
    pub templates: JoinSet<()>,
    /// Whether the task has to restart because a template has changed.
    pub freshness: Freshness,
    pub(super) healing: Healing,
    /// The servers are being asked when the task is drained.
    pub awaits_drain: bool,
    /// Resolves (with an error) when the previous start is cleaned up.
    pub releasing: Option<oneshot::Receiver<()>>,
    /// Counts starts. Messages of an earlier start carry a lower number and are ignored.
    pub start: u64,
    run_dir: Option<PathBuf>,
    /// Boxed, because a map with one slot has room for eleven.
    journalled: Box<TaskRecord>,
    /// A launch is requested, but its run directory is not journalled yet.
    launch_wanted: bool,
}

impl TaskSlot {
    pub fn new(machine: TaskMachine) -> Self {
        Self {
            healing: Healing::recorded(machine.state()),
            machine,
            handle: None,
            cancel: None,
            environment: None,
            digest: None,
            templates: JoinSet::new(),
            freshness: Freshness::Current,
            awaits_drain: false,
            releasing: None,
            start: 0,
            run_dir: None,
            journalled: Box::default(),
            launch_wanted: false,
        }
    }

    pub fn restored(machine: TaskMachine, record: TaskRecord) -> Self {
        Self { run_dir: record.run_dir.clone(), journalled: Box::new(record), ..Self::new(machine) }
    }

    pub fn run_dir(&self) -> Option<&Path> {
        self.run_dir.as_deref()
    }

    /// Tells the state machine what was found of the task after an agent restart. If the task has ended, the exit is returned: the caller
    /// has to pass it on.
    pub fn recover(&mut self, found: Recovered, has_rebooted: bool, now: Timestamp, random: u64) -> (Vec<TaskEffect>, Option<ExitRecord>) {
        // A machine that shuts down signals all processes, and the shim records that like any other exit. A service may even exit with 0.
        let is_service = self.machine.restarts_on_success() && !self.machine.has_schedule();
        let was_shut_down = |exit: &ExitRecord| has_rebooted && (is_service || is_shutdown_signal(exit));
        let is_interrupted = |exit: &ExitRecord| {
            exit.unknown || was_shut_down(exit) || self.machine.state().events.last().is_some_and(event::is_restart_signal)
        };
        let (handle, exit) = match found {
            Recovered::Running(handle) => (handle, None),
            // The task did not end by itself: the machine or the shim went down, or the task was being restarted. It waits for the servers,
            // and no restart attempt is counted.
            Recovered::Exited(exit, handle) if is_interrupted(&exit) => {
                self.handle = Some(handle);
                let mut effects = self.machine.step(TaskInput::Lost, now, random);
                effects.push(TaskEffect::Release);
                return (effects, None);
            }
            Recovered::Exited(exit, handle) => (handle, Some(exit)),
            Recovered::Gone => {
                self.run_dir = None;
                return (self.machine.step(TaskInput::Lost, now, random), None);
            }
        };
        self.handle = Some(handle);
        (self.machine.step(TaskInput::Adopted, now, random), exit)
    }

    fn record(&self) -> TaskRecord {
        TaskRecord { state: self.machine.state().clone(), restarts: self.machine.restarts().clone(), run_dir: self.run_dir.clone() }
    }

    fn is_journalled(&self) -> bool {
        let TaskRecord { state, restarts, run_dir } = &*self.journalled;
        state == self.machine.state() && restarts == self.machine.restarts() && *run_dir == self.run_dir
    }

    /// Assigns a new run directory to the next start. The task starts when the journal has it.
    pub fn want_launch(&mut self, run_root: &Path) {
        self.run_dir = Some(run_root.join(format!("{:016x}", random_u128() as u64)));
        self.launch_wanted = true;
    }

    /// Cancels a requested launch that has not begun.
    pub fn withdraw_launch(&mut self) -> bool {
        let withdrawn = std::mem::take(&mut self.launch_wanted);
        if withdrawn {
            self.run_dir = None;
        }
        withdrawn
    }

    /// Returns the run directory of a requested launch. It must not be created before the journal has it.
    pub fn take_launch(&mut self) -> Option<PathBuf> {
        if !std::mem::take(&mut self.launch_wanted) {
            return None;
        }
        self.start += 1;
        self.run_dir.clone()
    }

    /// Ends the current start. Returns its handle, which is to be released when the end is journalled.
    pub fn end_start(&mut self) -> Option<Arc<dyn TaskHandle>> {
        self.run_dir = None;
        self.cancel = None;
        self.environment = None;
        self.templates = JoinSet::new();
        self.freshness = Freshness::Current;
        self.awaits_drain = false;
        self.handle.take()
    }

    fn view(&self) -> TaskView {
        let stage = if self.machine.is_dead() {
            Stage::Dead
        } else if self.machine.is_running() {
            Stage::Running
        } else if self.machine.is_waiting() {
            Stage::Waiting
        } else {
            Stage::Busy
        };
        let state = self.machine.state();
        TaskView {
            stage,
            started: state.started_at.is_some(),
            awaits_start: event::awaits_start(state),
            failed: state.failed && !state.is_retrying(),
            being_killed: self.machine.is_being_killed(),
        }
    }
}

/// Whether the task ended by a signal that init systems send at shutdown. A shell reports it as 128 plus the signal's number.
fn is_shutdown_signal(exit: &ExitRecord) -> bool {
    let is_cause = |signal: Signal| exit.signal == signal as i32 || exit.exit_code == 128 + signal as i32;
    !exit.oom_killed && [Signal::SIGTERM, Signal::SIGHUP, Signal::SIGKILL].into_iter().any(is_cause)
}

/// All tasks of the allocation by name.
#[derive(Default)]
pub struct Tasks {
    pub slots: BTreeMap<Text, TaskSlot>,
}

impl Tasks {
    pub fn views(&self) -> BTreeMap<Text, TaskView> {
        self.slots.iter().map(|(name, slot)| (name.clone(), slot.view())).collect()
    }

    pub fn states(&self) -> BTreeMap<Text, TaskState> {
        self.slots.iter().map(|(name, slot)| (name.clone(), slot.machine.state().clone())).collect()
    }

    /// The earliest time at which a task's state machine wants to run.
    pub fn deadline(&self) -> Option<Timestamp> {
        self.slots.values().filter_map(|slot| slot.machine.deadline()).min()
    }

    /// The tasks that have ended for good, which the journal does not know yet.
    pub(crate) fn newly_dead(&self) -> Vec<Text> {
        let dead = self.slots.iter().filter(|(_, slot)| slot.machine.is_dead() && slot.journalled.state.state != TaskRunState::Dead);
        dead.map(|(name, _)| name.clone()).collect()
    }

    pub fn records(&self) -> Vec<(Text, TaskRecord)> {
        self.slots.iter().map(|(name, slot)| (name.clone(), slot.record())).collect()
    }

    /// Records that the journal does not have yet.
    pub fn unjournalled(&self) -> Vec<(Text, TaskRecord)> {
        let changed = self.slots.iter().filter(|(_, slot)| !slot.is_journalled());
        changed.map(|(name, slot)| (name.clone(), slot.record())).collect()
    }

    pub fn mark_journalled(&mut self, records: Vec<(Text, TaskRecord)>) {
        for (name, record) in records {
            if let Some(slot) = self.slots.get_mut(&name) {
                *slot.journalled = record;
            }
        }
    }
}
