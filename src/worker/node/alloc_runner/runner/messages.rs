//! Turns the messages that an allocation's runner receives into inputs of its tasks.

use std::sync::Arc;

use super::AllocRunner;
use crate::alloc_runner::change_script;
use crate::alloc_runner::handle::{AllocMessage, TaskReport};
use crate::alloc_runner::health::HealthWatcher;
use crate::error::NodeError;
use crate::offline::offline_restart::RestartRefusal;
use crate::task_runner::event::process_killed;
use crate::task_runner::launch::LaunchOutcome;
use crate::task_runner::{Control, EventCause, KillReason, RestartReason, TaskEffect, TaskInput, TaskMachine, TaskPolicy};
use crate::tasks::templates::ChangeAction;
use pannier_model::{Allocation, AllocationUpdate, Job, LifecycleHook, MebiBytes, StopReason, Task, TaskGroup, Text, event_kind};
use pannier_rpc::Assignment;
use pannier_runtime::driver::{LaunchEvent, TaskHandle};
use pannier_util::go_duration;

impl AllocRunner {
    pub(super) fn handle(&mut self, message: AllocMessage) {
        match message {
            AllocMessage::Assign(assignment) => self.assign(assignment),
            AllocMessage::MayStart => self.may_start = true,
            AllocMessage::Wait(message) => self.explain_wait(&message),
            AllocMessage::Stop(why) => {
                self.stop.get_or_insert(KillReason::AllocationStopped(why));
            }
            AllocMessage::Halt => self.halt(),
            AllocMessage::Forget => {
                self.stop
                    .get_or_insert_with(|| KillReason::AllocationStopped("the servers do not know this allocation any more".to_owned()));
                self.forget = true;
            }
            AllocMessage::Restart { task, all, reply } => {
                let result = if self.waits_offline() {
                    self.start_offline()
                } else if all {
                    self.start_over()
                } else {
                    self.restart_tasks(task.as_deref())
                };
                if result.is_ok() {
                    self.note_requested_restart(if all { None } else { task.as_deref() });
                }
                let _ = reply.send(result);
            }
            AllocMessage::Control { control, reply } => drop(reply.send(self.control(control))),
            AllocMessage::InheritVolumes(donor) => self.predecessors.donor = Some(donor),
            AllocMessage::FetchVolumesFrom(origin) => self.predecessors.origin = Some(origin),
            AllocMessage::RunsBeside(older) => self.predecessors.beside.push(older),
            AllocMessage::Warn { task, cause, message } => {
                self.feed(&task, TaskInput::Progress(LaunchEvent::new(event_kind::DRIVER, message).with_cause(cause)));
            }
            AllocMessage::Signal { task, signal, reply } => {
                let _ = reply.send(self.feed_running(task.as_deref(), &TaskInput::Signal(signal)));
            }
            AllocMessage::Stats { reply } => self.collect_stats(reply),
            AllocMessage::Handle { task, reply } => drop(reply.send(self.running_task(task))),
            AllocMessage::DiskUsage { used, limit, is_held, is_low } => self.judge_disk(used, limit, is_held, is_low),
            AllocMessage::MemoryKills { task, started_at, total, limit } => {
                if self
                    .tasks
                    .slots
                    .get(&task)
                    .is_some_and(|slot| slot.machine.is_running() && slot.machine.state().started_at == started_at)
                {
                    self.feed(&task, TaskInput::Record(process_killed(self.clock.now(), total, limit)));
                }
            }
            AllocMessage::Checks { reply } => drop(reply.send(self.checks.views())),
            AllocMessage::RoutedPorts { reply } => drop(reply.send(self.routed_ports())),
            AllocMessage::PostponeChecks(until) => {
                self.checks.postpone(self.clock.now() + until.since(self.shared.now()));
                // A backup thaws the tasks that it has frozen.
                let paused = self.tasks.slots.iter().filter(|(_, slot)| slot.machine.state().is_paused()).map(|(name, _)| name.clone());
                paused.collect::<Vec<_>>().iter().for_each(|name| self.feed(name, TaskInput::Control(Control::Pause)));
            }
            AllocMessage::Suspended(is_suspended) => self.set_suspended(is_suspended),
            AllocMessage::Checked { key, probe, finding } => self.record_finding(&key, probe, finding),
            AllocMessage::Task { task, start, report } => self.on_task(&task, start, report),
            AllocMessage::Turn { id, response } => self.on_turn_response(id, response),
            AllocMessage::Addressed | AllocMessage::VersionsChanged | AllocMessage::Detach => {}
        }
    }

    /// Adds an event to each task that would start now, unless it is already the task's latest one.
    fn explain_wait(&mut self, message: &str) {
        let Some(group) = self.group().filter(|_| !self.may_start && self.stop.is_none()) else { return };
        let is_uninformed = |task: &&Task| {
            let machine = self.tasks.slots.get(&task.name).map(|slot| &slot.machine).filter(|machine| machine.is_waiting());
            task.lifecycle.as_ref().is_none_or(|lifecycle| lifecycle.hook != LifecycleHook::Poststop)
                && machine.is_some_and(|machine| machine.state().events.last().is_none_or(|event| *event.message != *message))
        };
        let names: Vec<Text> = group.tasks.iter().filter(is_uninformed).map(|task| task.name.clone()).collect();
        for task in names {
            tracing::warn!(alloc = %self.id(), job = %self.assignment.job.key.id, %task, "{message}");
            self.feed(&task, TaskInput::Progress(LaunchEvent::new(event_kind::DRIVER, message.to_owned())));
        }
    }

    fn assign(&mut self, assignment: Assignment) {
        if self.last_report.as_ref().is_some_and(|report| is_unknown_to_servers(report, &assignment.allocation)) {
            // The servers have other data, for example after an older state was restored. They get a report even if nothing changed here.
            self.last_report = None;
        }
        let updated = assignment.job.reference() != self.assignment.job.reference()
            || assignment.allocation.is_marked_tied() != self.assignment.allocation.is_marked_tied();
        self.assignment = assignment;
        self.note_desired();
        if self.are_networks_removed {
            self.release_cache();
        }
        let now = self.clock.now();
        let Some(group) = self.group().cloned() else {
            return;
        };
        let watched = self.health.as_ref().map(HealthWatcher::deployment);
        if self.assignment.allocation.deployment != watched {
            self.health = HealthWatcher::new(&self.assignment.allocation, &group, now);
        }
        if !updated {
            return;
        }
        for task in &group.tasks {
            let policy = self.policy(&self.assignment.job, &group, task);
            self.feed(&task.name, TaskInput::Update(policy));
        }
    }

    pub(super) fn note_desired(&mut self) {
        if self.stop.is_none() {
            self.stop = self.shared.reverts.why_abandoned(self.id()).map(KillReason::AllocationStopped);
        }
        let allocation = &self.assignment.allocation;
        if allocation.is_terminal() && self.stop.is_none() {
            let why = if allocation.is_marked_tied() { "the servers have recorded its failure" } else { StopReason::describe(allocation) };
            self.stop = Some(KillReason::AllocationStopped(why.to_owned()));
        }
    }

    pub(super) fn policy(&self, job: &Job, group: &TaskGroup, task: &Task) -> TaskPolicy {
        let driver = self.shared.runtime.driver(&task.driver);
        let signal = driver.as_ref().map(|driver| driver.default_kill_signal());
        let is_poststop = task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.hook == LifecycleHook::Poststop);
        let keeps_trying = self.assignment.allocation.is_marked_tied() && job.keeps_trying(group) && !is_poststop;
        TaskPolicy { keeps_trying, ..TaskPolicy::of(job, group, task, signal, self.shared.config.max_kill_timeout) }
    }

    /// Adds an event to each task that gets less time to stop than it asks for.
    pub(super) fn note_limited_kill_timeouts(&mut self) {
        let limit = self.shared.config.max_kill_timeout;
        let limited = self.group().into_iter().flat_map(|group| &group.tasks).filter(|task| task.kill_timeout > limit);
        for name in limited.map(|task| task.name.clone()).collect::<Vec<_>>() {
            let message = format!("the node's max_kill_timeout shortens kill_timeout to {}", go_duration::format(limit));
            self.feed(&name, TaskInput::Progress(LaunchEvent::warning(event_kind::DRIVER, &message)));
        }
    }

    /// Reports once that the allocation uses too much disk space. Its tasks only end if the operator enforces the limit, which is otherwise
    /// used for the placement alone.
    fn judge_disk(&mut self, used: MebiBytes, limit: MebiBytes, is_held: bool, is_low: bool) {
        self.disk_used = Some(used);
        // The measured size is rounded down. Only privileged tasks can exceed a limit of the kernel.
        let is_full = is_held && used <= limit && used.0 + 1 >= limit.0;
        let is_exceeded = is_full || used > limit;
        let was_exceeded = std::mem::replace(&mut self.is_disk_exceeded, is_exceeded);
        let is_enforced = !is_full && (is_low || self.shared.config.enforce_ephemeral_disk);
        if !is_exceeded || (was_exceeded && !is_enforced) {
            return;
        }
        let running = self.tasks.slots.iter().filter(|(_, slot)| slot.machine.is_running()).map(|(name, _)| name.clone());
        for name in running.collect::<Vec<_>>() {
            let why = if is_low { ", and the node's disk is nearly full" } else { "" };
            let message = match is_full {
                true => format!("The {limit} of the allocation's ephemeral_disk are full: its tasks cannot write more"),
                false => format!("The allocation takes {used} of the disk, more than the {limit} of its ephemeral_disk{why}"),
            };
            let event = LaunchEvent::new("Disk Resources Exceeded", message);
            if is_enforced {
                self.feed(&name, TaskInput::Progress(event.with_cause(EventCause::DiskFilled)));
                // The end counts as a failure, because nobody requested it.
                self.execute(&name, vec![TaskEffect::Signal("SIGKILL".to_owned())]);
            } else {
                self.feed(&name, TaskInput::Progress(event));
            }
        }
    }

    fn on_task(&mut self, name: &Text, start: u64, report: TaskReport) {
        let Some(slot) = self.tasks.slots.get_mut(name).filter(|slot| slot.start == start) else {
            return;
        };
        let input = match report {
            TaskReport::Launched(LaunchOutcome::Started(handle, facts)) => {
                slot.cancel = None;
                slot.handle = Some(handle);
                self.watch(name);
                self.take_facts(name, *facts);
                TaskInput::Started
            }
            TaskReport::Launched(LaunchOutcome::Failed(failure)) => {
                slot.end_start();
                TaskInput::StartFailed { kind: failure.kind, permanent: failure.permanent, problem: failure.problem }
            }
            TaskReport::Launched(LaunchOutcome::Cancelled) => {
                slot.end_start();
                TaskInput::LaunchCancelled
            }
            TaskReport::Described(facts) => return self.take_facts(name, *facts),
            TaskReport::Outdated(freshness) => {
                if slot.machine.is_running() && !slot.machine.has_schedule() {
                    slot.freshness = freshness;
                }
                return;
            }
            TaskReport::TemplateChanged(_) if !slot.machine.is_running() => return,
            TaskReport::TemplateChanged(ChangeAction::Restart) => TaskInput::Restart(RestartReason::Template),
            TaskReport::TemplateChanged(ChangeAction::Signal(signal)) => TaskInput::Signal(signal),
            TaskReport::TemplateChanged(ChangeAction::Script(script)) => return self.run_change_script(name, script),
            TaskReport::ScriptEnded { script, problem } => change_script::outcome(&script, problem),
            TaskReport::Exited(exit) => {
                if exit.oom_killed {
                    *pannier_util::sync::lock(&self.shared.memory_kills).entry((self.id(), name.clone())).or_default() += 1;
                }
                TaskInput::Exited(exit)
            }
            TaskReport::NetworkReplaced => TaskInput::Restart(RestartReason::Network),
            TaskReport::Drained => TaskInput::Drained,
            TaskReport::Failing(reason) => TaskInput::Unhealthy(reason),
            TaskReport::Progress(progress) => TaskInput::Progress(progress),
            TaskReport::StopFailed(problem) => TaskInput::StopFailed(problem),
        };
        self.feed(name, input);
    }

    /// A scheduled task runs now if the user has named it.
    fn restart_tasks(&mut self, task: Option<&str>) -> Result<(), NodeError> {
        let named = task.and_then(|name| self.tasks.slots.get_key_value(name));
        let named = named.map(|(name, slot)| (name.clone(), slot.machine.awaits_run()));
        if named.as_ref().is_none_or(|(_, awaits_run)| !awaits_run) {
            self.feed_running(task, &TaskInput::Restart(RestartReason::User))?;
        }
        if let Some((name, _)) = named {
            self.feed(&name, TaskInput::RunDue);
        }
        Ok(())
    }

    /// Whether a boot has ended its tasks, and they may not start again yet.
    fn waits_offline(&self) -> bool {
        let is_held = !self.may_start && self.stop.is_none() && self.ran_since.is_some();
        let only_waits = self.tasks.slots.values().all(|slot| slot.machine.is_waiting() || slot.machine.is_dead());
        is_held && only_waits && !self.is_over() && self.shared.followed.is_offline()
    }

    /// A user's restart starts an instance that waits for the servers only if it is pinned, and they have not rejected this node.
    fn start_offline(&mut self) -> Result<(), NodeError> {
        if self.shared.is_rejected() {
            return Err(NodeError::NeedsServers { alloc: self.id(), reason: RestartRefusal::Rejected });
        }
        if !self.assignment.allocation.is_marked_tied() {
            return Err(NodeError::NeedsServers { alloc: self.id(), reason: RestartRefusal::Replaceable });
        }
        self.may_start = true;
        Ok(())
    }

    fn start_over(&mut self) -> Result<(), NodeError> {
        let mut machines = self.tasks.slots.values().map(|slot| &slot.machine);
        let is_ending = self.stop.is_some() || machines.clone().any(|machine| machine.is_being_killed() && !machine.is_dead());
        if is_ending {
            return Err(NodeError::Ending(self.id()));
        }
        if !machines.any(|machine| machine.is_running() || machine.is_delayed()) {
            return Err(NodeError::NothingRuns(self.id()));
        }
        let names: Vec<Text> = self.tasks.slots.keys().cloned().collect();
        names.iter().for_each(|name| self.feed(name, TaskInput::StartOver));
        Ok(())
    }

    fn control(&mut self, control: Control) -> Result<(), NodeError> {
        let control = match control {
            _ if self.stop.is_some() || self.is_over() => return Err(NodeError::Ending(self.id())),
            Control::Stop { grace } => Control::Stop { grace: grace.map(|grace| grace.min(self.shared.config.max_kill_timeout)) },
            Control::Restart { grace } => Control::Restart { grace: grace.map(|grace| grace.min(self.shared.config.max_kill_timeout)) },
            other => return self.feed_running(None, &TaskInput::Control(other)),
        };
        let names: Vec<Text> = self.tasks.slots.keys().cloned().collect();
        names.iter().for_each(|name| self.feed(name, TaskInput::Control(control)));
        if matches!(control, Control::Restart { .. }) {
            self.note_requested_restart(None);
        }
        Ok(())
    }

    fn running_task(&self, task: Option<String>) -> Result<Arc<dyn TaskHandle>, NodeError> {
        let slots = &self.tasks.slots;
        let name = match (task, slots.first_key_value()) {
            (Some(name), _) => name,
            (None, Some((only, _))) if slots.len() == 1 => only.to_string(),
            (None, _) => return Err(NodeError::NoTaskNamed(self.id())),
        };
        let slot = slots.get(name.as_str()).ok_or_else(|| NodeError::UnknownTask { alloc: self.id(), task: name.clone() })?;
        slot.handle.clone().filter(|_| slot.machine.is_running()).ok_or(NodeError::TaskNotRunning(name))
    }

    /// Passes a user's request to one running task, or to all of them.
    fn feed_running(&mut self, task: Option<&str>, input: &TaskInput) -> Result<(), NodeError> {
        let is_stopped = |machine: &TaskMachine| machine.state().is_stopped() && !machine.state().awaits_schedule();
        let runs = |machine: &TaskMachine| match input {
            TaskInput::Signal(_) => machine.takes_signals(),
            TaskInput::Restart(_) => machine.is_running() || machine.is_delayed() || is_stopped(machine),
            _ => machine.is_running(),
        };
        let names: Vec<Text> = match task {
            Some(name) => {
                let unknown = || NodeError::UnknownTask { alloc: self.id(), task: name.to_owned() };
                let (name, slot) = self.tasks.slots.get_key_value(name).ok_or_else(unknown)?;
                if !runs(&slot.machine) {
                    return Err(NodeError::TaskNotRunning(name.to_string()));
                }
                vec![name.clone()]
            }
            None => self.tasks.slots.iter().filter(|(_, slot)| runs(&slot.machine)).map(|(name, _)| name.clone()).collect(),
        };
        if names.is_empty() {
            return Err(NodeError::NothingRuns(self.id()));
        }
        for name in names {
            self.feed(&name, input.clone());
        }
        Ok(())
    }
}

/// Whether the servers' row lacks something that the node has reported.
pub(super) fn is_unknown_to_servers(report: &AllocationUpdate, row: &Allocation) -> bool {
    report.client_status != row.client_status
        || (report.health.is_some() && row.health().is_none())
        || report.endpoints.clone().with_healthchecks() != *row.endpoints
}
