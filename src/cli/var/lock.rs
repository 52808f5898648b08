//! `var lock`: runs a command while holding a variable's lock.

use std::io::{IsTerminal as _, stdin};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::api::client::{Client, ClientError, VariableChanged};
use crate::api::types::variable::{Variable, VariableLock};
use crate::cli::connection::Connection;
use crate::cli::exit::{Exit, Outcome};
use crate::cli::output::note;
use crate::util::go_duration;

/// Time between attempts to acquire a lock that another process holds.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Hold a variable's lock while a command runs
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier var lock locks/backup ./backup.sh
  pannier var lock -ttl=60s locks/leader -- pannier job status web
  pannier var lock -shell=false locks/backup rsync -a src dst

Waits until the lock is free. The exit code is that of the command. If the lock is lost, the command is stopped.")]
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
    /// Whether to run the command with /bin/sh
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
        let mut signals = Signals::install()?;
        let acquired = tokio::select! {
            acquired = self.acquire(&client, &wanted) => acquired?,
            _ = signals.next() => return Ok(Exit::Interrupted),
        };
        let held = Variable { lock: acquired.lock, ..wanted };
        self.log("lock acquired");
        let outcome = self.run_locked(&client, &held, &mut signals).await;
        // Others wait for the lock, so it is released before any error of the command is reported.
        match client.change_variable_lock("release", &held).await {
            Ok(_) => self.log("lock released"),
            Err(error) => note(&format!("The lock could not be released and will expire: {error}")),
        }
        outcome
    }

    fn log(&self, text: &str) {
        if self.verbose {
            note(&format!("{}: {text}", self.path));
        }
    }

    async fn acquire(&self, client: &Client, wanted: &Variable) -> anyhow::Result<Variable> {
        let mut is_retry = false;
        loop {
            match client.change_variable_lock("acquire", wanted).await? {
                VariableChanged::Done(acquired) => return Ok(acquired),
                VariableChanged::Conflict(_) if !is_retry => self.log("somebody else has the lock: waiting"),
                VariableChanged::Conflict(_) => {}
            }
            is_retry = true;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn run_locked(&self, client: &Client, held: &Variable, signals: &mut Signals) -> Outcome {
        let mut child = self.command().spawn().with_context(|| format!("cannot run {:?}", self.command[0]))?;
        let lost = renew_until_lost(client, held, self.ttl);
        tokio::pin!(lost);
        loop {
            tokio::select! {
                ended = child.wait() => return Ok(exit_of(ended?)),
                () = &mut lost => {
                    send(&child, Signal::TERM);
                    child.wait().await?;
                    bail!("the lock on {:?} was lost, so the command was stopped", self.path);
                }
                // A terminal sends Ctrl-C to the command as well, so it is not forwarded.
                signal = signals.next() => if signal != Signal::INT || !stdin().is_terminal() {
                    send(&child, signal);
                },
            }
        }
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
async fn renew_until_lost(client: &Client, held: &Variable, ttl: Duration) {
    let mut renewed = Instant::now();
    loop {
        tokio::time::sleep(ttl / 3).await;
        let attempt = Instant::now();
        let left = ttl.saturating_sub(renewed.elapsed());
        match tokio::time::timeout(left, client.change_variable_lock("renew", held)).await {
            Ok(Ok(VariableChanged::Done(_))) => renewed = attempt,
            Ok(Ok(VariableChanged::Conflict(_)) | Err(ClientError::Status { code: 404 | 409, .. })) | Err(_) => return,
            // The error may be temporary. Retry until the TTL expires.
            Ok(Err(_)) => {}
        }
    }
}

fn send(child: &Child, signal: Signal) {
    let id = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    if let Some(id) = id {
        // An error means that it has ended.
        let _ = kill_process(id, signal);
    }
}

fn exit_of(status: ExitStatus) -> Exit {
    let code = status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1);
    Exit::OfCommand(u8::try_from(code).unwrap_or(Exit::ERROR))
}

/// Catches the signals that would otherwise end this process without releasing the lock.
struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

impl Signals {
    fn install() -> anyhow::Result<Self> {
        let install = |kind| signal(kind).context("cannot listen for signals");
        Ok(Self { interrupt: install(SignalKind::interrupt())?, terminate: install(SignalKind::terminate())? })
    }

    async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        }
    }
}
