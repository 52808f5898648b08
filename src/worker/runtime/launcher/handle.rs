//! A task under a shim, as the agent holds it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::sync::watch;

use super::Launcher;
use super::client::Connection;
use super::exec::exec;
use super::starter::ShimStarter;
use crate::cgroup::{CgroupPaths, stats};
use crate::driver::{ExitRecord, OWN_STOP_SIGNAL, SignalError, TaskHandle, TaskStats};
use crate::exec::{ExecError, ExecRequest, ExecSession};
use crate::launch::{HealthPlan, LaunchKind, MachinePlan};
use crate::machine::backup::Machine;
use crate::machine::{self, Ending};
use crate::shim::plan::ShimPlan;
use crate::shim::protocol::{Command, Response};
use crate::shim::record::{self, EXIT_FILE, STATE_FILE, ShimState};
use pannier_util::backoff::Backoff;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_util::signal;
use pannier_util::task::OwnedTask;

/// A shim that hangs, on a disk or by SIGSTOP, still lets others connect.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a task may take to die of SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a power button has no effect before it is pressed again. A guest that is still booting does not notice it.
const PRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long QEMU may take to write cached disk data and exit.
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How often adopting a task that is over is tried before its end counts as unknown.
const ADOPTIONS: u32 = 10;

/// Speaks to a shim, and keeps an eye on it: a shim that dies is replaced by one that adopts the task.
pub(super) struct ShimHandle {
    plan: Arc<ShimPlan>,
    pid: i32,
    /// Shared with the watcher, so that it never closes under a waiter.
    exit: Arc<watch::Sender<Option<ExitRecord>>>,
    _watcher: OwnedTask,
    launcher: Launcher,
}

impl ShimHandle {
    /// `exit`: when the end is known already.
    pub fn new(plan: ShimPlan, pid: i32, exit: Option<ExitRecord>, launcher: Launcher) -> Self {
        let plan = Arc::new(plan);
        let exit = Arc::new(watch::Sender::new(exit));
        let (watched, ended, adopter) = (Arc::clone(&plan), Arc::clone(&exit), Arc::clone(&launcher.starter));
        let watcher = OwnedTask::spawn(async move {
            if ended.borrow().is_none() {
                let record = watch_for_end(&watched.launch.run_dir, &adopter).await;
                ended.send_replace(Some(record));
            }
        });
        Self { plan, pid, exit, _watcher: watcher, launcher }
    }

    fn run_dir(&self) -> &Path {
        &self.plan.launch.run_dir
    }

    fn own_stop_signal(&self) -> Option<i32> {
        match &self.plan.launch.kind {
            LaunchKind::Process(process) => process.stop_signal,
            LaunchKind::Mock(_) => None,
        }
    }

    fn ended(&self) -> Option<ExitRecord> {
        self.exit.borrow().clone()
    }

    async fn ask(&self, command: Command) -> Result<(), SignalError> {
        self.ask_within(RESPONSE_TIMEOUT, command).await
    }

    async fn ask_within(&self, limit: Duration, command: Command) -> Result<(), SignalError> {
        let call = async { Connection::open(self.run_dir()).await?.call(command).await };
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(Response::Error { message })) => Err(SignalError::Rejected(message)),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(SignalError::ShimUnreachable(error)),
            Err(_) => Err(SignalError::ShimTimedOut),
        }
    }

    /// SIGKILL to everything, with or without the shim's help.
    async fn kill(&self) -> Result<(), SignalError> {
        let asked = self.ask(Command::Kill).await;
        if matches!(asked, Err(SignalError::ShimTimedOut))
            && let Some(shim) = Connection::open(self.run_dir()).await.ok().and_then(|connection| connection.peer())
        {
            // One that hangs would not tell of the end: another takes its place.
            let _ = kill(Pid::from_raw(shim), Signal::SIGKILL);
        }
        if let (Err(_), Some(paths)) = (&asked, &self.plan.cgroup) {
            paths.kill();
            return Ok(());
        }
        asked
    }

    fn machine(&self) -> Option<&MachinePlan> {
        match &self.plan.launch.kind {
            LaunchKind::Process(process) => process.machine.as_ref(),
            LaunchKind::Mock(_) => None,
        }
    }

    /// Shuts a virtual machine down. The guest has the time `grace`, after which QEMU is told to exit. Returns whether the task has ended.
    async fn shut_down(&self, machine: &MachinePlan, grace: Duration) -> bool {
        // After half of the time, the guest agent is asked to shut down.
        let by_button = if machine.has_agent { grace / 2 } else { grace };
        let presses = u32::try_from(by_button.as_secs() / PRESS_INTERVAL.as_secs()).unwrap_or(u32::MAX).max(1);
        let buttons = (0..presses).map(|_| (Ending::PowerButton, by_button / presses));
        let gentle = buttons
            .chain([(Ending::Agent, grace.saturating_sub(by_button))])
            .filter(|(ending, limit)| machine.shuts_down && !limit.is_zero() && (*ending != Ending::Agent || machine.has_agent));
        for (ending, limit) in gentle.chain([(Ending::Quit, QUIT_TIMEOUT)]) {
            let asked = ending.ask(self.run_dir()).await;
            if let Err(error) = &asked {
                tracing::debug!(run_dir = ?self.run_dir(), ?ending, "a virtual machine cannot be asked to end: {error}");
            }
            // QEMU cannot press the button yet if it is just starting.
            if (asked.is_ok() || ending == Ending::PowerButton) && self.ends_within(limit).await {
                return true;
            }
        }
        false
    }

    async fn end_by_force(&self) -> Result<(), SignalError> {
        let killed = self.kill().await;
        if self.ends_within(KILL_TIMEOUT).await {
            return Ok(());
        }
        killed.and(Err(SignalError::StillRunning(KILL_TIMEOUT)))
    }

    async fn ends_within(&self, limit: Duration) -> bool {
        tokio::time::timeout(limit, self.wait()).await.is_ok()
    }
}

impl TaskHandle for ShimHandle {
    fn pid(&self) -> Option<u32> {
        self.ended().is_none().then(|| u32::try_from(self.pid).ok()).flatten()
    }

    fn wait(&self) -> BoxFuture<'_, ExitRecord> {
        let mut exit = self.exit.subscribe();
        async move {
            let ended = exit.wait_for(Option::is_some).await;
            // `self` holds the sending side: it cannot be closed.
            ended.ok().and_then(|record| record.clone()).unwrap_or_else(lost)
        }
        .boxed()
    }

    fn signal(&self, signal: &str) -> BoxFuture<'_, Result<(), SignalError>> {
        let number = signal_number(signal);
        async move {
            let number = number?;
            if self.machine().is_some() {
                let sent = machine::signal(self.run_dir(), number).await;
                if sent.map_err(SignalError::MonitorUnreachable)? {
                    return Ok(());
                }
            }
            self.ask(Command::Signal(number)).await
        }
        .boxed()
    }

    fn stop<'a>(&'a self, signal: &'a str, grace: Duration) -> BoxFuture<'a, Result<(), SignalError>> {
        async move {
            if let Some(machine) = self.machine().filter(|_| signal_number(signal).ok() != Some(Signal::SIGKILL as i32)) {
                return if self.shut_down(machine, grace).await { Ok(()) } else { self.end_by_force().await };
            }
            // Whatever it was to be asked with, it has to go.
            let number = if signal == OWN_STOP_SIGNAL { self.own_stop_signal() } else { signal_number(signal).ok() };
            let number = number.unwrap_or(Signal::SIGTERM as i32);
            if self.ended().is_some() {
                return Ok(());
            }
            if let LaunchKind::Process(process) = &self.plan.launch.kind
                && !grace.is_zero()
                && let Err(error) = Box::pin(super::hooks::run(self, &process.pre_stop)).await
            {
                // Its output may have secrets, which only the node could hide.
                let is_late = matches!(error, super::hooks::HookError::TimedOut);
                tracing::warn!(run_dir = ?self.run_dir(), is_late, "a command of `pre_stop` has failed; the task is stopped all the same");
            }
            // For as long as the task may take: a shim whose disk stalls delivers the signal late.
            match self.ask_within(grace.max(RESPONSE_TIMEOUT), Command::Signal(number)).await {
                Ok(()) if self.ends_within(grace).await => return Ok(()),
                Ok(()) => {}
                Err(problem) => tracing::debug!(run_dir = ?self.run_dir(), "the stop signal was not delivered: {problem}"),
            }
            self.end_by_force().await
        }
        .boxed()
    }

    fn stats(&self) -> BoxFuture<'_, Option<TaskStats>> {
        let paths = self.plan.cgroup.clone().filter(|_| self.ended().is_none());
        async move {
            let paths = paths?;
            let guest_memory = if self.machine().is_some() { machine::hypervisor().memory(self.run_dir()).await } else { None };
            let stats = tokio::task::spawn_blocking(move || stats::read(&paths)).await.ok()?;
            Some(TaskStats { guest_memory, ..stats })
        }
        .boxed()
    }

    fn exec(&self, request: ExecRequest) -> BoxFuture<'_, Result<ExecSession, ExecError>> {
        async move {
            if self.ended().is_some() {
                return Err(ExecError::NotRunning);
            }
            if let Some(machine) = self.machine() {
                return machine::exec(self.run_dir(), request, machine.has_agent, self.exit.subscribe()).await;
            }
            exec(&self.launcher.starter, self.run_dir(), request).await
        }
        .boxed()
    }

    fn cgroup(&self) -> Option<&CgroupPaths> {
        self.plan.cgroup.as_ref()
    }

    fn virtual_machine(&self) -> Option<Machine> {
        let LaunchKind::Process(process) = &self.plan.launch.kind else { return None };
        let has_agent = process.machine.as_ref()?.has_agent;
        let mounts = process.isolation.as_ref()?.mounts.clone();
        Some(Machine { run_dir: self.run_dir().to_owned(), has_agent, mounts, argv: process.argv.clone() })
    }

    fn health_check(&self) -> Option<&HealthPlan> {
        match &self.plan.launch.kind {
            LaunchKind::Process(process) => process.health_check.as_deref(),
            LaunchKind::Mock(_) => None,
        }
    }

    fn failure(&self) -> Option<BoxFuture<'static, Option<String>>> {
        self.machine().map(|_| machine::boot_loop(self.run_dir().to_owned()).boxed())
    }

    fn release(&self) -> BoxFuture<'_, ()> {
        async move {
            if self.ended().is_none()
                && let Err(problem) = self.stop("SIGKILL", Duration::ZERO).await
            {
                tracing::warn!(run_dir = ?self.run_dir(), "a task is released that could not be stopped: {problem}");
            }
            // Without a response there is no shim left to let go.
            self.ask(Command::Release).await.or_log();
            self.launcher.remove_traces(self.run_dir(), Some(Arc::clone(&self.plan))).await;
        }
        .boxed()
    }
}

/// Waits for the task's end, whatever happens to its shims. A task that may still run is never given up: its restart would be a second one.
async fn watch_for_end(run_dir: &Path, starter: &ShimStarter) -> ExitRecord {
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(5));
    let mut failures = 0;
    loop {
        if let Some(record) = wait_through_shim(run_dir).await {
            return record;
        }
        match record::read(run_dir, EXIT_FILE) {
            Ok(Some(record)) => return record,
            Ok(None) => {}
            Err(error) => tracing::error!(?run_dir, "the exit record cannot be read: {error}"),
        }
        match starter.adopt(run_dir).await {
            Ok(pid) => {
                tracing::warn!(?run_dir, pid, "a task's shim was lost; another one adopted the task");
                failures = 0;
            }
            Err(failure) => {
                tracing::warn!(?run_dir, "a task's shim does not answer and none could adopt the task: {failure}");
                failures += 1;
                if failures >= ADOPTIONS && !may_run(run_dir) {
                    return lost();
                }
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

fn may_run(run_dir: &Path) -> bool {
    match record::read::<ShimState>(run_dir, STATE_FILE) {
        Ok(state) => state.is_some_and(|state| state.is_alive()),
        // What passes; a damaged record or disk says nothing, now or later.
        Err(error) => [Errno::EMFILE, Errno::ENFILE, Errno::ENOMEM].iter().any(|passing| error.raw_os_error() == Some(*passing as i32)),
    }
}

/// The record from the shim, or `None` when the connection breaks.
async fn wait_through_shim(run_dir: &Path) -> Option<ExitRecord> {
    let mut connection = Connection::open(run_dir).await.ok()?;
    connection.status(Command::Wait).await.ok()?.1
}

pub(super) fn lost() -> ExitRecord {
    ExitRecord { exit_code: -1, signal: 0, oom_killed: false, finished_at: Timestamp::now(), unknown: true, ..ExitRecord::default() }
}

/// `SIGHUP` or `HUP` as a number.
fn signal_number(name: &str) -> Result<i32, SignalError> {
    signal::parse(name).map(|signal| signal as i32).ok_or_else(|| SignalError::UnknownSignal(name.to_owned()))
}
