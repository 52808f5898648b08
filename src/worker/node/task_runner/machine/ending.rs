//! Transitions that end a task or follow its end.

use std::time::Duration;

use nix::libc::SIGKILL;

use super::{KillReason, Phase, RestartReason, STOP_RETRY, TaskEffect, TaskMachine};
use crate::task_runner::cause::{ForcedExit, with_cause};
use crate::task_runner::event;
use crate::task_runner::restart::{Ending, Verdict};
use pannier_model::TaskRunState;
use pannier_model::event_cause::EventCause;
use pannier_runtime::driver::{ExitRecord, LaunchEvent};
use pannier_util::clock::Timestamp;

/// A failure after a run of this length begins a new series.
const LONG_RUN: Duration = Duration::from_secs(3600);

impl TaskMachine {
    pub(super) fn on_exited(&mut self, exit: &ExitRecord, now: Timestamp, random: u64) -> Vec<TaskEffect> {
        if !matches!(self.phase, Phase::Running | Phase::Draining { .. } | Phase::ShutdownDelay { .. } | Phase::Stopping { .. }) {
            return Vec::new();
        }
        let forced = self.forced_exit(exit, now);
        let usage = if self.policy.records_usage { self.state.usage_details(exit.usage) } else { Vec::new() };
        self.state.push(event::exited(now, exit, forced.as_ref(), usage));
        let mut effects = vec![TaskEffect::Release];
        if self.kill.is_some() {
            effects.extend(self.end_killed(now));
        } else if self.requested_grace.is_some() {
            self.stay_stopped(true, now);
        } else if self.starts_over {
            self.await_turn(now);
        } else if let Some(reason) = self.restart_requested.take() {
            // A container that hangs has failed, but it uses no attempt.
            let failures = if reason == RestartReason::Unhealthy { self.earlier_failures(now).saturating_add(1) } else { 0 };
            effects.extend(self.schedule_restart(Duration::ZERO, reason.text(), failures, now));
        } else if self.policy.has_schedule {
            if !exit.is_success() || self.is_unhealthy {
                self.note_failed_run(now);
            }
            self.await_run(now);
        } else {
            let is_success = exit.is_success() && !std::mem::take(&mut self.is_unhealthy);
            if is_success && self.policy.stops_on_success {
                self.stay_stopped(false, now);
                return effects;
            }
            let is_done = is_success && !self.policy.restart_on_success;
            if !is_done && self.state.is_exit_final(&self.policy.restart.on_exit_codes) {
                self.give_up(&format!("Exit code {} is not in on_exit_codes", exit.exit_code), now);
                return effects;
            }
            let ending = if is_success { Ending::Success } else { Ending::Failure };
            effects.extend(self.after_end(ending, now, random));
            if is_done && let Some(cause) = &exit.output_loss {
                effects.extend(self.on_sync_failed(cause, now));
            }
        }
        effects
    }

    /// Finds out whether the node has caused this exit. Its reasons are read from the events, which outlast a restart of the agent.
    fn forced_exit(&self, exit: &ExitRecord, now: Timestamp) -> Option<ForcedExit> {
        if exit.oom_killed {
            return None;
        }
        // A container's init process reports the signal as a shell does.
        let was_killed = exit.signal == SIGKILL || exit.exit_code == 128 + SIGKILL;
        if was_killed && exit.lease_revoked {
            return Some(ForcedExit::LeaseRevoked);
        }
        for event in self.state.events_of_run() {
            match EventCause::of(event) {
                Some(EventCause::DiskFilled) => return Some(ForcedExit::DiskFilled),
                Some(EventCause::Unhealthy) => return Some(ForcedExit::Unhealthy(event.message.to_string())),
                Some(EventCause::RanTooLong) => return Some(ForcedExit::RanTooLong),
                Some(EventCause::Drained) => return Some(ForcedExit::Drained),
                Some(EventCause::DisconnectedTooLong) => return Some(ForcedExit::DisconnectedTooLong),
                _ => {}
            }
        }
        if exit.has_left_processes && self.is_running() && self.policy.restart_on_success {
            return Some(ForcedExit::WentToBackground);
        }
        if !was_killed || !matches!(self.phase, Phase::Stopping { .. }) {
            return None;
        }
        let is_late = self.grace_ends_at.is_some_and(|end| end <= now);
        Some(if is_late { ForcedExit::KillTimeout } else { ForcedExit::KillRequested })
    }

    pub(super) fn on_stop_failed(&mut self, problem: &str, now: Timestamp) -> Vec<TaskEffect> {
        if let Phase::Stopping { retry_at } = &mut self.phase {
            *retry_at = Some(now + STOP_RETRY);
            self.state.push(event::kill_failed(now, problem));
        }
        Vec::new()
    }

    pub(super) fn on_kill(&mut self, reason: KillReason, skip_shutdown_delay: bool, now: Timestamp) -> Vec<TaskEffect> {
        if self.is_dead() || self.kill.is_some() {
            return Vec::new();
        }
        self.starts_over = false;
        match &reason {
            KillReason::AllocationStopped(_) | KillReason::DisconnectedTooLong | KillReason::RanTooLong | KillReason::Drained => {}
            KillReason::SiblingFailed(sibling) => self.state.push(event::sibling_failed(now, sibling)),
            KillReason::LeaderDead => self.state.push(event::leader_dead(now)),
            KillReason::MainTasksDead => self.state.push(event::main_tasks_dead(now)),
        }
        let killing = with_cause(event::killing(now, &self.policy.kill_signal, self.policy.kill_timeout, reason.text()), reason.cause());
        self.kill = Some(reason);
        match self.phase {
            Phase::Waiting | Phase::Delayed { .. } | Phase::Stopped | Phase::Scheduled => self.end_killed(now),
            Phase::Launching => vec![TaskEffect::CancelLaunch],
            Phase::Running => {
                self.state.push(killing);
                if skip_shutdown_delay {
                    return self.stop(now);
                }
                self.note_shutdown_delay(now);
                // Without servers, nothing can report the end of a drain.
                if self.kill == Some(KillReason::DisconnectedTooLong) { self.stop_after_delay(now) } else { self.drain(now) }
            }
            Phase::Draining { .. } | Phase::ShutdownDelay { .. } | Phase::Stopping { .. } | Phase::Dead => Vec::new(),
        }
    }

    pub(super) fn on_restart(&mut self, reason: RestartReason, now: Timestamp) -> Vec<TaskEffect> {
        // A run is not repeated for a change. The next one gets it.
        if self.follows_schedule() && reason != RestartReason::User {
            return Vec::new();
        }
        // A requested restart is judged by its own result.
        if self.is_running() || self.is_delayed() {
            self.state.failed = false;
        }
        match self.phase {
            // It serves nobody, so there is nothing to drain.
            Phase::Running if reason == RestartReason::Unhealthy => {
                self.restart_requested = Some(reason);
                self.state.push(with_cause(event::restart_signaled(now, reason.text()), reason.cause()));
                self.stop(now)
            }
            Phase::Running => {
                self.restart_requested = Some(reason);
                // This must be the last event: after a restart of the agent, it shows that the task must be restarted.
                self.note_shutdown_delay(now);
                self.state.push(with_cause(event::restart_signaled(now, reason.text()), reason.cause()));
                self.drain(now)
            }
            Phase::Delayed { .. } => {
                self.state.push(with_cause(event::restart_signaled(now, reason.text()), reason.cause()));
                self.launch(now)
            }
            Phase::Stopped if self.follows_schedule() => {
                self.begin_schedule(now);
                Vec::new()
            }
            Phase::Stopped if reason == RestartReason::User => {
                self.state.finished_at = None;
                self.restart_after(Duration::ZERO, reason.text(), now)
            }
            // It may have ended because of the value that its node has given up.
            Phase::Stopped | Phase::Dead if reason == RestartReason::Template && self.has_quit() => {
                (self.state.finished_at, self.state.failed) = (None, false);
                self.restart_after(Duration::ZERO, reason.text(), now)
            }
            _ => Vec::new(),
        }
    }

    /// Whether it has stopped by itself, or has failed for good.
    fn has_quit(&self) -> bool {
        if self.is_dead() {
            return self.state.failed && self.kill.is_none() && !self.policy.runs_at_most_once;
        }
        !self.state.is_stopped_on_request() && !self.state.is_interrupted()
    }

    pub(super) fn on_unhealthy(&mut self, reason: &str, now: Timestamp) -> Vec<TaskEffect> {
        if !self.is_running() {
            return Vec::new();
        }
        self.is_unhealthy = true;
        self.state.push(with_cause(event::restart_signaled(now, reason), Some(EventCause::Unhealthy)));
        self.stop(now)
    }

    pub(super) fn note_shutdown_delay(&mut self, now: Timestamp) {
        let delay = self.policy.shutdown_delay;
        if !delay.is_zero() {
            self.state.push(event::waiting_for_shutdown_delay(now, delay));
        }
    }

    /// Begins an orderly stop. The task's services are withdrawn from now on.
    pub(super) fn drain(&mut self, now: Timestamp) -> Vec<TaskEffect> {
        if self.policy.drain_timeout.is_zero() {
            return self.stop_after_delay(now);
        }
        self.phase = Phase::Draining { until: now + self.policy.drain_timeout };
        Vec::new()
    }

    pub(super) fn on_drain_timeout(&mut self, now: Timestamp) -> Vec<TaskEffect> {
        // During a restart, the event that requested it must stay the last one.
        if self.kill.is_some() {
            let message = "The task still has requests or connections in flight after drain_timeout".to_owned();
            self.state.push(event::progress(now, LaunchEvent::new("Drain Timeout", message)));
        }
        self.stop_after_delay(now)
    }

    /// Stops the task after `shutdown_delay`, which gives clients time to use other instances.
    pub(super) fn stop_after_delay(&mut self, now: Timestamp) -> Vec<TaskEffect> {
        let delay = self.policy.shutdown_delay;
        if delay.is_zero() {
            return self.stop(now);
        }
        self.phase = Phase::ShutdownDelay { until: now + delay };
        Vec::new()
    }

    pub(super) fn stop(&mut self, now: Timestamp) -> Vec<TaskEffect> {
        self.phase = Phase::Stopping { retry_at: None };
        let requested = self.requested_grace.or(self.restart_grace);
        let signal = if requested == Some(Duration::ZERO) { "SIGKILL" } else { self.policy.kill_signal.as_str() };
        let grace = requested.unwrap_or(self.policy.kill_timeout);
        self.grace_ends_at = (!grace.is_zero()).then(|| now + grace);
        let stop = TaskEffect::Stop { signal: signal.to_owned(), grace };
        // A frozen process notices no signal.
        self.state.is_paused().then_some(TaskEffect::Freeze(false)).into_iter().chain([stop]).collect()
    }

    /// Applies the restart policy after an end that was not requested.
    pub(super) fn after_end(&mut self, ending: Ending, now: Timestamp, random: u64) -> Vec<TaskEffect> {
        match self.restarts.decide(&self.policy.restart, self.policy.restart_on_success, ending, now, random) {
            Verdict::Restart { after, reason } => {
                let pause = after.min(self.policy.longest_pause);
                self.schedule_restart(pause, &reason, self.earlier_failures(now).saturating_add(1), now)
            }
            Verdict::Done => {
                self.state.failed = false;
                self.end(now);
                Vec::new()
            }
            Verdict::GiveUp { reason } if self.policy.keeps_trying => self.keep_trying(ending, &reason, now, random),
            Verdict::GiveUp { reason } => {
                self.give_up(&reason, now);
                Vec::new()
            }
        }
    }

    /// Repeats a start that has run nothing, without using an attempt. The delay doubles from 1 to 64 seconds.
    pub(super) fn prepare_again(&mut self, now: Timestamp) -> Vec<TaskEffect> {
        let failures = self.earlier_failures(now);
        let delay = Duration::from_secs(1 << failures.min(6));
        self.schedule_restart(delay, "The container could not be prepared", failures.saturating_add(1), now)
    }

    pub(super) fn give_up(&mut self, reason: &str, now: Timestamp) {
        self.state.push(event::not_restarting(now, reason));
        self.state.failed = true;
        self.end(now);
    }

    pub(super) fn earlier_failures(&self, now: Timestamp) -> u32 {
        let has_run_long = self.state.state == TaskRunState::Running && self.state.started_at.is_some_and(|at| now.since(at) >= LONG_RUN);
        if has_run_long { 0 } else { self.failures }
    }

    /// A restart that no failure of the task has caused.
    pub(super) fn restart_after(&mut self, delay: Duration, reason: &str, now: Timestamp) -> Vec<TaskEffect> {
        self.schedule_restart(delay, reason, 0, now)
    }

    pub(super) fn schedule_restart(&mut self, delay: Duration, reason: &str, failures: u32, now: Timestamp) -> Vec<TaskEffect> {
        self.failures = failures;
        self.state.push(event::restarting(now, delay, reason, failures));
        self.state.state = TaskRunState::Pending;
        self.state.restarts += 1;
        self.state.last_restart = Some(now);
        if delay.is_zero() {
            return self.launch(now);
        }
        self.phase = Phase::Delayed { until: now + delay };
        Vec::new()
    }

    pub(super) fn end_killed(&mut self, now: Timestamp) -> Vec<TaskEffect> {
        let reason = self.kill.as_ref();
        self.state.push(with_cause(event::killed(now, reason.map_or("", KillReason::text)), reason.and_then(KillReason::cause)));
        self.end(now);
        Vec::new()
    }

    pub(super) fn end(&mut self, now: Timestamp) {
        self.phase = Phase::Dead;
        self.state.state = TaskRunState::Dead;
        self.state.finished_at = Some(now);
    }
}
