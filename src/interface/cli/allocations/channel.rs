//! Runs a command inside a task, with channels as its input and output.

use std::io::{self, BufWriter, Read, Write};
use std::time::Duration;

use anyhow::bail;
use bytes::{Buf as _, Bytes};
use tokio::sync::mpsc;

use crate::output::note;
use crate::style::printable;
use pannier_client::Client;
use pannier_util::builtin::{self, Adjusted, Builtin};

pub const PIECE: usize = 64 << 10;
const HEARTBEAT: Duration = Duration::from_secs(10);
/// How much of a command's standard error is kept.
const MAX_ERRORS: usize = 16 << 10;

/// A running task.
#[derive(Clone)]
pub struct RemoteTask {
    pub client: Client,
    pub allocation: String,
    pub name: String,
    /// The user of commands in a container. `None`: that of the task.
    pub user: Option<String>,
}

/// Writes the [`pannier_files::file_stream`] that is sent to a task. It may block.
pub type Upload = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

impl RemoteTask {
    /// Fails unless the command succeeds. The input ends when its sender is dropped.
    pub async fn run(&self, command: &[String], mut input: mpsc::Receiver<Bytes>, output: mpsc::Sender<Bytes>) -> anyhow::Result<()> {
        let command = Adjusted { user: self.user.clone(), command: command.to_vec(), ..Adjusted::default() }.to_command();
        let (mut inputs, mut outputs) = self.client.exec(&self.allocation, &self.name, &command, false).await?;
        let sending = async {
            let (mut heartbeat, mut is_open) = (tokio::time::interval(HEARTBEAT), true);
            loop {
                let sent = tokio::select! {
                    piece = input.recv(), if is_open => match piece {
                        Some(piece) => inputs.write(piece).await,
                        None => {
                            is_open = false;
                            inputs.close().await
                        }
                    },
                    _ = heartbeat.tick() => inputs.heartbeat().await,
                };
                if sent.is_err() {
                    // The other direction reports the error.
                    return std::future::pending().await;
                }
            }
        };
        let receiving = async {
            let mut errors = Vec::new();
            while let Some(frame) = outputs.next().await? {
                errors.extend(frame.stderr.into_iter().flat_map(|stream| stream.data));
                errors.truncate(MAX_ERRORS);
                // Nobody wants the rest of the output.
                if let Some(stream) = frame.stdout
                    && output.send(stream.data.into()).await.is_err()
                {
                    return Ok(());
                }
                if frame.exited {
                    return verdict(frame.result.unwrap_or_default().exit_code, &String::from_utf8_lossy(&errors));
                }
            }
            bail!("the connection to the task ended early")
        };
        tokio::select! {
            ended = receiving => ended,
            never = sending => never,
        }
    }

    /// Copies files into the task. Returns the number of files, links and directories that changed.
    pub async fn put(&self, destination: &str, name: &str, upload: Upload) -> anyhow::Result<u64> {
        Ok(self.call(&Builtin::Put { destination: destination.to_owned(), name: name.to_owned() }, upload).await?.parse()?)
    }

    /// Runs a command with this input. Returns what it prints.
    pub async fn call(&self, command: &Builtin, upload: Upload) -> anyhow::Result<String> {
        let ((sender, input), (output, printed)) = (mpsc::channel(4), mpsc::channel(4));
        let writing = tokio::task::spawn_blocking(move || upload(&mut BufWriter::with_capacity(PIECE, ChannelWriter(sender))));
        let reading = tokio::task::spawn_blocking(move || io::read_to_string(ChannelReader::new(printed)));
        let ran = self.run(&command.to_command(), input, output).await;
        match writing.await? {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error.into()),
            _ => ran?,
        }
        Ok(reading.await??)
    }
}

fn verdict(exit_code: i32, errors: &str) -> anyhow::Result<()> {
    let lines: Vec<String> = errors.lines().map(printable).collect();
    match exit_code {
        0 => lines.iter().for_each(|line| note(line)),
        _ if errors.contains(builtin::DIRECTORY) => {
            bail!("this task cannot do that: its node runs an earlier pannier, or it is a virtual machine or uses an outside runtime")
        }
        _ if lines.is_empty() => bail!("the command in the task ended with code {exit_code}"),
        _ => bail!("{}", lines.join("\n")),
    }
    Ok(())
}

/// For a thread that may block.
struct ChannelWriter(mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    #[expect(clippy::disallowed_methods, reason = "its users run in `spawn_blocking`")]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE)];
        self.0.blocking_send(Bytes::copy_from_slice(piece)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// For a thread that may block.
pub struct ChannelReader {
    channel: mpsc::Receiver<Bytes>,
    rest: Bytes,
}

impl ChannelReader {
    pub fn new(channel: mpsc::Receiver<Bytes>) -> Self {
        Self { channel, rest: Bytes::new() }
    }
}

impl Read for ChannelReader {
    #[expect(clippy::disallowed_methods, reason = "its users run in `spawn_blocking`")]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(piece) = self.channel.blocking_recv() else { return Ok(0) };
            self.rest = piece;
        }
        let count = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
