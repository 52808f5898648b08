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
        // This path works even after an upgrade has replaced the program.
        let mut command = Command::new("/proc/self/exe");
        // In its own process group, a signal from the terminal does not end it before it has cleaned up.
        let mut child = command.arg0("pannier").arg(mode).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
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
