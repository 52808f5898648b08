//! `alloc exec`: run a command inside a running task.

use std::io::{self, Read as _, Write as _};
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use clap::{ArgAction, Args};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::escape::Escape;
use super::task;
use super::terminal::{self, RawTerminal};
use crate::argv;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::local_view::Scope;
use crate::output::{note, print_bytes};
use crate::sites::choice::Place;
use crate::terminal::Stream;
use pannier_client::{ExecInputs, ExecOutputs};

/// Interval of heartbeats to the agent.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// Run a command inside a running task
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alloc exec 0a1b2c3d ls -l /local
  pannier alloc exec -it -task web 0a1b2c3d /bin/sh
  pannier alloc exec -job web cat /etc/hostname
  pannier alloc exec -job -site shop-17 till sh
  tar c . | pannier alloc exec -t=false 0a1b2c3d tar x -C /local

The exit code is that of the command. What it started in the background ends with it.")]
pub struct ExecArgs {
    /// Id of the allocation, or the beginning of it; with -job, of a job
    #[arg(value_name = "ALLOCATION")]
    allocation: String,
    /// The program in the task, and its arguments
    #[arg(value_name = "COMMAND", required = true, num_args = 1.., trailing_var_arg = true)]
    command: Vec<String>,
    /// The task, which may be left out when there is only one
    #[arg(long, value_name = "TASK")]
    task: Option<String>,
    #[command(flatten)]
    terminal: TerminalFlags,
    /// Use one of the running allocations of a job: the argument is the job's id
    #[arg(long)]
    job: bool,
    /// With -job, use only allocations of this group
    #[arg(long, value_name = "GROUP", requires = "job")]
    group: Option<String>,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub struct TerminalFlags {
    /// Pass standard input to the program; the default
    #[arg(short = 'i', value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set, value_parser = switch)]
    interactive: Option<bool>,
    /// Allocate a terminal for the program; the default in a terminal
    #[arg(short = 't', value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set, value_parser = switch)]
    tty: Option<bool>,
    /// Escape character: with a dot after it, at the beginning of a line, it ends the session; `none` disables this
    #[arg(short = 'e', value_name = "CHARACTER", default_value = "~")]
    escape: String,
}

/// What the flags mean for the streams of this process.
pub struct TerminalUse {
    is_interactive: bool,
    pub has_terminal: bool,
    escape: Option<u8>,
}

impl TerminalFlags {
    pub fn resolve(&self) -> anyhow::Result<TerminalUse> {
        let escape = escape_character(&self.escape)?;
        let is_terminal = Stream::Input.is_terminal();
        let is_interactive = self.interactive.unwrap_or(true);
        let has_terminal = self.tty.unwrap_or(is_interactive && is_terminal && Stream::Output.is_terminal());
        if has_terminal && is_interactive && !is_terminal {
            bail!("standard input is no terminal: leave -t out, or use -t=false");
        }
        Ok(TerminalUse { is_interactive, has_terminal, escape })
    }
}

impl TerminalUse {
    pub async fn attach(self, inputs: ExecInputs, outputs: ExecOutputs) -> Outcome {
        attach(inputs, outputs, self.is_interactive, self.has_terminal, self.escape).await
    }
}

pub fn switch(text: &str) -> Result<bool, String> {
    argv::boolean(text).ok_or_else(|| "expected true or false".to_owned())
}

/// The value of `-e`.
pub fn escape_character(text: &str) -> anyhow::Result<Option<u8>> {
    match text.as_bytes() {
        [character] => Ok(Some(*character)),
        b"none" => Ok(None),
        _ => bail!("the escape character (-e) must be one character, or none"),
    }
}

impl ExecArgs {
    pub async fn run(self) -> Outcome {
        let terminal = self.terminal.resolve()?;
        let session = self.connection.open()?.or_local_view(Scope::Local).await;
        let group = self.group.as_deref();
        let named = self.task.as_deref();
        let allocation = match (self.place.is_given(), self.job) {
            (false, _) => task::allocation_with(&session, &self.allocation, self.job, group, named).await?,
            (true, true) => Box::pin(task::allocation_at(&session, &self.allocation, &self.place, group, named)).await?,
            (true, false) => bail!("-site and -node choose among the allocations of a job: add -job"),
        };
        let task = task::task(&allocation, self.task.as_deref())?;
        let (inputs, outputs) = session.client.exec(&allocation.id, &task, &self.command, terminal.has_terminal).await?;
        terminal.attach(inputs, outputs).await
    }
}

/// Connects the terminal with the command until the command ends.
pub async fn attach(mut inputs: ExecInputs, outputs: ExecOutputs, is_interactive: bool, has_terminal: bool, escape: Option<u8>) -> Outcome {
    let raw = if has_terminal && is_interactive { Some(RawTerminal::enter()?) } else { None };
    if !is_interactive {
        inputs.close().await?;
    }
    let typed = is_interactive.then(read_stdin);
    let escape = Escape::new(escape.filter(|_| has_terminal));
    let ended = tokio::select! {
        ended = print(outputs) => ended,
        left = send(inputs, typed, escape, has_terminal) => left,
    };
    drop(raw);
    if matches!(ended, Ok(Exit::Interrupted)) {
        note("\nThe session was ended.");
    }
    ended
}

/// Reads standard input in a separate thread, because such a read cannot be cancelled.
#[expect(clippy::disallowed_methods, reason = "it starts a thread for that")]
fn read_stdin() -> mpsc::Receiver<Bytes> {
    let (sender, receiver) = mpsc::channel(4);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 32 << 10];
        while let Ok(count) = io::stdin().read(&mut buffer) {
            if count == 0 || sender.blocking_send(Bytes::copy_from_slice(&buffer[..count])).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Sends the input and the size of the terminal, until the user ends the session.
async fn send(mut inputs: ExecInputs, mut typed: Option<mpsc::Receiver<Bytes>>, mut escape: Escape, has_terminal: bool) -> Outcome {
    let mut resized = signal(SignalKind::window_change())?;
    let mut heartbeat = tokio::time::interval(HEARTBEAT);
    if let Some((rows, columns)) = terminal::size().filter(|_| has_terminal) {
        inputs.resize(rows, columns).await?;
    }
    loop {
        let next = async {
            match &mut typed {
                Some(typed) => typed.recv().await,
                None => std::future::pending().await,
            }
        };
        let sent = tokio::select! {
            next = next => match next {
                Some(bytes) => {
                    let typed = escape.take(&bytes);
                    if typed.ends_session {
                        return Ok(Exit::Interrupted);
                    }
                    inputs.write(typed.bytes.into()).await
                }
                None => {
                    typed = None;
                    inputs.close().await
                }
            },
            _ = resized.recv(), if has_terminal => match terminal::size() {
                Some((rows, columns)) => inputs.resize(rows, columns).await,
                None => Ok(()),
            },
            _ = heartbeat.tick() => inputs.heartbeat().await,
        };
        if sent.is_err() {
            // `print` reads the same connection and reports the error.
            return std::future::pending().await;
        }
    }
}

/// Prints the output of the command until it ends.
async fn print(mut outputs: ExecOutputs) -> Outcome {
    while let Some(frame) = outputs.next().await? {
        if let Some(stdout) = &frame.stdout {
            print_bytes(&stdout.data)?;
        }
        if let Some(stderr) = &frame.stderr {
            io::stderr().write_all(&stderr.data)?;
        }
        if frame.exited {
            let code = frame.result.unwrap_or_default().exit_code;
            return Ok(Exit::OfCommand(u8::try_from(code).unwrap_or(u8::MAX)));
        }
    }
    bail!("the connection ended before the command did")
}
