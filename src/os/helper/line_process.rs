//! A child process of this program that exchanges lines with its parent.

use std::io;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// Dropping it closes the input of the process, as the death of the parent does. The process then has to end by itself.
pub struct LineProcess {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl LineProcess {
    /// Runs this program with the argument `mode`, and sends it its first line.
    pub async fn start(mode: &str, line: String) -> io::Result<Self> {
        let mut command = Command::from(crate::process::command(crate::OWN_PROGRAM, mode));
        // The command line has no log, and shows the messages.
        if tracing::dispatcher::has_been_set() {
            let (errors, writer) = io::pipe()?;
            crate::log::forward(errors, mode)?;
            command.stderr(writer);
        }
        let mut child = command.stdin(Stdio::piped()).spawn()?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        let mut process = Self { child, input, output: BufReader::new(output).lines() };
        process.send(line).await?;
        Ok(process)
    }

    pub async fn send(&mut self, mut line: String) -> io::Result<()> {
        line.push('\n');
        self.input.write_all(line.as_bytes()).await
    }

    /// The next line. It is an error if the process has ended. Cancel safe.
    pub async fn receive(&mut self) -> io::Result<String> {
        match self.output.next_line().await? {
            Some(line) => Ok(line),
            None => Err(io::Error::other(format!("it ended with {}", self.child.wait().await?))),
        }
    }
}

/// The start of such a process, which works on the files of all users. It must have no other thread yet.
pub fn enter() -> io::Result<()> {
    crate::log::to_parent();
    crate::privileges::keep_only_files()
}
