//! Runs an operator's command on the machine itself, as the agent's user.
#![allow(unsafe_code)] // A session can only be created between fork and exec.

use std::fs::File;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use nix::fcntl::{OFlag, open};
use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, User, getuid, setsid, write};
use pannier_util::errors::OrLog as _;
use tokio::process::{Child, Command};

use crate::exec::{ExecControl, ExecError, ExecSession, Stream, WindowSize};
use crate::shim::terminal;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The exit codes of a shell for a command that it cannot start.
const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;

/// Dropping it sends SIGHUP to the command's process group, as the end of a terminal does.
struct Running(Child);

/// The agent's ends of the command's input, output and errors.
type Streams = (File, File, Option<File>);

/// Without `argv`, it starts the user's login shell. The command gets none of the agent's environment, which may have tokens.
pub fn start(argv: Option<Vec<String>>, terminal: Option<WindowSize>) -> Result<ExecSession, ExecError> {
    let failed = |error: io::Error| ExecError::Failed(format!("cannot run a command on the node: {error}"));
    let user = User::from_uid(getuid()).ok().flatten();
    let shell = user.as_ref().map(|user| &*user.shell).filter(|shell| shell.is_file()).unwrap_or(Path::new("/bin/sh"));
    let home = user.as_ref().map(|user| &*user.dir).filter(|home| home.is_dir()).unwrap_or(Path::new("/"));
    let argv = argv.unwrap_or_else(|| vec![shell.display().to_string(), "-l".to_owned()]);
    let (program, arguments) = argv.split_first().ok_or_else(|| ExecError::Failed("the command is empty".to_owned()))?;

    let mut command = Command::new(program);
    command.args(arguments).current_dir(home).env_clear().env("PATH", PATH).env("HOME", home).env("SHELL", shell);
    command.envs(user.iter().map(|user| ("USER", &user.name)));
    let streams = match terminal {
        Some(size) => connect_terminal(&mut command, size),
        None => connect_pipes(&mut command),
    };
    let (stdin, stdout, stderr) = streams.map_err(failed)?;
    // SAFETY: the function only makes system calls, and allocates nothing.
    unsafe { command.pre_exec(move || enter_session(terminal.is_some())) };
    let child = command.spawn().map_err(|error| {
        let exit_code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
        ExecError::Command { message: format!("{program}: {error}"), exit_code }
    })?;
    let control = Box::new(Running(child));
    let stderr = stderr.map(Stream::new).transpose().map_err(failed)?;
    Ok(ExecSession { stdin: Stream::new(stdin).map_err(failed)?, stdout: Stream::new(stdout).map_err(failed)?, stderr, control })
}

fn connect_terminal(command: &mut Command, size: WindowSize) -> io::Result<Streams> {
    let (ours, theirs) = terminal::open(size)?;
    command.env("TERM", "xterm").stdin(theirs.try_clone()?).stdout(theirs.try_clone()?).stderr(theirs);
    Ok((ours.try_clone()?, ours, None))
}

fn connect_pipes(command: &mut Command) -> io::Result<Streams> {
    let (their_input, input) = io::pipe()?;
    let (output, their_output) = io::pipe()?;
    let (errors, their_errors) = io::pipe()?;
    command.stdin(their_input).stdout(their_output).stderr(their_errors);
    Ok((OwnedFd::from(input).into(), OwnedFd::from(output).into(), Some(OwnedFd::from(errors).into())))
}

/// Runs in the new process.
fn enter_session(has_terminal: bool) -> io::Result<()> {
    setsid()?;
    if has_terminal {
        // SAFETY: standard input stays open until the process ends.
        terminal::make_controlling(unsafe { BorrowedFd::borrow_raw(0) })?;
    }
    // The agent is protected from the OOM killer. The command must not inherit that, or the kernel would kill tasks in its place.
    // The write fails only for a user who may not lower the score, whose agent is not protected.
    let _ = open(c"/proc/self/oom_score_adj", OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty()).and_then(|score| write(score, b"0"));
    Ok(())
}

impl Running {
    /// Does nothing after the command has ended, because its id may be in use again.
    fn send(&self, signal: Signal) -> io::Result<()> {
        let Some(id) = self.0.id() else { return Ok(()) };
        Ok(killpg(Pid::from_raw(id.cast_signed()), signal)?)
    }
}

impl ExecControl for Running {
    fn wait(&mut self) -> BoxFuture<'_, Result<i32, ExecError>> {
        async move {
            let status = self.0.wait().await.map_err(|error| ExecError::Failed(format!("cannot wait for the command: {error}")))?;
            Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)))
        }
        .boxed()
    }

    fn signal(&mut self, signal: i32) -> BoxFuture<'_, io::Result<()>> {
        async move { self.send(Signal::try_from(signal)?) }.boxed()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.send(Signal::SIGHUP).or_log();
    }
}
