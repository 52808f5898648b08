//! Runs a command inside a task or on the machine, and relays between the API's messages and the command's streams.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::{self, StreamExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::node_errors::error_of;
use super::volume_import;
use pannier_api::handles::{ExecInput, ExecInputs, ExecOutput, ExecOutputs, ExecRequest, NodeError};
use pannier_node::NodeHandle;
use pannier_runtime::exec::{self, ExecControl, ExecError, ExecSession, Stream, WindowSize};
use pannier_runtime::{host_command, kept_root};
use pannier_util::builtin::{Adjusted, Builtin};

/// Number of bytes that are read at once.
const PIECE: usize = 32 << 10;

/// How long to wait in total for more output after the command has ended. A child process may still hold its streams open.
const LAST_OUTPUT: Duration = Duration::from_secs(1);

/// How much is read after the command has ended. It is more than its pipes can hold, so the rest is from background processes.
const LAST_BYTES: usize = 4 << 20;

/// Ctrl-D tells a terminal that there is no more input.
const END_OF_INPUT: Bytes = Bytes::from_static(b"\x04");

/// If the command cannot be executed, the error goes to standard error with an exit code, as in a shell.
pub async fn run(node: &NodeHandle, request: ExecRequest, inputs: ExecInputs) -> Result<ExecOutputs, NodeError> {
    let ExecRequest { alloc, task, command, has_terminal } = request;
    let moves_volume = matches!(Builtin::parse(&command), Some(Builtin::Pack { .. } | Builtin::Unpack { .. } | Builtin::Commit { .. }));
    if !node.allows_task_exec() && !(moves_volume && node.disk_of_volume(alloc).is_some()) {
        let name = &node.node().name;
        return Err(NodeError::Invalid(format!("the node {name} allows no commands in its tasks, because of its `disable_remote_exec`")));
    }
    let terminal = has_terminal.then(WindowSize::default);
    // A replaced container may have mounts that its job has lost since.
    let is_wanted = || node.allocation(alloc).is_some_and(|view| !view.assignment.allocation.is_server_terminal());
    let copied = copied_as_root(&command).filter(|_| is_wanted());
    let is_import = matches!(Builtin::parse(&command), Some(Builtin::Unpack { .. }));
    let import_disk = if is_import { node.disk_of_volume(alloc) } else { None };
    let request = exec::ExecRequest { argv: command, terminal, ..exec::ExecRequest::default() };
    match node.exec(alloc, task, request).await {
        Ok(session) => {
            let relay = |inputs| stream::unfold(Some(Relay::new(session, inputs)), next).boxed();
            Ok(match import_disk {
                Some(disk) => volume_import::within_room(disk, inputs, relay),
                None => relay(inputs),
            })
        }
        Err(pannier_node::NodeError::Exec(ExecError::Command { message, exit_code })) => Ok(failed_start(&message, exit_code)),
        Err(error) => match (&error, copied, node.alloc_dir(alloc)) {
            (pannier_node::NodeError::TaskNotRunning(task), Some(source), Some(alloc_dir)) => {
                Ok(send_kept_files(alloc_dir, task.clone(), source, inputs))
            }
            _ => Err(error_of(error)),
        },
    }
}

/// Only the machine's own configuration can allow this, so that a cluster's operator is not root there by default.
pub fn run_on_node(
    node: &NodeHandle,
    command: Option<Vec<String>>,
    has_terminal: bool,
    inputs: ExecInputs,
) -> Result<ExecOutputs, NodeError> {
    if !node.allows_node_exec() {
        return Err(NodeError::Invalid(format!(
            "the node {} does not allow commands. To allow them, run `pannier install -allow-node-exec` on it, or set \
             `allow_node_exec = true` in the `client` block of its configuration",
            node.node().name
        )));
    }
    match host_command::start(command, has_terminal.then(WindowSize::default)) {
        Ok(session) => Ok(stream::unfold(Some(Relay::new(session, inputs)), next).boxed()),
        Err(ExecError::Command { message, exit_code }) => Ok(failed_start(&message, exit_code)),
        Err(error) => Err(NodeError::Internal(error.to_string())),
    }
}

fn failed_start(message: &str, exit_code: i32) -> ExecOutputs {
    let outputs = [ExecOutput::Stderr(format!("{message}\n").into()), ExecOutput::Exited(exit_code)];
    stream::iter(outputs.map(Ok)).boxed()
}

/// The path that the command copies out of a container. The agent cannot apply the permissions of another user than root.
fn copied_as_root(command: &[String]) -> Option<String> {
    let adjusted = Adjusted::parse(command).filter(|adjusted| adjusted.user.as_deref() == Some("0:0"))?;
    let Builtin::Get { source } = Builtin::parse(&adjusted.command)? else { return None };
    Some(source)
}

/// Answers [`Builtin::Get`] for a container that has ended.
#[expect(clippy::disallowed_methods, reason = "it runs in `spawn_blocking`")]
fn send_kept_files(alloc_dir: PathBuf, task: String, source: String, inputs: ExecInputs) -> ExecOutputs {
    let (sender, outputs) = mpsc::channel(4);
    tokio::task::spawn_blocking(move || {
        let mut stdout = BufWriter::with_capacity(PIECE, Stdout(sender.clone()));
        let sent = kept_root::files(&alloc_dir, &task).and_then(|files| files.send(Path::new(&source), &mut stdout));
        drop(stdout);
        let (lines, exit_code): (Vec<String>, i32) = match sent {
            Ok(skipped) => (skipped.iter().map(|path| format!("{path:?} is no ordinary file, and was left out\n")).collect(), 0),
            Err(error) => (vec![format!("{error}\n")], 1),
        };
        let errors = lines.into_iter().map(|line| ExecOutput::Stderr(line.into()));
        // An error means that the client has disconnected.
        let _ = errors.chain([ExecOutput::Exited(exit_code)]).try_for_each(|output| sender.blocking_send(output));
    });
    let outputs = stream::unfold(outputs, |mut outputs| async move { Some((Ok(outputs.recv().await?), outputs)) });
    outputs.take_until(inputs.for_each(|_| std::future::ready(()))).boxed()
}

/// For a thread that may block.
struct Stdout(mpsc::Sender<ExecOutput>);

impl Write for Stdout {
    #[expect(clippy::disallowed_methods, reason = "it runs in `spawn_blocking`")]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE)];
        self.0.blocking_send(ExecOutput::Stdout(Bytes::copy_from_slice(piece))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn next(relay: Option<Relay>) -> Option<(Result<ExecOutput, NodeError>, Option<Relay>)> {
    let mut relay = relay?;
    match relay.next().await? {
        Ok(output @ ExecOutput::Exited(_)) => Some((Ok(output), None)),
        Ok(output) => Some((Ok(output), Some(relay))),
        Err(error) => Some((Err(NodeError::Internal(error.to_string())), None)),
    }
}

struct Relay {
    inputs: ExecInputs,
    /// `None` if it is closed.
    stdin: Option<Stream>,
    /// Input that the command has not read yet.
    waiting: Bytes,
    closes_stdin: bool,
    stdout: Option<Stream>,
    stderr: Option<Stream>,
    has_terminal: bool,
    control: Box<dyn ExecControl>,
    exit_code: Option<i32>,
    /// The used part of [`LAST_OUTPUT`]. Waiting for a slow client does not count.
    late_time: Duration,
    /// The used part of [`LAST_BYTES`].
    late_bytes: usize,
}

impl Relay {
    fn new(session: ExecSession, inputs: ExecInputs) -> Self {
        let ExecSession { stdin, stdout, stderr, control } = session;
        let has_terminal = stderr.is_none();
        let (stdin, stdout) = (Some(stdin), Some(stdout));
        Self {
            inputs,
            stdin,
            waiting: Bytes::new(),
            closes_stdin: false,
            stdout,
            stderr,
            has_terminal,
            control,
            exit_code: None,
            late_time: Duration::ZERO,
            late_bytes: 0,
        }
    }

    /// `None` if the client has disconnected.
    async fn next(&mut self) -> Option<Result<ExecOutput, ExecError>> {
        loop {
            if self.waiting.is_empty() && self.closes_stdin {
                self.stdin = None;
            }
            if let (None, None, Some(exit_code)) = (&self.stdout, &self.stderr, self.exit_code) {
                return Some(Ok(ExecOutput::Exited(exit_code)));
            }
            let began = Instant::now();
            let time_left = LAST_OUTPUT.saturating_sub(self.late_time);
            let Self { inputs, stdin, waiting, stdout, stderr, control, exit_code, .. } = self;
            tokio::select! {
                written = write(stdin, waiting), if !waiting.is_empty() => match written {
                    Some(count) => waiting.advance(count),
                    // The command no longer reads its input.
                    None => waiting.clear(),
                },
                input = inputs.next(), if waiting.is_empty() => self.take(input?),
                output = read(stdout), if stdout.is_some() => match output {
                    Some(bytes) => {
                        self.count_late_output(began, bytes.len());
                        return Some(Ok(ExecOutput::Stdout(bytes)));
                    }
                    None => self.stdout = None,
                },
                output = read(stderr), if stderr.is_some() => match output {
                    Some(bytes) => {
                        self.count_late_output(began, bytes.len());
                        return Some(Ok(ExecOutput::Stderr(bytes)));
                    }
                    None => self.stderr = None,
                },
                ended = control.wait(), if exit_code.is_none() => match ended {
                    Ok(code) => self.exit_code = Some(code),
                    Err(error) => return Some(Err(error)),
                },
                () = tokio::time::sleep(time_left), if exit_code.is_some() => {
                    self.stdout = None;
                    self.stderr = None;
                }
            }
        }
    }

    /// Keeps a background process that writes all the time from holding the session open.
    fn count_late_output(&mut self, began: Instant, length: usize) {
        if self.exit_code.is_none() {
            return;
        }
        // One pause of a busy machine must not cut off the command's own output.
        self.late_time += began.elapsed().min(LAST_OUTPUT / 4);
        self.late_bytes += length;
        if self.late_bytes > LAST_BYTES {
            self.stdout = None;
            self.stderr = None;
        }
    }

    fn take(&mut self, input: ExecInput) {
        match input {
            ExecInput::Stdin(bytes) if !self.closes_stdin => self.waiting = bytes,
            ExecInput::CloseStdin if self.has_terminal => self.waiting = END_OF_INPUT,
            ExecInput::CloseStdin => self.closes_stdin = true,
            ExecInput::Resize { rows, columns } if self.has_terminal => {
                if let Some(Err(error)) = self.stdout.as_ref().map(|terminal| terminal.resize(WindowSize { rows, columns })) {
                    tracing::debug!(%error, "cannot set the size of a terminal");
                }
            }
            ExecInput::Stdin(_) | ExecInput::Resize { .. } => {}
        }
    }
}

/// `None` if the stream is closed.
async fn write(stream: &mut Option<Stream>, bytes: &[u8]) -> Option<usize> {
    stream.as_mut()?.write(bytes).await.ok()
}

/// `None` at the end of the stream.
async fn read(stream: &mut Option<Stream>) -> Option<Bytes> {
    let mut buffer = BytesMut::with_capacity(PIECE);
    let count = stream.as_mut()?.read_buf(&mut buffer).await.ok()?;
    (count > 0).then(|| buffer.freeze())
}
