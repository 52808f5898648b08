//! Runs another command beside a task. The agent starts this process, which uses the same binary as the shim, for a single command.
//!
//! The agent has many threads and cannot join namespaces. So this process joins them, forks the command there and waits for its end. It
//! communicates with the agent over the socket on its standard input, see [`protocol`]. All processes of the command end when the command
//! ends, the task ends, or the socket is closed, whichever comes first. A check may finish after the socket was closed.

pub mod protocol;
mod session;

use std::fs::File;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Instant;

use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use nix::unistd::pipe2;

use self::protocol::{Command, Report};
use self::session::{Grace, Session};
use super::pidfd::Pidfd;
use super::plan::{PLAN_FILE, ShimPlan};
use super::record::{self, EXIT_FILE, STATE_FILE, ShimState};
use super::spawn::{Forked, Output, SpawnError, TargetTask};
use super::start::{ShimError, detach};
use super::{inherited, oci, protocol as frames, terminal};
use crate::cgroup::CgroupPaths;
use crate::driver::ExitRecord;
use crate::exec::ExecRequest;
use crate::launch::{LaunchKind, ProcessPlan};
use pannier_isolation::plan::RootPlan;
use pannier_util::builtin::{Adjusted, Builtin};
use pannier_util::open_files;

/// Set for a command with a terminal, unless the task defines the variable.
const TERM: (&str, &str) = ("TERM", "xterm");

/// Runs one command to its end.
pub(super) fn run(run_dir: &Path) -> Result<(), ShimError> {
    inherited::close();
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().map_err(ShimError::io("there is no standard input"))?);
    let umask = detach();
    std::env::set_current_dir(run_dir).map_err(ShimError::io("cannot enter the run directory"))?;
    let request = frames::read_frame(&socket).map_err(ShimError::io("cannot read the request"))?;
    let Command::Start(request) = request else { return Err(ShimError::Unusable("the first command must be a start")) };
    let (began, limit) = (Instant::now(), request.may_finish_within);
    let started = start(request, umask.bits());
    let (session, streams) = match started {
        Ok(started) => started,
        Err(error) => {
            let report = Report::Failed { message: error.to_string(), exit_code: exit_code(&error) };
            return send(&socket, &report, &[]).map_err(ShimError::io("cannot answer"));
        }
    };
    let handed: Vec<RawFd> = streams.iter().map(AsRawFd::as_raw_fd).collect();
    let sent = send(&socket, &Report::Started { pid: session.pid() }, &handed);
    if sent.is_err() {
        // The session then sees an agent that has gone.
        let _ = socket.shutdown(Shutdown::Both);
    }
    let outputs = streams.into_iter().skip(1).filter(|_| !limit.is_zero()).collect();
    let ended = session.run(&socket, Grace { began, limit, outputs });
    ended.map_err(ShimError::io("the session broke"))
}

/// Forks the command and starts it. Returns the agent's ends of its streams: one for a terminal, else three for input, output and errors.
fn start(mut request: ExecRequest, umask: u32) -> Result<(Session, Vec<File>), ShimError> {
    let here = Path::new(".");
    let plan: Option<ShimPlan> = record::read(here, PLAN_FILE).map_err(ShimError::io("cannot read the plan"))?;
    let state: Option<ShimState> = record::read(here, STATE_FILE).map_err(ShimError::io("cannot read the state"))?;
    let exit: Option<ExitRecord> = record::read(here, EXIT_FILE).map_err(ShimError::io("cannot read the exit record"))?;
    let (Some(mut plan), Some(state), None) = (plan, state, exit) else { return Err(ShimError::Unusable(ENDED)) };
    // The descriptor is opened before the comparison, so that the pid cannot be reused in between.
    let task = Pidfd::open(state.pid).ok().filter(|_| state.is_alive()).ok_or(ShimError::Unusable(ENDED))?;
    plan.launch.run_dir = PathBuf::from(here);
    if let Some(soft) = plan.open_files {
        open_files::lower(soft);
    }
    let LaunchKind::Process(process) = &plan.launch.kind else { return Err(ShimError::Unusable("only a process has a shim")) };
    let is_runtimes = process.oci_runtime.is_some();
    let avoids_orphans = !is_runtimes && !request.may_finish_within.is_zero() && is_postgres(state.pid);
    let adjusted = adjust(process, &mut request)?;
    let process = match &process.oci_runtime {
        Some(runtime) => oci::exec(runtime, &request, &adjusted).map_err(ShimError::io("cannot find the run directory"))?,
        None => command(process, &request, adjusted),
    };
    let part = part_of(plan.cgroup.as_ref()).map_err(ShimError::io("cannot make a cgroup for the command"))?;
    let mut streams = Vec::new();
    let target = TargetTask { task: &task, part: part.as_ref(), has_terminal: request.terminal.is_some() };
    let forked = Forked::join(&plan, &process, &target, umask, || {
        let (output, ours) = open_streams(&request)?;
        streams = ours;
        Ok(output)
    });
    let released = forked.and_then(|forked| {
        let pid = forked.pid;
        Ok((pid, forked.release()?))
    });
    match released {
        Ok((pid, pidfd)) => Ok((Session::new(pid, pidfd, part, task, is_runtimes, avoids_orphans), streams)),
        Err(error) => {
            if let Some(part) = part {
                let _ = part.remove_part();
            }
            Err(error.into())
        }
    }
}

const ENDED: &str = "the task does not run";

fn is_postgres(pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| matches!(name.trim_end(), "postgres" | "postmaster"))
}

/// Moves the command and the variables of an [`Adjusted`] into the request, and returns the rest of it.
fn adjust(process: &ProcessPlan, request: &mut ExecRequest) -> Result<Adjusted, ShimError> {
    let Some(mut adjusted) = Adjusted::parse(&request.argv) else { return Ok(Adjusted::default()) };
    // The users of other tasks are those of the node.
    if !process.isolation.as_ref().is_some_and(|isolation| matches!(isolation.root, RootPlan::Layers { .. })) {
        return Err(ShimError::Unusable("only a command in a container can have another user, directory or environment"));
    }
    request.env.append(&mut adjusted.env);
    request.argv = match Builtin::parse(&process.argv) {
        Some(Builtin::Wait { command }) if adjusted.command.is_empty() => command,
        _ => std::mem::take(&mut adjusted.command),
    };
    Ok(adjusted)
}

/// The plan of the task's process with another program.
fn command(process: &ProcessPlan, request: &ExecRequest, adjusted: Adjusted) -> ProcessPlan {
    let mut env = process.env.clone();
    if request.terminal.is_some() {
        env.entry(TERM.0.to_owned()).or_insert_with(|| TERM.1.to_owned());
    }
    env.extend(request.env.clone());
    let user = adjusted.user.unwrap_or_else(|| process.user.clone());
    let work_dir = adjusted.work_dir.map_or_else(|| process.work_dir.clone(), PathBuf::from);
    ProcessPlan { argv: request.argv.clone(), env, user, work_dir, ..process.clone() }
}

fn part_of(cgroup: Option<&CgroupPaths>) -> io::Result<Option<CgroupPaths>> {
    cgroup.map_or(Ok(None), |paths| paths.make_part(&format!("exec-{}", std::process::id())))
}

fn open_streams(request: &ExecRequest) -> io::Result<(Output, Vec<File>)> {
    if let Some(size) = request.terminal {
        let (ours, theirs) = terminal::open(size)?;
        let output = Output { stdin: theirs.try_clone()?, stdout: theirs.try_clone()?, stderr: theirs, is_own: true };
        return Ok((output, vec![ours]));
    }
    let pipe = || pipe2(nix::fcntl::OFlag::O_CLOEXEC).map(|(reading, writing)| (File::from(reading), File::from(writing)));
    let ((stdin, to_stdin), (from_stdout, stdout), (from_stderr, stderr)) = (pipe()?, pipe()?, pipe()?);
    Ok((Output { stdin, stdout, stderr, is_own: true }, vec![to_stdin, from_stdout, from_stderr]))
}

fn send(socket: &UnixStream, report: &Report, handed: &[RawFd]) -> io::Result<()> {
    let frame = frames::encode(report).map_err(io::Error::other)?;
    let rights = [ControlMessage::ScmRights(handed)];
    let rights = if handed.is_empty() { &rights[..0] } else { &rights[..] };
    // A frame is far smaller than the socket's buffer, so it is sent as a whole.
    sendmsg::<()>(socket.as_raw_fd(), &[IoSlice::new(&frame)], rights, MsgFlags::MSG_NOSIGNAL, None)?;
    Ok(())
}

/// The exit code that a shell reports: 127 if the program does not exist, 126 if it cannot be executed.
fn exit_code(error: &ShimError) -> i32 {
    match error {
        ShimError::Spawn(SpawnError::Isolation(pannier_isolation::error::IsolationError::ProgramNotFound(_))) => 127,
        ShimError::Spawn(SpawnError::Refused { errno: nix::errno::Errno::ENOENT, .. }) => 127,
        _ => 126,
    }
}
