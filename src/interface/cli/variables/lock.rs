//! `var lock`: runs a command while holding a variable's lock.

mod processes;
mod signals;

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use rustix::process::Signal;
use tokio::time::{Instant, timeout};

use self::processes::Processes;
use self::signals::{Request, Signals};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::note;
use pannier_client::{Client, ClientError, VariableChanged};
use pannier_util::go_duration;
use pannier_wire::types::variable::{Variable, VariableLock};

/// The shortest time between attempts to acquire a lock, because each one is a write.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
/// Time between two rounds of SIGKILL. A process may have started another one just before it was killed.
const KILL_INTERVAL: Duration = Duration::from_millis(100);
/// A process that survives this many rounds belongs to another user, or hangs in the kernel.
const KILL_ROUNDS: usize = 50;
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Hold a variable's lock while a command runs
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier var lock locks/backup ./backup.sh
  pannier var lock -ttl=60s locks/leader -- pannier job status web
  pannier var lock -shell=false locks/backup rsync -a src dst

Waits until the lock is free. The exit code is that of the command. On SIGTERM, SIGHUP or SIGINT, and if the lock is
lost, the command and all processes that it started are stopped first.")]
pub struct LockArgs {
    /// Path of the variable, which is created if it does not exist
    #[arg(value_name = "PATH")]
    path: String,
    /// The command, and its arguments
    #[arg(value_name = "COMMAND", required = true, num_args = 1.., trailing_var_arg = true)]
    command: Vec<String>,
    /// How long the lock stays valid if this machine loses its connection, 10s to 24h
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    ttl: Duration,
    /// Additional time after the TTL has expired before others can acquire the lock
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    delay: Duration,
    /// How long the command may take to stop before it is killed; at most half of -delay if the lock is lost
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    kill_timeout: Duration,
    /// Time between attempts to acquire the lock
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    backoff: Duration,
    /// Do not wait and do not run the command if somebody else has the lock
    #[arg(long)]
    early_return: bool,
    /// How often in a row a failed request is repeated; by default, only renewals are, until the TTL ends
    #[arg(long, value_name = "COUNT")]
    max_retry: Option<u64>,
    /// Whether to join the arguments with spaces and run the result with /bin/sh; false passes each one unchanged
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    shell: bool,
    /// Print when the lock is acquired and released
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: Connection,
}

fn duration(text: &str) -> Result<Duration, String> {
    go_duration::parse(text).map_err(|_| "expected a duration such as 15s".to_owned())
}

impl LockArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        let lock =
            VariableLock { ttl: go_duration::format(self.ttl), lock_delay: go_duration::format(self.delay), ..VariableLock::default() };
        let wanted = Variable { path: self.path.clone(), lock: Some(lock), ..Variable::default() };
        let mut signals = Signals::install().context("cannot listen for signals")?;
        let acquired = tokio::select! {
            acquired = self.acquire(&client, &wanted) => acquired?,
            _ = signals.next() => return Ok(Exit::Interrupted),
        };
        let Some(acquired) = acquired else {
            note(&format!("{}: somebody else has the lock, so the command is not run", self.path));
            return Ok(Exit::Ok);
        };
        let held = Variable { lock: acquired.lock, ..wanted };
        self.log("lock acquired");
        let outcome = match Processes::start(&mut self.command()).with_context(|| format!("cannot run {:?}", self.command[0])) {
            Ok(processes) => self.supervise(processes, renew_until_lost(&client, &held, self.ttl, self.max_retry), &mut signals).await?,
            Err(error) => Err(error),
        };
        // Others wait for the lock, so it is released before any error of the command is reported.
        match timeout(RELEASE_TIMEOUT, client.change_variable_lock("release", &held)).await {
            Ok(Ok(_)) => self.log("lock released"),
            Ok(Err(error)) => note(&format!("The lock could not be released and will expire: {error}")),
            Err(_) => note("The lock could not be released and will expire: the agent does not answer"),
        }
        outcome
    }

    fn log(&self, text: &str) {
        if self.verbose {
            note(&format!("{}: {text}", self.path));
        }
    }

    /// `None` with `-early-return` if somebody else has the lock.
    async fn acquire(&self, client: &Client, wanted: &Variable) -> anyhow::Result<Option<Variable>> {
        let (mut is_waiting, mut failures) = (false, 0);
        loop {
            match client.change_variable_lock("acquire", wanted).await {
                Ok(VariableChanged::Done(acquired)) => return Ok(Some(acquired)),
                Ok(VariableChanged::Conflict(_)) if self.early_return => return Ok(None),
                Ok(VariableChanged::Conflict(_)) => {
                    if !is_waiting {
                        self.log("somebody else has the lock: waiting");
                    }
                    (is_waiting, failures) = (true, 0);
                }
                Err(error) if error.is_transient() && failures < self.max_retry.unwrap_or(0) => {
                    self.log(&format!("trying again: {error}"));
                    failures += 1;
                }
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(self.backoff.max(MIN_BACKOFF)).await;
        }
    }

    /// Waits until the command has ended, or stops it. Returns its outcome.
    ///
    /// # Errors
    /// Processes are left, so the lock must not be released.
    async fn supervise(&self, mut processes: Processes, lost: impl Future<Output = ()>, signals: &mut Signals) -> anyhow::Result<Outcome> {
        tokio::pin!(lost);
        let mut was_interrupted = false;
        let signal = loop {
            tokio::select! {
                // Ctrl-C and the end of the command that it causes may be ready together.
                biased;
                request = signals.next() => match request {
                    // An interactive program goes on after Ctrl-C, so the command decides.
                    Request::Interrupt => was_interrupted = true,
                    Request::End(signal) => break Some(signal),
                },
                () = &mut lost => break None,
                exit = processes.command_ended() => if was_interrupted { break Some(Signal::TERM) } else { return Ok(Ok(exit)) },
            }
        };
        // Others get the lock when its delay is over.
        let after_loss = self.kill_timeout.min(self.delay / 2);
        let limit = async {
            if signal.is_some() {
                // The lock is renewed while the command stops.
                lost.await;
            }
            tokio::time::sleep(after_loss).await;
        };
        let ended = tokio::select! {
            ended = timeout(self.kill_timeout, stop(&mut processes, signal.unwrap_or(Signal::TERM))) => ended.ok(),
            () = limit => None,
        };
        let exit = match ended {
            Some(exit) => exit,
            None => kill(&mut processes).await?,
        };
        Ok(signal.map(|_| exit).with_context(|| format!("the lock on {:?} was lost, so the command was stopped", self.path)))
    }

    fn command(&self) -> Command {
        if self.shell {
            let mut shell = Command::new("/bin/sh");
            shell.arg("-c").arg(self.command.join(" "));
            return shell;
        }
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]);
        command
    }
}

/// Renews the lock periodically. Returns when the lock is lost.
async fn renew_until_lost(client: &Client, held: &Variable, ttl: Duration, max_retry: Option<u64>) {
    let (mut renewed, mut failures) = (Instant::now(), 0);
    loop {
        tokio::time::sleep((ttl / 3).min(ttl.saturating_sub(renewed.elapsed()))).await;
        let attempt = Instant::now();
        let left = ttl.saturating_sub(renewed.elapsed());
        match tokio::time::timeout(left, client.change_variable_lock("renew", held)).await {
            Ok(Ok(VariableChanged::Done(_))) => (renewed, failures) = (attempt, 0),
            Ok(Ok(VariableChanged::Conflict(_)) | Err(ClientError::Status { code: 404 | 409, .. })) | Err(_) => return,
            Ok(Err(_)) if max_retry == Some(failures) => return,
            // The error may be temporary. Retry until the TTL expires.
            Ok(Err(_)) => failures += 1,
        }
    }
}

/// Asks all processes to end, and waits for them.
async fn stop(processes: &mut Processes, signal: Signal) -> Exit {
    processes.signal(signal);
    if signal != Signal::TERM {
        // The background processes of a shell ignore SIGINT, and many servers survive SIGHUP.
        processes.command_ended().await;
        processes.signal(Signal::TERM);
    }
    processes.all_ended().await
}

async fn kill(processes: &mut Processes) -> Outcome {
    note("The command has not stopped in time (-kill-timeout), and is killed");
    for _ in 0..KILL_ROUNDS {
        processes.signal(Signal::KILL);
        if let Ok(exit) = timeout(KILL_INTERVAL, processes.all_ended()).await {
            return Ok(exit);
        }
    }
    bail!("the processes {:?} of the command cannot be killed: end them before the lock expires", processes.all())
}
