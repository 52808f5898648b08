//! Connects the user's streams and signals with the command of `run` or `exec`.

use std::io::{self};
use std::time::Duration;

use clap::{ArgAction, Args};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::allocations::channel::RemoteTask;
use crate::allocations::exec::{attach, switch};
use crate::exit::{Exit, Outcome};
use crate::output::note;
use crate::terminal::Stream;
use pannier_util::builtin::Adjusted;
use pannier_wire::types::allocation::AllocationSignalRequest;

/// How long a command may go on after a signal. Process 1 ignores the signals for which it has no handler.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// With a dot after it, this ends a session in a terminal whose command ignores Ctrl-C.
const ESCAPE: u8 = b'~';

#[derive(Args)]
pub struct StreamFlags {
    /// Allocate no terminal; the default outside of a terminal
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Pass standard input to the command; the default
    #[arg(short = 'i', long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set, value_parser = switch)]
    interactive: Option<bool>,
    /// The opposite of -T
    #[arg(short = 't', long, hide = true, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set, value_parser = switch)]
    tty: Option<bool>,
}

impl StreamFlags {
    pub fn has_terminal(&self) -> bool {
        !self.no_tty && self.tty != Some(false) && Stream::Input.is_terminal() && Stream::Output.is_terminal()
    }

    pub fn is_interactive(&self) -> bool {
        self.interactive != Some(false)
    }

    /// Starts the command of a container that waits for its client. Returns when it has ended, or has to be killed.
    pub async fn run_main_process(&self, task: &RemoteTask) -> Outcome {
        let mut signals = StopSignals::listen()?;
        let has_terminal = self.has_terminal();
        let command = Adjusted::default().to_command();
        let session = async {
            let (inputs, outputs) = task.client.exec(&task.allocation, &task.name, &command, has_terminal).await?;
            attach(inputs, outputs, self.is_interactive(), has_terminal, Some(ESCAPE)).await
        };
        tokio::select! {
            outcome = Box::pin(session) => outcome,
            () = Box::pin(signals.forward(task)) => Ok(Exit::Interrupted),
        }
    }
}

/// SIGHUP is left alone: a handler would undo `nohup`.
struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl StopSignals {
    fn listen() -> io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.terminate.recv() => "SIGTERM",
        }
    }

    /// Sends the first signal to the task. Returns at the second one, or after the grace period.
    async fn forward(&mut self, task: &RemoteTask) {
        let name = self.next().await;
        let request = AllocationSignalRequest { task: task.name.clone(), signal: name.to_owned() };
        if let Err(error) = task.client.signal_allocation(&task.allocation, &request).await {
            note(&format!("The command is killed, because {name} cannot be sent to it: {error}"));
            return;
        }
        note(&format!("{name} was sent to the container. It is killed in {} seconds, or at another Ctrl-C.", GRACE_PERIOD.as_secs()));
        let _ = tokio::time::timeout(GRACE_PERIOD, self.next()).await;
    }
}
